//! Deletes expired keys to free their space. Reads hide an expired key even before it is deleted
//! (see `state_machine::clock`).
//!
//! A keyspace has one expiry index for all shards, ordered by deadline. Two cursors scan it:
//!
//! ```text
//!  ├── overdue, led elsewhere ──┼─ newly due ─┼── due only in a shard whose time is ahead ──┤
//!                                             ▲ earliest time of a led shard         latest ▲
//!  recent: visits each deadline once, up to the earliest time
//!  rescan: visits all deadlines up to the latest time, slowly and repeatedly
//! ```
//!
//! **Invariant.** Only a shard's leader deletes its expired keys, through the replication log. A
//! follower never uses its own clock. The index can therefore hold any number of deadlines that
//! this node must skip, and skipping them must neither delay newly expired keys nor keep the CPU
//! busy.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;

use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_engine::store::Due;
use evenkeel_wire::peer::pubsub::Change;

use crate::context::{NodeContext, Shards, StoreId};
use crate::encoding::entry::CONDITION_COUNT_MAX;
use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::replication::leader::Leader;
use crate::replication::locks::Need;
use crate::state_machine::Moment;
use crate::storage::{Quota, Storage};

/// Maximum number of deadlines in one scan. All may belong to one shard, which deletes their keys
/// in one entry.
const SCAN_COUNT_MAX: usize = 4096;

/// Maximum total size of the keys that one entry deletes. Each key is stored twice, as a condition
/// and as a delete.
const KEYS_SIZE_MAX: usize = RECORD_PAYLOAD_SIZE_MAX / 4;

const _: () = assert!(SCAN_COUNT_MAX <= CONDITION_COUNT_MAX);

/// Deletes expired keys in the shards that this node leads.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Expiry {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    groups: Rc<Groups>,
    leader: Rc<Leader>,
    /// The cursors of the keyspaces in the catalog.
    cursors: RefCell<BTreeMap<StoreId, ExpiryCursor>>,
}

/// The positions in the expiry index after which the next scans start. Both stay at the start while
/// few deadlines have to be skipped.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCursor {
    /// Advances by one scan per step while it finds nothing to delete, and wraps around at the end.
    rescan: Due,
    /// Advances without waiting for the next tick, and does not wrap around.
    recent: Due,
}

/// The result of scanning part of the expiry index.
#[derive(Debug, Default)]
struct Scan {
    /// The expired keys of the shards that this node leads, by group number.
    expired: BTreeMap<u32, KeyBatch>,
    /// The last deadline that was visited.
    last: Due,
    /// The scan stopped at its limit, so more deadlines may follow.
    is_full: bool,
}

/// The keys that one entry deletes.
#[derive(Debug, Default)]
struct KeyBatch {
    keys: Vec<Bytes>,
    size: usize,
    /// The batch reached its limit, and other keys are left for the next entry.
    is_full: bool,
}

impl Expiry {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        groups: &Rc<Groups>,
        leader: &Rc<Leader>,
    ) -> Rc<Expiry> {
        Rc::new(Expiry {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            groups: Rc::clone(groups),
            leader: Rc::clone(leader),
            cursors: RefCell::default(),
        })
    }

    /// Runs one step: scans for expired keys and proposes their deletion. Returns whether the next
    /// step should run without waiting for a tick. `cursor` is that of `default`.
    pub(crate) fn expire_keys(&self, cursor: &mut ExpiryCursor) -> bool {
        let mut has_more = self.expire_in(self.context.default_shards(), cursor);
        let mut cursors = self.cursors.borrow_mut();
        cursors.retain(|store, _| self.context.is_open(store.keyspace));
        for shards in self.context.keyspaces().into_iter().flat_map(Shards::by_store) {
            has_more |= self.expire_in(shards, cursors.entry(shards.store()).or_default());
        }
        has_more
    }

    fn expire_in(&self, shards: Shards, cursor: &mut ExpiryCursor) -> bool {
        let times_ms = self.led_group_times(shards);
        let led = || times_ms.iter().flatten().copied();
        let Some((earliest_ms, latest_ms)) = led().min().zip(led().max()) else { return false };

        if self.quota.is_out_of_space() {
            // The keys stay, but must leave the caches of clients.
            let feed = self.groups.feed();
            let store = self.storage.stores().get(shards.store());
            if feed.is_wanted() && store.due(Due::default(), latest_ms).next().is_some() {
                feed.report_in_group(shards.groups().start, &[Change::of_all_keys()]);
            }
            return false;
        }

        let mut scan = self.scan_deadlines(shards, cursor.rescan, latest_ms, &times_ms);
        let has_backlog = cursor.rescan != Due::default() || scan.is_full;
        if !scan.is_full {
            cursor.rescan = Due::default(); // Wrap around: leadership may have changed.
        } else if scan.expired.is_empty() {
            cursor.rescan = scan.last;
        }

        if has_backlog && scan.expired.is_empty() {
            if earliest_ms < cursor.recent.time_ms() {
                cursor.recent = Due::default(); // The cursor was advanced by a time that was ahead.
            }
            scan = self.scan_deadlines(shards, cursor.recent, earliest_ms, &times_ms);
            if scan.expired.is_empty() {
                cursor.recent = scan.last;
                return scan.is_full;
            }
        }

        let mut has_more = false;
        for (number, batch) in scan.expired {
            let time_ms = times_ms[(number - shards.groups().start) as usize]
                .expect("the scan returns only led groups");
            let is_in_flight = self.delete(number, &batch.keys, time_ms);
            has_more |= is_in_flight && (scan.is_full || batch.is_full);
        }
        has_more
    }

    /// Returns the time of each shard that this node leads, indexed by shard number.
    fn led_group_times(&self, shards: Shards) -> Vec<Option<u64>> {
        let now = Moment::now();
        let time_ms = |number| {
            let group = self.groups.get(number);
            // No lease is needed, because a deposed leader's proposal has no effect.
            group.is_leader().then(|| group.time_ms_at(now))
        };
        shards.groups().map(time_ms).collect()
    }

    /// Collects the expired keys among the deadlines after `after` that are due at `until_ms`.
    fn scan_deadlines(
        &self,
        shards: Shards,
        after: Due,
        until_ms: u64,
        times_ms: &[Option<u64>],
    ) -> Scan {
        let store = self.storage.stores().get(shards.store());
        let mut scan = Scan { last: after, ..Scan::default() };
        for (count, due) in (1..=SCAN_COUNT_MAX).zip(store.due(after, until_ms)) {
            (scan.last, scan.is_full) = (due, count == SCAN_COUNT_MAX);
            let number = shards.group_of(due.slot());
            if times_ms[(number - shards.groups().start) as usize] < Some(due.time_ms()) {
                continue; // Led by another node, or not expired by this shard's time.
            }
            let batch = scan.expired.entry(number).or_default();
            let group = self.groups.get(number);
            // An entry in flight may already delete the same keys.
            let is_locked = || group.unmet(Need::Write(due.slot())).is_some();
            if !batch.is_full && !is_deleting(&group) && !is_locked() {
                // Skip keys that have a pending write.
                let keys = store
                    .keys_due(due)
                    .filter(|key| group.proposals.overlay().newest(key).is_none());
                keys.for_each(|key| batch.push(key));
            }
        }
        scan
    }

    /// Proposes the deletion of `keys`. Returns `false` only if there are none and no earlier
    /// deletion is in flight.
    fn delete(&self, number: u32, keys: &[Bytes], time_ms: u64) -> bool {
        let mut group = self.groups.get_mut(number);
        if keys.is_empty() {
            return is_deleting(&group);
        }
        self.leader.propose_expiry(&mut group, keys, time_ms);
        true
    }
}

impl KeyBatch {
    fn push(&mut self, key: &[u8]) {
        self.is_full |= KEYS_SIZE_MAX < self.size + key.len() || self.keys.len() == SCAN_COUNT_MAX;
        if !self.is_full {
            self.size += key.len();
            self.keys.push(Bytes::copy_from_slice(key));
        }
    }
}

fn is_deleting(group: &Group) -> bool {
    group.machine.applied < group.expiry_index
}

#[cfg(test)]
mod tests;
