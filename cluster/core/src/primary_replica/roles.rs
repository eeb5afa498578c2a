//! Adopts a newer map: decides which shards this node serves, follows or discards.
//!
//! **Invariant.** A node never discards a copy for which the map lists it as in sync.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::primary::{PrimaryShard, Progress};
use super::{Effect, Process, Replicator};
use crate::consensus::{Micros, ReplicaId};
use crate::placement::PlacementMap;
use crate::placement::catalog::{Shard, ShardId};
use crate::planted::PlantedBug;
use crate::probes::Probe;

impl Replicator {
    pub(super) fn on_map(&mut self, map: &PlacementMap, now: Micros, effects: &mut Vec<Effect>) {
        if map.epoch() <= self.map.epoch() {
            return;
        }
        let previous = core::mem::replace(&mut self.map, map.clone());
        self.follow_resharding(&previous, now, effects);

        let me = self.me;

        self.primaries.retain(|id, shard| {
            let primary = map.catalog().shard(*id).and_then(|shard| shard.primary.as_ref());
            let epoch = shard.serving().epoch;
            let stays = primary.is_some_and(|it| me.is(it) && it.epoch == epoch);
            if !stays {
                effects.push(Effect::Deposed(*id));
                if primary.is_none() || PlantedBug::HandoverClearsCopy.is_planted() {
                    effects.push(Effect::Discard(*id));
                }
                self.copies.insert(*id, (me, epoch));
            }
            stays
        });

        for (id, entry, shard) in map.catalog().shards() {
            self.adopt_shard(id, shard, effects);
            if let Some(state) = self.primaries.get_mut(&id) {
                state.set_sealed(entry.resharding.sealed.contains(&id.shard));
            }
        }
        self.copies.retain(|id, _| map.catalog().shard(*id).is_some());
        self.retain_restored();
        self.report_missing_copies();

        self.streams.on_map(map.epoch(), now);
        self.commit(effects);

        // Last, because the heartbeat promises that this node has stopped serving the lost shards.
        self.leases.set_map(map, now);
        self.leases.announce(now, effects);
        self.resume_followers(now);
        self.review.request();
    }

    /// Continues replication to each replica of a handover that has learned of its new primary.
    pub(super) fn resume_followers(&mut self, now: Micros) {
        self.inherited.retain(|id| {
            let Some(shard) = self.primaries.get_mut(id) else { return false };
            let epoch = shard.serving().epoch;
            let followers = shard.followers_mut().iter_mut();
            for follower in followers.filter(|it| it.progress == Progress::Inherited) {
                let node = follower.node;
                let status = self.leases.status(follower.node, now);
                let knows = epoch <= status.map_epoch;
                let patience = self.leases.patience_for_heartbeat(node, now);
                let is_given_up =
                    status.has_failed || self.leases.is_silent_for(node, patience, now);
                // A restored copy has neither receipts nor intents.
                let is_incomplete = status.lacks_copies || status.has_saved_copies;
                if is_given_up || knows && is_incomplete {
                    follower.progress = Progress::Idle;
                } else if knows {
                    self.streams.open(Process { node, run_id: status.run_id });
                    follower.resume(self.streams.round());
                }
            }
            shard.has_inherited_followers()
        });
    }

    /// Makes each primary that counts on a copy which this node lacks remove it from `in_sync`.
    pub(super) fn report_missing_copies(&mut self) {
        let primaries = self.primaries_of_missing_copies();
        Probe::ListedCopyMissing.reach_if(|| !primaries.is_empty());
        self.report_copies(!primaries.is_empty());
        primaries.into_iter().for_each(|node| self.streams.reject_next_batch(node));
    }

    /// Sets what the heartbeats say about this node's copies.
    pub(super) fn report_copies(&mut self, has_missing_copies: bool) {
        self.leases.set_has_restored_copies(!self.restored.is_empty());
        self.leases.set_lacks_copies(has_missing_copies || self.restored.lacks_keys());
    }

    pub(super) fn primaries_of_missing_copies(&self) -> BTreeSet<ReplicaId> {
        let absent = self.map.catalog().shards().filter(|(id, ..)| !self.copies.contains_key(id));
        let primaries = absent.filter_map(|(.., shard)| shard.primary.as_ref());
        primaries.filter(|it| it.in_sync.contains(self.me.node)).map(|it| it.node).collect()
    }

    /// Takes the role that the map gives this node in a shard.
    fn adopt_shard(&mut self, id: ShardId, shard: &Shard, effects: &mut Vec<Effect>) {
        let Some(primary) = &shard.primary else { return };
        let me = self.me.node;
        let is_primary = self.me.is(primary);
        // A stopping primary may use any node as a replica.
        let is_stopping = self.leases.is_stopping(primary.node);

        if let Some(copy @ (_, epoch)) = self.copies.remove(&id) {
            let is_replica = epoch == primary.epoch && (shard.replicas.contains(me) || is_stopping);
            let is_kept = match self.restored.contains(id) {
                true => self.counts_restored_copy(primary, copy),
                false => {
                    self.adopt_for_earlier_process(id, primary, epoch)
                        || is_replica
                        || primary.in_sync.contains(me)
                }
            };
            if is_kept {
                self.copies.insert(id, (Process::of(primary), primary.epoch));
            } else if !is_primary || primary.inherited_epoch == 0 {
                effects.push(Effect::Discard(id));
            }
        }

        if is_primary {
            let state = self.primaries.entry(id).or_insert_with(|| {
                Probe::ReplicaPromoted.reach_if(|| primary.inherited_epoch != 0);
                self.inherited.insert(id);
                PrimaryShard::new(primary)
            });
            state
                .retain_followers(|it| shard.replicas.contains(it) || primary.in_sync.contains(it));

            let others = shard.replicas.voters.iter().chain(&primary.in_sync.voters);
            others.filter(|node| **node != me).for_each(|node| state.add_follower(*node));
            state.set_listed(&primary.in_sync);
        }
    }
}
