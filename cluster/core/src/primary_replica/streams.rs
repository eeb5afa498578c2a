//! Replication streams. One stream carries the entries of all shards from one process to another.
//!
//! Each batch names the round of the batch before it. At a gap, the receiver repeats its last
//! acknowledgement, and the sender's driver sends the later batches again. A receiver that has lost a
//! copy reports the gap instead, and the sender opens a new stream and refills the receiver's shards.
//!
//! **Invariant.** If a round is acknowledged, the receiver has applied every batch of the stream up
//! to that round, under a map that is not newer than the sender's.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Effect, Process, Round};
use crate::consensus::{Micros, ReplicaId};
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// The header of a batch of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// The sender's run id.
    pub sender: u64,
    /// The receiver's run id.
    pub receiver: u64,
    /// The round of the stream's previous batch, or 0 if this batch opens a stream.
    pub previous: Round,
    /// The round of this batch.
    pub round: Round,
}

/// The reply to a `Batch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    /// `Batch::sender`.
    pub sender: u64,
    /// `Batch::round`. An earlier round asks for the batches after it.
    pub round: Round,
    /// The epoch of the receiver's map.
    pub map_epoch: u64,
    /// The batch was not applied, because an earlier one is missing.
    pub is_gap: bool,
}

/// The receiver has missed a batch, so the stream must be closed.
pub(super) struct Gap;

#[derive(Debug)]
pub(super) struct Streams {
    me: Process,
    round: Round,
    outbound: BTreeMap<ReplicaId, Outbound>,
    inbound: BTreeMap<ReplicaId, Inbound>,
}

#[derive(Debug, Default)]
struct Outbound {
    receiver: u64,
    first: Round,
    sent: Round,
    acknowledged: Round,
    /// The latest acknowledgement from a newer map than this node's.
    deferred: Option<Ack>,
    /// A batch must be sent at the end of the round.
    is_pending: bool,
    /// When the stream last had nothing in flight, or an acknowledgement arrived.
    progress_at: Micros,
}

#[derive(Debug, Default)]
struct Inbound {
    sender: u64,
    applied: Round,
    /// Only a new stream is accepted.
    is_broken: bool,
}

impl Streams {
    pub(super) fn new(me: Process) -> Streams {
        Streams { me, round: 1, outbound: BTreeMap::new(), inbound: BTreeMap::new() }
    }

    #[inline]
    pub(super) fn round(&self) -> Round {
        self.round
    }

    pub(super) fn acknowledged(&self, node: ReplicaId) -> Round {
        self.outbound.get(&node).map_or(0, |stream| stream.acknowledged)
    }

    /// Opens a stream to a process, unless its node has one.
    pub(super) fn open(&mut self, to: Process) {
        let new = Outbound { receiver: to.run_id, first: self.round, ..Outbound::default() };
        self.outbound.entry(to.node).or_insert(new).is_pending = true;
    }

    pub(super) fn close(&mut self, node: ReplicaId) {
        self.outbound.remove(&node);
    }

    /// Returns whether the stream to a node was opened for a process other than `run_id`.
    pub(super) fn leads_to_another_process(&self, node: ReplicaId, run_id: u64) -> bool {
        self.outbound.get(&node).is_some_and(|stream| stream.receiver != run_id)
    }

    /// Returns the time from which the timeout of each stream counts.
    pub(super) fn progress_times(&mut self) -> impl Iterator<Item = (ReplicaId, &mut Micros)> {
        self.outbound.iter_mut().map(|(node, stream)| (*node, &mut stream.progress_at))
    }

    /// Returns the nodes that have a stream and have failed, or have acknowledged nothing for `timeout`.
    pub(super) fn failed(
        &self,
        now: Micros,
        timeout: Micros,
        has_failed: impl Fn(ReplicaId) -> bool,
    ) -> Vec<ReplicaId> {
        let is_stalled = |it: &Outbound| it.is_waiting() && timeout < now.since(it.progress_at);
        let failed = self.outbound.iter().filter(|(node, it)| is_stalled(it) || has_failed(**node));
        failed.map(|(node, _)| *node).collect()
    }

    #[inline]
    pub(super) fn mark_pending(&mut self, node: ReplicaId) {
        if let Some(stream) = self.outbound.get_mut(&node) {
            stream.is_pending = true;
        }
    }

    /// Adds a batch to each stream that waits for an acknowledgement, or whose node has a gap to
    /// report. Its reply replaces a lost acknowledgement or reveals the gap.
    pub(super) fn probe(&mut self, may_have_gap: impl Fn(ReplicaId) -> bool) {
        for (node, stream) in &mut self.outbound {
            stream.is_pending |= stream.is_waiting() || may_have_gap(*node);
        }
    }

    pub(super) fn flush(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let sender = self.me.run_id;
        let round = self.round;
        for (node, stream) in self.outbound.iter_mut().filter(|(_, stream)| stream.is_pending) {
            if !stream.is_waiting() {
                stream.progress_at = now;
            }
            let batch = Batch { sender, receiver: stream.receiver, previous: stream.sent, round };
            effects.push(Effect::Batch(*node, batch));
            (stream.sent, stream.is_pending) = (round, false);
        }
        self.round += 1;
    }

    pub(super) fn on_ack(
        &mut self,
        from: ReplicaId,
        ack: Ack,
        map_epoch: u64,
        now: Micros,
    ) -> Result<(), Gap> {
        let Some(stream) = self.outbound.get_mut(&from) else { return Ok(()) };
        if ack.sender != self.me.run_id || !(stream.first..=stream.sent).contains(&ack.round) {
            return Ok(());
        }
        if ack.is_gap {
            return Err(Gap);
        }
        Probe::AckFromNewerMap.reach_if(|| map_epoch < ack.map_epoch);
        // The receiver skips the entries of a shard that its map gives to another primary.
        match map_epoch < ack.map_epoch {
            true => stream.deferred = Some(ack),
            false => stream.acknowledge(ack.round, now),
        }
        Ok(())
    }

    pub(super) fn on_map(&mut self, map_epoch: u64, now: Micros) {
        for stream in self.outbound.values_mut() {
            if let Some(ack) = stream.deferred.take_if(|ack| ack.map_epoch <= map_epoch) {
                stream.acknowledge(ack.round, now);
            }
        }
    }

    pub(super) fn on_batch(
        &mut self,
        from: ReplicaId,
        batch: Batch,
        map_epoch: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Batch { sender, receiver, previous, round } = batch;
        if receiver != self.me.run_id {
            return;
        }
        let stream = self.inbound.entry(from).or_default();
        if stream.sender != sender {
            *stream = Inbound { sender, ..Inbound::default() };
        }
        if round <= stream.applied {
            return;
        }
        let is_next = previous == stream.applied && !stream.is_broken;
        let is_gap = previous != 0 && !is_next && !PlantedBug::GapUnnoticed.is_planted();
        Probe::BatchMissed.reach_if(|| is_gap);
        if is_gap && !stream.is_broken {
            let last = Ack { sender, round: stream.applied, map_epoch, is_gap: false };
            return effects.push(Effect::Ack(from, last));
        } else if !is_gap {
            (stream.applied, stream.is_broken) = (round, false);
            effects.push(Effect::Apply);
        }
        effects.push(Effect::Ack(from, Ack { sender, round, map_epoch, is_gap }));
    }

    /// Reports a gap for the next batch from a node, so that it opens a new stream.
    pub(super) fn reject_next_batch(&mut self, from: ReplicaId) {
        self.inbound.entry(from).or_default().is_broken = true;
    }
}

impl Outbound {
    fn is_waiting(&self) -> bool {
        self.acknowledged < self.sent
    }

    fn acknowledge(&mut self, round: Round, now: Micros) {
        if self.acknowledged < round {
            (self.acknowledged, self.progress_at) = (round, now);
        }
    }
}
