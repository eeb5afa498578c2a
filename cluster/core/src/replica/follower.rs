//! The follower role: makes promises, accepts entries and acknowledges them once they are durable.

use alloc::vec::Vec;

use super::{Algorithm, Effects, Replica, State};
use crate::consensus::{Ballot, Effect, LogIndex, Message, Micros, Payload, ReplicaId, Token};
use crate::planted::PlantedBug;
use crate::probes::Probe;
use crate::raft::Terms;

/// The result of comparing a leader's ballot with the promised ballot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BallotCheck {
    /// The ballot is superseded or does not belong to the sender. The message is ignored.
    Stale,
    /// The ballot is the one already promised.
    Current,
    /// The ballot is higher. The promise was raised and must be persisted.
    New,
}

/// A `PrePrepare` or a `Prepare`.
#[derive(Clone, Copy)]
pub(super) struct VoteRequest {
    pub(super) from: ReplicaId,
    pub(super) ballot: Ballot,
    pub(super) commit: LogIndex,
    pub(super) transfer: bool,
    pub(super) terms: Terms,
}

impl Replica {
    /// Answers a pre-vote request without changing the promise.
    pub(super) fn on_pre_prepare(
        &mut self,
        now: Micros,
        request: VoteRequest,
        last: LogIndex,
        effects: &mut Effects,
    ) {
        let VoteRequest { from, ballot, commit, transfer, terms } = request;
        self.learn_commit_from_candidate(commit, terms, effects);
        let granted = self.promised.round < ballot.round
            && self.may_elect(now, from, ballot, transfer)
            && self.has_log_to_lead(request)
            && !self.missed_own_removal(from, commit)
            && (self.algorithm() == Algorithm::Raft || self.is_preferred(last));
        Probe::CandidateLacksEntries.reach_if(|| !self.has_log_to_lead(request));
        let message = Message::PrePromise { ballot, granted, promised: self.promised };
        effects.push(Effect::Send { to: from, message, after: None });
        if !self.has_log_to_lead(request) && self.may_elect(now, self.id, ballot, false) {
            self.campaign_if_removed(now, effects);
        }
    }

    pub(super) fn on_prepare(&mut self, now: Micros, request: VoteRequest, effects: &mut Effects) {
        let VoteRequest { from, ballot, commit, transfer, .. } = request;
        if ballot.replica != from {
            return;
        }

        let is_repeat = ballot == self.promised;
        let votes_twice = self.algorithm() == Algorithm::Raft
            && self.promised < ballot
            && PlantedBug::TwoVotesInATerm.is_planted();
        if !is_repeat && ballot.round <= self.promised.round && !votes_twice {
            Probe::VoteRefusedInRound.reach_if(|| ballot.round == self.promised.round);
            let message = Message::Reject { promised: self.promised };
            return effects.push(Effect::Send { to: from, message, after: None });
        }

        if !self.has_log_to_lead(request) || self.missed_own_removal(from, commit) {
            return;
        }

        if !is_repeat {
            if !self.may_elect(now, from, ballot, transfer) {
                return;
            }
            self.raise_promise(ballot);
            Probe::VoteGranted.reach();
            self.lease_promised_until = now; // The lease has expired or its holder released it.
            self.become_follower(now, None, effects);
            self.persist(now, true, Vec::new(), effects);
        }

        let accepted = match self.algorithm() {
            Algorithm::Paxos => self.log.entries_from(commit.next()).cloned().collect(),
            Algorithm::Raft => Vec::new(),
        };
        let message = Message::Promise { ballot, accepted, commit: self.log.commit() };
        let after =
            if PlantedBug::PromiseBeforeFlush.is_planted() { None } else { self.flushes.pending() };
        effects.push(Effect::Send { to: from, message, after });
    }

    #[expect(clippy::too_many_arguments, reason = "they are the fields of one message")]
    pub(super) fn on_accept(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        after: LogIndex,
        payloads: Vec<Payload>,
        terms: Terms,
        commit: LogIndex,
        effects: &mut Effects,
    ) {
        let check = self.check_ballot(now, from, ballot, effects);
        if check == BallotCheck::Stale {
            return;
        }
        let end = LogIndex(after.0 + payloads.len() as u64);
        let written = match self.algorithm() {
            Algorithm::Paxos => {
                (after <= self.matched).then(|| self.accept(ballot, after, payloads))
            }
            Algorithm::Raft => self.append(after, payloads, terms),
        };
        let is_contiguous = written.is_some();
        let written = written.unwrap_or_default();
        if check == BallotCheck::New || !written.is_empty() {
            self.persist(now, check == BallotCheck::New, written, effects);
        }
        if is_contiguous {
            self.matched = self.matched.max(end);
            self.send_ack(from, ballot, effects);
            self.learn_commit(commit, effects);
        } else {
            Probe::GapReported.reach();
            let message = Message::Gap { ballot, have: self.matched };
            effects.push(Effect::Send { to: from, message, after: None });
        }
    }

    pub(super) fn on_heartbeat(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        commit: LogIndex,
        round: u64,
        effects: &mut Effects,
    ) {
        let check = self.check_ballot(now, from, ballot, effects);
        if check == BallotCheck::Stale {
            return;
        }
        if check == BallotCheck::New {
            self.persist(now, true, Vec::new(), effects);
        }
        self.promise_lease(now);
        let message = Message::HeartbeatOk { ballot, round, have: self.matched };
        // The reply acknowledges no entry, but a new ballot must be durable before it is confirmed.
        let after: Option<Token> = self.flushes.pending().filter(|_| check == BallotCheck::New);
        effects.push(Effect::Send { to: from, message, after });
        self.learn_commit(commit, effects);
    }

    /// Advances the commit index. Other ballots are ignored, because the uncommitted entries in
    /// this log may differ from that leader's.
    pub(super) fn on_commit_index(
        &mut self,
        ballot: Ballot,
        upto: LogIndex,
        effects: &mut Effects,
    ) {
        if self.compare(ballot).is_eq() && matches!(self.state, State::Follower { .. }) {
            self.learn_commit(upto, effects);
        }
    }

    /// Raises the promise to a ballot that no replica owns, which rejects all lower rounds.
    pub(super) fn on_fence(&mut self, now: Micros, round: u64, effects: &mut Effects) {
        if self.promised.round < round {
            self.raise_promise(Ballot { round, replica: ReplicaId(0) });
            self.become_follower(now, None, effects);
            self.persist(now, true, Vec::new(), effects);
        }
    }

    /// Returns true if the candidate would have all entries that this replica may have helped to commit.
    fn has_log_to_lead(&self, request: VoteRequest) -> bool {
        match self.algorithm() {
            Algorithm::Paxos => self.can_report_from(request.commit.next()),
            Algorithm::Raft => self.is_up_to_date(request.terms),
        }
    }

    /// Returns true if `candidate`, whose commit index is `commit`, has missed its own removal. Two
    /// such replicas could elect each other under the old configuration and raise the ballots of
    /// the current voters.
    ///
    /// A removed replica whose commit index is not behind ours is allowed, because it may be the
    /// last one that has the entries. See `campaign_if_removed`.
    fn missed_own_removal(&self, candidate: ReplicaId, commit: LogIndex) -> bool {
        !self.log.has_voter(candidate)
            && commit < self.log.commit()
            && !PlantedBug::OutvotedElected.is_planted()
    }

    /// Promises a higher ballot and resets the match index to the commit index.
    pub(super) fn raise_promise(&mut self, ballot: Ballot) {
        assert!(self.promised < ballot, "the promised ballot must increase");
        self.promised = ballot;
        self.matched = self.log.commit();
    }

    /// Checks the ballot of a leader's message. Follows the sender unless the ballot is stale.
    fn check_ballot(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        effects: &mut Effects,
    ) -> BallotCheck {
        if ballot.replica != from {
            return BallotCheck::Stale;
        }
        if self.compare(ballot).is_lt() && !PlantedBug::AcceptLowerBallot.is_planted() {
            Probe::StaleLeaderRejected.reach();
            let message = Message::Reject { promised: self.promised };
            effects.push(Effect::Send { to: from, message, after: None });
            return BallotCheck::Stale;
        }
        let is_new = self.compare(ballot).is_gt();
        if is_new {
            self.raise_promise(ballot);
        }
        self.become_follower(now, Some(from), effects);
        self.election_failed = false;
        if is_new { BallotCheck::New } else { BallotCheck::Current }
    }

    /// Acknowledges the match index once all pending writes are durable. A duplicate `Accept` waits
    /// too, because its entries may be in memory but not yet on disk.
    fn send_ack(&self, leader: ReplicaId, ballot: Ballot, effects: &mut Effects) {
        assert!(self.log.commit() <= self.matched, "the match index is behind the commit index");
        let message = Message::Accepted { ballot, upto: self.matched };
        let after = if PlantedBug::AcceptedBeforeFlush.is_planted() {
            None
        } else {
            self.flushes.pending()
        };
        effects.push(Effect::Send { to: leader, message, after });
    }

    /// Adopts the leader's commit index, capped at the match index. Later entries may differ from
    /// the leader's.
    fn learn_commit(&mut self, commit: LogIndex, effects: &mut Effects) {
        assert!(
            matches!(self.state, State::Follower { .. }),
            "only a follower adopts a commit index"
        );
        let known =
            if PlantedBug::CommitBeyondHave.is_planted() { self.log.last() } else { self.matched };
        self.commit_to(commit.min(known), effects);
    }
}
