//! The state of one shard on its primary: the progress of each replica, and which writes are
//! committed.
//!
//! **Invariant.** A write commits only when every replica has it that the map lists as in sync, or
//! that an undecided proposal would add.

use alloc::vec::Vec;
use core::ops::Range;

use super::streams::Streams;
use super::{Round, Serving};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::catalog::Primary;
use crate::planted::PlantedBug;

#[derive(Debug)]
pub(super) struct PrimaryShard {
    epoch: u64,
    /// See `Serving`.
    written: Round,
    committed: Round,
    /// The rounds of the latest large write, without its last. They do not commit by themselves.
    large_write: Range<Round>,
    /// The transactions across shards that await their outcome.
    prepared_count: i32,
    handover: Handover,
    /// The map has the shard in `Resharding::sealed`.
    is_sealed: bool,
    followers: Vec<Follower>,
}

/// Writes pause during a handover or before a seal, so that all copies that the map lists have the same writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handover {
    None,
    /// The last writes are being committed.
    Planned,
    /// Only a newer map shows what became of the proposal.
    Proposed,
}

/// Another node that holds a copy or should hold one.
#[derive(Debug)]
pub(super) struct Follower {
    pub(super) node: ReplicaId,
    pub(super) progress: Progress,
    /// The first round whose acknowledgement counts for this shard.
    first_round: Round,
    /// The map lists the node as in sync.
    pub(super) is_listed: bool,
    /// A proposal for the current map lists it. Only a newer map shows what became of that.
    pub(super) is_proposed: bool,
    /// It knew at its refill that this primary is stopping, so it keeps the copy even if it is not in `replicas`.
    pub(super) is_substitute: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The node receives nothing.
    Idle,
    /// The node has every write of the previous primary, and may not know this one yet. Writes
    /// pause, because it would skip them.
    Inherited,
    /// An inherited copy receives the writes from this round on.
    Resumed(Round),
    /// The node receives the writes, and the keys are being copied.
    Refilling,
    /// The last key was sent in this round.
    Refilled(Round),
    /// Writes after this round wait for the node.
    Joining(Round),
    /// The node has every committed write.
    InSync,
}

impl PrimaryShard {
    pub(super) fn new(primary: &Primary) -> PrimaryShard {
        let inherited = |node: &ReplicaId| Follower::new(*node, Progress::Inherited);
        let followers = primary.in_sync.voters.iter().map(inherited).collect();
        let epoch = primary.epoch;
        let handover = Handover::None;
        PrimaryShard {
            epoch,
            written: 0,
            committed: 0,
            large_write: 0..0,
            prepared_count: 0,
            handover,
            is_sealed: false,
            followers,
        }
    }

    #[inline]
    pub(super) fn serving(&self) -> Serving {
        Serving {
            epoch: self.epoch,
            written: self.written,
            committed: self.committed,
            has_followers: !self.followers.is_empty(),
            has_large_write: self.committed < self.large_write.end,
            accepts_writes: !self.is_paused()
                && !self.has_inherited_followers()
                && self.large_write.end <= self.committed,
        }
    }

    #[inline]
    pub(super) fn has_inherited_followers(&self) -> bool {
        self.followers.iter().any(|follower| follower.progress == Progress::Inherited)
    }

    #[inline]
    pub(super) fn is_paused(&self) -> bool {
        self.handover != Handover::None || self.is_sealed
    }

    pub(super) fn set_sealed(&mut self, is_sealed: bool) {
        self.is_sealed = is_sealed;
    }

    pub(super) fn handover(&self) -> Handover {
        self.handover
    }

    /// Has no effect while a proposal is undecided.
    pub(super) fn set_handover(&mut self, handover: Handover) {
        if self.handover != Handover::Proposed {
            self.handover = handover;
        }
    }

    pub(super) fn count_prepared(&mut self, change: i32) {
        self.prepared_count += change;
    }

    pub(super) fn has_prepared(&self) -> bool {
        self.prepared_count != 0 && !PlantedBug::PreparedShardHandedOver.is_planted()
    }

    pub(super) fn is_committed(&self) -> bool {
        self.committed == self.written
    }

    pub(super) fn followers(&self) -> impl Iterator<Item = ReplicaId> {
        self.followers.iter().map(|follower| follower.node)
    }

    pub(super) fn listed_followers(&self) -> impl Iterator<Item = &Follower> {
        self.followers.iter().filter(|follower| follower.is_listed)
    }

    pub(super) fn followers_mut(&mut self) -> &mut [Follower] {
        &mut self.followers
    }

    /// Returns the nodes that receive the shard's writes.
    #[inline]
    pub(super) fn streaming(&self) -> impl Iterator<Item = ReplicaId> {
        self.followers.iter().filter(|it| it.is_streaming()).map(|it| it.node)
    }

    /// Adds a node, unless it is a follower already.
    pub(super) fn add_follower(&mut self, node: ReplicaId) {
        if !self.followers().any(|known| known == node) {
            self.followers.push(Follower::new(node, Progress::Idle));
        }
    }

    /// Substitutes always stay.
    pub(super) fn retain_followers(&mut self, is_kept: impl Fn(ReplicaId) -> bool) {
        self.followers.retain(|follower| follower.is_substitute || is_kept(follower.node));
    }

    /// Adopts the in-sync set of a newer map, which decides all proposals.
    pub(super) fn set_listed(&mut self, in_sync: &Configuration) {
        for follower in &mut self.followers {
            (follower.is_listed, follower.is_proposed) = (in_sync.contains(follower.node), false);
        }
        self.handover = Handover::None;
    }

    /// Records a write. Returns whether it is the first of its round.
    #[inline]
    pub(super) fn on_wrote(&mut self, round: Round) -> bool {
        core::mem::replace(&mut self.written, round) != round
    }

    /// `round` may be committed already, if an earlier write in it had no replica to wait for.
    pub(super) fn begin_large_write(&mut self, round: Round) {
        (self.large_write, self.written) = (round..Round::MAX, round);
        self.committed = self.committed.min(round - 1);
    }

    pub(super) fn end_large_write(&mut self, round: Round) {
        (self.large_write.end, self.written) = (round, round);
    }

    pub(super) fn on_refilled(&mut self, node: ReplicaId, round: Round) {
        let is_refilling =
            |it: &&mut Follower| (it.node, it.progress) == (node, Progress::Refilling);
        if let Some(follower) = self.followers.iter_mut().find(is_refilling) {
            follower.progress = Progress::Refilled(round);
        }
    }

    pub(super) fn on_stream_closed(&mut self, node: ReplicaId) {
        for follower in self.followers.iter_mut().filter(|it| it.node == node && it.is_streaming())
        {
            follower.progress = Progress::Idle;
        }
    }

    /// Advances the committed round, and returns it if it has changed.
    pub(super) fn commit(&mut self, streams: &Streams) -> Option<Round> {
        let awaited = self.followers.iter().filter(|follower| follower.is_awaited());
        let round = awaited.map(|it| it.applied(streams)).fold(self.written, Round::min);
        let is_partial =
            self.large_write.contains(&round) && !PlantedBug::PartCommitsWrite.is_planted();
        let round = if is_partial { self.large_write.start - 1 } else { round };
        (self.committed < round).then(|| {
            self.committed = round;
            round
        })
    }
}

impl Follower {
    fn new(node: ReplicaId, progress: Progress) -> Follower {
        Follower {
            node,
            progress,
            first_round: 0,
            is_listed: false,
            is_proposed: false,
            is_substitute: false,
        }
    }

    /// Starts to send writes to an inherited copy.
    pub(super) fn resume(&mut self, round: Round) {
        (self.progress, self.first_round) = (Progress::Resumed(round), round);
    }

    pub(super) fn start_refill(&mut self, round: Round) {
        (self.progress, self.first_round) = (Progress::Refilling, round);
    }

    /// Updates `progress` from the node's acknowledgements. `written` is the shard's latest write.
    pub(super) fn advance(&mut self, streams: &Streams, written: Round) {
        let applied = self.applied(streams);
        if matches!(self.progress, Progress::Refilled(round) if round <= applied) {
            self.progress = Progress::Joining(written);
        }
        if matches!(self.progress, Progress::Joining(round) | Progress::Resumed(round) if round <= applied)
        {
            self.progress = Progress::InSync;
        }
    }

    /// Returns the round up to which the node holds no value that a write has replaced.
    fn applied(&self, streams: &Streams) -> Round {
        let acknowledged = streams.acknowledged(self.node);
        if self.is_streaming() && self.first_round <= acknowledged { acknowledged } else { 0 }
    }

    #[inline]
    fn is_streaming(&self) -> bool {
        !matches!(self.progress, Progress::Idle | Progress::Inherited)
    }

    /// Returns whether the node has every key that was committed.
    pub(super) fn is_complete(&self) -> bool {
        matches!(self.progress, Progress::Inherited | Progress::Resumed(_) | Progress::InSync)
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.is_listed
            || self.is_proposed
            || matches!(self.progress, Progress::Joining(_) | Progress::InSync)
    }
}
