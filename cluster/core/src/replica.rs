//! One replica of one shard, as a pure state machine that runs Multi-Paxos or Raft.
//!
//! `Replica::step` takes every input and returns all resulting I/O as effects.
//!
//! ```text
//!               timeout               quorum of grants             quorum of promises
//!   Follower ────────────▶ PreVote ────────────────────▶ Candidate ───────────────────▶ Leader
//!      ▲                      │                              │                             │
//!      └──────────────────────┴── a leader, a higher ballot ─┴──── or no quorum in time ───┘
//! ```
//!
//! The algorithms differ in how a new leader gets the committed entries, and in how a follower's log
//! comes to equal the leader's: see `replica/paxos.rs` and `replica/raft.rs`. All else is shared.
//!
//! A new leader appends a no-op, and serves reads once that is committed. Replication is pipelined. A
//! follower accepts entries in index order, so a single match index records how far its log is known
//! to equal the leader's.
//!
//! **Invariants.**
//! - At most one replica leads in a round, because a replica promises one ballot per round.
//! - A committed value never changes.
//! - No promise or acknowledgement is sent before it is durable.

mod busy;
mod effects;
mod election;
mod flushes;
mod follower;
mod leader;
mod lease;
mod log;
mod membership;
mod paxos;
mod progress;
mod quorum;
mod raft;
mod reads;
mod transfer;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cmp::Ordering;

pub use self::effects::Effects;
use self::election::{Candidacy, PreVote};
use self::flushes::Flushes;
use self::follower::VoteRequest;
use self::leader::Leadership;
use self::log::Log;
use crate::consensus::{
    Ballot, Configuration, Effect, Entry, HardState, Input, LogIndex, Message, Micros, Recovered,
    Refusal, ReplicaId, Role, SnapshotMark, Status, Token,
};
use crate::paxos::timing::{Limits, Timing};
use crate::planted::PlantedBug;
use crate::raft::Terms;
use crate::scramble::scramble;

/// A leader without followers keeps one part in this many of the applied entries. That spares the first follower of
/// a young group a snapshot.
const RETAINED_PARTS_ALONE: u64 = 8;

/// A consensus algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Algorithm {
    /// Multi-Paxos.
    #[default]
    Paxos,
    /// Raft.
    Raft,
}

/// A replica. The module documentation describes the protocol.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Replica {
    id: ReplicaId,
    timing: Timing,
    limits: Limits,
    seed: u64,
    state: State,
    log: Log,
    flushes: Flushes,
    /// The highest ballot promised. Lower ballots are rejected.
    promised: Ballot,
    /// The match index: up to here, the log is known to equal that of the leader of `promised`.
    matched: LogIndex,
    /// Until this time, the replica votes only for the leader of `promised`.
    lease_promised_until: Micros,
    /// The highest ballot that a peer has reported as promised. This replica's next ballot must
    /// exceed it.
    highest_seen: Ballot,
    /// The election deadline. Each message from the leader postpones it.
    election_at: Micros,
    /// True if an election attempt has timed out since the last message from a leader.
    election_failed: bool,
    reported_role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum State {
    Follower { leader: Option<ReplicaId> },
    PreVote(PreVote),
    Candidate(Candidacy),
    Leader(Leadership),
}

impl Replica {
    /// Creates a Multi-Paxos replica. `into_raft` makes it a Raft replica.
    ///
    /// `recovered` is the state read from disk, or `None` on the replica's first start.
    /// `configuration` is used only if nothing was recovered. A replica that is not a voter waits
    /// to be added.
    ///
    /// Panics if `timing.problem()` reports a problem.
    pub fn new(
        id: ReplicaId,
        configuration: Configuration,
        timing: Timing,
        seed: u64,
        recovered: Option<Recovered>,
        now: Micros,
    ) -> Replica {
        assert!(timing.problem().is_none(), "{}", timing.problem().unwrap_or_default());
        assert!(!configuration.voters.is_empty(), "a configuration needs at least one voter");

        let restarted = recovered.is_some();
        let recovered = recovered.unwrap_or_else(|| Recovered::empty(configuration));
        let mut promised = recovered.hard_state.promised;
        if PlantedBug::BallotReusedAfterRestart.is_planted() && promised.replica == id {
            promised = Ballot::default();
        }

        let log = Log::new(recovered);
        let mut replica = Replica {
            id,
            timing,
            limits: Limits::default(),
            seed,
            state: State::Follower { leader: None },
            matched: log.commit(),
            log,
            flushes: Flushes::default(),
            promised,
            lease_promised_until: now,
            highest_seen: Ballot::default(),
            election_at: now,
            election_failed: false,
            reported_role: Role::Follower { leader: None },
        };

        if restarted && !PlantedBug::BootGraceSkipped.is_planted() {
            // The replica may have granted a lease just before it stopped.
            replica.lease_promised_until = now.plus(timing.lease);
        }
        let is_sole_voter = replica.log.configuration().voters == [id];
        if !is_sole_voter {
            replica.reset_election_timer(now);
        }
        replica
    }

    /// Replaces the default limits on memory and message size.
    pub fn with_limits(mut self, limits: Limits) -> Replica {
        assert!(0 < limits.accept_count_max, "accept_count_max must be at least 1");
        self.limits = limits;
        self
    }

    /// Returns the algorithm that this replica runs.
    pub fn algorithm(&self) -> Algorithm {
        self.log.algorithm()
    }

    /// Returns `Status::last` without building a whole `Status`.
    pub fn last(&self) -> LogIndex {
        self.log.last()
    }

    /// Returns `Status::promised` without building a whole `Status`.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// Returns `Status::configuration` without cloning it.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Returns the configuration as of `index`, which a snapshot at that index must carry. Returns
    /// `None` if the in-memory log no longer reaches back to `index`.
    pub fn configuration_at(&self, index: LogIndex) -> Option<&Configuration> {
        self.log.configuration_at(index)
    }

    fn tick(&mut self, now: Micros, effects: &mut Effects) {
        match &self.state {
            State::Leader(_) => self.tick_leader(now, effects),
            State::Follower { .. } if now < self.election_at => {}
            State::Follower { .. } => self.campaign(now, effects),
            State::PreVote(_) | State::Candidate(_) if now < self.election_at => {
                self.resend_requests(now, effects);
            }
            State::PreVote(_) | State::Candidate(_) => {
                self.election_failed = true;
                self.campaign(now, effects);
            }
        }
    }

    fn receive(
        &mut self,
        now: Micros,
        from: ReplicaId,
        message: Message,
        terms: Terms,
        effects: &mut Effects,
    ) {
        if from == self.id {
            return; // Another node uses this id, or a peer address points to this node.
        }

        match message {
            Message::PrePrepare { ballot, last, commit, transfer } => {
                let request = VoteRequest { from, ballot, commit, transfer, terms };
                self.on_pre_prepare(now, request, last, effects);
            }
            Message::PrePromise { ballot, granted, promised } => {
                self.on_pre_promise(now, from, ballot, granted, promised, effects);
            }
            Message::Prepare { ballot, from: first, transfer } => {
                let request =
                    VoteRequest { from, ballot, commit: first.previous(), transfer, terms };
                self.on_prepare(now, request, effects);
            }
            Message::Promise { ballot, accepted, commit } => {
                self.on_promise(now, from, ballot, accepted, commit, effects);
            }
            Message::Reject { .. }
                if self.role() == Role::Candidate && PlantedBug::RefusalCounted.is_planted() =>
            {
                self.on_promise(now, from, self.promised, Vec::new(), LogIndex(0), effects);
            }
            Message::Reject { promised } => self.on_reject(now, promised, effects),
            Message::Accept { ballot, after, payloads, commit } => {
                self.on_accept(now, from, ballot, after, payloads, terms, commit, effects);
            }
            Message::Accepted { ballot, upto } => {
                self.on_accepted(now, from, ballot, upto, effects);
            }
            Message::Gap { ballot, have: matched } => {
                self.on_gap(now, from, ballot, matched, effects)
            }
            Message::Heartbeat { ballot, commit, round } => {
                self.on_heartbeat(now, from, ballot, commit, round, effects);
            }
            Message::HeartbeatOk { ballot, round, have: matched } => {
                self.on_heartbeat_ok(now, from, ballot, round, matched, effects);
            }
            Message::TakeOver { ballot } => self.on_take_over(now, from, ballot, effects),
        }
    }

    fn on_persisted(&mut self, now: Micros, token: Token, effects: &mut Effects) {
        self.flushes.persisted(now, token);
        match &mut self.state {
            State::Candidate(candidacy) if candidacy.token <= token => {
                candidacy.promised_by.insert(self.id);
                self.lead_if_elected(now, effects);
            }
            State::Leader(leadership) => {
                leadership.own_persisted(token);
                self.advance_commit(now, effects);
            }
            State::Follower { .. } | State::PreVote(_) | State::Candidate(_) => {}
        }
    }

    fn on_snapshot_installed(
        &mut self,
        now: Micros,
        mark: SnapshotMark,
        terms: Terms,
        effects: &mut Effects,
    ) {
        if mark.slot <= self.log.commit() {
            return; // The log is already past the snapshot.
        }
        self.matched = self.matched.max(mark.slot);
        match self.algorithm() {
            Algorithm::Paxos => self.log.install(mark),
            Algorithm::Raft => self.install_raft_snapshot(now, mark, terms, effects),
        }
        if let State::Follower { leader: Some(leader) } = self.state {
            let ballot = Ballot { replica: leader, ..self.promised };
            let message = Message::Gap { ballot, have: self.matched };
            effects.push(Effect::Send { to: leader, message, after: None });
        }
    }

    /// Emits a `Persist` effect and returns its token. All disk writes go through this function.
    fn persist(
        &mut self,
        now: Micros,
        promise: bool,
        entries: Vec<Entry>,
        effects: &mut Effects,
    ) -> Token {
        assert!(promise || !entries.is_empty(), "empty write batch");
        let token = self.flushes.issue(now);
        let hard_state = promise.then_some(HardState { promised: self.promised });
        effects.push(Effect::Persist { token, hard_state, entries, commit: self.log.commit() });
        token
    }

    /// Compares a leader's ballot with the promised one. In Raft only the terms count, because a
    /// replica follows the leader of its term whomever it has voted for.
    fn compare(&self, ballot: Ballot) -> Ordering {
        match self.algorithm() {
            Algorithm::Paxos => ballot.cmp(&self.promised),
            Algorithm::Raft => ballot.round.cmp(&self.promised.round),
        }
    }

    /// Returns the voters of all active configurations, except this replica.
    fn others(&self) -> BTreeSet<ReplicaId> {
        self.log.voters().filter(|&voter| voter != self.id).collect()
    }

    fn commit_to(&mut self, index: LogIndex, effects: &mut Effects) -> bool {
        let advanced = self.log.commit_to(index);
        if advanced {
            effects.push(Effect::Commit(index));
        }
        advanced
    }

    fn become_follower(&mut self, now: Micros, leader: Option<ReplicaId>, effects: &mut Effects) {
        if let State::Leader(leadership) = &mut self.state {
            let refusal = Refusal::NotLeader { leader };
            leadership.reads.refuse_all(refusal, effects);
        }
        self.state = State::Follower { leader };
        self.reset_election_timer(now);
    }

    /// Sets a new randomized election deadline. The jitter is a function of the seed, the id and
    /// the time, with no generator state, so replicas that saw the same inputs compare equal.
    fn reset_election_timer(&mut self, now: Micros) {
        let span = self.timing.election_max.0 - self.timing.election_min.0;
        let jitter = scramble(self.seed ^ now.0 ^ self.id.0.rotate_left(32)) % span;
        self.election_at = now.plus(self.timing.election_min).plus(Micros(jitter));
    }

    fn leader(&self) -> Option<ReplicaId> {
        match &self.state {
            State::Follower { leader } => *leader,
            State::PreVote(_) | State::Candidate(_) => None,
            State::Leader(_) => Some(self.id),
        }
    }

    fn role(&self) -> Role {
        match &self.state {
            State::Follower { leader } => Role::Follower { leader: *leader },
            State::PreVote(_) => Role::Follower { leader: None },
            State::Candidate(_) => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }
}

impl Replica {
    /// Processes one input and appends the resulting effects. Paxos ignores `terms`.
    pub fn step(&mut self, now: Micros, input: Input, terms: Terms, effects: &mut Effects) {
        let promised_before = self.promised;
        let commit_before = self.log.commit();
        match input {
            Input::Tick => self.tick(now, effects),
            Input::Receive { from, message } => self.receive(now, from, message, terms, effects),
            Input::Propose(proposals) => self.on_propose(now, proposals, effects),
            Input::Read(read) => self.on_read(now, read, effects),
            Input::Persisted(token) => self.on_persisted(now, token, effects),
            Input::Applied(index) => self.on_applied(index),
            Input::SnapshotInstalled(mark) => self.on_snapshot_installed(now, mark, terms, effects),
            Input::LogFetched { to, after, payloads } => {
                self.on_log_fetched(to, after, payloads, terms, effects);
            }
            Input::SnapshotEnded { to } => self.on_snapshot_ended(to),
            Input::Unreadable => self.on_unreadable(now, effects),
            Input::Fence(round) => self.on_fence(now, round, effects),
            Input::Reconfigure(id, configuration) => {
                self.on_reconfigure(now, id, configuration, effects);
            }
            Input::Transfer(to) => self.on_transfer(now, to, effects),
            Input::Chosen { ballot, upto } => self.on_commit_index(ballot, upto, effects),
        }
        let role = self.role();
        if role != self.reported_role {
            self.reported_role = role;
            effects.push(Effect::Role(role));
        }
        assert!(promised_before <= self.promised, "the promised ballot decreased");
        assert!(commit_before <= self.log.commit(), "the commit index decreased");
        assert!(self.log.commit() <= self.log.last(), "the commit index is past the last entry");
    }

    fn on_applied(&mut self, index: LogIndex) {
        let mut limits = self.limits;
        if matches!(&self.state, State::Leader(leadership) if leadership.peers.is_empty()) {
            limits.retained_bytes_max /= RETAINED_PARTS_ALONE;
        }
        self.log.applied(index, &limits);
    }

    /// See `Consensus::entry`.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// See `Consensus::lease_holds`.
    pub fn lease_holds(&self, now: Micros) -> bool {
        self.lease_is_valid(now)
    }

    /// See `Consensus::due_at`.
    pub fn due_at(&self) -> Micros {
        match &self.state {
            State::Follower { .. } => self.election_at,
            State::PreVote(vote) => self.election_at.min(vote.resend_at),
            State::Candidate(candidacy) => self.election_at.min(candidacy.resend_at),
            State::Leader(leadership) => leadership.heartbeat_at,
        }
    }

    /// See `Consensus::status`.
    pub fn status(&self) -> Status {
        let progress = match &self.state {
            State::Leader(leadership) => leadership.acked(self.id).collect(),
            State::Follower { .. } | State::PreVote(_) | State::Candidate(_) => Vec::new(),
        };
        Status {
            role: self.role(),
            promised: self.promised,
            commit: self.log.commit(),
            last: self.log.last(),
            first: self.log.base().next(),
            configuration: self.log.configuration().clone(),
            progress,
            learner: self.learner(),
        }
    }
}
