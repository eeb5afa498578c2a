//! Membership changes. Voters are added or removed one at a time through the replication log, and a
//! new voter must catch up first.
//!
//! ```text
//!   requested ──▶ learner ──caught up──▶ configuration entry in the log ──committed──▶ voter
//! ```
//!
//! A voter with an empty log cannot contribute to a quorum, so the leader first replicates to it as
//! a learner. Only the leader knows about the learner, and that state is lost on a leader change.
//! The caller must therefore repeat the request until the change is in the log.

use alloc::collections::BTreeSet;
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;

use super::leader::Leadership;
use super::progress::Progress;
use super::{Effects, Replica, State};
use crate::consensus::{
    Configuration, Effect, LogIndex, Message, Micros, Payload, ProposalId, Refusal, ReplicaId,
};
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// A replica that is catching up in order to become a voter.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Learner {
    pub(super) replica: ReplicaId,
    /// The time of the latest request to add it.
    requested_at: Micros,
    /// The catch-up target: the commit index at one of those requests, and the time of that
    /// request.
    target: (LogIndex, Micros),
}

impl Leadership {
    /// Drops the learner if its addition has not been requested for longer than `timeout`.
    pub(super) fn remove_idle_learner(&mut self, now: Micros, timeout: Micros) {
        let requested_at = self.learner.as_ref().map(|learner| learner.requested_at);
        if requested_at.is_some_and(|requested_at| timeout < now.since(requested_at)) {
            self.remove_learner();
        }
    }

    fn remove_learner(&mut self) {
        if let Some(learner) = self.learner.take()
            && !self.permanent_learners.contains(&learner.replica)
        {
            self.peers.remove(&learner.replica);
        }
    }
}

impl Replica {
    /// Makes a leader replicate to these replicas whether or not they vote, from its next heartbeat until its
    /// ballot ends. Has no effect in another role.
    pub fn set_learners(&mut self, mut learners: BTreeSet<ReplicaId>) {
        let joining = self.learner();
        let State::Leader(leadership) = &mut self.state else { return };
        learners.remove(&self.id);
        for gone in leadership.permanent_learners.difference(&learners) {
            if !self.log.has_voter(*gone) && joining != Some(*gone) {
                leadership.peers.remove(gone);
            }
        }
        leadership.permanent_learners = learners;
    }

    pub(super) fn contact_learners(&mut self, now: Micros, effects: &mut Effects) {
        let State::Leader(leadership) = &mut self.state else { return };
        for &learner in &leadership.permanent_learners {
            if let Entry::Vacant(entry) = leadership.peers.entry(learner) {
                let progress = entry.insert(Progress::new(self.log.last().next(), now));
                progress.request_ack(learner, self.promised, &self.log, effects);
            }
        }
    }

    pub(super) fn on_reconfigure(
        &mut self,
        now: Micros,
        id: ProposalId,
        configuration: Configuration,
        effects: &mut Effects,
    ) {
        if let Some(leader) = self.proposal_redirect() {
            return effects.push(Effect::Refused(id, Refusal::NotLeader { leader }));
        }
        if let Some(refusal) = self.check_change(&configuration) {
            return effects.push(Effect::Refused(id, refusal));
        }
        let voters = configuration.voters.iter();
        let new_voter = voters.copied().find(|&voter| !self.log.configuration().contains(voter));
        if let Some(new_voter) = new_voter
            && !self.catch_up_learner(now, new_voter, effects)
        {
            return effects.push(Effect::Refused(id, Refusal::CatchingUp));
        }
        let index = self.log.last().next();
        let ballot = self.promised;
        let State::Leader(leadership) = &mut self.state else { return };
        leadership.learner = None; // The learner becomes a voter or is no longer wanted.
        effects.push(Effect::Proposed(id, index, ballot));
        Probe::VoterChangeProposed.reach();
        let payload = Payload::Configuration(configuration);
        self.propose(now, Vec::from([self.new_entry(index, payload)]), effects);
    }

    /// Makes `new_voter` the learner if it is not already. Returns true if it has caught up.
    fn catch_up_learner(
        &mut self,
        now: Micros,
        new_voter: ReplicaId,
        effects: &mut Effects,
    ) -> bool {
        assert!(new_voter != self.id, "a non-voting leader cannot accept proposals");

        let ballot = self.promised;
        let commit = self.log.commit();
        let next = self.log.last().next();
        let State::Leader(leadership) = &mut self.state else { return false };

        let known = leadership.learner.as_ref().is_some_and(|known| known.replica == new_voter);
        if !known {
            leadership.remove_learner();
        }
        let is_tracked = leadership.permanent_learners.contains(&new_voter)
            && leadership.peers.contains_key(&new_voter);
        if !known && !is_tracked {
            let progress = Progress::new(next, now);
            // It reports its match index in a `Gap`.
            progress.request_ack(new_voter, ballot, &self.log, effects);
            leadership.peers.insert(new_voter, progress);
        }

        let target = leadership.learner.as_ref().filter(|_| known).map(|learner| learner.target);
        let (target, set_at) = target.unwrap_or((commit, now));
        let acked = leadership.peers[&new_voter].acked;
        // A learner has caught up if it lags by few entries or by little time. Under a high write
        // rate it never lags by few entries (Ongaro 2014, §4.2.1).
        let has_caught_up = LogIndex(0) < acked
            && (commit.0 <= acked.0.saturating_add(self.limits.learner_lag_max)
                || set_at < now
                    && target <= acked
                    && now.since(set_at) <= self.timing.election_min);

        let is_target_stale = target <= acked || self.timing.election_min < now.since(set_at);
        let target = if is_target_stale { (commit, now) } else { (target, set_at) };
        leadership.learner = Some(Learner { replica: new_voter, requested_at: now, target });
        has_caught_up
    }

    pub(super) fn learner(&self) -> Option<ReplicaId> {
        let State::Leader(leadership) = &self.state else { return None };
        leadership.learner.as_ref().map(|learner| learner.replica)
    }

    /// Applies the effects of a new commit index on membership. Drops peers that are no longer
    /// voters, and steps down if this replica was removed.
    pub(super) fn update_membership(&mut self, now: Micros, effects: &mut Effects) {
        let ballot = self.promised;
        let commit = self.log.commit();
        let is_configuration_committed = self.log.is_configuration_committed();
        let is_voter = self.is_voter();
        let State::Leader(leadership) = &mut self.state else { return };

        let learner = leadership.learner.as_ref().map(|learner| learner.replica);
        let stays = |peer: &ReplicaId| {
            self.log.has_voter(*peer)
                || learner == Some(*peer)
                || leadership.permanent_learners.contains(peer)
        };
        let peers = leadership.peers.keys().copied();
        let removed: Vec<ReplicaId> = peers.filter(|peer| !stays(peer)).collect();

        for to in removed {
            // Tell the peer that its removal is committed, so that it stops campaigning.
            let message = Message::Heartbeat { ballot, commit, round: leadership.round };
            effects.push(Effect::Send { to, message, after: None });
            if !PlantedBug::AcksFromNonVoters.is_planted() {
                leadership.peers.remove(&to);
            }
        }

        let is_tracked =
            |voter: ReplicaId| voter == self.id || leadership.peers.contains_key(&voter);
        assert!(self.log.voters().all(is_tracked), "a voter is not tracked as a peer");
        let serves = leadership.noop_index <= commit;
        if is_configuration_committed
            && !is_voter
            && serves
            && !PlantedBug::RemovedLeaderServesOn.is_planted()
        {
            Probe::RemovedLeaderStepsDown.reach();
            // Send the commit index to the voters before they campaign.
            self.start_round(now, effects);
            self.step_down_for_successor(now, effects);
            self.become_follower(now, None, effects);
        }
    }

    fn check_change(&self, configuration: &Configuration) -> Option<Refusal> {
        let State::Leader(leadership) = &self.state else { return None };
        if self.log.commit() < leadership.noop_index
            && !PlantedBug::ChangeBeforeOwnCommit.is_planted()
        {
            return Some(Refusal::Busy); // No entry of this ballot is committed yet.
        }
        let current = self.log.configuration();
        let one_at_a_time = self.log.is_configuration_committed();
        let well_formed = !configuration.voters.is_empty()
            && configuration.voters.is_sorted_by(|left, right| left < right);
        let joining =
            configuration.voters.iter().filter(|&&voter| !current.contains(voter)).count();
        let leaving = current.voters.iter().filter(|voter| !configuration.voters.contains(voter));
        let one_voter = joining + leaving.count() == 1;
        let acceptable = one_at_a_time && well_formed && one_voter;
        (!acceptable).then_some(Refusal::BadConfiguration)
    }

    /// Returns `None` if this replica accepts proposals. Otherwise returns the leader hint for
    /// `Refusal::NotLeader`.
    pub(super) fn proposal_redirect(&self) -> Option<Option<ReplicaId>> {
        let is_removed = !self.is_voter() && self.log.is_configuration_committed();
        match &self.state {
            State::Leader(_) if is_removed && !PlantedBug::RemovedLeaderServesOn.is_planted() => {
                Some(None)
            }
            State::Leader(leadership) => {
                leadership.transfer.as_ref().map(|transfer| Some(transfer.to))
            }
            State::Follower { .. } | State::PreVote(_) | State::Candidate(_) => Some(self.leader()),
        }
    }
}

#[cfg(test)]
mod tests;
