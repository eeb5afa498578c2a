//! Presents all ranges of a keyspace to a backup client as one shard, so that splits do not concern it.
//!
//! The node that the client asks reads a snapshot of each range in key order. From each it takes the
//! keys that the previous one did not hold, so the backup has every key once.
//!
//! **Invariant.** No transaction spans two snapshots. If one ends where a split has got to, the next is
//! taken before the keys on both sides of that position are writable in one range again.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use evenkeel_core::placement::catalog::{Boundary, KeyspaceId};
use evenkeel_runtime as runtime;
use evenkeel_wire::backup::{self, PartBuilder};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use super::{BackupClient, RETRY_PAUSE, Snapshot};
use crate::context::now;
use crate::encoding::bounds::{Bounds, Interval, has_key};
use crate::snapshot::snapshot_gone;

pub(super) const TOKEN_PREFIX: &str = "ranges.";
/// A backup whose client has been idle for this long is forgotten when another begins.
const IDLE_US_MAX: u64 = 60_000_000;
/// How often a snapshot that is yet to be read is used, so that its holder keeps it.
const KEEPALIVE_US: u64 = 5_000_000;

/// The backups in progress, by token.
#[derive(Default)]
pub(super) struct Chains(RefCell<BTreeMap<String, Chain>>);

/// Open snapshots in key order, each with the keys to take from it.
type Open = VecDeque<(Snapshot, Interval)>;

struct Chain {
    keyspace: KeyspaceId,
    open: Open,
    /// The next part of the first open snapshot.
    next_part: u64,
    /// The end of the snapshots that have been read.
    read_until: Boundary,
    /// The number of replies to the client, and the last one.
    sent: (u64, Reply),
    used_us: u64,
    keepalive_us: u64,
}

impl BackupClient {
    /// Returns the client's token and the snapshot of the first range.
    pub(super) async fn begin_ranges(
        &self,
        keyspace: KeyspaceId,
    ) -> Result<(String, Snapshot), RequestError> {
        let open = self.open_from(keyspace, &Boundary::START).await?;
        let (first, used_us) = (open[0].0.clone(), now().0);
        let name = format!("{TOKEN_PREFIX}{}", first.token);
        let chain = Chain {
            keyspace,
            open,
            next_part: 0,
            read_until: Boundary::START,
            sent: (0, Reply::Null),
            used_us,
            keepalive_us: used_us,
        };
        let mut all = self.chains.0.borrow_mut();
        all.retain(|_, it| used_us < it.used_us + IDLE_US_MAX);
        all.insert(name.clone(), chain);
        Ok((name, first))
    }

    pub(super) async fn end_ranges(&self, name: &str) {
        let chain = self.chains.0.borrow_mut().remove(name);
        self.release_all(chain.into_iter().flat_map(|it| it.open)).await;
    }

    pub(super) async fn next_of_ranges(
        &self,
        name: &str,
        index: u64,
    ) -> Result<Reply, RequestError> {
        let chain = self.chains.0.borrow_mut().remove(name);
        let mut chain =
            chain.ok_or_else(|| snapshot_gone("this node does not have the snapshot"))?;
        let reply = match chain.sent.0.checked_sub(index) {
            Some(0) => self.next_part(&mut chain).await,
            Some(1) => Ok(chain.sent.1.clone()),
            _ => Err(snapshot_gone(&format!("part {} is next, not {index}", chain.sent.0))),
        };
        if let Ok(reply) = &reply {
            chain.sent = (index + 1, reply.clone());
        }
        self.chains.0.borrow_mut().insert(name.to_owned(), Chain { used_us: now().0, ..chain });
        reply
    }

    async fn next_part(&self, chain: &mut Chain) -> Result<Reply, RequestError> {
        if chain.keepalive_us + KEEPALIVE_US < now().0 {
            for (waiting, _) in chain.open.iter().skip(1) {
                self.fetch(waiting.token, 0).await?;
            }
            chain.keepalive_us = now().0;
        }
        let mut part = PartBuilder::new(0);
        while part.count() == 0 {
            let Some((snapshot, interval)) = chain.open.front() else {
                if chain.read_until == Boundary::End {
                    return Ok(Reply::Null);
                }
                chain.open = self.open_from(chain.keyspace, &chain.read_until).await?;
                continue;
            };
            let Reply::Bulk(bytes) = self.fetch(snapshot.token, chain.next_part).await? else {
                (chain.next_part, chain.read_until) = (0, interval.end.clone());
                self.release_all(chain.open.pop_front()).await;
                continue;
            };
            let (_, entries) =
                backup::part(&bytes).ok_or_else(|| snapshot_gone("a part is malformed"))?;
            entries.iter().filter(|it| has_key(interval, it.key)).for_each(|it| part.push(&it));
            chain.next_part += 1;
        }
        Ok(Reply::Bulk(part.finish()))
    }

    /// Opens snapshots of the keys from `start` up to the start of a later range in the catalog.
    async fn open_from(
        &self,
        keyspace: KeyspaceId,
        start: &Boundary,
    ) -> Result<Open, RequestError> {
        let deadline_us = now().0 + self.context.config().request_timeout.as_micros() as u64;
        while now().0 < deadline_us {
            let mut open = Open::new();
            let result = self.try_open_from(keyspace, start.clone(), &mut open).await;
            if matches!(result, Ok(true)) {
                return Ok(open);
            }
            self.release_all(open).await;
            result?;
            runtime::sleep(RETRY_PAUSE).await;
        }
        Err(ErrorKind::TryAgain.error("a range is being split: try again"))
    }

    /// Returns false if a split has advanced too far in the meantime.
    async fn try_open_from(
        &self,
        keyspace: KeyspaceId,
        mut start: Boundary,
        open: &mut Open,
    ) -> Result<bool, RequestError> {
        loop {
            let group = self.router.locate(keyspace, |key| Some(key) <= start.key());
            let snapshot = self.open(group).await?;
            let Bounds { held, writable } =
                snapshot.bounds.clone().ok_or_else(|| snapshot_gone("the shard is not a range"))?;
            let is_usable = held.contains(&start) && start <= writable.start;
            open.push_back((snapshot, start..held.end.clone()));
            let Some(end) = held.end.key() else { return Ok(is_usable) };
            self.router.record_move(group, end);
            let map = self.placement.map();
            let is_final = map
                .catalog()
                .get(keyspace)
                .is_some_and(|entry| entry.ranges().any(|(_, it)| it.start == end));
            if is_final || !is_usable {
                return Ok(is_usable);
            }
            start = held.end;
        }
    }

    async fn release_all(&self, open: impl IntoIterator<Item = (Snapshot, Interval)>) {
        for (snapshot, _) in open {
            let _released_when_idle = self.release(snapshot.token).await;
        }
    }
}
