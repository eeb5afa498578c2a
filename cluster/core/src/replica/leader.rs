//! The leader role: proposes and replicates entries, advances the commit index and sends
//! heartbeats.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;

use super::log::bytes_of;
use super::membership::Learner;
use super::progress::{Flow, Progress};
use super::reads::Reads;
use super::transfer::Transfer;
use super::{Algorithm, Effects, Replica, State, quorum};
use crate::consensus::{
    Ballot, Effect, Entry, LogIndex, Message, Micros, Payload, ProposalId, Refusal, ReplicaId,
    Token,
};
use crate::planted::PlantedBug;
use crate::probes::Probe;
use crate::raft::{self, Terms};

/// Number of heartbeat rounds whose start times are kept. This is more than a lease can span.
const ROUNDS_MAX: usize = 64;
/// Number of election timeouts after which a learner is dropped if its addition is not requested
/// again.
const LEARNER_IDLE_TIMEOUTS: u64 = 4;

/// The state of a leader during one ballot.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Leadership {
    /// The index of the no-op appended on election. Once it is committed, all earlier entries are
    /// too.
    pub(super) noop_index: LogIndex,
    pub(super) peers: BTreeMap<ReplicaId, Progress>,
    /// The highest index that is durable on the leader's own disk. `own_batches` holds the writes
    /// in flight.
    own_acked: LogIndex,
    own_batches: VecDeque<(Token, LogIndex)>,
    /// An index that was committed before the leader's own disk had it, and the time when that was
    /// noticed.
    pub(super) disk_lag: Option<(LogIndex, Micros)>,
    /// The latest heartbeat round. `rounds` holds the start times of recent rounds.
    pub(super) round: u64,
    rounds: VecDeque<(u64, Micros)>,
    /// The time of the next tick, which starts a heartbeat round.
    pub(super) heartbeat_at: Micros,
    pub(super) reads: Reads,
    /// Once set, stays set for the rest of the ballot, because a `TakeOver` may arrive arbitrarily
    /// late.
    pub(super) lease_released: bool,
    pub(super) transfer: Option<Transfer>,
    /// The peer that is to become a voter. It receives all entries, but its replies count towards no quorum.
    pub(super) learner: Option<Learner>,
    /// See `Replica::set_learners`.
    pub(super) permanent_learners: BTreeSet<ReplicaId>,
}

impl Leadership {
    /// The entries up to `kept` are durable and are not written again.
    pub(super) fn new(
        kept: LogIndex,
        noop_index: LogIndex,
        peers: BTreeSet<ReplicaId>,
        now: Micros,
        heartbeat_at: Micros,
    ) -> Leadership {
        assert!(kept < noop_index, "the leader's no-op must be written");
        let progress = Progress::new(kept.next(), now);
        Leadership {
            noop_index,
            peers: peers.into_iter().map(|peer| (peer, progress.clone())).collect(),
            own_acked: kept,
            own_batches: VecDeque::new(),
            disk_lag: None,
            round: 0,
            rounds: VecDeque::new(),
            heartbeat_at,
            reads: Reads::default(),
            lease_released: false,
            transfer: None,
            learner: None,
            permanent_learners: BTreeSet::new(),
        }
    }

    /// Returns the highest durably acknowledged index of every peer and of the leader, whose id is
    /// `id`.
    pub(super) fn acked(
        &self,
        id: ReplicaId,
    ) -> impl Iterator<Item = (ReplicaId, LogIndex)> + Clone {
        assert!(!self.peers.contains_key(&id), "the leader is listed as its own peer");
        let peers = self.peers.iter().map(|(&peer, progress)| (peer, progress.acked));
        peers.chain([(id, self.own_acked)])
    }

    /// Returns the highest index that `voter` has durably acknowledged, or 0 if it is not a peer.
    /// `id` is the leader's id.
    pub(super) fn acked_by(&self, id: ReplicaId, voter: ReplicaId) -> LogIndex {
        if voter == id {
            return self.own_acked;
        }
        self.peers.get(&voter).map_or(LogIndex(0), |progress| progress.acked)
    }

    /// Returns the latest heartbeat round that `voter` answered, and its start time. `id` is the
    /// leader's id.
    pub(super) fn round_answered_by(
        &self,
        id: ReplicaId,
        voter: ReplicaId,
    ) -> (u64, Option<Micros>) {
        if voter == id {
            return (self.round, self.rounds.back().map(|&(_, started)| started));
        }
        let learner_as_voter =
            self.learner.as_ref().filter(|_| PlantedBug::LearnerCounted.is_planted());
        let voter = learner_as_voter.map_or(voter, |learner| learner.replica);
        let progress = self.peers.get(&voter);
        progress.map_or((0, None), |progress| (progress.round, progress.round_started))
    }

    /// Returns true if the leader's own disk has lacked a committed entry for longer than
    /// `timeout`, which means that it is slower than the followers' disks.
    fn own_disk_lags(&mut self, now: Micros, commit: LogIndex, timeout: Micros) -> bool {
        let disk_lag = self.disk_lag.filter(|&(index, _)| self.own_acked < index);
        self.disk_lag = disk_lag.or_else(|| (self.own_acked < commit).then_some((commit, now)));
        disk_lag.is_some_and(|(_, since)| timeout < now.since(since))
    }

    /// Records that the leader's own writes up to `token` are durable. Only then do they count
    /// towards a quorum.
    pub(super) fn own_persisted(&mut self, token: Token) {
        while self.own_batches.front().is_some_and(|&(oldest, _)| oldest <= token) {
            let (_, upto) = self.own_batches.pop_front().expect("checked above");
            assert!(self.own_acked < upto, "batches must be written in index order");
            self.own_acked = upto;
        }
    }
}

impl Replica {
    pub(super) fn on_propose(
        &mut self,
        now: Micros,
        proposals: Vec<(ProposalId, Bytes)>,
        effects: &mut Effects,
    ) {
        if let Some(leader) = self.proposal_redirect() {
            let refusal = Refusal::NotLeader { leader };
            let all = proposals.into_iter();
            return effects.extend(all.map(|(id, _)| Effect::Refused(id, refusal)));
        }
        let ballot = self.promised;
        let mut index = self.log.last();
        let (mut count, mut bytes) = self.log.window();
        let mut entries = Vec::with_capacity(proposals.len());
        for (id, value) in proposals {
            let payload = Payload::Application(value);
            let size = bytes_of(&payload);
            if self.is_window_full(count, bytes + size) {
                effects.push(Effect::Refused(id, Refusal::Busy));
                continue;
            }
            (count, bytes, index) = (count + 1, bytes + size, index.next());
            effects.push(Effect::Proposed(id, index, ballot));
            entries.push(self.new_entry(index, payload));
        }
        self.propose(now, entries, effects);
    }

    /// Returns the index that the last of `count` proposals would get, if they were the next input.
    /// `size` is their total size in bytes. The earlier ones must have passed this check.
    ///
    /// # Errors
    /// The last proposal would be refused.
    pub fn check_proposals(&self, count: u64, size: u64) -> Result<LogIndex, Refusal> {
        if let Some(leader) = self.proposal_redirect() {
            return Err(Refusal::NotLeader { leader });
        }
        let (in_window, bytes) = self.log.window();
        let overhead = count * bytes_of(&Payload::Noop);
        match self.is_window_full(in_window + count.saturating_sub(1), bytes + size + overhead) {
            true => Err(Refusal::Busy),
            false => Ok(LogIndex(self.log.last().0 + count)),
        }
    }

    /// `count` excludes the new entry, and `bytes` includes it.
    fn is_window_full(&self, count: u64, bytes: u64) -> bool {
        self.limits.window_count_max <= count || (0 < count && self.limits.window_bytes_max < bytes)
    }

    pub(super) fn new_entry(&self, index: LogIndex, payload: Payload) -> Entry {
        let ballot = match self.algorithm() {
            Algorithm::Paxos => self.promised,
            Algorithm::Raft => raft::stamp(self.promised.round),
        };
        Entry { slot: index, ballot, payload }
    }

    /// Appends entries of the current ballot to the log, persists them and sends them to all peers.
    pub(super) fn propose(&mut self, now: Micros, entries: Vec<Entry>, effects: &mut Effects) {
        if entries.is_empty() {
            return;
        }
        for entry in &entries {
            assert!(entry.slot == self.log.last().next(), "gap in the leader's log");
            self.log.put(entry.clone());
        }
        self.persist_own(now, entries, effects);
        self.replicate_all(effects);
    }

    /// Persists entries that are already in the in-memory log. They count as acknowledged on
    /// `Input::Persisted`.
    pub(super) fn persist_own(&mut self, now: Micros, entries: Vec<Entry>, effects: &mut Effects) {
        let last = entries.last().expect("the batch is not empty").slot;
        let token = self.persist(now, false, entries, effects);
        let State::Leader(leadership) = &mut self.state else {
            unreachable!("only a leader proposes");
        };
        assert!(leadership.own_acked < last, "batches must be written in index order");
        leadership.own_batches.push_back((token, last));
        if PlantedBug::LeaderVoteBeforeFlush.is_planted() {
            leadership.own_persisted(token);
        }
    }

    /// Sends pending entries to all peers. It does not wait for the leader's own flush, so all
    /// replicas flush in parallel.
    pub(super) fn replicate_all(&mut self, effects: &mut Effects) {
        let State::Leader(leadership) = &mut self.state else { return };
        for (&peer, progress) in &mut leadership.peers {
            progress.stream(peer, self.promised, &self.log, &self.limits, effects);
        }
    }

    pub(super) fn on_accepted(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        upto: LogIndex,
        effects: &mut Effects,
    ) {
        let stale = ballot != self.promised && !PlantedBug::StaleAcceptedCounted.is_planted();
        let last = self.log.last();
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(progress) = leadership.peers.get_mut(&from) else { return };
        if stale {
            return; // The entries acknowledged in that ballot may differ from the current ones.
        }
        progress.last_contact = now;
        // An index past `last` was committed by another leader or is invalid. This leader did not
        // send it.
        progress.record_ack(upto.min(last));
        progress.stream(from, self.promised, &self.log, &self.limits, effects);
        self.advance_commit(now, effects);
        self.send_take_over_if_ready(effects);
    }

    pub(super) fn on_gap(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        matched: LogIndex,
        effects: &mut Effects,
    ) {
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(progress) = leadership.peers.get_mut(&from) else { return };
        if ballot != self.promised {
            return;
        }
        progress.last_contact = now;
        progress.rewind(matched, leadership.round);
        progress.stream(from, self.promised, &self.log, &self.limits, effects);
    }

    pub(super) fn on_heartbeat_ok(
        &mut self,
        now: Micros,
        from: ReplicaId,
        ballot: Ballot,
        round: u64,
        matched: LogIndex,
        effects: &mut Effects,
    ) {
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(progress) = leadership.peers.get_mut(&from) else { return };
        if ballot != self.promised || leadership.round < round {
            return;
        }
        progress.last_contact = now;
        if round <= progress.round {
            return; // A late or duplicate reply.
        }
        progress.round = round;
        let started = leadership.rounds.iter().rfind(|&&(number, _)| number == round);
        let started = started.map(|&(_, started)| started);
        progress.round_started =
            if PlantedBug::LeaseFromReceipt.is_planted() { Some(now) } else { started };
        if progress.detect_lost_ack(matched, leadership.round) {
            progress.request_ack(from, self.promised, &self.log, effects);
        }
        progress.stream(from, self.promised, &self.log, &self.limits, effects);
        self.serve_reads(now, effects);
    }

    /// Sends entries that the driver fetched from disk. They are committed, so they are valid in
    /// every ballot.
    pub(super) fn on_log_fetched(
        &mut self,
        to: ReplicaId,
        after: LogIndex,
        payloads: Vec<Payload>,
        terms: Terms,
        effects: &mut Effects,
    ) {
        let end = after.0 + payloads.len() as u64;
        assert!(end <= self.log.commit().0, "fetched entries must be committed");
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(progress) = leadership.peers.get_mut(&to) else { return };
        Probe::EntriesReadFromDisk.reach();
        if let Some(message) = progress.accept_fetched(self.promised, after, payloads, &self.log) {
            effects.push_with(Effect::Send { to, message, after: None }, terms);
        }
        progress.stream(to, self.promised, &self.log, &self.limits, effects);
    }

    pub(super) fn on_snapshot_ended(&mut self, to: ReplicaId) {
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(progress) = leadership.peers.get_mut(&to) else { return };
        if progress.flow == Flow::CatchUp {
            progress.flow = Flow::Probe;
        }
    }

    /// Advances the commit index to the highest index that a quorum has acknowledged.
    pub(super) fn advance_commit(&mut self, now: Micros, effects: &mut Effects) {
        loop {
            let State::Leader(leadership) = &self.state else { return };
            let committed = quorum::committed(&self.log, leadership, self.id);
            assert!(committed <= self.log.last(), "the commit index is past the last entry");
            Probe::EarlierTermOnQuorum
                .reach_if(|| self.log.commit() < committed && !self.may_commit_by_count(committed));
            if !self.may_commit_by_count(committed) || !self.commit_to(committed, effects) {
                return;
            }
            // A newly committed configuration changes the quorum for later entries.
            self.update_membership(now, effects);
            self.serve_reads(now, effects);
        }
    }

    /// Runs all of the leader's timers. They are checked only when a heartbeat is due.
    pub(super) fn tick_leader(&mut self, now: Micros, effects: &mut Effects) {
        let State::Leader(leadership) = &mut self.state else { return };
        if now < leadership.heartbeat_at {
            return;
        }
        leadership.heartbeat_at = self.timing.next_heartbeat(now);

        if leadership.transfer.as_ref().is_some_and(|transfer| transfer.until <= now) {
            Probe::TransferTimedOut.reach();
            leadership.transfer = None; // The transfer timed out.
            if self.is_voter() && self.can_campaign(now) {
                // The lease is released for this ballot. Get re-elected to obtain a new one.
                return self.campaign(now, effects);
            }
        }

        let State::Leader(leadership) = &mut self.state else { return };
        leadership
            .remove_idle_learner(now, Micros(LEARNER_IDLE_TIMEOUTS * self.timing.election_max.0));
        let timeout = self.timing.election_max;
        if timeout < now.since(self.last_quorum_contact(now)) {
            Probe::QuorumLost.reach();
            return self.become_follower(now, None, effects);
        }

        let commit = self.log.commit();
        let State::Leader(leadership) = &mut self.state else { return };
        let own_disk_lags = leadership.own_disk_lags(now, commit, timeout);
        let has_disk_problem = own_disk_lags || self.flushes.is_hung(now, timeout);
        if has_disk_problem
            && !PlantedBug::HungLeaderBeatsOn.is_planted()
            && self.step_down_for_successor(now, effects)
        {
            return;
        }

        self.contact_learners(now, effects);
        self.start_round(now, effects);
        self.send_take_over_if_ready(effects);
    }

    /// Starts a heartbeat round. The leader makes the same lease promise as its followers.
    pub(super) fn start_round(&mut self, now: Micros, effects: &mut Effects) {
        self.promise_lease(now);
        let ballot = self.promised;
        let commit = self.log.commit();
        let State::Leader(leadership) = &mut self.state else { return };
        leadership.round += 1;
        leadership.rounds.push_back((leadership.round, now));
        if ROUNDS_MAX < leadership.rounds.len() {
            leadership.rounds.pop_front();
        }
        assert!(leadership.rounds.len() <= ROUNDS_MAX, "too many heartbeat rounds are kept");
        let message = Message::Heartbeat { ballot, commit, round: leadership.round };
        for &to in leadership.peers.keys() {
            effects.push(Effect::Send { to, message: message.clone(), after: None });
        }
    }

    /// Returns the latest time since which the leader has had contact with a quorum.
    fn last_quorum_contact(&self, now: Micros) -> Micros {
        let State::Leader(leadership) = &self.state else { return now };
        quorum::reached_in_all(&self.log, |voter| {
            let peer = leadership.peers.get(&voter).map(|progress| progress.last_contact);
            if voter == self.id { now } else { peer.unwrap_or_default() }
        })
    }
}

#[cfg(test)]
mod tests;
