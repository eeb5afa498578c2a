//! The state of one shard on its primary: the progress of each replica, and which writes are
//! committed.
//!
//! **Invariant.** A write commits only when every replica has it that the map lists as in sync, or
//! that an undecided proposal would add.

use alloc::vec::Vec;

use super::streams::Streams;
use super::{Round, Serving};
use crate::consensus::{Configuration, ReplicaId};

#[derive(Debug)]
pub(super) struct PrimaryShard {
    serving: Serving,
    followers: Vec<Follower>,
}

/// Another node that holds a copy or should hold one.
#[derive(Debug)]
pub(super) struct Follower {
    pub(super) node: ReplicaId,
    pub(super) progress: Progress,
    /// The round in which the current refill cleared the node's copy.
    cleared_in: Round,
    /// The map lists the node as in sync.
    pub(super) is_listed: bool,
    /// A proposal for the current map lists it. Only a newer map shows what became of that.
    pub(super) is_proposed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The node receives nothing.
    Idle,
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
    pub(super) fn new(epoch: u64) -> PrimaryShard {
        let serving =
            Serving { epoch, written: 0, committed: 0, has_followers: false, accepts_writes: true };
        PrimaryShard { serving, followers: Vec::new() }
    }

    #[inline]
    pub(super) fn serving(&self) -> Serving {
        self.serving
    }

    pub(super) fn set_accepts_writes(&mut self, accepts_writes: bool) {
        self.serving.accepts_writes = accepts_writes;
    }

    pub(super) fn is_committed(&self) -> bool {
        self.serving.committed == self.serving.written
    }

    pub(super) fn followers(&self) -> impl Iterator<Item = ReplicaId> {
        self.followers.iter().map(|follower| follower.node)
    }

    pub(super) fn followers_mut(&mut self) -> &mut [Follower] {
        &mut self.followers
    }

    /// Returns the nodes that receive the shard's writes.
    #[inline]
    pub(super) fn streaming(&self) -> impl Iterator<Item = ReplicaId> {
        self.followers.iter().filter(|it| it.progress != Progress::Idle).map(|it| it.node)
    }

    /// Adopts the shard's placement in a newer map.
    pub(super) fn set_followers(
        &mut self,
        me: ReplicaId,
        replicas: &Configuration,
        in_sync: &Configuration,
    ) {
        self.followers.retain(|it| replicas.contains(it.node) || in_sync.contains(it.node));
        for &node in replicas.voters.iter().chain(&in_sync.voters) {
            if node != me && !self.followers().any(|known| known == node) {
                let progress = Progress::Idle;
                let (is_listed, is_proposed) = (false, false);
                self.followers.push(Follower {
                    node,
                    progress,
                    cleared_in: 0,
                    is_listed,
                    is_proposed,
                });
            }
        }
        for follower in &mut self.followers {
            (follower.is_listed, follower.is_proposed) = (in_sync.contains(follower.node), false);
        }
        self.serving.has_followers = !self.followers.is_empty();
    }

    /// Records a write. Returns whether it is the first of its round.
    #[inline]
    pub(super) fn on_wrote(&mut self, round: Round) -> bool {
        core::mem::replace(&mut self.serving.written, round) != round
    }

    pub(super) fn on_refilled(&mut self, node: ReplicaId, round: Round) {
        let is_refilling =
            |it: &&mut Follower| (it.node, it.progress) == (node, Progress::Refilling);
        if let Some(follower) = self.followers.iter_mut().find(is_refilling) {
            follower.progress = Progress::Refilled(round);
        }
    }

    pub(super) fn on_stream_closed(&mut self, node: ReplicaId) {
        for follower in self.followers.iter_mut().filter(|follower| follower.node == node) {
            follower.progress = Progress::Idle;
        }
    }

    /// Advances the committed round, and returns it if it has changed.
    pub(super) fn commit(&mut self, streams: &Streams) -> Option<Round> {
        let awaited = self.followers.iter().filter(|follower| follower.is_awaited());
        let round = awaited.map(|it| it.applied(streams)).fold(self.serving.written, Round::min);
        (self.serving.committed < round).then(|| {
            self.serving.committed = round;
            round
        })
    }
}

impl Follower {
    pub(super) fn start_refill(&mut self, round: Round) {
        (self.progress, self.cleared_in) = (Progress::Refilling, round);
    }

    /// Updates `progress` from the node's acknowledgements. `written` is the shard's latest write.
    pub(super) fn advance(&mut self, streams: &Streams, written: Round) {
        let applied = self.applied(streams);
        if matches!(self.progress, Progress::Refilled(round) if round <= applied) {
            self.progress = Progress::Joining(written);
        }
        if matches!(self.progress, Progress::Joining(round) if round <= applied) {
            self.progress = Progress::InSync;
        }
    }

    /// Returns the round up to which the node holds no value that a write has replaced.
    fn applied(&self, streams: &Streams) -> Round {
        let acknowledged = streams.acknowledged(self.node);
        let is_cleared = self.progress != Progress::Idle && self.cleared_in <= acknowledged;
        if is_cleared { acknowledged } else { 0 }
    }

    fn is_awaited(&self) -> bool {
        self.is_listed
            || self.is_proposed
            || matches!(self.progress, Progress::Joining(_) | Progress::InSync)
    }
}
