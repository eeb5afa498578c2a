//! Leader election: pre-vote, Paxos phase 1 and the re-proposal of recovered values.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::leader::Leadership;
use super::{Paxos, State, quorum};
use crate::bugs::{Bug, planted};
use crate::consensus::{
    Ballot, Configuration, Effect, Entry, LogIndex, Message, Micros, Payload, ReplicaId, Token,
};

/// Number of extra election timeouts that a candidate waits after a failed attempt.
const RETRY_EXTRA_TIMEOUTS: u64 = 4;

/// The state of a pre-vote, which checks that an election can be won without changing any promise.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct PreVote {
    ballot: Ballot,
    granted_by: BTreeSet<ReplicaId>,
    pub(super) resend_at: Micros,
}

/// The state of phase 1 for one ballot. It covers every index that is not known to be committed.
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
    /// For each index, the reported entry with the highest ballot.
    found: BTreeMap<LogIndex, Entry>,
    /// The highest commit index reported. All entries up to it are in `found` or in the log.
    committed: LogIndex,
}

impl Candidacy {
    fn prepare(&self) -> Message {
        Message::Prepare { ballot: self.ballot, from: self.first, transfer: self.transfer }
    }

    fn merge(&mut self, accepted: Vec<Entry>) {
        for entry in accepted {
            let known = self.found.get(&entry.slot).map(|known| known.ballot);
            let newer = known.is_none_or(|known| known < entry.ballot);
            if newer || planted(Bug::ValueFromWrongBallot) {
                self.found.insert(entry.slot, entry);
            }
        }
    }
}

impl Paxos {
    /// Starts a pre-vote if this replica is eligible. Called after an election timeout or a failed
    /// attempt.
    pub(super) fn campaign(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let promised_to_other = now < self.lease_promised_until && self.promised.replica != self.id;
        self.become_follower(now, None, effects);
        if !promised_to_other && self.is_voter() && self.can_campaign(now) {
            self.start_pre_vote(now, effects);
        }
    }

    /// Starts a pre-vote on a removed replica that has no leader.
    ///
    /// A removed replica may be the only one that knows that its removal is committed. If the
    /// others need entries that it can no longer report in a promise, none of them can be elected.
    /// It then leads again until they have caught up.
    pub(super) fn campaign_if_removed(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let is_leaderless = matches!(self.state, State::Follower { leader: None });
        if is_leaderless && !self.is_voter() && self.can_campaign(now) {
            self.start_pre_vote(now, effects);
        }
    }

    fn start_pre_vote(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let round = self.promised.round.max(self.highest_seen.round) + 1;
        let ballot = Ballot { round, replica: self.id };
        if planted(Bug::RejoiningNodeDeposes) {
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
    pub(super) fn resend_requests(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let next = now.plus(self.timing.heartbeat);
        match &mut self.state {
            State::PreVote(vote) if vote.resend_at <= now => {
                vote.resend_at = next;
                let ballot = vote.ballot;
                self.broadcast(&self.pre_prepare(ballot), None, effects);
            }
            State::Candidate(candidacy) if candidacy.resend_at <= now => {
                candidacy.resend_at =
                    if self.election_failed { now.plus(self.timing.election_max) } else { next };
                let (message, after) = (candidacy.prepare(), Some(candidacy.token));
                for &to in candidacy.prepare_sent_to.difference(&candidacy.promised_by) {
                    effects.push(Effect::Send { to, message: message.clone(), after });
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
        effects: &mut Vec<Effect>,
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

    pub(super) fn is_voter(&self) -> bool {
        self.log.configuration().contains(self.id)
    }

    /// Starts phase 1. `Prepare` is sent once this replica's own promise is durable.
    pub(super) fn become_candidate(
        &mut self,
        now: Micros,
        ballot: Ballot,
        transfer: bool,
        effects: &mut Vec<Effect>,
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
        let first = self.log.commit().next();
        let found = self.log.entries_from(first).map(|entry| (entry.slot, entry.clone()));
        let candidacy = Candidacy {
            ballot,
            token,
            first,
            transfer,
            promised_by: BTreeSet::new(),
            prepare_sent_to: self.others(),
            resend_at: now.plus(self.timing.heartbeat),
            found: found.collect(),
            committed: self.log.commit(),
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
        effects: &mut Vec<Effect>,
    ) {
        let known = self.log.commit();
        let State::Candidate(candidacy) = &mut self.state else { return };
        if candidacy.ballot != ballot || candidacy.promised_by.contains(&from) {
            return;
        }
        let committed = accepted.iter().filter(|entry| known < entry.slot && entry.slot <= commit);
        let complete = committed.count() as u64 == commit.0.saturating_sub(known.0);
        if !complete && !planted(Bug::ChosenHoleFilled) {
            // The responder did not report all committed entries. Withdraw and let it lead.
            return self.become_follower(now, None, effects);
        }
        candidacy.merge(accepted);
        candidacy.committed = candidacy.committed.max(commit);
        candidacy.promised_by.insert(from);
        self.lead_if_elected(now, effects);
    }

    /// Handles a peer's report that it has promised a conflicting ballot.
    pub(super) fn on_reject(&mut self, now: Micros, promised: Ballot, effects: &mut Vec<Effect>) {
        self.highest_seen = self.highest_seen.max(promised);
        if promised <= self.promised {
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
    pub(super) fn lead_if_elected(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let State::Candidate(candidacy) = &self.state else { return };
        let needed = self.active_configurations_for(candidacy);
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
        let (message, after) = (candidacy.prepare(), Some(candidacy.token));
        let voters = needed.iter().flat_map(|configuration| &configuration.voters);
        for &to in voters.filter(|voter| **voter != self.id) {
            if candidacy.prepare_sent_to.insert(to) {
                effects.push(Effect::Send { to, message: message.clone(), after });
            }
        }
    }

    /// Starts phase 2. Re-proposes every recovered value in the new ballot, fills gaps with no-ops
    /// and appends the ballot's own no-op.
    fn become_leader(&mut self, now: Micros, candidacy: Candidacy, effects: &mut Vec<Effect>) {
        let Candidacy { ballot, mut found, committed, .. } = candidacy;
        assert!(ballot == self.promised, "the promised ballot changed during the election");
        let first = self.log.commit().next();
        let last_found = found.last_key_value().map_or(LogIndex(0), |(&index, _)| index);
        let noop_index = last_found.max(committed).max(self.log.commit()).next();
        let mut entries = Vec::new();
        for index in (first.0..=noop_index.0).map(LogIndex) {
            let old = found.remove(&index);
            let revived = old.as_ref().filter(|_| planted(Bug::GhostEntryRevived));
            let ballot = revived.map_or(ballot, |old| old.ballot);
            let payload = old.map_or(Payload::Noop, |old| old.payload);
            let entry = Entry { slot: index, ballot, payload };
            self.log.put(entry.clone());
            entries.push(entry);
        }
        assert!(self.log.last() == noop_index, "the leader's no-op must be the last entry");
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

    fn become_candidate_if_granted(&mut self, now: Micros, effects: &mut Vec<Effect>) {
        let State::PreVote(vote) = &self.state else { return };
        let (ballot, granted_by) = (vote.ballot, &vote.granted_by);
        if quorum::reached_in_all(&self.log, |voter| granted_by.contains(&voter)) {
            self.become_candidate(now, ballot, false, effects);
        }
    }

    /// Returns the latest committed configuration and every later one that phase 1 recovered.
    fn active_configurations_for(&self, candidacy: &Candidacy) -> Vec<Configuration> {
        let commit = self.log.commit();
        let committed = self.log.configuration_at(commit).expect("base <= commit").clone();
        let mut all = Vec::from([(commit, committed)]);
        for entry in candidacy.found.range(commit.next()..).map(|(_, entry)| entry) {
            if let Payload::Configuration(configuration) = &entry.payload {
                all.push((entry.slot, configuration.clone()));
            }
        }
        let known = all.iter().rposition(|(index, _)| *index <= candidacy.committed.max(commit));
        let active_configurations =
            all.split_off(known.expect("the first configuration is committed"));
        active_configurations.into_iter().map(|(_, configuration)| configuration).collect()
    }

    fn pre_prepare(&self, ballot: Ballot) -> Message {
        let (last, commit) = (self.log.last(), self.log.commit());
        Message::PrePrepare { ballot, last, commit, transfer: false }
    }
}

#[cfg(test)]
mod tests;
