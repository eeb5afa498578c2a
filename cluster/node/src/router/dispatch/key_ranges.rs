//! Routes the commands of a keyspace with the range partitioner to the ranges that have their keys.
//!
//! **Invariant.** During a split, a write goes to the new range only after the source has said that it
//! takes no more writes for that key. So no write is applied in both.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;

use super::{Router, merge_parts};
use crate::command::scatter::Split;
use crate::context::{Deadline, PLACEMENT_GROUP, group_of, shard_of};
use crate::request::pipeline::Caller;
use crate::router::group_client::call::timed_out;
use crate::task::Task;
use crate::task::range::decode_moved_on;

/// The pause while this node's map lacks a split.
const MAP_PAUSE: Duration = Duration::from_millis(10);

/// What this node has learned of the splits in progress.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct SplitProgress {
    /// For each keyspace, the latest range that was being filled, and the first key known to go there.
    moved: RefCell<BTreeMap<KeyspaceId, (u16, Bytes)>>,
    change_count: Cell<u64>,
}

impl Router {
    /// Returns the group to ask for a position, for which `is_reached` tells the keys up to it.
    pub(crate) fn locate(&self, keyspace: KeyspaceId, is_reached: impl Fn(&[u8]) -> bool) -> u32 {
        let map = self.placement.map();
        let moved = self.splits.moved.borrow();
        let found = map.catalog().get(keyspace).and_then(|entry| entry.find_range(&is_reached));
        let shard = found.map_or(0, |(shard, range)| {
            let has_moved =
                || moved.get(&keyspace).is_some_and(|it| it.0 == shard && is_reached(&it.1));
            range.source.filter(|_| range.is_filling && !has_moved()).unwrap_or(shard)
        });
        group_of(ShardId { keyspace, shard })
    }

    /// Records that the keys from `end` on have left a range. Returns whether the map says for where.
    pub(crate) fn record_move(&self, group: u32, end: &[u8]) -> bool {
        let Some(id) = shard_of(group) else { return false };
        let map = self.placement.map();
        if let Some((shard, range)) =
            map.catalog().get(id.keyspace).and_then(|it| it.filling_range())
            && range.source == Some(id.shard)
        {
            let mut moved = self.splits.moved.borrow_mut();
            if moved.get(&id.keyspace).is_none_or(|it| it.0 != shard || end < &it.1[..]) {
                moved.retain(|keyspace, _| map.catalog().get(*keyspace).is_some());
                moved.insert(id.keyspace, (shard, Bytes::copy_from_slice(end)));
                self.splits.change_count.update(|count| count + 1);
            }
        }
        self.locate(id.keyspace, |start| start <= end) != group
    }

    /// Returns a number that changes whenever `locate` may.
    pub(super) fn routing_version(&self) -> u64 {
        self.placement.map().epoch() + self.splits.change_count.get()
    }

    /// Runs a task that names its keys.
    pub(super) async fn run_in_ranges(
        &self,
        keyspace: KeyspaceId,
        task: &Task,
        caller: &Caller,
    ) -> Reply {
        let deadline = caller.deadline(&self.context);
        loop {
            let group = match (self.divide(keyspace, task), task) {
                (Split::One { shard }, _) => shard,
                (Split::Many { parts, plan }, Task::Command(whole)) => {
                    let whole = whole.borrowed();
                    let parts = parts.into_iter().map(async |part| {
                        let task = Task::Command(whole.with_arguments(part.command));
                        Box::pin(self.run_in_ranges(keyspace, &task, caller)).await
                    });
                    return merge_parts(&plan, join_all(parts).await, whole.is_write());
                }
                (Split::Refused(_), _) => {
                    return ErrorKind::CrossSlot.reply("Keys in request are not in the same range");
                }
                _ => return Reply::error("ERR this is not a data command"),
            };
            if let Some(reply) = self.try_range(group, task.clone(), caller, deadline).await {
                return reply;
            }
        }
    }

    /// Sends a task to one range. Returns `None` if it had no effect and must be routed again.
    pub(super) async fn try_range(
        &self,
        group: u32,
        task: Task,
        caller: &Caller,
        deadline: Deadline,
    ) -> Option<Reply> {
        let reply = self.call_shard(group, task, caller).await;
        let Some(end) = decode_moved_on(&reply) else { return Some(reply) };
        if !self.record_move(group, &end) {
            runtime::sleep(MAP_PAUSE).await;
        }
        // The new range serves its keys once the placement map says so.
        let outlook = || caller.outlook(self.placement.quorum_heard_us(PLACEMENT_GROUP));
        self.context.timeouts().has_passed(deadline, outlook).then(|| timed_out(false))
    }

    /// Divides a task by group.
    ///
    /// A task that must be atomic, or whose keys have one hash tag, stays whole if the keys will share
    /// a range. It follows its last key, which moves first, and waits there for the others, unless a
    /// coordinator can run it across both ranges.
    fn divide(&self, keyspace: KeyspaceId, task: &Task) -> Split {
        let locate = |key: &[u8]| self.locate(keyspace, |start| start <= key);
        let mut divided = Split::Refused(Reply::Null);
        if let Task::Command(owned) = task {
            let command = owned.borrowed();
            divided = command.split(locate);
            if matches!(divided, Split::Many { .. }) && command.is_write() && self.coordinates() {
                divided = Split::Refused(Reply::Null);
            }
            match divided {
                Split::Refused(_) => (),
                Split::Many { .. }
                    if BTreeSet::from_iter(command.keys().map(slots::slot)).len() == 1 => {}
                _ => return divided,
            }
        }
        let map = self.placement.map();
        let mut ranges = Vec::new();
        let mut last = Vec::new();
        task.for_each_key(|key| {
            let range =
                map.catalog().get(keyspace).and_then(|it| it.find_range(|start| start <= key));
            ranges.push(range.map(|(shard, _)| shard));
            if &last[..] < key {
                key.clone_into(&mut last);
            }
        });
        ranges.dedup();
        let shard = locate(&last);
        let mut has_partly_moved = false;
        if matches!(divided, Split::Refused(_)) && self.coordinates() {
            task.for_each_key(|key| has_partly_moved |= locate(key) != shard);
        }
        if ranges.len() == 1 && !has_partly_moved { Split::One { shard } } else { divided }
    }
}
