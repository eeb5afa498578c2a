//! Starts a node with the intact part of a corrupt log, if the operator has set `serve_with_holes`.
//!
//! **Invariant.** A single node loses the records in the corrupt ranges but none that follow them.
//! Before it serves, a checkpoint has passed those ranges, so that the next start is a normal one.

use evenkeel_core::placement::catalog::{KeyRange, KeyspaceEntry, ShardId};
use evenkeel_engine::DamagedRange;

use crate::context::{group_of, shard_of};
use crate::encoding::bounds::Bounds;
use crate::recovery::log_repair::LogRepair;
use crate::recovery::replay::{RecoveredGroup, Recovery};

impl LogRepair {
    /// Accepts the loss of the ranges in `lost`, and abandons any repair in progress. The operator
    /// has declared that no other node has the data. All groups must be loaded.
    pub(crate) async fn accept_data_loss(&self, lost: &[DamagedRange]) {
        let mut count = 0;
        for number in self.context.groups() {
            let mut group = self.groups.get_mut(number);
            if self.placement.is_voter(number) && group.is_missing_accepted_entries() {
                group.abandon_repair();
                count += 1;
            }
        }
        if count != 0 {
            tracing::error!(
                groups = count,
                "abandoned a log repair (`storage.serve_with_holes`): acknowledged data may be lost"
            );
        }
        if count != 0 || !lost.is_empty() {
            let map = self.placement.map().clone();
            if map.nodes().len() == 1 {
                map.catalog().client_keyspaces().for_each(|entry| self.restore_bounds(entry));
            } else if map.catalog().client_keyspaces().any(|entry| entry.ranges().next().is_some())
            {
                tracing::error!(
                    "steps of a split may be lost, and with them the bounds of key ranges; save \
                     the keys with `evenkeel export`"
                );
            }
            self.checkpoint_past_damage(lost).await;
        }
    }

    /// Makes the ranges of a keyspace cover every key once, although steps of splits may be lost.
    fn restore_bounds(&self, entry: &KeyspaceEntry) {
        let group = |shard| self.groups.get_mut(group_of(ShardId { keyspace: entry.id, shard }));
        let found: Option<Vec<Bounds>> =
            entry.ranges().map(|(shard, _)| group(shard).bounds(&self.context)).collect();
        let Some(found) = found else { return };
        let mut all = Vec::from_iter(
            entry.ranges().map(|(_, range)| Bounds::of(entry.final_interval(range))),
        );
        if let Some((new, KeyRange { source: Some(source), .. })) = entry.filling_range() {
            // The split resumes from the latest step that either range has recorded.
            let source = usize::from(*source);
            let new = usize::from(new);
            let from = &found[source];
            let to = &found[new];
            let released = (&from.held.end).min(&to.writable.start);
            let ingested = released.min(&to.held.start);
            (all[source].writable.end, all[source].held.end) = (ingested.clone(), released.clone());
            (all[new].held.start, all[new].writable.start) = (ingested.clone(), released.clone());
        }
        (0..).zip(all).for_each(|(shard, bounds)| group(shard).restore_bounds(bounds));
    }

    /// Takes a checkpoint and returns once replay no longer reads the corrupt ranges.
    pub(crate) async fn checkpoint_past_damage(&self, damaged: &[DamagedRange]) {
        damaged
            .iter()
            .for_each(|range| self.storage.engine_mut().exclude_from_replay(range.segment));
        self.storage.note_relocation();
        self.storage.checkpoint_relocations().await;
    }
}

/// Logs what is lost and prepares recovery to keep everything else.
pub(crate) fn assess_damage(recovery: &mut Recovery<'_>, damaged: &[DamagedRange]) {
    for range in damaged {
        tracing::error!("acknowledged data is lost (`storage.serve_with_holes`): {range}");
        let is_intact = |offset: u32| u64::from(offset) != range.offset;
        for store in recovery.stores.iter_mut() {
            store.replace_pages(range.segment, |page| is_intact(page.offset));
        }
    }
    for ShardId { keyspace, shard } in recovery.groups_without_checkpoint().filter_map(shard_of) {
        tracing::error!(
            shard,
            keyspace_id = keyspace.0,
            "the index of this shard is lost, and with it all of its keys"
        );
    }
    // The map is as of the first corrupt range, so later entries may name other voters.
    let was_single_node = recovery.map.as_ref().is_some_and(|map| map.servers().count() == 1);
    if was_single_node && !recovery.groups.values_mut().any(RecoveredGroup::has_other_voters) {
        recovery.groups.values_mut().for_each(RecoveredGroup::skip_corrupt_ranges);
    } else {
        tracing::error!(
            "this node has lost data, but other nodes treat it as intact, so it may return and \
             replicate wrong results; stop it and save its keys with `evenkeel export`; if the \
             other nodes then serve all shards without it, move its data directory away and start \
             it with an empty one"
        );
    }
}
