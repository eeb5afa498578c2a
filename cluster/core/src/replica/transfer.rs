//! Leadership transfer, which takes about one round trip.
//!
//! **Invariant.** The leader releases its lease *before* it sends `TakeOver`, and for the rest of
//! its ballot, because the message may arrive arbitrarily late.

use super::{Effects, Replica, State};
use crate::consensus::{Ballot, Effect, Message, Micros, ReplicaId};
use crate::probes::Probe;

/// A leadership transfer in progress.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Transfer {
    pub(super) to: ReplicaId,
    /// The time at which the leader abandons the transfer.
    pub(super) until: Micros,
}

impl Replica {
    pub(super) fn on_transfer(
        &mut self,
        now: Micros,
        to: Option<ReplicaId>,
        effects: &mut Effects,
    ) {
        let wanted = match to {
            Some(to) => Some(to).filter(|&to| self.log.configuration().contains(to)),
            None => self.best_successor(now),
        };
        let until = now.plus(self.timing.election_max);
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(to) = wanted.filter(|to| leadership.peers.contains_key(to)) else { return };
        Probe::TransferBegun.reach();
        leadership.lease_released = true;
        leadership.transfer = Some(Transfer { to, until });
        self.send_take_over_if_ready(effects);
    }

    /// Sends `TakeOver` once the target has acknowledged the whole log and has nothing left to
    /// fetch.
    pub(super) fn send_take_over_if_ready(&mut self, effects: &mut Effects) {
        let State::Leader(leadership) = &self.state else { return };
        let Some(transfer) = &leadership.transfer else { return };
        assert!(leadership.lease_released, "the lease must be released before a transfer");
        let progress = leadership.peers.get(&transfer.to);
        if progress.is_some_and(|progress| self.log.last() <= progress.acked) {
            let message = Message::TakeOver { ballot: self.promised };
            effects.push(Effect::Send { to: transfer.to, message, after: None });
        }
    }

    /// Sends `TakeOver` to the best successor and steps down immediately. Returns false and does
    /// nothing if there is no successor.
    pub(super) fn step_down_for_successor(&mut self, now: Micros, effects: &mut Effects) -> bool {
        let Some(to) = self.best_successor(now) else { return false };
        assert!(to != self.id, "the leader cannot be its own successor");
        let message = Message::TakeOver { ballot: self.promised };
        effects.push(Effect::Send { to, message, after: None });
        self.become_follower(now, None, effects);
        true
    }

    /// Handles corruption of entries that the followers need from this leader.
    ///
    /// If the leader's no-op is not committed, the followers are blocked: only a leader can tell
    /// them that those entries are committed, and this one cannot resend them. A quorum of
    /// followers has them on disk, so the leader steps down and its successor recovers them in
    /// phase 1. If the no-op is committed, an up-to-date replica can supply the entries and no
    /// action is needed.
    pub(super) fn on_unreadable(&mut self, now: Micros, effects: &mut Effects) {
        let State::Leader(leadership) = &self.state else { return };
        if self.log.commit() < leadership.noop_index {
            let _stepped_down = self.step_down_for_successor(now, effects);
        }
    }

    pub(super) fn on_take_over(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        effects: &mut Effects,
    ) {
        let from_leader = self.compare(ballot).is_eq() && ballot.replica == from;
        let follows = matches!(self.state, State::Follower { .. });
        if from_leader && follows && self.is_voter() && self.can_campaign(now) {
            // Use exactly the next round, which tells the voters whose lease was released.
            let next = Ballot { round: ballot.round + 1, replica: self.id };
            self.become_candidate(now, next, true, effects);
        }
    }

    /// Returns the voter with the highest acknowledged index among those that replied recently.
    /// Ties are broken differently in each group, so that the shards of a stopping node do not all
    /// move to the same peer.
    fn best_successor(&self, now: Micros) -> Option<ReplicaId> {
        let State::Leader(leadership) = &self.state else { return None };
        let configuration = self.log.configuration();
        let is_recent = |last_contact| now.since(last_contact) <= self.timing.election_min;
        let eligible = leadership.peers.iter().filter(|&(&peer, progress)| {
            configuration.contains(peer) && is_recent(progress.last_contact)
        });
        eligible
            .max_by_key(|&(&peer, progress)| {
                (progress.acked, core::cmp::Reverse(peer.0 ^ self.seed ^ self.id.0))
            })
            .map(|(&peer, _)| peer)
    }
}
