//! Executes what the cores decide, and tells them what came of it.
//!
//! **Invariant.** A message with `after` leaves only once the engine has reported the records of that
//! token durable. Nothing in here knows why a message is sent.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::bugs as core_bugs;
use evenkeel_core::consensus::{
    Consensus, Effect, Entry, HardState, Input, LogIndex, Micros, Refusal, Role, Token,
};
use evenkeel_engine::{Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;

use crate::context::now;
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::bugs::{Bug, planted};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, digest, observe, observed};
use crate::encoding::entry::{self, LeaderTerm};
use crate::replication::group::{Group, ProposalResult, Proposed, ReadOutcome};
use crate::replication::groups::Groups;
use crate::state_machine::MetaRecord;
use crate::storage::to_log_record;

/// A batch of records on its way to the disk.
pub(crate) struct Unflushed {
    sequence: Sequence,
    pub(crate) since: Micros,
    group: u32,
    token: Token,
    /// So many of `Node::unflushed_facts` are about it.
    fact_count: usize,
}

impl Groups {
    /// Appends again what is accepted and not applied.
    pub(crate) fn reappend_unapplied(&self, group: &mut Group) -> Option<Sequence> {
        let last = group.core.status().last;
        let mut slot = group.machine.applied.next();
        let mut upto = None;
        while slot <= last {
            if let Some(entry) = group.core.entry(slot) {
                let payload = entry::encode(&entry.payload);
                let record = Record {
                    kind: RecordKind::Entry,
                    stream: group.number,
                    position: slot.0,
                    stamp: [entry.ballot.round, entry.ballot.replica.0],
                    commit: group.machine.applied.0,
                    payload: &payload,
                };
                let (sequence, location) = self.storage.append(&record);
                upto = Some(sequence);
                group.unapplied.insert(slot, location);
            }
            slot = slot.next();
        }
        upto
    }

    /// Hands one input to a group and executes everything that follows from it.
    pub(crate) fn step(self: &Rc<Self>, group: u32, input: Input) {
        if self.context.is_closing() {
            return; // As if the process had ended.
        }
        let mut group = self.get_mut(group);
        if group.installing && !matches!(input, Input::Persisted(_)) {
            return; // As if the network had lost it, or the tick came late.
        }
        if group.must_ignore(&input) {
            return;
        }
        self.step_group(&mut group, input);
    }

    pub(crate) fn step_group(self: &Rc<Self>, group: &mut Group, input: Input) {
        let (mut effects, mut inputs) = self.scratch.take();
        let mut next = Some(input);
        while let Some(input) = next {
            group.core.step(now(), input, &mut effects);
            if buggify(BuggifyPoint::SendsFirst) {
                effects.sort_by_key(|effect| !matches!(effect, Effect::Send { .. }));
            }
            for effect in effects.drain(..) {
                self.execute_effect(group, effect, &mut inputs);
            }
            next = inputs.pop_front();
        }
        self.scratch.set((effects, inputs));
    }

    fn execute_effect(
        self: &Rc<Self>,
        group: &mut Group,
        effect: Effect,
        inputs: &mut VecDeque<Input>,
    ) {
        match effect {
            Effect::Persist { token, hard_state, entries, commit } => {
                let is_again = entries.first().is_some_and(|entry| group.unapplied.has(entry.slot));
                let persist = || self.persist(group, token, hard_state, &entries, commit);
                if is_again {
                    self.quota.with_space_for_reappend(persist)
                } else {
                    persist()
                }
                if entries.iter().any(|entry| self.needs_spilled_keys(&entry.payload)) {
                    self.reload_spilled_keys(group);
                }
            }
            Effect::Send { to, message, after } => match after {
                Some(token) if group.persisted < token && !planted(Bug::VouchBeforeFlush) => {
                    group.hold(token, to, message);
                }
                Some(_) | None => self.peers.consensus(to, group.number, message),
            },
            Effect::Commit(upto) => {
                let was_stalled = group.is_stalled();
                group.stall.chosen = upto;
                if !was_stalled {
                    self.apply(group);
                    inputs.push_back(Input::Applied(group.machine.applied));
                }
            }
            Effect::Proposed(_, slot, _) => group.proposed = Some(Proposed::At(slot)),
            Effect::Refused(_, refusal) => {
                let (leader, busy) = match refusal {
                    Refusal::NotLeader { leader } => (leader, false),
                    Refusal::Busy | Refusal::BadConfiguration | Refusal::CatchingUp => (None, true),
                };
                group.proposed = Some(Proposed::Refused { leader, busy });
            }
            Effect::ReadReady(id, slot, _) => group.allow_read(id, slot),
            Effect::ReadRefused(id, _) => {
                if let Some(sender) = group.reads.remove(&id) {
                    let _gone = sender.send(ReadOutcome::Refused);
                }
            }
            Effect::CatchUp { to, first } => self.start_catch_up(group, to, first),
            Effect::Role(role) => self.role_changed(group, role),
        }
    }

    fn role_changed(&self, group: &mut Group, role: Role) {
        let led = group.is_leader();
        group.role = role;
        if role == Role::Leader {
            let status = group.core.status();
            group.term = LeaderTerm { ballot: status.promised, opening: status.last.0 };
            self.elected.notify_waiters();
        }
        count(&self.role_changes);
        match role {
            Role::Follower { leader: Some(leader) } => {
                self.forwarder.leader_changed(group.number, leader)
            }
            Role::Leader => self.forwarder.leader_changed(group.number, self.context.replica()),
            Role::Follower { leader: None } | Role::Candidate => (),
        }
        if led && !group.is_leader() {
            for waiter in group.abandon_waiters().into_values() {
                waiter.recipient.tell(ProposalResult::Unknown);
            }
        }
        if led != group.is_leader() {
            group.following.note_leadership_change();
            group.expiring = LogIndex(0); // What was proposed may never be applied.
            tracing::debug!(group = group.number, leads = !led, "leadership changed");
            count(&self.leader_changes);
        }
        observe(self.context.replica(), group.number, || Fact::Role {
            role,
            ballot: group.core.promised(),
        });
    }

    fn persist(
        &self,
        group: &mut Group,
        token: Token,
        hard_state: Option<HardState>,
        entries: &[Entry],
        commit: LogIndex,
    ) {
        let mut facts = self.unflushed_facts.borrow_mut();
        let facts_before = facts.len();
        let mut sequence = None;
        if let Some(hard_state) = hard_state {
            let payload = MetaRecord::Promised(hard_state.promised).encode();
            let record = to_log_record(group.number, commit, &payload);
            sequence = Some(self.storage.append(&record).0);
            if observed() {
                facts.push_back(Fact::PromiseDurable(hard_state.promised));
            }
        }
        for entry in entries {
            let payload = entry::encode(&entry.payload);
            let record = Record {
                kind: RecordKind::Entry,
                stream: group.number,
                position: entry.slot.0,
                stamp: [entry.ballot.round, entry.ballot.replica.0],
                commit: commit.0,
                payload: &payload,
            };
            let (appended, location) = self.storage.append(&record);
            sequence = Some(appended);
            if group.machine.applied < entry.slot {
                group.unapplied.insert(entry.slot, location);
            }
            if observed() {
                let (slot, ballot) = (entry.slot, entry.ballot);
                facts.push_back(Fact::AcceptDurable { slot, ballot, digest: digest(0, &payload) });
            }
        }
        let sequence = sequence.expect("a batch of records is not empty");
        let (group, fact_count) = (group.number, facts.len() - facts_before);
        let unflushed = Unflushed { sequence, since: now(), group, token, fact_count };
        self.unflushed.borrow_mut().push_back(unflushed);
    }

    /// The disk has everything up to `sequence`: tell the cores, release what waited for it. A core hears once
    /// of all its records that were flushed together. `flushed` is empty, and room for their numbers.
    fn durable(self: &Rc<Self>, sequence: Sequence, flushed: &mut Vec<u32>) {
        let now = now();

        while let Some(done) = self.next_flushed(sequence) {
            self.commit_us.borrow_mut().record(now.since(done.since).0);
            for fact in self.unflushed_facts.borrow_mut().drain(..done.fact_count) {
                observe(self.context.replica(), done.group, || fact);
            }
            self.get_mut(done.group).persisted = done.token;
            flushed.push(done.group);
        }
        flushed.sort_unstable();
        flushed.dedup();
        for number in flushed.drain(..) {
            let mut group = self.get_mut(number);
            let token = group.persisted;
            while group.held.front().is_some_and(|(held, ..)| *held <= token) {
                let (_, to, message) = group.held.pop_front().expect("looked at just now");
                self.peers.consensus(to, number, message);
            }
            if !self.context.is_closing() {
                // It may have something to append, and the log takes no more.
                self.step_group(&mut group, Input::Persisted(token));
            }
        }
    }

    fn next_flushed(&self, sequence: Sequence) -> Option<Unflushed> {
        self.unflushed.borrow_mut().pop_front_if(|front| front.sequence <= sequence)
    }

    /// Runs for as long as the node: the engine's completions.
    pub(crate) async fn run_engine(self: Rc<Self>) {
        let (mut events, mut flushed) = (Vec::new(), Vec::new());
        loop {
            let polled = std::future::poll_fn(|context| {
                self.storage.engine_mut().poll(context, &mut events)
            });
            if let Err(error) = polled.await {
                runtime::process::fail_now(format!("the disk failed: {error}"));
            }
            for event in events.drain(..) {
                let on_durable = |sequence: Sequence| {
                    self.peers.set_durable(sequence.0);
                    self.durable(sequence, &mut flushed);
                };
                if !self.storage.complete(event, on_durable) {
                    return;
                }
            }
        }
    }

    /// Runs for as long as the node: time, for every group.
    pub(crate) async fn run_ticks(self: Rc<Self>) {
        let mut reported = self.storage.last_flush();
        while !self.context.is_closing() {
            runtime::sleep(self.until_next_tick()).await;
            let before = std::mem::replace(&mut reported, self.storage.last_flush());
            let others_wait = before != reported && !self.unflushed.borrow().is_empty();
            let now = now();
            for (number, group) in (0..).zip(&self.groups) {
                if others_wait {
                    let persisted = group.borrow().persisted;
                    self.step(number, Input::Persisted(persisted));
                }
                if group.borrow().core.due_at() <= now {
                    self.step(number, Input::Tick);
                }
            }
        }
    }

    /// Whether something has waited for the disk for so long that whoever leads here had better not.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        let unflushed = self.unflushed.borrow();
        let Some(oldest) = unflushed.front() else { return false };
        let silent = now().since(oldest.since.max(self.storage.last_flush()));
        self.context.config().timing.election_max < silent
    }

    /// A node that has nothing to do wakes up for its heartbeats only. What happens while it sleeps makes
    /// nothing due before the next one.
    fn until_next_tick(&self) -> Duration {
        let now = now();
        let groups = self.groups.iter().map(|group| group.borrow());
        // One that installs a snapshot, or lacks what it once had, does not hear of time: what is due there
        // stays so.
        let hears = |group: &std::cell::Ref<'_, Group>| {
            !group.installing && !group.must_ignore(&Input::Tick)
        };
        let due = groups.filter(hears).map(|group| group.core.due_at()).min();
        let next_heartbeat = self.context.config().timing.next_heartbeat(now);
        Duration::from_micros(
            due.map_or(next_heartbeat, |due| due.min(next_heartbeat)).since(now).0,
        )
    }

    /// Hands over the shards whose requests wait for a disk that answers nothing. Their cores would notice only if they
    /// had something to write.
    pub(crate) fn transfer_if_reads_stall(self: &Rc<Self>) {
        let Some(since) = self.storage.oldest_read() else {
            return;
        };
        let heard = self.storage.last_completion();
        if now().since(since.max(heard)) <= self.context.config().timing.election_max
            || core_bugs::planted(core_bugs::Bug::HungLeaderBeatsOn)
        {
            return;
        }
        for (number, group) in (0..).zip(&self.groups) {
            if 1 < Rc::strong_count(&group.borrow().deposed) || group.borrow().is_stalled() {
                self.step(number, Input::Transfer(None));
            }
        }
    }
}
