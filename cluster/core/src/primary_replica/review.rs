//! Compares the map with the state of the members and replicas, starts refills, and proposes
//! failovers, handovers and changes of the in-sync sets.
//!
//! A node has at most one proposal in flight, which covers all shards. A proposal names the map
//! epoch for which it was planned, so the map rejects it if anything has changed.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::primary::{Follower, Handover, Progress};
use super::succession::Members;
use super::{Effect, Process, Replicator};
use crate::consensus::{Configuration, Micros, ReplicaId};
use crate::placement::catalog::{CatalogCommand, Change, Primary, ShardId};
use crate::planted::PlantedBug;
use crate::probes::Probe;

#[derive(Debug, Default)]
pub(super) struct Review {
    /// The members at the last review.
    members: Members,
    /// The last review found nothing to do, so the next one can be skipped unless `members` change.
    is_settled: bool,
    /// A handover waits until the successors have acknowledged the last writes.
    awaits_acks: bool,
    is_proposing: bool,
    /// The next proposal needs a map with this epoch, and must wait until this time.
    next_epoch: u64,
    next_at: Micros,
}

impl Review {
    pub(super) fn request(&mut self) {
        self.is_settled = false;
    }

    pub(super) fn awaits_acks(&self) -> bool {
        self.awaits_acks
    }

    pub(super) fn await_acks(&mut self) {
        self.awaits_acks = true;
    }

    pub(super) fn on_proposal_ended(&mut self, epoch: Option<u64>, retry_at: Micros) {
        (self.is_proposing, self.is_settled) = (false, false);
        match epoch {
            Some(epoch) => self.next_epoch = epoch,
            None => self.next_at = retry_at,
        }
    }
}

impl Replicator {
    pub(super) fn review(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        self.review.awaits_acks = false;
        let members = Members::new(&self.map, |node| self.leases.status(node, now));
        if !self.leases.holds(now) || self.review.is_settled && members == self.review.members {
            return;
        }
        if self.stops_with_cluster(now) {
            return;
        }

        self.review.members = members;
        self.add_substitutes();
        let refilling = self.advance_followers(effects);

        self.review.is_settled = false;
        if self.review.is_proposing || self.map.epoch() < self.review.next_epoch {
            return;
        }
        self.primaries.values_mut().for_each(|shard| shard.set_handover(Handover::None));
        if now < self.review.next_at {
            return;
        }

        let mut changes = self.plan_handovers();
        let handed_over: BTreeSet<ShardId> = changes.iter().map(|(id, _)| *id).collect();
        self.plan_in_sync_sets(&handed_over, &refilling, &mut changes);
        // Only these nodes know the state of every member.
        let is_hub = self.map.contacts_all(self.me.node);
        if is_hub {
            self.plan_failovers(&mut changes);
        }

        let awaits_fences = is_hub && self.map.is_changing_voters();
        let is_resharding = self.map.resharding_keyspaces().next().is_some();
        self.review.is_settled = changes.is_empty()
            && refilling.is_empty()
            && !self.review.awaits_acks
            && !awaits_fences
            && !is_resharding;

        let change = if !changes.is_empty() {
            Change::SetPrimaries(changes)
        } else if awaits_fences && self.map.epoch() <= self.leases.fenced_epoch() {
            Change::FinishVoterChange
        } else if !self.review.awaits_acks
            && let Some(change) = self.plan_resharding(now)
        {
            change
        } else {
            return;
        };

        self.review.is_proposing = true;
        effects.push(Effect::Propose(CatalogCommand { at_epoch: self.map.epoch(), change }));
    }

    /// On a stopping node, gives each shard without an available replica another node to move to.
    fn add_substitutes(&mut self) {
        if !self.leases.is_stopping(self.me.node) {
            return;
        }
        let members = &self.review.members;
        // The other members of this server are stopping too, even if they have not said so yet.
        let is_available = |node: ReplicaId| {
            members.status(node).is_available && !self.map.are_siblings(node, self.me.node)
        };
        for (id, shard) in &mut self.primaries {
            if !shard.followers().any(is_available)
                && let Some(node) = members.in_turn(*id).find(|node| is_available(*node))
            {
                shard.add_follower(node);
            }
        }
    }

    /// Starts the refills that are possible. Returns the nodes that have an unfinished one.
    fn advance_followers(&mut self, effects: &mut Vec<Effect>) -> BTreeSet<ReplicaId> {
        let is_stopping = self.leases.is_stopping(self.me.node);
        let mut refilling = BTreeSet::new();
        for (id, shard) in &mut self.primaries {
            let serving = shard.serving();
            for follower in shard.followers_mut() {
                let node = follower.node;
                let status = self.review.members.status(follower.node);
                // The node accepts a refill only if its own map names this primary.
                let is_ready = status.is_available && self.map.epoch() <= status.map_epoch;
                // A refill clears the copy, so a failover must not be able to choose the node.
                let is_protected = follower.is_awaited();
                // Outside `replicas`, it would discard the copy with its next map unless it knows of the stop.
                let keeps_copy = !is_stopping
                    || status.knows_of_stop
                    || PlantedBug::UnawareSubstituteRefilled.is_planted();
                if follower.progress == Progress::Idle && is_ready && !is_protected && keeps_copy {
                    follower.is_substitute = is_stopping;
                    self.streams.open(Process { node, run_id: status.run_id });
                    Probe::RefillBegun.reach();
                    follower.start_refill(self.streams.round());
                    effects.push(Effect::Refill(*id, node, serving.epoch));
                }
                follower.advance(&self.streams, serving.written);
                if !matches!(follower.progress, Progress::Idle | Progress::InSync) {
                    refilling.insert(node);
                }
            }
        }
        refilling
    }

    /// Pauses the writes of the shards that should move to another node. Returns their new
    /// primaries once these have every write, which matters with `acks async`.
    fn plan_handovers(&mut self) -> Vec<(ShardId, Primary)> {
        let mut changes = Vec::new();
        let members = &self.review.members;

        for (id, state) in &mut self.primaries {
            let Some(shard) = self.map.catalog().shard(*id) else { continue };
            let Some(old) = &shard.primary else { continue };
            let followers = &*state.followers_mut();

            let is_in_sync = |node| {
                let is_ready = |it: &Follower| it.is_listed && it.progress == Progress::InSync;
                followers.iter().any(|follower| follower.node == node && is_ready(follower))
            };

            if let Some(node) = members.handover(*id, shard, old, is_in_sync) {
                let is_kept = |it: &ReplicaId| *it != node && !members.status(*it).is_stopping;
                let replicas = followers.iter().filter(|it| it.is_listed && it.is_complete());
                let holders = replicas.map(|follower| follower.node).chain([old.node]);
                let mut voters: Vec<ReplicaId> = holders.filter(is_kept).collect();
                voters.sort_unstable();
                Probe::HandoverPlanned.reach();
                state.set_handover(Handover::Planned);
                self.review.awaits_acks |= !state.is_committed() || state.has_prepared();
                changes.push((
                    *id,
                    Primary { in_sync: Configuration { voters }, ..members.appoint(node, old) },
                ));
            }
        }

        if self.review.awaits_acks {
            return Vec::new();
        }
        let planned = self.primaries.values_mut().filter(|it| it.handover() == Handover::Planned);
        planned.for_each(|state| state.set_handover(Handover::Proposed));
        changes
    }

    /// Removes the replicas that are no longer in sync at once. Adds a node to its shards when all
    /// of its refills are complete, so that one change of the map suffices. A node that is no longer
    /// in `replicas` stays until its replacements are in sync or have failed.
    fn plan_in_sync_sets(
        &mut self,
        handed_over: &BTreeSet<ShardId>,
        refilling: &BTreeSet<ReplicaId>,
        changes: &mut Vec<(ShardId, Primary)>,
    ) {
        for (id, state) in self.primaries.iter_mut().filter(|(id, _)| !handed_over.contains(id)) {
            let Some(shard) = self.map.catalog().shard(*id) else { continue };
            let Some(old) = &shard.primary else { continue };
            let status = |node| self.review.members.status(node);

            let has_copy = |it: &Follower| match it.is_listed {
                true => it.is_complete(),
                false => it.progress == Progress::InSync && !refilling.contains(&it.node),
            };
            let is_missing = |it: &Follower| {
                shard.replicas.contains(it.node) && !has_copy(it) && !status(it.node).has_failed
            };
            let keeps_all =
                status(old.node).is_stopping || state.followers_mut().iter().any(is_missing);

            // Any change of the map ends the pause of an abandoned handover.
            let mut voters = Vec::new();
            let mut has_changed = state.handover() == Handover::Proposed;
            for follower in state.followers_mut() {
                let node = follower.node;
                if status(node).is_stopping {
                    follower.progress = Progress::Idle;
                }
                let is_wanted = has_copy(follower) && (keeps_all || shard.replicas.contains(node));
                // Writes wait for a node of an undecided proposal until the map changes.
                has_changed |= is_wanted != follower.is_listed || follower.is_proposed;
                follower.is_proposed |= is_wanted && !follower.is_listed;
                voters.extend(is_wanted.then_some(node));
            }

            if has_changed {
                Probe::InSyncSetChanged.reach();
                voters.sort_unstable();
                changes.push((*id, Primary { in_sync: Configuration { voters }, ..old.clone() }));
            }
        }
    }

    fn plan_failovers(&self, changes: &mut Vec<(ShardId, Primary)>) {
        for (id, _, shard) in self.map.catalog().shards() {
            let Some(old) = &shard.primary else { continue };
            let successor = self.review.members.failover(id, &shard.replicas, old);
            // After the loss of a zone, each of many primaries would otherwise need an epoch of its own.
            let acts_for_primary = self.map.is_sparse() && old.node != self.me.node;
            let reduced =
                || self.review.members.without_failed_replicas(old).filter(|_| acts_for_primary);
            changes.extend(successor.or_else(reduced).map(|new| (id, new)));
        }
    }
}
