//! Presents all ranges of a keyspace to a backup client as one shard, so that splits do not concern it.
//!
//! The node that the client asks reads a snapshot of each range in key order. From each it takes the
//! keys that the previous one did not hold, so the backup has every key once.
//!
//! **Invariant.** No entry spans two snapshots. If one ends where a split has got to, the next is
//! taken before the keys on both sides of that position are writable in one range again.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use evenkeel_core::placement::catalog::{Boundary, KeyspaceId};
use evenkeel_runtime as runtime;
use evenkeel_wire::backup::{self, PartBuilder};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use super::{BackupClient, RETRY_PAUSE, Snapshot};
use crate::api::SnapshotBegun;
use crate::context::now;
use crate::encoding::bounds::{Bounds, Interval, has_key};
use crate::snapshot::{new_set, snapshot_gone};

pub(super) const TOKEN_PREFIX: &str = "ranges.";
/// A backup whose client has been idle for this long is forgotten when another begins.
const IDLE_US_MAX: u64 = 60_000_000;

/// The backups in progress, by token.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Chains(RefCell<BTreeMap<String, Chain>>);

/// Open snapshots in key order, each with the keys to take from it.
type Open = VecDeque<(Snapshot, Interval)>;

/// The unused ids of a set of snapshots.
type Ids = std::ops::RangeInclusive<u64>;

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
}

impl BackupClient {
    /// Begins a backup that takes the snapshot of each range when it gets there.
    pub(super) async fn begin_ranges(
        &self,
        keyspace: KeyspaceId,
    ) -> Result<SnapshotBegun, RequestError> {
        let open = self.open_from(keyspace, &Boundary::START, &mut new_set()).await?;
        Ok(self.add_chain(keyspace, open))
    }

    /// Begins a backup with snapshots of all ranges.
    pub(super) async fn begin_all_ranges(
        &self,
        keyspace: KeyspaceId,
        ids: &mut Ids,
    ) -> Result<SnapshotBegun, RequestError> {
        let mut open = self.open_from(keyspace, &Boundary::START, ids).await?;
        while let Some((_, last)) = open.back().filter(|(_, it)| it.end != Boundary::End) {
            let next = self.open_from(keyspace, &last.end, ids).await?;
            open.extend(next);
        }
        Ok(self.add_chain(keyspace, open))
    }

    fn add_chain(&self, keyspace: KeyspaceId, open: Open) -> SnapshotBegun {
        let first = self.describe(&open[0].0, 0, 1);
        let used_us = now().0;
        let name = format!("{TOKEN_PREFIX}{}", first.token);
        let chain = Chain {
            keyspace,
            open,
            next_part: 0,
            read_until: Boundary::START,
            sent: (0, Reply::Null),
            used_us,
        };
        let mut all = self.chains.0.borrow_mut();
        all.retain(|_, it| used_us < it.used_us + IDLE_US_MAX);
        all.insert(name.clone(), chain);
        SnapshotBegun { token: name, ..first }
    }

    pub(super) fn end_ranges(&self, name: &str) {
        let chain = self.chains.0.borrow_mut().remove(name);
        if let Some((first, _)) = chain.and_then(|mut it| it.open.pop_front()) {
            self.release_set(first.token.id);
        }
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
        let mut part = PartBuilder::new(0);
        while part.count() == 0 {
            let Some((snapshot, interval)) = chain.open.front() else {
                if chain.read_until == Boundary::End {
                    return Ok(Reply::Null);
                }
                chain.open =
                    self.open_from(chain.keyspace, &chain.read_until, &mut new_set()).await?;
                continue;
            };
            let Reply::Bulk(bytes) = self.fetch(snapshot.token, chain.next_part).await? else {
                (chain.next_part, chain.read_until) = (0, interval.end.clone());
                self.release_all(chain.open.pop_front()).await;
                continue;
            };
            let (_, entries) =
                backup::part(&bytes).ok_or_else(|| snapshot_gone("a part is malformed"))?;
            let held = entries.typed().filter(|(it, _)| has_key(interval, it.key));
            held.for_each(|(it, value_type)| part.push_typed(&it, value_type));
            chain.next_part += 1;
        }
        Ok(Reply::Bulk(part.finish()))
    }

    /// Opens snapshots of the keys from `start` up to the start of a later range in the catalog.
    async fn open_from(
        &self,
        keyspace: KeyspaceId,
        start: &Boundary,
        ids: &mut Ids,
    ) -> Result<Open, RequestError> {
        let deadline_us = now().0 + self.context.config().request_timeout.as_micros() as u64;
        while now().0 < deadline_us {
            let mut open = Open::new();
            let result = self.try_open_from(keyspace, start.clone(), ids, &mut open).await;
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
        ids: &mut Ids,
        open: &mut Open,
    ) -> Result<bool, RequestError> {
        loop {
            let group = self.router.locate(keyspace, |key| Some(key) <= start.key());
            let id = ids.next().ok_or_else(|| snapshot_gone("the ranges keep changing"))?;
            let snapshot = self.open(group, id).await?;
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
