//! Opens a set of snapshots: those of all shards of some keyspaces, at one instant.
//!
//! **Invariant.** No client's write takes effect between the first snapshot and the last.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;
use futures_util::stream::{self, StreamExt};

use super::{BackupClient, Token};
use crate::api::SnapshotBegun;
use crate::context::{Shards, now};
use crate::request::pipeline::{Caller, PipelineOrder};
use crate::snapshot::{new_set, set_of, snapshot_gone};
use crate::task::{Request, Task};

/// How often the holders of a set learn that it is still being read.
const KEEPALIVE_US: u64 = 5_000_000;
/// The node remembers this many sets. A further one only causes an earlier keepalive for another.
const REMEMBERED_COUNT_MAX: usize = 32;

/// When each recently used set was last kept open, by its last id.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Keepalives(RefCell<BTreeMap<u64, u64>>);

impl BackupClient {
    /// See `Node::begin_keyspace_backup`. The future must not be dropped, because writes would stay paused.
    pub(crate) async fn begin_keyspaces(
        &self,
        all: &[Shards],
    ) -> Result<Vec<SnapshotBegun>, RequestError> {
        if all.is_empty() {
            return Ok(Vec::new());
        }

        // The last id of the set that the latest attempt has opened.
        let opened = Cell::new(None);
        let release = || opened.take().into_iter().for_each(|id| self.release_set(id));
        let open = async || {
            release();
            let ids = new_set();
            opened.set(Some(*ids.end()));
            Ok(self.open_all(all, ids).await?)
        };

        let keyspaces = Vec::from_iter(all.iter().map(|shards| shards.keyspace));
        let caller = Caller::new(&PipelineOrder::new());
        let skips_pause = PlantedBug::BackupIgnoresTransactions.is_planted()
            || PlantedBug::SnapshotsOpenedInTurn.is_planted();
        let result = match skips_pause {
            true => open().await.map_err(|_| snapshot_gone("a shard has failed").into()),
            false => self.router.while_paused(&keyspaces, &caller, async |_| open().await).await,
        };
        result.map_err(|error: Reply| {
            release();
            error.into_result().expect_err("a failure has an error reply")
        })
    }

    /// Keeps the other snapshots of a set from being dropped as idle.
    pub(super) fn keep_set_open(&self, token: Token) {
        let mut recent = self.keepalives.0.borrow_mut();
        let id = *set_of(token.id).end();
        recent.retain(|_, sent_us| now().0 < *sent_us + KEEPALIVE_US);
        if token.is_in_set() && !recent.contains_key(&id) {
            if REMEMBERED_COUNT_MAX <= recent.len() {
                recent.pop_first();
            }
            recent.insert(id, now().0);
            self.send_to_all(Task::BackupNext { id, index: u64::MAX }); // No such part is built.
        }
    }

    pub(super) fn release_set(&self, id: u64) {
        self.send_to_all(Task::BackupEnd { id: *set_of(id).end() });
    }

    /// The last snapshot gets the last id, unless it is that of key ranges, which ends the set by itself.
    async fn open_all(
        &self,
        all: &[Shards],
        mut ids: RangeInclusive<u64>,
    ) -> Result<Vec<SnapshotBegun>, RequestError> {
        let hashed = all.iter().filter(|shards| !shards.are_ranges());
        let groups = Vec::from_iter(hashed.flat_map(|shards| shards.groups()));
        let last_id = ids.next_back().expect("a set has ids");
        let last_group = all.last().filter(|shards| !shards.are_ranges()).and(groups.last());

        let mut opening = Vec::new();
        for group in &groups {
            let id = if Some(group) == last_group { Some(last_id) } else { ids.next() };
            let id = id.ok_or_else(|| {
                ErrorKind::Rejected.error("the keyspaces have too many shards for one backup")
            })?;
            opening.push(self.open(*group, id));
        }
        let concurrency =
            if PlantedBug::SnapshotsOpenedInTurn.is_planted() { 1 } else { opening.len().max(1) };
        let mut opened =
            stream::iter(opening).buffered(concurrency).collect::<Vec<_>>().await.into_iter();

        let mut snapshots = Vec::new();
        for shards in all {
            if shards.are_ranges() {
                snapshots.push(self.begin_all_ranges(shards.keyspace, &mut ids).await?);
                continue;
            }
            for (shard, snapshot) in (0..shards.count).zip(&mut opened) {
                snapshots.push(self.describe(&snapshot?, shard as u16, shards.count));
            }
        }
        Ok(snapshots)
    }

    /// Sends a task that concerns no particular group to every node, and ignores the replies.
    fn send_to_all(&self, task: Task) {
        let request = Request::new(self.context.default_shards().groups().start, task);
        drop(self.local.attempt(&request));
        let deadline_us = now().0 + self.context.config().request_timeout.as_micros() as u64;
        for node in self.placement.map().nodes().iter().map(|it| it.replica) {
            if !self.context.is_self(node) {
                let forwarder = Rc::clone(&self.forwarder);
                let request = request.clone();
                drop(runtime::spawn(async move {
                    forwarder.forward(node, &request, deadline_us).await
                }));
            }
        }
    }
}
