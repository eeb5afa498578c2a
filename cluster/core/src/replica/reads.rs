//! Linearizable reads. With a valid lease a read is ready immediately. Otherwise it uses ReadIndex,
//! where one heartbeat round confirms all waiting reads (Ongaro 2014, §6.4).

use alloc::collections::VecDeque;

use super::{Effects, Replica, State, quorum};
use crate::consensus::{Effect, LogIndex, Micros, ReadBasis, ReadId, Refusal};
use crate::planted::PlantedBug;

/// Reads that are waiting for confirmation, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Reads {
    waiting: VecDeque<Waiting>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Waiting {
    read: ReadId,
    /// The first heartbeat round that starts after the read arrived.
    round: u64,
    /// The read index: the commit index when the read arrived, and at least that of the leader's
    /// no-op.
    index: LogIndex,
}

impl Reads {
    pub(super) fn refuse_all(&mut self, refusal: Refusal, effects: &mut Effects) {
        let reads = self.waiting.drain(..);
        effects.extend(reads.map(|waiting| Effect::ReadRefused(waiting.read, refusal)));
    }

    /// Returns true if a read is waiting for a round later than `round`.
    fn need_round_after(&self, round: u64) -> bool {
        self.waiting.back().is_some_and(|newest| round < newest.round)
    }
}

impl Replica {
    pub(super) fn on_read(&mut self, now: Micros, read: ReadId, effects: &mut Effects) {
        let lease = self.lease_is_valid(now);
        let leader = self.leader();
        let index = self.log.commit();
        let confirmed = self.confirmed_round();
        let State::Leader(leadership) = &mut self.state else {
            return effects.push(Effect::ReadRefused(read, Refusal::NotLeader { leader }));
        };
        if lease {
            return effects.push(Effect::ReadReady(read, index, ReadBasis::Lease));
        }
        if self.limits.reads_waiting_max <= leadership.reads.waiting.len() as u64 {
            return effects.push(Effect::ReadRefused(read, Refusal::Busy));
        }
        let next_round = if PlantedBug::ReadIndexUsesOldRound.is_planted() {
            confirmed
        } else {
            leadership.round + 1
        };
        let index = index.max(leadership.noop_index);
        let index =
            if PlantedBug::ReadBeforeOwnCommit.is_planted() { self.log.commit() } else { index };
        leadership.reads.waiting.push_back(Waiting { read, round: next_round, index });
        self.serve_reads(now, effects);
    }

    /// Starts the heartbeat round that reads are waiting for, unless one is in flight, and releases
    /// the confirmed reads.
    pub(super) fn serve_reads(&mut self, now: Micros, effects: &mut Effects) {
        let State::Leader(leadership) = &self.state else { return };
        if leadership.reads.waiting.is_empty() {
            return;
        }
        let last_confirmed = self.confirmed_round();
        assert!(last_confirmed <= leadership.round, "a round was confirmed before it started");
        if last_confirmed == leadership.round && leadership.reads.need_round_after(leadership.round)
        {
            self.start_round(now, effects);
        }
        let confirmed = self.confirmed_round();
        let commit = self.log.commit();
        let State::Leader(leadership) = &mut self.state else { return };
        let ready = leadership.noop_index <= commit || PlantedBug::ReadBeforeOwnCommit.is_planted();
        while let Some(oldest) = leadership.reads.waiting.front() {
            if !ready || confirmed < oldest.round {
                break;
            }
            assert!(oldest.index <= commit, "the read index is not committed");
            effects.push(Effect::ReadReady(oldest.read, oldest.index, ReadBasis::Quorum));
            leadership.reads.waiting.pop_front();
        }
    }

    /// Returns the latest heartbeat round that a quorum has answered.
    fn confirmed_round(&self) -> u64 {
        let State::Leader(leadership) = &self.state else { return 0 };
        quorum::reached_in_all(&self.log, |voter| leadership.round_answered_by(self.id, voter).0)
    }
}
