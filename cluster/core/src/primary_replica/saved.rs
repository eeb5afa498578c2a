//! The copies that a stopping process saves, and that the node's next process restores.
//!
//! A restored copy is judged like that of a process which was paused: it counts while the map names
//! its process as the primary, or lists its node as in sync. No write is acknowledged without it in
//! either case. It receives no writes, so it ends with a promotion, a refill or a discard.
//!
//! **Invariant.** The driver restores only what the node's latest process has saved.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::resharding::renumber;
use super::{Effect, Process, Replicator};
use crate::consensus::Micros;
use crate::placement::catalog::{KeyspaceEntry, KeyspaceId, Primary, ShardId};
use crate::placement::slots::SlotLayout;
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// What the core needs to know about the saved keys of a process.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SavedCopies {
    /// The process that received the copies. The map may have made it a primary without its knowledge.
    pub run_id: u64,
    /// The primary and the epoch of each copy.
    pub copies: BTreeMap<ShardId, (Process, u64)>,
    /// The number of shards of each keyspace at that time. Release 0.5.0 saves none, and cannot change them.
    pub shard_counts: BTreeMap<KeyspaceId, u16>,
    /// Some keys are missing, so another node's copy is preferable.
    pub is_partial: bool,
}

impl SavedCopies {
    /// Returns the layout by which the copies of a keyspace are numbered.
    pub fn layout_of(&self, entry: &KeyspaceEntry) -> SlotLayout {
        let count = self.shard_counts.get(&entry.id);
        count.map_or_else(|| entry.layout(), |count| SlotLayout::equal((*count).into()))
    }
}

#[derive(Debug, Default)]
pub(super) struct Restored {
    /// The copies wait here until the map is confirmed, because an earlier map cannot judge them.
    pending: Option<SavedCopies>,
    /// `SavedCopies::run_id`.
    run_id: u64,
    is_partial: bool,
    /// The shards in `Replicator::copies` whose keys are from the previous process.
    shards: BTreeSet<ShardId>,
}

impl Restored {
    pub(super) fn contains(&self, id: ShardId) -> bool {
        self.shards.contains(&id)
    }

    /// Returns whether the shard's copy was a restored one.
    pub(super) fn remove(&mut self, id: ShardId) -> bool {
        self.shards.remove(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Counts each shard of `entry` as restored that has a slot of a restored shard of `old`.
    pub(super) fn renumber(&mut self, old: &SlotLayout, entry: &KeyspaceEntry) {
        let former = Vec::from_iter(self.shards.extract_if(.., |id| id.keyspace == entry.id));
        let shards = former.iter().flat_map(|id| entry.layout().shards_of(old.slots_of(id.shard)));
        self.shards.extend(shards.map(|shard| ShardId { keyspace: entry.id, shard }));
    }

    pub(super) fn lacks_keys(&self) -> bool {
        self.is_partial && !self.shards.is_empty()
    }
}

impl Replicator {
    /// Returns the copies that are worth saving: those that a failover could choose.
    pub fn saved_copies(&self) -> SavedCopies {
        if let Some(pending) = &self.restored.pending {
            return pending.clone();
        }
        let own = self.primaries.iter().map(|(id, shard)| (*id, (self.me, shard.serving().epoch)));
        let is_listed = |it: &Primary| it.node == self.me.node || it.in_sync.contains(self.me.node);
        let others =
            self.copies.iter().filter(|(id, _)| self.primary_of(**id).is_some_and(is_listed));
        let keyspaces = self.map.catalog().keyspaces().iter();
        SavedCopies {
            run_id: self.me.run_id,
            shard_counts: keyspaces.map(|entry| (entry.id, entry.layout().shard_count())).collect(),
            copies: own.chain(others.map(|(id, copy)| (*id, *copy))).collect(),
            is_partial: self.restored.lacks_keys(),
        }
    }

    /// Returns whether this node's copy of a shard is still the one that it has restored.
    pub fn is_restored(&self, id: ShardId) -> bool {
        self.restored.contains(id)
    }

    /// Returns whether `Input::MapConfirmed` has arrived.
    pub fn has_confirmed_map(&self) -> bool {
        self.leases.is_started()
    }

    pub(super) fn on_restored(&mut self, saved: &SavedCopies) {
        assert!(!self.leases.is_started(), "copies are restored before the first heartbeat");
        self.restored.pending = Some(saved.clone());
        self.leases.expect_planned_start();
    }

    /// Keeps the restored copies that count in the confirmed map, and discards the others.
    pub(super) fn judge_restored_copies(&mut self, effects: &mut Vec<Effect>) {
        let Some(saved) = self.restored.pending.take() else { return };
        self.restored.run_id = saved.run_id;
        self.restored.is_partial = saved.is_partial;

        let mut copies = BTreeMap::new();
        for entry in self.map.catalog().keyspaces() {
            copies.extend(renumber(&saved.copies, &saved.layout_of(entry), entry, effects));
        }

        for (id, copy) in copies {
            let Some(primary) = self.primary_of(id) else { continue };
            if self.counts_restored_copy(primary, copy) {
                Probe::SavedCopyKept.reach();
                self.copies.insert(id, (Process::of(primary), primary.epoch));
                self.restored.shards.insert(id);
            } else {
                Probe::SavedCopyOutdated.reach();
                effects.push(Effect::Discard(id));
            }
        }
        self.report_missing_copies();
    }

    /// Returns whether a restored copy, with its primary and its epoch, has every acknowledged write.
    pub(super) fn counts_restored_copy(&self, primary: &Primary, copy: (Process, u64)) -> bool {
        let is_same_term = (Process::of(primary), primary.epoch) == copy;
        let was_promoted = primary.run_id == self.restored.run_id && primary.inherited_epoch != 0;
        primary.in_sync.contains(self.me.node)
            || primary.node == self.me.node && (is_same_term || was_promoted)
    }

    /// Treats a copy of `epoch` as restored if the map has since promoted an earlier process of this node, and returns
    /// whether it did. The proposer had missed the restart. That process never served, so the copy has every write.
    pub(super) fn adopt_for_earlier_process(
        &mut self,
        id: ShardId,
        primary: &Primary,
        epoch: u64,
    ) -> bool {
        let is_promoted = primary.node == self.me.node && primary.inherited_epoch != 0;
        let is_adopted = is_promoted
            && !self.me.is(primary)
            && epoch < primary.epoch
            && !PlantedBug::EarlierProcessSucceeds.is_planted();
        self.restored.shards.extend(is_adopted.then_some(id));
        is_adopted
    }

    /// Forgets the restored shards that the node no longer holds as such.
    pub(super) fn retain_restored(&mut self) {
        self.restored.shards.retain(|id| self.copies.contains_key(id));
    }

    /// Returns whether this node will save its copies, and too few voters remain for any node to serve
    /// them. A handover would then only fill the memory of the nodes that stop last.
    pub(crate) fn stops_with_cluster(&self, now: Micros) -> bool {
        self.leases.will_save() && !self.leases.has_remaining_quorum(now)
    }
}
