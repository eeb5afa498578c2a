//! Stores only what a live copy changes, for a replica that may not discard its data.
//!
//! Such a replica has accepted entries up to the sender's index, so a quorum may depend on it. It needs a snapshot all
//! the same if it never learned that they are committed, and the leader no longer has them. Few keys then differ: a key
//! whose version the replica has applied is the one that it has.
//!
//! **Invariant.** Nothing changes before the whole copy has arrived, and no checkpoint records a part of the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::Sequence;
use evenkeel_engine::compaction::HEADROOM_DELETE_SEGMENTS;
use evenkeel_engine::limits::{PENDING_SIZE_MAX, RECORD_OVERHEAD_MAX};
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::messages::SnapshotItem;

use super::{Frames, Refusal, STOPPING, Transfer, steps};
use crate::replication::CompleteCopy;
use crate::snapshot::DELETED_VERSION;
use crate::snapshot::receive::type_and_version;
use crate::storage::Hold;

/// The changes are kept in memory, and appended to the log at once.
const CHANGED_BYTES_MAX: usize = PENDING_SIZE_MAX / 4;

const OVERTAKEN: Refusal = "the replica has changed";

struct Difference {
    /// The replica's applied index and last entry when the copy began.
    applied: LogIndex,
    last: LogIndex,
    changes: BTreeMap<Bytes, SnapshotItem>,
    changed_bytes: usize,
    /// The first hash slot whose keys have not been compared with those of the copy.
    next_slot: u16,
    /// The keys of the copy in that slot and the later ones.
    arrived_keys: BTreeSet<(u16, Bytes)>,
    /// Keeps the bucket of that slot in memory.
    hold: Hold,
}

impl Transfer {
    /// Leaves the group installing if it succeeds.
    pub(super) async fn update_keys(
        self: &Rc<Self>,
        frames: Frames,
    ) -> Result<CompleteCopy, Refusal> {
        let groups = &self.receiver.groups;
        let slots = self.receiver.context.slots_of(self.number);
        let mut difference = Difference {
            applied: groups.get(self.number).machine().applied,
            last: groups.get(self.number).core().last(),
            changes: BTreeMap::new(),
            changed_bytes: 0,
            next_slot: slots.start,
            arrived_keys: BTreeSet::new(),
            hold: Hold::default(),
        };

        let compare_chunk = async |items: Vec<SnapshotItem>| {
            items.iter().try_for_each(|item| difference.add(item))?;
            // The scan has passed all slots before that of any item.
            let end = items.iter().map(|item| slots::slot(&item.key)).max().unwrap_or(0);
            self.find_deleted_keys(&mut difference, end).await.map(|()| Sequence(0))
        };
        let copy = self.take_chunks(frames, compare_chunk).await?;
        self.find_deleted_keys(&mut difference, slots.end).await?;

        while self.receiver.storage.is_backlogged() {
            self.pause().await?;
        }
        self.check_unchanged(&difference)?;
        if copy.machine.applied <= groups.get(self.number).committed() {
            return Err(OVERTAKEN);
        }
        self.reserve_space(difference.changed_bytes as u64)?;

        groups.get_mut(self.number).begin_install();
        groups.get_mut(self.number).invalidate_views();
        self.apply(Vec::from_iter(difference.changes.into_values())).await?;
        Ok(copy)
    }

    /// Adds the deletion of each own key before the hash slot `end` that the copy does not have.
    async fn find_deleted_keys(
        &self,
        difference: &mut Difference,
        end: u16,
    ) -> Result<(), Refusal> {
        let storage = &self.receiver.storage;
        for slot in difference.next_slot..end {
            self.check_unchanged(difference)?;
            if storage.store_of(self.number).spilled_in_bucket(slot) != 0 {
                difference.hold = Hold::default();
                let reloading =
                    self.receiver.spill.reload_bucket(self.number, slot, &mut difference.hold);
                reloading.await.ok_or(STOPPING)?;
                self.check_unchanged(difference)?;
            }

            for (key, _) in storage.store_of(self.number).keys_in(slot) {
                let key = Bytes::copy_from_slice(key);
                if !difference.arrived_keys.contains(&(slot, key.clone())) {
                    let version = DELETED_VERSION;
                    difference.change(SnapshotItem { key, version, ..SnapshotItem::default() })?;
                }
            }
            difference.next_slot = slot + 1;
        }

        let first_kept = (difference.next_slot, Bytes::new());
        difference.arrived_keys = difference.arrived_keys.split_off(&first_kept);
        Ok(())
    }

    fn check_unchanged(&self, difference: &Difference) -> Result<(), Refusal> {
        let group = self.receiver.groups.get(self.number);
        let is_unchanged = group.machine().applied == difference.applied && group.is_whole();
        let is_dropped = self.receiver.placement.is_dropped(self.number);
        if is_unchanged && !group.is_leader() && !is_dropped { Ok(()) } else { Err(OVERTAKEN) }
    }

    /// The space is granted beyond the limit if need be. The checkpoint after the copy frees that of the entries
    /// which it replaces.
    fn reserve_space(&self, bytes: u64) -> Result<(), Refusal> {
        let quota = &self.receiver.quota;
        let segment_size = self.receiver.storage.engine().segment_size();

        // Doubled, because a record that does not fit leaves the rest of a segment unused.
        let segment_count = HEADROOM_DELETE_SEGMENTS + (2 * bytes).div_ceil(segment_size);
        let has_space = || segment_count * segment_size <= quota.headroom().to_move;
        if !has_space() {
            quota.grant_space_plus(segment_count + 1);
        }
        if has_space() { Ok(()) } else { Err(self.report_lack_of_space()) }
    }

    /// Appends all changes before it yields, because nothing can free space while the group is installing.
    async fn apply(&self, changes: Vec<SnapshotItem>) -> Result<(), Refusal> {
        if self.receiver.context.is_closing() {
            return Err(STOPPING);
        }
        let appended = Vec::from_iter(changes.iter().map(|item| self.append(item)));

        let mut locations = appended.into_iter().map(|it| it.map(|(_, location)| location));
        for items in steps(&changes) {
            let _hold = self.reload(items).await?;
            for (item, location) in items.iter().zip(&mut locations) {
                self.put_or_delete(item, location);
            }
            runtime::yield_now().await;
        }
        Ok(())
    }
}

impl Difference {
    fn add(&mut self, item: &SnapshotItem) -> Result<(), Refusal> {
        let (_, version) = type_and_version(item);
        if self.last.0 < version {
            return Err("the shard has gone on without this replica"); // The next copy can replace its keys.
        }

        // An item shares the memory of its whole chunk.
        let key = Bytes::copy_from_slice(&item.key);
        self.arrived_keys.insert((slots::slot(&key), key.clone()));
        if version != DELETED_VERSION && version <= self.applied.0 {
            return Ok(());
        }
        self.change(SnapshotItem { key, value: Bytes::copy_from_slice(&item.value), ..*item })
    }

    fn change(&mut self, item: SnapshotItem) -> Result<(), Refusal> {
        self.changed_bytes += RECORD_OVERHEAD_MAX + item.key.len() + item.value.len();
        self.changes.insert(item.key.clone(), item);
        if CHANGED_BYTES_MAX < self.changed_bytes { Err("too many keys differ") } else { Ok(()) }
    }
}
