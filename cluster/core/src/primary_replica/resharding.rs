//! A node's part in changing the number of a keyspace's shards; see `catalog::Resharding`.
//!
//! The primary of shard 0 gathers the shards of a merge. Then each primary pauses its writes as for a handover, and
//! proposes its seals. All nodes work on the same keyspace, and any of them ends an attempt that makes no progress.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::primary::{Handover, Progress};
use super::{Effect, Process, Replicator};
use crate::consensus::Micros;
use crate::placement::PlacementMap;
use crate::placement::catalog::{Change, KeyspaceEntry, KeyspaceId, Shard, ShardId};
use crate::placement::slots::SlotLayout;
use crate::probes::Probe;

/// An attempt without progress pauses writes for one failure timeout. The next follows after this many.
const TIMEOUTS_BETWEEN_ATTEMPTS: u64 = 2;

/// The primary and the epoch of each copy, as in `Replicator::copies`.
type Copies = BTreeMap<ShardId, (Process, u64)>;

#[derive(Debug, Default)]
pub(super) struct Sealing {
    /// While this node takes part in an attempt, the time by which it expects another seal.
    deadline: Option<Micros>,
    /// This node starts no attempt before this time, but joins that of another.
    next_attempt_at: Micros,
    /// The keyspaces in which a coordinator has locked all keys. Its command must not span two layouts.
    locked: BTreeSet<KeyspaceId>,
}

impl Sealing {
    pub(super) fn set_locked(&mut self, id: KeyspaceId, is_locked: bool) {
        match is_locked {
            true => self.locked.insert(id),
            false => self.locked.remove(&id),
        };
    }

    fn end_attempt(&mut self, now: Micros, failure_timeout: Micros) {
        self.deadline = None;
        self.next_attempt_at = now.plus(Micros(TIMEOUTS_BETWEEN_ATTEMPTS * failure_timeout.0));
    }
}

impl Replicator {
    /// Returns whether this node has paused the writes of a keyspace that is getting another number of shards.
    pub fn is_sealing(&self, id: KeyspaceId) -> bool {
        let mut own = self.primaries.iter().filter(|(shard, _)| shard.keyspace == id);
        self.map.resharding_keyspaces().any(|entry| entry.id == id)
            && own.any(|(_, shard)| shard.is_paused())
    }

    /// Reviews at once while the writes of any node wait for this one's seals.
    pub(super) fn continue_sealing(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        if sealed_keyspace(&self.map).is_some() {
            self.review(now, effects);
        }
    }

    /// Returns the next proposal for the keyspaces that are getting another number of shards.
    pub(super) fn plan_resharding(&mut self, now: Micros) -> Option<Change> {
        let is_gathering = |entry: &&KeyspaceEntry| {
            let first = ShardId { keyspace: entry.id, shard: 0 };
            self.primaries.contains_key(&first) && sealed_keyspace(&self.map).is_none()
        };
        let mut keyspaces = self.map.resharding_keyspaces().filter(is_gathering);
        let is_running = |node| !self.has_failed(node, now) && !self.leases.is_stopping(node);
        let gathering = keyspaces.find_map(|entry| self.map.plan_gathering(entry, is_running));
        drop(keyspaces);

        Probe::GatheringPlanned.reach_if(|| gathering.is_some());
        gathering.or_else(|| self.plan_seals(now))
    }

    /// Gives this node's copies the shard numbers of the current map. Its primaries end, as in a handover.
    pub(super) fn follow_resharding(
        &mut self,
        previous: &PlacementMap,
        now: Micros,
        effects: &mut Vec<Effect>,
    ) {
        for entry in self.map.catalog().keyspaces() {
            let old = previous.catalog().get(entry.id);
            let layout_epoch = entry.resharding.layout_epoch;
            let Some(old) = old.filter(|old| old.resharding.layout_epoch != layout_epoch) else {
                continue;
            };

            let mut held: Copies =
                self.copies.extract_if(.., |id, _| id.keyspace == entry.id).collect();
            for (id, shard) in self.primaries.extract_if(.., |id, _| id.keyspace == entry.id) {
                effects.push(Effect::Deposed(id));
                held.insert(id, (self.me, shard.serving().epoch));
            }

            Probe::CopiesRenumbered.reach_if(|| !held.is_empty());
            self.copies.extend(renumber(&held, &old.layout(), entry, effects));
            self.restored.renumber(&old.layout(), entry);
            self.sealing.set_locked(entry.id, false);
        }
        self.sealing.locked.retain(|id| self.map.catalog().get(*id).is_some());

        let seals = |map| sealed_keyspace(map).map(|entry| (entry.id, &entry.resharding));
        match (seals(previous), seals(&self.map)) {
            (Some(_), None) => self.sealing.end_attempt(now, self.leases.failure_timeout()),
            (Some(old), Some(new)) if old == new => (),
            _ => self.sealing.deadline = None,
        }
    }

    /// Pauses this node's shards, and proposes their seals once all of their writes have ended.
    fn plan_seals(&mut self, now: Micros) -> Option<Change> {
        let ready = || self.map.resharding_keyspaces().find(|entry| entry.is_ready_to_reshard());
        let entry = sealed_keyspace(&self.map).or_else(ready)?;
        let sealed = &entry.resharding.sealed;
        if !self.primaries.keys().any(|id| id.keyspace == entry.id) {
            return None;
        }

        let is_possible = self.may_seal(entry, now);
        if sealed.is_empty() && (!is_possible || now < self.sealing.next_attempt_at) {
            self.sealing.deadline = None;
            return None;
        }

        let timeout = self.leases.failure_timeout();
        let deadline = *self.sealing.deadline.get_or_insert(now.plus(timeout));
        if !is_possible || deadline <= now {
            Probe::SealAbandoned.reach();
            self.sealing.end_attempt(now, timeout);
            return (!sealed.is_empty()).then(|| Change::Seal(entry.id, BTreeSet::new()));
        }

        let is_open = |id: &ShardId| id.keyspace == entry.id && !sealed.contains(&id.shard);
        let mut open = Vec::from_iter(self.primaries.iter_mut().filter(|(id, _)| is_open(id)));
        let is_drained = !self.sealing.locked.contains(&entry.id)
            && open.iter().all(|(_, shard)| shard.is_committed() && !shard.has_prepared());
        for (_, shard) in &mut open {
            shard.set_handover(if is_drained { Handover::Proposed } else { Handover::Planned });
        }
        if open.is_empty() {
            return None;
        } else if !is_drained {
            self.review.await_acks();
            return None;
        }

        Probe::SealProposed.reach();
        let own = open.iter().map(|(id, _)| id.shard);
        Some(Change::Seal(entry.id, own.chain(sealed.iter().copied()).collect()))
    }

    /// Returns whether all primaries can be expected to seal their shards, and this node's replicas have their copies.
    fn may_seal(&self, entry: &KeyspaceEntry, now: Micros) -> bool {
        let is_at_rest = |shard: &Shard| {
            let Some(primary) = &shard.primary else { return false };
            let is_holder = |node| node == primary.node || primary.in_sync.contains(node);
            let holders = primary.in_sync.voters.iter().chain([&primary.node]);
            let mut nodes = shard.replicas.voters.iter().chain(holders);
            nodes.all(|node| is_holder(*node) != self.has_failed(*node, now))
        };

        let own = self.primaries.iter().filter(|(id, _)| id.keyspace == entry.id);
        let are_in_sync = own.flat_map(|(_, shard)| shard.listed_followers()).all(|follower| {
            let status = self.leases.status(follower.node, now);
            let has_copy = !status.lacks_copies && !status.has_saved_copies;
            follower.progress == Progress::InSync && status.is_available && has_copy
        });

        entry.is_ready_to_reshard()
            && entry.shards.iter().all(is_at_rest)
            && are_in_sync
            && !self.leases.is_stopping(self.me.node)
    }
}

/// Returns the copies of `entry` that consist of whole shards among `held`, which has the numbers of `old`. Discards
/// the remaining parts.
pub(super) fn renumber(
    held: &Copies,
    old: &SlotLayout,
    entry: &KeyspaceEntry,
    effects: &mut Vec<Effect>,
) -> Copies {
    let id = |shard| ShardId { keyspace: entry.id, shard };
    let mut copies = Copies::new();

    for shard in 0..entry.layout().shard_count() {
        let sources = old.shards_of(entry.slots_of(shard));
        let parts = held.range(id(sources.start)..id(sources.end)).map(|(_, copy)| *copy);
        let Some(newest) = parts.clone().max_by_key(|(_, epoch)| *epoch) else { continue };

        if parts.count() == sources.len() {
            copies.insert(id(shard), newest);
        } else {
            effects.push(Effect::Discard(id(shard)));
        }
    }
    copies
}

fn sealed_keyspace(map: &PlacementMap) -> Option<&KeyspaceEntry> {
    map.resharding_keyspaces().find(|entry| !entry.resharding.sealed.is_empty())
}
