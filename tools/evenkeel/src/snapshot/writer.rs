//! The client that writes a backup's keys into a cluster, with pipelining, redirects and retries.
//!
//! **Invariant.** Each item gets exactly one outcome, and is `Restored` only if a node acknowledged
//! it. A write with an unknown outcome is retried, which is safe because the writes are idempotent.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_client::cluster::moved_to;
use evenkeel_client::snapshot::{SnapshotClient, Step, is_retryable};
use evenkeel_client::{Client, ClientError, Options};
use evenkeel_node::api::slots;
use evenkeel_runtime::{clock, sleep};
use evenkeel_wire::backup::{self, Entry};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use crate::connection::failure;
use crate::failure::{Exit, Failure};

/// Delay before failed writes are retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for one pipeline.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

/// A key to restore.
pub(super) struct Item {
    key: Vec<u8>,
    value: Vec<u8>,
    expires_at_ms: u64,
    deadline: String,
}

/// Result of restoring one key.
pub(super) enum Outcome {
    Restored,
    /// The key already existed (`--merge`).
    Kept,
    /// The key expired before it could be sent.
    Expired,
    /// The cluster rejected the write, for the given reason.
    Refused(String),
}

impl Item {
    pub(super) fn of(entry: &Entry<'_>) -> Item {
        Item {
            key: entry.key.to_vec(),
            value: entry.value.to_vec(),
            expires_at_ms: entry.expires_at_ms,
            deadline: entry.expires_at_ms.to_string(),
        }
    }

    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms != 0 && self.expires_at_ms <= now_ms
    }

    fn command(&self, if_absent: bool) -> Vec<&[u8]> {
        let mut words: Vec<&[u8]> = vec![b"SET", &self.key, &self.value];
        if self.expires_at_ms != 0 {
            words.extend([b"PXAT", self.deadline.as_bytes()]);
        }
        if if_absent {
            words.push(b"NX");
        }
        words
    }
}

pub(super) struct RestoreClient {
    cluster: SnapshotClient,
    timeout: Duration,
    clients: BTreeMap<SocketAddr, Client>,
    /// Node address for each hash slot, learned from `MOVED` replies.
    routes: BTreeMap<u16, SocketAddr>,
    /// Index of the node that receives writes to hash slots without a known route.
    default_node: usize,
}

impl RestoreClient {
    pub(super) async fn connect(
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<RestoreClient, Failure> {
        let reply_timeout = REPLY_TIMEOUT.min(timeout);
        let options =
            Options { connect_timeout: reply_timeout, reply_timeout, ..Options::default() };
        let mut cluster = SnapshotClient::new(vec![address], options, timeout);
        cluster.discover_nodes().await.map_err(failure)?;
        let (clients, routes) = Default::default();
        Ok(RestoreClient { cluster, timeout, clients, routes, default_node: 0 })
    }

    /// Returns any key in the cluster, or `None` if every shard's leader reports an empty shard.
    /// `DBSIZE` is not sufficient: in redirect mode it covers only the shards that one node leads.
    pub(super) async fn any_key(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let (mut shard, mut shard_count) = (0, 1);
        while u32::from(shard) < shard_count {
            let begun = self.cluster.begin(shard).await.map_err(failure)?;
            let first = self.cluster.next(&begun, 0).await.map_err(failure)?;
            self.cluster.end(&begun).await;
            match first {
                Step::Done => (shard, shard_count) = (shard + 1, begun.shard_count),
                Step::Part(part) => {
                    let first = backup::part(&part).and_then(|(_, entries)| entries.iter().next());
                    return Ok(Some(first.map_or(Vec::new(), |entry| entry.key.to_vec())));
                }
                Step::Gone(reason) => {
                    let message =
                        format!("cannot determine whether shard {shard} is empty: {reason}");
                    return Err(Failure::new(Exit::Unavailable, message).hint("Try again."));
                }
            }
        }
        Ok(None)
    }

    /// Writes all items and returns their outcomes in unspecified order. Fails if no item completes
    /// within the timeout.
    pub(super) async fn write(
        &mut self,
        items: Vec<Item>,
        if_absent: bool,
    ) -> Result<Vec<Outcome>, Failure> {
        let mut outcomes = Vec::with_capacity(items.len());
        let mut remaining = items;
        let mut progress_us = clock::monotonic_us();
        let mut reason = String::new();
        while !remaining.is_empty() {
            let before = remaining.len();
            remaining = self.write_once(remaining, if_absent, &mut outcomes, &mut reason).await;
            let now_us = clock::monotonic_us();
            if remaining.len() < before {
                progress_us = now_us;
            } else if self.timeout.as_micros() as u64 <= now_us - progress_us {
                let message = format!("no write succeeded for {:?}", self.timeout);
                return Err(Failure::new(Exit::Unavailable, format!("{message}: {reason}")));
            }
            if !remaining.is_empty() {
                sleep(RETRY_DELAY).await;
            }
        }
        Ok(outcomes)
    }

    /// Sends each item to its node once. Returns the items that must be retried.
    async fn write_once(
        &mut self,
        items: Vec<Item>,
        if_absent: bool,
        outcomes: &mut Vec<Outcome>,
        reason: &mut String,
    ) -> Vec<Item> {
        let mut by_node: BTreeMap<SocketAddr, Vec<Item>> = BTreeMap::new();
        // A `SET` with an expiry in the past would delete the key's current value.
        let now_ms = clock::wall_ms();
        for item in items {
            if item.is_expired(now_ms) {
                outcomes.push(Outcome::Expired);
                continue;
            }
            let default_node = self.cluster.nodes()[self.default_node];
            let address = self.routes.get(&slots::slot(&item.key)).copied().unwrap_or(default_node);
            by_node.entry(address).or_default().push(item);
        }
        let mut retries = Vec::new();
        for (address, items) in by_node {
            let words: Vec<Vec<&[u8]>> = items.iter().map(|item| item.command(if_absent)).collect();
            let commands: Vec<&[&[u8]]> = words.iter().map(Vec::as_slice).collect();
            match self.send_pipeline(address, &commands).await {
                Ok(replies) => {
                    for (item, reply) in items.into_iter().zip(replies) {
                        match self.outcome(&item, reply, reason) {
                            Some(outcome) => outcomes.push(outcome),
                            None => retries.push(item),
                        }
                    }
                }
                Err(error) => {
                    *reason = error.to_string();
                    self.routes.retain(|_, route| *route != address);
                    self.default_node = (self.default_node + 1) % self.cluster.nodes().len();
                    retries.extend(items);
                }
            }
        }
        retries
    }

    /// Interprets the reply to one write. Returns `None` if the write must be retried.
    fn outcome(&mut self, item: &Item, reply: Reply, reason: &mut String) -> Option<Outcome> {
        match reply {
            Reply::Null => Some(Outcome::Kept),
            Reply::Error(text) => {
                if let Some(address) = moved_to(&text) {
                    self.routes.insert(slots::slot(&item.key), address);
                    return None;
                }
                reason.clone_from(&text);
                let is_full = ErrorKind::of(&text) == ErrorKind::DiskFull; // Compaction may free space.
                let error = ClientError::Server(text);
                if is_full || is_retryable(&error) {
                    return None;
                }
                Some(Outcome::Refused(format!("`{}`: {error}", item.key.escape_ascii())))
            }
            _ => Some(Outcome::Restored),
        }
    }

    async fn send_pipeline(
        &mut self,
        address: SocketAddr,
        commands: &[&[&[u8]]],
    ) -> Result<Vec<Reply>, ClientError> {
        let mut client = match self.clients.remove(&address) {
            Some(client) => client,
            None => self.cluster.connect(address).await?,
        };
        let replies = client.pipeline(commands).await?;
        self.clients.insert(address, client);
        Ok(replies)
    }
}
