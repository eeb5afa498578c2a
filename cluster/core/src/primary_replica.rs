//! Primary-replica replication of in-memory keyspaces: leases, replication streams, the in-sync
//! set and failover. One `Replicator` handles all shards of a node.
//!
//! It never sees a key. The driver keeps the data, writes the entries of each batch, and holds a
//! reply until the shard's `committed` round has reached the round of the write.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `contacts` | who exchanges heartbeats, and whose leases count |
//! | `leases` | heartbeats, leases, fencing and failure detection |
//! | `streams` | numbering and acknowledging the batches between two nodes |
//! | `primary` | the state of a shard on its primary |
//! | `roles` | adopting a map: which shards a node serves, follows or discards |
//! | `review` | refills, and the map changes that a node proposes |
//! | `resharding` | changing the number of a keyspace's shards |
//! | `saved` | the copies that outlast a planned restart |
//! | `succession` | which node should be a shard's primary |
//!
//! **Invariants.**
//! - At most one process serves a shard at any time.
//! - A replica that the map lists as in sync, or may come to list, holds no value that a committed
//!   write has replaced. It lacks only the keys that it has evicted, unless it has restarted.
//!
//! The transport may lose, duplicate and reorder messages. It must not deliver a message of a
//! process again after it has delivered one of that node's next process.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use self::leases::Leases;
pub use self::leases::{Grant, Heartbeat};
use self::primary::PrimaryShard;
use self::resharding::Sealing;
use self::review::Review;
use self::saved::Restored;
pub use self::saved::SavedCopies;
use self::streams::Streams;
pub use self::streams::{Ack, Batch};
use crate::consensus::{Micros, ReplicaId};
use crate::paxos::timing::Timing;
use crate::placement::PlacementMap;
use crate::placement::catalog::{CatalogCommand, KeyspaceId, Primary, ShardId};
use crate::planted::PlantedBug;

mod contacts;
mod leases;
mod primary;
mod resharding;
mod review;
mod roles;
mod saved;
mod streams;
mod succession;

/// Numbers the batches that a process sends. All entries between two `Input::Flush` have one round.
pub type Round = u64;

/// One run of a node. A restarted node has the same replica id, and only the data that it has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    /// The node.
    pub node: ReplicaId,
    /// A random number other than 0, drawn when the process starts.
    pub run_id: u64,
}

/// An event for `Replicator::step`.
#[derive(Debug, Clone)]
pub enum Input<'a> {
    /// Sent every `Timing::heartbeat`.
    Tick,
    /// The node has a newer placement map.
    Map(&'a PlacementMap),
    /// The driver has reported the prepared transactions of the shards that the last `Map` gave it.
    MapAdopted,
    /// The last `Map` has every change that was committed before this process started. Until then
    /// the process takes no part, because it may have known a newer map before a restart.
    MapConfirmed,
    /// A node, which may be this one, has been alive but computing for this long.
    Busy(ReplicaId, Micros),
    /// A heartbeat has arrived.
    Heartbeat(ReplicaId, Heartbeat),
    /// A batch has arrived. The driver applies its entries if `Effect::Apply` follows.
    Batch(ReplicaId, Batch),
    /// The batch that is being applied starts a refill of a shard, at this epoch.
    Refill(Process, ShardId, u64),
    /// The batch that is being applied has an entry for a shard that `follows` rejects.
    Unexpected(Process, ShardId),
    /// An acknowledgement has arrived.
    Ack(ReplicaId, Ack),
    /// The driver has changed a shard and added the entries to the batches of its `followers`.
    Wrote(ShardId),
    /// The entries of the next `Wrote` take several rounds. The shard accepts no other write until
    /// that one is committed.
    LargeWriteBegun(ShardId),
    /// The driver has added the last entries of that write to the batches.
    LargeWriteEnded(ShardId),
    /// A transaction across shards has prepared a write. The shard is not handed over until it has ended.
    TransactionPrepared(ShardId),
    /// The outcome of such a transaction is written.
    TransactionEnded(ShardId),
    /// A coordinator has locked all keys of a keyspace, or has released them.
    AllKeysLocked(KeyspaceId, bool),
    /// The driver has added entries that are not writes to the node's batch, such as keys of a refill.
    Copied(ReplicaId),
    /// The driver has added the last key of a refill to the node's batch.
    Refilled(ShardId, ReplicaId),
    /// Ends the round, and sends its batches.
    Flush,
    /// The last proposal was applied or rejected by the map with this epoch. `None` if its outcome
    /// is unknown.
    ProposalEnded(Option<u64>),
    /// The node has cleared its local keyspaces for this value of `Catalog::flush_count`.
    LocalKeyspacesCleared(u64),
    /// The node is shutting down and should hand over its shards.
    Stop,
    /// Like `Stop`, for a node that will save the copies which it still has when it exits.
    StopAndSave,
    /// The driver has loaded the keys of these copies. Must precede `MapConfirmed`.
    Restored(&'a SavedCopies),
}

/// An action for the driver. Effects must be executed in order, before the next client command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a heartbeat.
    Heartbeat(ReplicaId, Heartbeat),
    /// Send the node's batch with this header. It may have no entries.
    Batch(ReplicaId, Batch),
    /// Send an acknowledgement.
    Ack(ReplicaId, Ack),
    /// Apply the entries of the batch that has just arrived.
    Apply,
    /// Discard the node's unsent entries and its refills.
    CloseStream(ReplicaId),
    /// Add an entry that starts a refill at this epoch to the node's batch, then copy the keys.
    Refill(ShardId, ReplicaId, u64),
    /// Delete this node's keys of a shard.
    Discard(ShardId),
    /// The shard's writes up to this round are on all in-sync replicas.
    Committed(ShardId, Round),
    /// This node is no longer the primary. The outcome of its uncommitted writes is unknown. If the number of
    /// shards has changed, the id is that of the former layout.
    Deposed(ShardId),
    /// Propose a change of the map, and report `Input::ProposalEnded`.
    Propose(CatalogCommand),
}

/// A shard that this node may serve now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Serving {
    /// The shard's epoch.
    pub epoch: u64,
    /// The round of the latest write.
    pub written: Round,
    /// Writes up to this round are on all in-sync replicas.
    pub committed: Round,
    /// The shard has other replicas, so a write may not commit at once.
    pub has_followers: bool,
    /// False during a handover or a large write, and while the shard is sealed.
    pub accepts_writes: bool,
    /// A large write is not committed yet. Only this delays the outcome of a prepared transaction.
    pub has_large_write: bool,
}

/// The primary-replica state of one process.
#[derive(Debug)]
pub struct Replicator {
    me: Process,
    map: PlacementMap,
    leases: Leases,
    streams: Streams,
    primaries: BTreeMap<ShardId, PrimaryShard>,
    /// The shards of which this node is a replica, with the epoch of its copy.
    copies: BTreeMap<ShardId, (Process, u64)>,
    /// The shards in `primaries` that have uncommitted writes.
    uncommitted: BTreeSet<ShardId>,
    /// The shards in `primaries` whose writes wait for a replica to learn of a handover.
    inherited: BTreeSet<ShardId>,
    restored: Restored,
    review: Review,
    sealing: Sealing,
}

impl Replicator {
    /// Creates the state of a process that has just started and has no data.
    pub fn new(me: Process, timing: Timing, map: &PlacementMap, now: Micros) -> Replicator {
        assert!(me.run_id != 0, "0 stands for an unknown process");
        let mut leases = Leases::new(me, timing, now);
        leases.set_map(map, now);
        let mut replicator = Replicator {
            me,
            map: map.clone(),
            streams: Streams::new(me),
            leases,
            primaries: BTreeMap::new(),
            copies: BTreeMap::new(),
            uncommitted: BTreeSet::new(),
            inherited: BTreeSet::new(),
            restored: Restored::default(),
            review: Review::default(),
            sealing: Sealing::default(),
        };
        replicator.report_missing_copies();
        replicator
    }

    /// Handles one input at time `now` on this node's monotonic clock, and appends its effects.
    /// `Wrote`, `Copied` and `Refilled` do not use `now`.
    pub fn step(&mut self, now: Micros, input: Input<'_>, effects: &mut Vec<Effect>) {
        match input {
            Input::Tick => self.on_tick(now, effects),
            Input::Busy(node, duration) => {
                let all = self.leases.health_times().chain(self.streams.progress_times());
                for (_, since) in all.filter(|(peer, _)| node == *peer || node == self.me.node) {
                    *since = since.plus(duration).min(now);
                }
            }
            Input::Map(map) => self.on_map(map, now, effects),
            Input::MapAdopted => self.continue_sealing(now, effects),
            Input::Restored(saved) => self.on_restored(saved),
            Input::MapConfirmed => {
                self.judge_restored_copies(effects);
                self.leases.start(now, effects);
            }
            Input::Heartbeat(from, heartbeat) => {
                self.leases.on_heartbeat(from, heartbeat, now, effects);
                if self.streams.leads_to_another_process(from, self.leases.run_id_of(from)) {
                    self.close_stream(from, effects);
                }
                self.resume_followers(now);
            }
            Input::Batch(from, batch) => {
                self.streams.on_batch(from, batch, self.map.epoch(), effects);
            }
            Input::Refill(from, id, epoch) => self.on_refill(from, id, epoch, effects),
            Input::Unexpected(from, id) => {
                // The primary has skipped a map in which this node was not a replica.
                let shard = self.map.catalog().shard(id);
                let is_replica = shard.is_some_and(|shard| shard.replicas.contains(self.me.node));
                if (is_replica || self.follows(id, from))
                    && self.primary_of(id).is_some_and(|primary| from.is(primary))
                {
                    self.streams.reject_next_batch(from.node);
                }
            }
            Input::Ack(from, ack) => self.on_ack(from, ack, now, effects),
            Input::Wrote(id) => self.on_wrote(id),
            Input::LargeWriteBegun(id) => self.on_large_write_begun(id),
            Input::LargeWriteEnded(id) => self.on_large_write_ended(id, effects),
            Input::TransactionPrepared(id) => self.count_prepared(id, 1),
            Input::TransactionEnded(id) => self.count_prepared(id, -1),
            Input::AllKeysLocked(id, is_locked) => self.sealing.set_locked(id, is_locked),
            Input::Copied(to) => self.streams.mark_pending(to),
            Input::Refilled(id, to) => {
                if let Some(shard) = self.primaries.get_mut(&id) {
                    shard.on_refilled(to, self.streams.round());
                    self.streams.mark_pending(to);
                }
            }
            Input::Flush => self.streams.flush(now, effects),
            Input::ProposalEnded(epoch) => {
                self.review.on_proposal_ended(epoch, now.plus(self.leases.failure_timeout()));
                self.continue_sealing(now, effects);
            }
            Input::LocalKeyspacesCleared(count) => self.leases.set_flush_count(count, now, effects),
            Input::Stop => self.on_stop(false, now, effects),
            Input::StopAndSave => self.on_stop(true, now, effects),
        }
    }

    /// Returns the map that the last `Input::Map` gave.
    pub fn map(&self) -> &PlacementMap {
        &self.map
    }

    /// Returns the round of the entries that are added now.
    pub fn round(&self) -> Round {
        self.streams.round()
    }

    /// Returns the state of a shard if this node is its primary and may serve it at `now`.
    #[inline]
    pub fn serving(&self, id: ShardId, now: Micros) -> Option<Serving> {
        let serving = self.primaries.get(&id)?.serving();
        let has_lease = self.leases.holds(now) || PlantedBug::OldPrimaryAnswers.is_planted();
        (has_lease && serving.epoch <= self.leases.fenced_epoch()).then_some(serving)
    }

    /// Returns the shards of which this process is the primary.
    pub fn primary_shards(&self) -> impl Iterator<Item = ShardId> {
        self.primaries.keys().copied()
    }

    /// Returns the nodes to which this primary must send a shard's writes.
    #[inline]
    pub fn followers(&self, id: ShardId) -> impl Iterator<Item = ReplicaId> {
        self.primaries.get(&id).into_iter().flat_map(PrimaryShard::streaming)
    }

    /// Returns whether this node applies a shard's entries from this process.
    pub fn follows(&self, id: ShardId, from: Process) -> bool {
        self.copies.get(&id).is_some_and(|(source, _)| *source == from)
    }

    /// Returns whether this node is the primary of a shard or has a copy of it.
    pub fn holds(&self, id: ShardId) -> bool {
        self.primaries.contains_key(&id) || self.copies.contains_key(&id)
    }

    /// Returns the last round that a node has acknowledged in its current stream.
    pub fn acknowledged(&self, node: ReplicaId) -> Round {
        self.streams.acknowledged(node)
    }

    /// Returns a shard's primary according to the map.
    pub fn primary_of(&self, id: ShardId) -> Option<&Primary> {
        self.map.catalog().shard(id)?.primary.as_ref()
    }

    /// Returns whether a process is this one or is sending heartbeats. Of a member that is not a contact,
    /// the voters tell only that some process runs.
    pub fn is_running(&self, process: Process, now: Micros) -> bool {
        if self.leases.is_indirect(process.node) {
            return process.run_id != 0
                && self.leases.intermediary_for(process.node, now).is_some();
        }
        self.leases.is_heard(process.node, now)
            && self.leases.run_id_of(process.node) == process.run_id
    }

    /// Returns whether a node is this one or is sending heartbeats.
    pub fn is_heard(&self, node: ReplicaId, now: Micros) -> bool {
        self.leases.is_heard(node, now)
    }

    /// Returns whether a majority of the voters suspects a node. For one that is not a contact, returns whether
    /// no voter hears from it.
    pub fn has_failed(&self, node: ReplicaId, now: Micros) -> bool {
        if self.is_indirect(node) {
            return self.intermediary_for(node, now).is_none();
        }
        self.leases.status(node, now).has_failed
    }

    /// Returns whether this node exchanges no heartbeats with a member.
    pub fn is_indirect(&self, node: ReplicaId) -> bool {
        self.leases.is_indirect(node)
    }

    /// If this node exchanges no heartbeats with a member, returns a voter that hears from it.
    pub fn intermediary_for(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        self.is_indirect(node).then(|| self.leases.intermediary_for(node, now))?
    }

    /// Returns whether a node reports that it lacks a copy for which its map lists it as in sync.
    pub fn lacks_copies(&self, node: ReplicaId) -> bool {
        self.leases.lacks_copies(node)
    }

    /// Returns a node that is in contact with both this node and another, if those two are not.
    pub fn relay_to(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        self.leases.relay_to(node, now)
    }

    /// Returns whether this node has a lease, and so is in contact with a majority of the voters.
    pub fn has_lease(&self, now: Micros) -> bool {
        self.leases.holds(now)
    }

    /// Returns the members that are not known to have failed and have not reported this value of
    /// `Catalog::flush_count`.
    pub fn behind_flush(&self, count: u64, now: Micros) -> Vec<ReplicaId> {
        self.leases.behind_flush(count, now)
    }

    /// Returns whether a shutdown should wait, because another node can still take over a shard
    /// with its data, or a primary would wait for this node's acknowledgements.
    pub fn is_needed(&self, now: Micros) -> bool {
        let is_up = |node| self.leases.status(node, now).is_available;
        let has_substitute = self.map.nodes().iter().any(|node| is_up(node.replica));
        // If the primary has failed or is stopping too, this node may have the last copy.
        let is_awaited = |(id, (source, _)): (&ShardId, &(Process, u64))| {
            let is_in_sync = |primary: &Primary| primary.in_sync.contains(self.me.node);
            self.primary_of(*id).is_some_and(is_in_sync) && (has_substitute || is_up(source.node))
        };
        let has_successor = |shard: &PrimaryShard| has_substitute || shard.followers().any(is_up);
        self.leases.holds(now)
            && !self.stops_with_cluster(now)
            && (self.primaries.values().any(has_successor) || self.copies.iter().any(is_awaited))
    }

    fn close_failed_streams(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let leases = &self.leases;
        if !leases.holds(now) {
            // This node is the one that is paused or cut off.
            self.streams.progress_times().for_each(|(_, since)| *since = now);
        }
        let failed = if PlantedBug::HealthyReplicaRemoved.is_planted() {
            self.streams.failed(now, leases.failure_timeout(), |node| leases.is_suspect(node, now))
        } else {
            self.streams.failed(now, leases.patience(), |node| leases.status(node, now).has_failed)
        };
        failed.into_iter().for_each(|node| self.close_stream(node, effects));
    }

    fn on_tick(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        self.leases.on_tick(now, effects);
        self.close_failed_streams(now, effects);
        self.resume_followers(now);
        // Without a lease a stream has no timeout, so its unacknowledged batches must not grow.
        if self.leases.holds(now) {
            self.streams.probe(|node| self.leases.lacks_copies(node));
        }
        self.review(now, effects);
        self.streams.flush(now, effects);
    }

    fn on_stop(&mut self, will_save: bool, now: Micros, effects: &mut Vec<Effect>) {
        self.leases.stop(will_save, now, effects);
        // A handover waits for this empty write, so it skips a replica that has just failed.
        let shards: Vec<ShardId> = self.primaries.keys().copied().collect();
        shards.into_iter().for_each(|id| self.on_wrote(id));
        self.streams.flush(now, effects);
    }

    fn on_refill(&mut self, from: Process, id: ShardId, epoch: u64, effects: &mut Vec<Effect>) {
        if self.primary_of(id).is_some_and(|it| from.is(it) && it.epoch == epoch) {
            self.copies.insert(id, (from, epoch));
            effects.push(Effect::Discard(id));
            if self.restored.remove(id) || self.leases.lacks_copies(self.me.node) {
                self.report_copies(!self.primaries_of_missing_copies().is_empty());
            }
        }
    }

    fn on_ack(&mut self, from: ReplicaId, ack: Ack, now: Micros, effects: &mut Vec<Effect>) {
        if self.streams.on_ack(from, ack, self.map.epoch(), now).is_err() {
            self.close_stream(from, effects);
        }
        self.commit(effects);
        if self.review.awaits_acks() {
            self.review(now, effects);
        }
    }

    #[inline]
    fn on_wrote(&mut self, id: ShardId) {
        let shard = self.primaries.get_mut(&id).expect("only a primary writes");
        if shard.on_wrote(self.streams.round()) {
            shard.commit(&self.streams);
            if !shard.is_committed() {
                self.uncommitted.insert(id);
            }
        }
        shard.streaming().for_each(|node| self.streams.mark_pending(node));
    }

    fn count_prepared(&mut self, id: ShardId, change: i32) {
        self.primaries.get_mut(&id).expect("only a primary prepares").count_prepared(change);
    }

    fn on_large_write_begun(&mut self, id: ShardId) {
        let shard = self.primaries.get_mut(&id).expect("only a primary writes");
        shard.begin_large_write(self.streams.round());
        self.uncommitted.insert(id);
    }

    fn on_large_write_ended(&mut self, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(shard) = self.primaries.get_mut(&id) else { return };
        shard.end_large_write(self.streams.round());
        shard.streaming().for_each(|node| self.streams.mark_pending(node));
        self.uncommitted.insert(id);
        self.commit(effects);
    }

    fn commit(&mut self, effects: &mut Vec<Effect>) {
        self.uncommitted.retain(|id| {
            let Some(shard) = self.primaries.get_mut(id) else { return false };
            effects.extend(shard.commit(&self.streams).map(|round| Effect::Committed(*id, round)));
            !shard.is_committed()
        });
    }

    fn close_stream(&mut self, node: ReplicaId, effects: &mut Vec<Effect>) {
        self.streams.close(node);
        self.primaries.values_mut().for_each(|shard| shard.on_stream_closed(node));
        effects.push(Effect::CloseStream(node));
        self.commit(effects);
        self.review.request();
    }
}

impl Process {
    /// Returns the process that the map names as a primary.
    pub fn of(primary: &Primary) -> Process {
        Process { node: primary.node, run_id: primary.run_id }
    }

    fn is(self, primary: &Primary) -> bool {
        self == Process::of(primary)
    }
}
