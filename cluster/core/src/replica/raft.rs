//! The rules that only Raft has. The sections are those of Ongaro 2014.
//!
//! An entry keeps the term in which it was created, and an election moves no entries.
//!
//! **Invariants.**
//! - Two logs with an entry of the same index and term are equal up to that entry (§3.5).
//! - A leader has all entries that were committed in earlier terms (§3.6).

use alloc::vec::Vec;

use super::{Algorithm, Effects, Replica, State};
use crate::consensus::{Entry, LogIndex, Micros, Payload, SnapshotMark};
use crate::planted::PlantedBug;
use crate::probes::Probe;
use crate::raft::{Terms, stamp};

impl Replica {
    /// Makes a new replica run Raft. `snapshot_term` is the term of the last entry in
    /// `Recovered::snapshot`. It may be 0 if a committed entry follows the snapshot.
    pub fn into_raft(mut self, snapshot_term: u64) -> Replica {
        self.log.set_raft_base(snapshot_term);
        // Only a damaged log has a gap. Log matching does not hold beyond it.
        let mut end = self.log.commit().next();
        while self.log.entry(end).is_some() {
            end = end.next();
        }
        self.log.truncate(end);
        self.promised = self.promised.max(stamp(self.last_entry().0));
        self
    }

    /// Returns the term of an entry or of the snapshot. It is 0 in Paxos, or if it is unknown.
    pub fn term_at(&self, index: LogIndex) -> u64 {
        self.log.term_at(index)
    }

    /// Returns the commit index.
    pub fn commit(&self) -> LogIndex {
        self.log.commit()
    }

    pub(super) fn candidate_terms(&self) -> Terms {
        match self.algorithm() {
            Algorithm::Paxos => Terms::None,
            Algorithm::Raft => Terms::Candidate {
                last: self.last_entry(),
                commit: self.log.term_at(self.log.commit()),
            },
        }
    }

    /// The election restriction (§3.6.1).
    pub(super) fn is_up_to_date(&self, candidate: Terms) -> bool {
        Probe::DivergentCandidate.reach_if(|| matches!(candidate, Terms::Candidate { last, .. } if (self.last_entry() <= last) != (self.log.last() <= last.1)));
        matches!(candidate, Terms::Candidate { last, .. } if self.last_entry() <= last)
    }

    /// The commit rule (§3.6.2): a later leader can still replace an entry of an earlier term that a
    /// quorum has, unless that quorum also has one of this term.
    pub(super) fn may_commit_by_count(&self, index: LogIndex) -> bool {
        self.algorithm() != Algorithm::Raft
            || self.log.term_at(index) == self.promised.round
            || PlantedBug::EarlierTermCounted.is_planted()
    }

    /// Adopts a candidate's commit index. The only replica whose log can win may not know that a
    /// change of the voters is committed, and would wait for a quorum of the previous ones.
    pub(super) fn learn_commit_from_candidate(
        &mut self,
        index: LogIndex,
        terms: Terms,
        effects: &mut Effects,
    ) {
        if let Terms::Candidate { commit, .. } = terms
            && matches!(self.state, State::Follower { .. } | State::PreVote(_))
            && self.has_entry(index, commit)
        {
            Probe::CommitLearnedFromCandidate.reach_if(|| self.log.commit() < index);
            self.matched = self.matched.max(index);
            self.commit_to(index, effects);
        }
    }

    /// Appends the leader's entries and deletes those that conflict with them (§3.5). Returns the new
    /// entries, which must be persisted, or `None` if the logs are not known to match up to `after`.
    pub(super) fn append(
        &mut self,
        after: LogIndex,
        payloads: Vec<Payload>,
        terms: Terms,
    ) -> Option<Vec<Entry>> {
        let Terms::Entries { previous, term } = terms else { return None };
        let is_valid = payloads.is_empty() || (1..=self.promised.round).contains(&term);
        if !is_valid || self.matched < after && !self.has_entry(after, previous) {
            Probe::PreviousTermDiffers.reach_if(|| self.log.entry(after).is_some());
            return None;
        }
        let mut written = Vec::with_capacity(payloads.len());
        for (index, payload) in (after.next().0..).map(LogIndex).zip(payloads) {
            match self.log.entry(index) {
                None if index <= self.log.base() => continue,
                None => (),
                Some(old) if old.ballot == stamp(term) => {
                    assert!(old.payload == payload, "two values in one term at index {}", index.0);
                    continue;
                }
                // The sender is deposed, and a candidate has reported its successor's commit index.
                Some(_) if index <= self.log.commit() => return None,
                Some(_) => {
                    Probe::LogTruncated.reach();
                    self.log.truncate(index);
                }
            }
            let entry = Entry { slot: index, ballot: stamp(term), payload };
            self.log.put(entry.clone());
            written.push(entry);
        }
        Some(written)
    }

    /// Keeps the entries after a snapshot only if they follow its last entry (§5.1).
    pub(super) fn install_raft_snapshot(
        &mut self,
        now: Micros,
        mark: SnapshotMark,
        terms: Terms,
        effects: &mut Effects,
    ) {
        let Terms::Snapshot(term) = terms else { panic!("a Raft snapshot needs its term") };
        if !self.has_entry(mark.slot, term) {
            Probe::SnapshotReplacesLog.reach_if(|| self.log.commit() < self.log.last());
            self.log.truncate(mark.slot);
            self.matched = mark.slot;
        }
        self.log.install(mark);
        if !PlantedBug::SnapshotTermIgnored.is_planted() {
            self.log.set_raft_base(term);
        }
        self.on_fence(now, term, effects);
        if !matches!(self.state, State::Follower { .. }) {
            self.become_follower(now, None, effects); // Its votes were for another log.
        }
    }

    fn has_entry(&self, index: LogIndex, term: u64) -> bool {
        term != 0 && self.log.term_at(index) == term
    }

    fn last_entry(&self) -> (u64, LogIndex) {
        (self.log.term_at(self.log.last()), self.log.last())
    }
}
