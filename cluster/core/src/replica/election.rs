//! Leader election: the pre-vote, and the collection of promises or votes.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::leader::Leadership;
use super::paxos::Recovery;
use super::{Algorithm, Effects, Replica, State, quorum};
use crate::consensus::{
    Ballot, Effect, Entry, LogIndex, Message, Micros, Payload, ReplicaId, Token,
};
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// Number of extra election timeouts that a candidate waits after a failed attempt.
const RETRY_EXTRA_TIMEOUTS: u64 = 4;

/// The state of a pre-vote, which checks that an election can be won without changing any promise.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PreVote {
    ballot: Ballot,
    granted_by: BTreeSet<ReplicaId>,
    pub(super) resend_at: Micros,
}

/// The state of the election for one ballot.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Candidacy {
    ballot: Ballot,
    /// The write that holds the candidate's own promise. `Prepare` is sent only after it is
    /// durable.
    pub(super) token: Token,
    /// The first index that promises must report.
    first: LogIndex,
    transfer: bool,
    pub(super) promised_by: BTreeSet<ReplicaId>,
    prepare_sent_to: BTreeSet<ReplicaId>,
    pub(super) resend_at: Micros,
    recovery: Recovery,
}

impl Candidacy {
    fn prepare(&self) -> Message {
        Message::Prepare { ballot: self.ballot, from: self.first, transfer: self.transfer }
    }
}

impl Replica {
    /// Starts a pre-vote if this replica is eligible. Called after an election timeout or a failed
    /// attempt.
    pub(super) fn campaign(&mut self, now: Micros, effects: &mut Effects) {
        let promised_to_other = now < self.lease_promised_until && self.promised.replica != self.id;
        self.become_follower(now, None, effects);
        if !promised_to_other && self.is_electable() && self.can_campaign(now) {
            self.start_pre_vote(now, effects);
        }
    }

    /// Starts a pre-vote on a removed replica that has no leader.
    ///
    /// A removed replica may be the only one that knows that its removal is committed. If the
    /// others need entries that it can no longer report in a promise, or in Raft lack any of its
    /// entries, none of them can be elected. It then leads again until they have caught up.
    pub(super) fn campaign_if_removed(&mut self, now: Micros, effects: &mut Effects) {
        let is_leaderless = matches!(self.state, State::Follower { leader: None });
        if is_leaderless && !self.is_voter() && self.can_campaign(now) {
            self.start_pre_vote(now, effects);
        }
    }

    fn start_pre_vote(&mut self, now: Micros, effects: &mut Effects) {
        let round = self.promised.round.max(self.highest_seen.round) + 1;
        let ballot = Ballot { round, replica: self.id };
        if PlantedBug::RejoiningNodeDeposes.is_planted() {
            return self.become_candidate(now, ballot, false, effects);
        }
        let granted_by = BTreeSet::from([self.id]);
        let resend_at = now.plus(self.timing.heartbeat);
        self.state = State::PreVote(PreVote { ballot, granted_by, resend_at });
        self.broadcast(&self.pre_prepare(ballot), None, effects);
        self.become_candidate_if_granted(now, effects);
    }

    /// Resends the pre-vote request, or the `Prepare` to voters that have not promised, in case a
    /// message was lost.
    pub(super) fn resend_requests(&mut self, now: Micros, effects: &mut Effects) {
        let next = now.plus(self.timing.heartbeat);
        let terms = self.candidate_terms();
        match &mut self.state {
            State::PreVote(vote) if vote.resend_at <= now => {
                vote.resend_at = next;
                let ballot = vote.ballot;
                self.broadcast(&self.pre_prepare(ballot), None, effects);
            }
            State::Candidate(candidacy) if candidacy.resend_at <= now => {
                candidacy.resend_at =
                    if self.election_failed { now.plus(self.timing.election_max) } else { next };
                let message = candidacy.prepare();
                let after = Some(candidacy.token);
                for &to in candidacy.prepare_sent_to.difference(&candidacy.promised_by) {
                    effects.push_with(Effect::Send { to, message: message.clone(), after }, terms);
                }
            }
            State::PreVote(_) | State::Candidate(_) | State::Follower { .. } | State::Leader(_) => {
            }
        }
    }

    pub(super) fn on_pre_promise(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        granted: bool,
        promised: Ballot,
        effects: &mut Effects,
    ) {
        self.highest_seen = self.highest_seen.max(promised);
        let State::PreVote(vote) = &mut self.state else { return };
        if vote.ballot != ballot {
            return;
        }
        if granted {
            vote.granted_by.insert(from);
            self.become_candidate_if_granted(now, effects);
        } else if ballot.round <= promised.round {
            self.campaign(now, effects); // Retry with a ballot above the reported promise.
        }
    }

    /// Returns false if the disk is hung. A candidate must be able to persist its own promise.
    pub(super) fn can_campaign(&self, now: Micros) -> bool {
        !self.flushes.is_hung(now, self.timing.election_max)
    }

    /// A Raft replica campaigns until its removal is committed, because the others may need its vote
    /// and lack its last entries (Ongaro 2014, §4.2.2).
    fn is_electable(&self) -> bool {
        match self.algorithm() {
            Algorithm::Paxos => self.is_voter(),
            Algorithm::Raft => self.log.has_voter(self.id),
        }
    }

    pub(super) fn is_voter(&self) -> bool {
        self.log.configuration().contains(self.id)
    }

    /// Starts an election. `Prepare` is sent once this replica's own promise is durable.
    pub(super) fn become_candidate(
        &mut self,
        now: Micros,
        ballot: Ballot,
        transfer: bool,
        effects: &mut Effects,
    ) {
        assert!(ballot.replica == self.id, "the ballot belongs to another replica");
        assert!(self.promised.round < ballot.round, "this round was already promised");
        self.become_follower(now, None, effects);
        if self.election_failed {
            // Promises can be large and the network slow. Without a longer timeout, every retry
            // could fail in the same way.
            self.election_at =
                self.election_at.plus(Micros(RETRY_EXTRA_TIMEOUTS * self.timing.election_max.0));
        }
        self.raise_promise(ballot);
        let token = self.persist(now, true, Vec::new(), effects);
        Probe::ElectionWithOpenEntries.reach_if(|| self.log.commit() < self.log.last());
        let first = self.log.commit().next();
        let candidacy = Candidacy {
            ballot,
            token,
            first,
            transfer,
            promised_by: BTreeSet::new(),
            prepare_sent_to: self.others(),
            resend_at: now.plus(self.timing.heartbeat),
            recovery: Recovery::of(&self.log),
        };
        self.broadcast(&candidacy.prepare(), Some(token), effects);
        self.state = State::Candidate(candidacy);
    }

    pub(super) fn on_promise(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        accepted: Vec<Entry>,
        commit: LogIndex,
        effects: &mut Effects,
    ) {
        let known = self.log.commit();
        let State::Candidate(candidacy) = &mut self.state else { return };
        if candidacy.ballot != ballot || candidacy.promised_by.contains(&from) {
            return;
        }
        if self.log.algorithm() == Algorithm::Paxos
            && !candidacy.recovery.merge(known, accepted, commit)
        {
            // The responder did not report all committed entries. Withdraw and let it lead.
            return self.become_follower(now, None, effects);
        }
        candidacy.promised_by.insert(from);
        self.lead_if_elected(now, effects);
    }

    /// Handles a peer's report that it has promised a conflicting ballot.
    pub(super) fn on_reject(&mut self, now: Micros, promised: Ballot, effects: &mut Effects) {
        self.highest_seen = self.highest_seen.max(promised);
        if self.compare(promised).is_le() {
            return; // A stale rejection.
        }
        match &self.state {
            State::Candidate(_) => self.become_follower(now, None, effects),
            // Either this leader was deposed, or one replica has promised a higher ballot and
            // cannot return to this one. A pre-vote decides: this leader's followers grant it, and
            // another leader's followers refuse.
            State::Leader(_) => self.campaign(now, effects),
            State::Follower { .. } | State::PreVote(_) => {}
        }
    }

    /// Becomes leader if a quorum of every active configuration has promised. A promise may reveal
    /// a newer configuration, whose voters are then sent a `Prepare` too.
    pub(super) fn lead_if_elected(&mut self, now: Micros, effects: &mut Effects) {
        let State::Candidate(candidacy) = &self.state else { return };
        let needed = self.active_configurations_for(&candidacy.recovery);
        let terms = self.candidate_terms();
        let newest = needed.last().expect("at least one configuration is active");
        if !newest.contains(self.id) && self.is_voter() {
            // The promises reveal that this replica was removed.
            return self.become_follower(now, None, effects);
        }
        let promised_by = &candidacy.promised_by;
        if needed.iter().all(|configuration| quorum::agreed(configuration, promised_by)) {
            let State::Candidate(candidacy) =
                core::mem::replace(&mut self.state, State::Follower { leader: None })
            else {
                unreachable!("matched above");
            };
            return self.become_leader(now, candidacy, effects);
        }
        let State::Candidate(candidacy) = &mut self.state else { return };
        let message = candidacy.prepare();
        let after = Some(candidacy.token);
        let voters = needed.iter().flat_map(|configuration| &configuration.voters);
        for &to in voters.filter(|voter| **voter != self.id) {
            if candidacy.prepare_sent_to.insert(to) {
                effects.push_with(Effect::Send { to, message: message.clone(), after }, terms);
            }
        }
    }

    fn become_leader(&mut self, now: Micros, candidacy: Candidacy, effects: &mut Effects) {
        assert!(
            candidacy.ballot == self.promised,
            "the promised ballot changed during the election"
        );
        let committed = candidacy.recovery.committed;
        let entries = match self.algorithm() {
            Algorithm::Paxos => self.propose_again(candidacy.recovery),
            Algorithm::Raft => Vec::from([self.new_entry(self.log.last().next(), Payload::Noop)]),
        };
        entries.iter().for_each(|entry| self.log.put(entry.clone()));
        let first = entries[0].slot;
        let noop_index = entries[entries.len() - 1].slot;
        assert!(self.log.last() == noop_index, "the leader's no-op must be the last entry");
        Probe::ElectedWithOpenEntries.reach_if(|| committed.next() < noop_index);
        Probe::ElectedInVoterChange.reach_if(|| !self.log.is_configuration_committed());
        let peers = self.others();
        let heartbeat_at = self.timing.next_heartbeat(now);
        let leadership = Leadership::new(first.previous(), noop_index, peers, now, heartbeat_at);
        self.state = State::Leader(leadership);
        self.persist_own(now, entries, effects);
        self.commit_to(committed, effects);
        self.update_membership(now, effects);
        self.replicate_all(effects);
        self.start_round(now, effects);
    }

    fn become_candidate_if_granted(&mut self, now: Micros, effects: &mut Effects) {
        let State::PreVote(vote) = &self.state else { return };
        let ballot = vote.ballot;
        let granted_by = &vote.granted_by;
        if quorum::reached_in_all(&self.log, |voter| granted_by.contains(&voter)) {
            self.become_candidate(now, ballot, false, effects);
        }
    }

    fn broadcast(&self, request: &Message, after: Option<Token>, effects: &mut Effects) {
        for to in self.others() {
            effects.push_with(
                Effect::Send { to, message: request.clone(), after },
                self.candidate_terms(),
            );
        }
    }

    fn pre_prepare(&self, ballot: Ballot) -> Message {
        let last = self.log.last();
        let commit = self.log.commit();
        Message::PrePrepare { ballot, last, commit, transfer: false }
    }
}

#[cfg(test)]
mod tests;
