//! Executes what the cores decide, and tells them what came of it.
//!
//! **Invariant.** A message with `after` leaves only once the engine has reported the records of that
//! token durable. Nothing in here knows why a message is sent.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{
    Consensus, Effect, Entry, HardState, Input, Micros, Payload, Refusal, ReplicaId, Role, Slot,
    Token,
};
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{Event, Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;

use crate::bugs::{Bug, planted};
use crate::entry::{self, Leading};
use crate::group::{Fate, Group, PLACEMENT_GROUP, Proposed, ReadOutcome};
use crate::machine::Outcome;
use crate::metrics::count;
use crate::node::Node;
use crate::observe::{Fact, digest, observe, observed};
use crate::reply;
use crate::state::{self, State};
use crate::values::ReadSender;
use crate::whims::{Whim, whim};

/// So many chosen entries have their keys fetched side by side: more would not stay close to the processor.
const APPLIED_ABREAST: u64 = 64;

/// A batch of records on its way to the disk.
pub(crate) struct Unflushed {
    sequence: Sequence,
    pub(crate) since: Micros,
    group: u32,
    token: Token,
    /// So many of `Node::unflushed_facts` are about it.
    fact_count: usize,
}

pub(crate) fn now() -> Micros {
    Micros(runtime::clock::monotonic_us())
}

impl Node {
    /// Hands one input to a group and executes everything that follows from it.
    pub(crate) fn step(self: &Rc<Node>, group: u32, input: Input) {
        if self.closing.get() {
            return; // As if the process had ended.
        }
        let mut group = self.groups[group as usize].borrow_mut();
        if group.installing && !matches!(input, Input::Persisted(_)) {
            return; // As if the network had lost it, or the tick came late.
        }
        if group.must_ignore(&input) {
            return;
        }
        self.step_group(&mut group, input);
    }

    pub(crate) fn step_group(self: &Rc<Node>, group: &mut Group, input: Input) {
        let (mut effects, mut inputs) = self.scratch.take();
        let mut next = Some(input);
        while let Some(input) = next {
            group.core.step(now(), input, &mut effects);
            if whim(Whim::SendsFirst) {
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
        self: &Rc<Node>,
        group: &mut Group,
        effect: Effect,
        inputs: &mut VecDeque<Input>,
    ) {
        match effect {
            Effect::Persist { token, hard_state, entries, commit } => {
                let is_again = entries.first().is_some_and(|entry| group.unapplied.has(entry.slot));
                let persist = || self.persist(group, token, hard_state, &entries, commit);
                if is_again {
                    self.with_room_for_open(persist)
                } else {
                    persist()
                }
                if entries.iter().any(|entry| self.lacks_names(&entry.payload)) {
                    self.fetch_names(group);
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
            Effect::CatchUp { to, first } => self.help_laggard(group, to, first),
            Effect::Role(role) => self.role_changed(group, role),
        }
    }

    fn role_changed(self: &Rc<Node>, group: &mut Group, role: Role) {
        let led = group.is_leader();
        group.role = role;
        if role == Role::Leader {
            let status = group.core.status();
            group.leading = Leading { ballot: status.promised, opening: status.last.0 };
            self.sleepers.elected.notify_waiters();
        }
        count(&self.metrics.role_changes);
        match role {
            Role::Follower { leader: Some(leader) } => self.leader_changed(group.number, leader),
            Role::Leader => self.leader_changed(group.number, self.replica),
            Role::Follower { leader: None } | Role::Candidate => (),
        }
        if led && !group.is_leader() {
            for waiter in group.abandon_waiters().into_values() {
                self.tell(waiter.asker, Fate::Unknown);
            }
        }
        if led != group.is_leader() {
            group.following.leads_or_not();
            group.expiring = Slot(0); // What was proposed may never be applied.
            tracing::debug!(group = group.number, leads = !led, "leadership changed");
            count(&self.metrics.leader_changes);
        }
        observe(self.replica, group.number, || Fact::Role { role, ballot: group.core.promised() });
    }

    fn persist(
        &self,
        group: &mut Group,
        token: Token,
        hard_state: Option<HardState>,
        entries: &[Entry],
        commit: Slot,
    ) {
        let mut facts = self.unflushed_facts.borrow_mut();
        let facts_before = facts.len();
        let mut sequence = None;
        if let Some(hard_state) = hard_state {
            let payload = State::Promised(hard_state.promised).encode();
            let record = state_record(group.number, commit, &payload);
            sequence = Some(self.append(&record).0);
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
            let (appended, location) = self.append(&record);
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

    /// Appends to the log. A log that cannot grow ends the process: its promises are void.
    pub(crate) fn append(&self, record: &Record<'_>) -> (Sequence, evenkeel_engine::Location) {
        match self.engine.borrow_mut().append(record) {
            Ok(appended) => appended,
            Err(error) => runtime::process::fail_now(format!("cannot append to the log: {error}")),
        }
    }

    /// Appends what a node must not forget of a group; it is valid when all of it is durable.
    pub(crate) fn append_state(&self, group: u32, state: &State) -> Sequence {
        let part_size = state::part_size(self.engine.borrow().segment_size());
        let payloads = state.payloads(part_size);
        let appended =
            payloads.iter().map(|payload| self.append(&state_record(group, Slot(0), payload)).0);
        appended.last().expect("there is at least one part")
    }

    /// Applies what is chosen, as far as it can be (`stall`), and tells who waits.
    pub(crate) fn apply(self: &Rc<Node>, group: &mut Group) {
        let mut warm = group.machine.applied;
        while group.is_stalled() {
            let next = group.core.entry(group.machine.applied.next());
            if next.is_some_and(|next| self.lacks_names(&next.payload)) {
                count(&self.shelving.stalls);
                tracing::debug!(group = group.number, leads = group.is_leader(), "stalled");
                self.fetch_names(group);
                break;
            }
            if warm == group.machine.applied {
                warm = group.stall.chosen.min(Slot(warm.0 + APPLIED_ABREAST));
                self.warm_chosen(group, warm);
            }
            self.apply_next(group);
        }
        group.clock.hear(group.machine.time_ms, now().0);
        group.has_moved();
    }

    fn apply_next(self: &Rc<Node>, group: &mut Group) {
        let slot = group.machine.applied.next();
        let entry = group.core.entry(slot).expect("a chosen entry stays until it is applied");
        let payload = entry::encode(&entry.payload);
        if let Payload::Configuration(voters) = &entry.payload {
            let voters = voters.clone();
            observe(self.replica, group.number, || Fact::Voters { slot, voters });
            // Else the disk learns that they are chosen from the next entry, which may be long in coming: after a restart
            // this replica would look for a quorum of those who voted before, and they may be gone for good.
            let promised = State::Promised(group.core.promised()).encode();
            self.append(&state_record(group.number, slot, &promised));
        }
        let home = group.unapplied.remove(slot).expect("appended before it was chosen here");
        let held = group.laggards.values().filter_map(|laggard| laggard.held()).min();
        group.history.push(slot, home, self.history_max(), held);
        group.note_for_cuts(&payload, &self.store.borrow());
        let outcome = group.machine.apply(slot, &payload, home, &mut self.store.borrow_mut());
        observe(self.replica, group.number, || Fact::Chosen { slot, digest: digest(0, &payload) });
        let state = group.machine.digest;
        observe(self.replica, group.number, || Fact::Applied { slot, state });
        let outcome = match outcome {
            Outcome::Placement(command) => {
                Outcome::Applied(reply::encode(&self.placement_decided(&command)).into())
            }
            outcome => outcome,
        };
        settle_overlay(group, slot, &payload);
        self.settle_waiter(group, slot, &payload, outcome);
    }

    fn settle_waiter(
        self: &Rc<Node>,
        group: &mut Group,
        slot: Slot,
        payload: &Bytes,
        outcome: Outcome,
    ) {
        if let Some(waiter) = group.waiting.remove(slot.0) {
            let is_its_own = waiter.payload == *payload;
            if is_its_own && waiter.changes && !matches!(outcome, Outcome::Applied(_)) {
                group.came_to_nothing();
            }
            let outcome = match (outcome, waiter.reply) {
                (Outcome::Applied(_), Some(reply)) => Outcome::Applied(reply),
                (outcome, _) => outcome,
            };
            self.tell(
                waiter.asker,
                if is_its_own { Fate::Settled(outcome) } else { Fate::Displaced },
            );
        }
    }

    /// The disk has everything up to `sequence`: tell the cores, release what waited for it. A core hears once
    /// of all its records that were flushed together. `flushed` is empty, and room for their numbers.
    fn durable(self: &Rc<Node>, sequence: Sequence, flushed: &mut Vec<u32>) {
        let now = now();
        self.disk_reported.set(now);
        while let Some(done) = self.next_flushed(sequence) {
            self.metrics.commit_us.borrow_mut().record(now.since(done.since).0);
            for fact in self.unflushed_facts.borrow_mut().drain(..done.fact_count) {
                observe(self.replica, done.group, || fact);
            }
            self.groups[done.group as usize].borrow_mut().persisted = done.token;
            flushed.push(done.group);
        }
        flushed.sort_unstable();
        flushed.dedup();
        for number in flushed.drain(..) {
            let mut group = self.groups[number as usize].borrow_mut();
            let token = group.persisted;
            while group.held.front().is_some_and(|(held, ..)| *held <= token) {
                let (_, to, message) = group.held.pop_front().expect("looked at just now");
                self.peers.consensus(to, number, message);
            }
            if !self.closing.get() {
                // It may have something to append, and the log takes no more.
                self.step_group(&mut group, Input::Persisted(token));
            }
        }
    }

    fn next_flushed(&self, sequence: Sequence) -> Option<Unflushed> {
        self.unflushed.borrow_mut().pop_front_if(|front| front.sequence <= sequence)
    }

    /// Runs for as long as the node: the engine's completions.
    pub(crate) async fn run_engine(self: Rc<Node>) {
        let (mut events, mut flushed) = (Vec::new(), Vec::new());
        loop {
            let polled =
                std::future::poll_fn(|context| self.engine.borrow_mut().poll(context, &mut events));
            if let Err(error) = polled.await {
                runtime::process::fail_now(format!("the disk failed: {error}"));
            }
            for event in events.drain(..) {
                match event {
                    Event::Durable(sequence) => {
                        self.peers.durable.set(sequence.0);
                        self.durable(sequence, &mut flushed);
                        self.wake_durable(sequence);
                    }
                    Event::Scanned { ticket, piece } => {
                        if let Some(sender) = self.scans.borrow_mut().remove(&ticket) {
                            let _gone = sender.send(piece);
                        }
                    }
                    Event::Housekeeping => (),
                    Event::Closed => {
                        if let Some(sender) = self.closed.borrow_mut().take() {
                            let _gone = sender.send(());
                        }
                        return;
                    }
                    Event::Read { ticket, result } => {
                        if let Some(ReadSender::Payload(sender)) =
                            self.end_read(ticket, result.as_ref().err())
                        {
                            let _gone = sender.send(result);
                        }
                    }
                    Event::Located { ticket, result } => {
                        if let Some(ReadSender::Record(sender)) =
                            self.end_read(ticket, result.as_ref().err())
                        {
                            let _gone = sender.send(result);
                        }
                    }
                }
            }
        }
    }

    /// Runs for as long as the node: time, for every group.
    pub(crate) async fn run_ticks(self: Rc<Node>) {
        let mut reported = self.disk_reported.get();
        while !self.closing.get() {
            runtime::sleep(self.until_next_tick()).await;
            let before = std::mem::replace(&mut reported, self.disk_reported.get());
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
    pub(crate) fn disk_hangs(&self) -> bool {
        let unflushed = self.unflushed.borrow();
        let Some(oldest) = unflushed.front() else { return false };
        let silent = now().since(oldest.since.max(self.disk_reported.get()));
        self.config.timing.election_max < silent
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
        let next_heartbeat = self.config.timing.next_heartbeat(now);
        Duration::from_micros(
            due.map_or(next_heartbeat, |due| due.min(next_heartbeat)).since(now).0,
        )
    }

    /// Waits until the disk has everything that has been appended so far.
    pub(crate) async fn flushed(&self, sequence: Sequence) {
        if sequence <= self.engine.borrow().durable() {
            return;
        }
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.durable_waiters.borrow_mut().push((sequence, sender));
        let _ended = receiver.await;
    }

    fn wake_durable(&self, sequence: Sequence) {
        let mut waiters = self.durable_waiters.borrow_mut();
        for (_, sender) in waiters.extract_if(.., |(upto, _)| *upto <= sequence) {
            let _gone = sender.send(());
        }
    }

    /// Whether `replica` is this node.
    pub(crate) fn is_self(&self, replica: ReplicaId) -> bool {
        self.replica == replica
    }
}

pub(crate) fn state_record(group: u32, commit: Slot, payload: &[u8]) -> Record<'_> {
    Record {
        kind: RecordKind::State,
        stream: group,
        position: 0,
        stamp: [0, 0],
        commit: commit.0,
        payload,
    }
}

fn settle_overlay(group: &mut Group, slot: Slot, payload: &Bytes) {
    if group.number == PLACEMENT_GROUP || !group.is_leader() {
        return;
    }
    let batch = Batch::decode(payload).expect("checked when it entered the log");
    for operation in batch.operations() {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = operation;
        group.overlay.settle(key, slot);
    }
}
