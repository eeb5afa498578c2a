//! The client-facing side of a backup: starts a snapshot on a shard's leader and fetches its parts.
//!
//! The token names the node that holds the snapshot, so any node can relay a request without
//! keeping state. `snapshot/backup.rs` implements the holder's side.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use crate::api::SnapshotBegun;
use crate::context::{NodeContext, Shards};
use crate::encoding::bounds::Bounds;
use crate::placement::{Placement, group_of_shard};
use crate::router::{GroupClient, LocalExecutor, Router};
use crate::snapshot::{set_of, snapshot_gone};
use crate::task::{Request, Task};
use crate::transport::{ForwardResult, Forwarder};

mod keyspace;
mod ranges;

/// A holder that is unreachable for this long is considered lost.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause before a request to the holder is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Relays a client's backup commands to the node that holds the snapshot.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct BackupClient {
    context: Rc<NodeContext>,
    forwarder: Rc<Forwarder>,
    placement: Rc<Placement>,
    local: Rc<LocalExecutor>,
    client: Rc<GroupClient>,
    router: Rc<Router>,
    chains: ranges::Chains,
    keepalives: keyspace::Keepalives,
}

/// An open snapshot of one group.
#[derive(Clone)]
struct Snapshot {
    token: Token,
    position: u64,
    taken_ms: u64,
    bounds: Option<Bounds>,
}

/// Identifies a snapshot and the node that holds it. The text form is `shard.holder.id`, where
/// `shard` is the group number minus one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Token {
    group: u32,
    holder: ReplicaId,
    id: u64,
}

impl BackupClient {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        forwarder: &Rc<Forwarder>,
        placement: &Rc<Placement>,
        local: &Rc<LocalExecutor>,
        client: &Rc<GroupClient>,
        router: &Rc<Router>,
    ) -> Rc<BackupClient> {
        Rc::new(BackupClient {
            context: Rc::clone(context),
            forwarder: Rc::clone(forwarder),
            placement: Rc::clone(placement),
            local: Rc::clone(local),
            client: Rc::clone(client),
            router: Rc::clone(router),
            chains: ranges::Chains::default(),
            keepalives: keyspace::Keepalives::default(),
        })
    }

    /// Asks a shard's leader for a snapshot that includes every write acknowledged before this
    /// call. Fails if the shard does not exist or no leader answers.
    pub(crate) async fn begin_backup(
        &self,
        shards: Shards,
        shard: u16,
    ) -> Result<SnapshotBegun, RequestError> {
        let shard_count = if shards.are_ranges() { 1 } else { shards.count };
        let number = group_of_shard(Shards { count: shard_count, ..shards }, shard)?;
        if shards.are_ranges() {
            return self.begin_ranges(shards.keyspace).await;
        }
        let snapshot = self.open(number, runtime::random_u64() >> 1).await?;
        Ok(self.describe(&snapshot, shard, shard_count))
    }

    fn describe(&self, snapshot: &Snapshot, shard: u16, shard_count: u32) -> SnapshotBegun {
        SnapshotBegun {
            token: snapshot.token.to_string(),
            shard,
            position: snapshot.position,
            taken_ms: snapshot.taken_ms,
            cluster: self.context.config().cluster.id,
            epoch: self.placement.map().epoch(),
            shard_count,
        }
    }

    /// Fetches part `index` as a bulk reply. Any other reply means that there are no more parts.
    ///
    /// # Errors
    /// After `NOSNAPSHOT` the client must start a new snapshot. After other errors it may retry.
    pub(crate) async fn next_backup_part(
        &self,
        token: &str,
        index: u64,
    ) -> Result<Reply, RequestError> {
        if token.starts_with(ranges::TOKEN_PREFIX) {
            return self.next_of_ranges(token, index).await;
        }
        let token = self.parse_token(token)?;
        self.fetch(token, index).await
    }

    /// Releases a snapshot.
    ///
    /// # Errors
    /// Fails if the holder is unreachable. The holder then releases the snapshot after a timeout.
    pub(crate) async fn end_backup(&self, token: &str) -> Result<Reply, RequestError> {
        if token.starts_with(ranges::TOKEN_PREFIX) {
            self.end_ranges(token);
            return Ok(Reply::OK);
        }
        let token = self.parse_token(token)?;
        if token.is_in_set() && token.id == *set_of(token.id).end() {
            self.release_set(token.id);
            return Ok(Reply::OK);
        }
        self.release(token).await
    }

    async fn open(&self, group: u32, id: u64) -> Result<Snapshot, RequestError> {
        use Reply::{Array, Bulk, Integer};
        if let Array(parts) = self.client.try_call(group, Task::BackupBegin { id }).await?
            && let [Integer(holder), Integer(position), Integer(taken_ms), rest @ ..] = &parts[..]
        {
            let token = Token { group, holder: ReplicaId(*holder as u64), id };
            let bounds = if let [Bulk(bounds)] = rest { Bounds::decode(bounds) } else { None };
            return Ok(Snapshot {
                token,
                position: *position as u64,
                taken_ms: *taken_ms as u64,
                bounds,
            });
        }
        Err(ErrorKind::InvalidPeerReply.error("a malformed reply"))
    }

    async fn fetch(&self, token: Token, index: u64) -> Result<Reply, RequestError> {
        self.keep_set_open(token);
        self.call_holder(token, Task::BackupNext { id: token.id, index }).await
    }

    async fn release(&self, token: Token) -> Result<Reply, RequestError> {
        self.call_holder(token, Task::BackupEnd { id: token.id }).await
    }

    fn parse_token(&self, text: &str) -> Result<Token, RequestError> {
        let token = Token::parse(text);
        let token = token.filter(|token| !self.placement.wanted_voters(token.group).is_empty());
        token.ok_or_else(|| {
            ErrorKind::Rejected
                .error("invalid snapshot token: use the token from EVENKEEL SNAPSHOT BEGIN")
        })
    }

    /// Sends a task to the holder, retrying until the request timeout. A slow holder is not
    /// considered lost while it is responsive, because reading values one by one from a slow disk
    /// takes time.
    async fn call_holder(&self, token: Token, task: Task) -> Result<Reply, RequestError> {
        let request = Request::new(token.group, task);
        let us = |duration: Duration| duration.as_micros() as u64;
        let mut last_seen_us = runtime::clock::monotonic_us();
        let deadline = last_seen_us + us(self.context.config().request_timeout);
        let holder_timeout_us = us(HOLDER_TIMEOUT.min(self.context.config().request_timeout));

        loop {
            let answer = if self.context.is_self(token.holder) {
                match self.local.lead(&request, self.local.attempt(&request)).await {
                    Ok(reply) => ForwardResult::Reply(reply),
                    Err(unserved) => ForwardResult::Unserved(unserved),
                }
            } else {
                self.forwarder.forward(token.holder, &request, deadline).await
            };

            if let ForwardResult::Reply(reply) = answer {
                return reply.into_result();
            }

            let now_us = runtime::clock::monotonic_us();
            if self.placement.is_responsive(token.holder) {
                last_seen_us = now_us;
            }
            if holder_timeout_us <= now_us.saturating_sub(last_seen_us) {
                let shard = self.placement.describe_group(token.group);
                return Err(snapshot_gone(&format!("the node that holds {shard} is unreachable")));
            }
            if deadline <= now_us {
                return Err(ErrorKind::Timeout.error(format_args!(
                    "the node that holds the snapshot of {} did not answer in time: retry",
                    self.placement.describe_group(token.group)
                )));
            }
            runtime::sleep(RETRY_PAUSE).await;
        }
    }
}

impl Token {
    fn is_in_set(self) -> bool {
        set_of(self.id) != (self.id..=self.id)
    }

    fn parse(text: &str) -> Option<Token> {
        let mut parts = text.split('.');
        let group = parts.next()?.parse::<u32>().ok()?.checked_add(1)?;
        let holder = ReplicaId(u64::from_str_radix(parts.next()?, 16).ok()?);
        let id = u64::from_str_radix(parts.next()?, 16).ok()?;
        parts.next().is_none().then_some(Token { group, holder, id })
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Token { group, holder, id } = self;
        write!(formatter, "{}.{:x}.{id:x}", group - 1, holder.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_and_malformed_tokens_are_rejected() {
        let token = Token { group: 64, holder: ReplicaId(u64::MAX), id: 5 };
        assert_eq!(Token::parse(&token.to_string()), Some(token));
        for text in ["", "1", "1.2", "1.2.3.4", "x.1.2", "4294967295.1.1", "1.g.1", "-1.1.1"] {
            assert_eq!(Token::parse(text), None, "{text}");
        }
    }
}
