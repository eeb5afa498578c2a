//! Steps the consensus cores, executes their effects, and feeds them ticks and disk completions.
//!
//! **Invariant.** A message with an `after` token is sent only when the engine has reported the
//! records of that token durable. The driver enforces this without knowing what the message means.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_core::consensus::{
    Effect, Entry, HardState, Input, LogIndex, Micros, Refusal, ReplicaId, Role, Token,
};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_core::raft::Terms;
use evenkeel_engine::compaction::HEADROOM_DELETE_SEGMENTS;
use evenkeel_engine::limits::RECORD_OVERHEAD_MAX;
use evenkeel_engine::{Record, RecordKind, Sequence};
use evenkeel_runtime as runtime;

use crate::context::now;
use crate::diagnostics::buggify::{BuggifyPoint, buggify};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, digest, observe, observed};
use crate::encoding::entry::{self, LeaderTerm};
use crate::error::FatalError;
use crate::protocol_events::ProtocolEvent;
use crate::replication::group::{Group, ReadOutcome};
use crate::replication::groups::Groups;
use crate::state_machine::MetaRecord;
use crate::storage::to_log_record;

/// Maximum size of the staged proposals of all groups, in bytes.
const STAGED_SIZE_MAX: u64 = 512 * 1024;
/// Proposals are staged only while the log has this many segments of headroom.
const STAGING_SEGMENTS_MIN: u64 = HEADROOM_DELETE_SEGMENTS + 4;

/// The records of one `Effect::Persist`, appended but not durable yet.
pub(super) struct Unflushed {
    /// Sequence number of the last record.
    sequence: Sequence,
    pub(super) since: Micros,
    group: u32,
    token: Token,
    /// Number of elements of `Groups::unflushed_facts` that belong to this batch.
    fact_count: usize,
}

impl Groups {
    /// Handles the engine's completions until the log is closed. Ends the process if the disk
    /// fails.
    pub(crate) async fn run_engine(self: Rc<Self>) {
        let mut events = Vec::new();
        let mut flushed = Vec::new();
        loop {
            let polled = std::future::poll_fn(|context| {
                for number in self.staged.take(context.waker()) {
                    self.submit_staged(&mut self.get_mut(number));
                }
                self.storage.engine_mut().poll(context, &mut events)
            });
            if let Err(error) = polled.await {
                runtime::process::fail_with(FatalError::Disk(error));
            }
            for event in events.drain(..) {
                let on_durable = |sequence: Sequence| {
                    self.peers.set_durable(sequence.0);
                    self.on_flushed(sequence, &mut flushed);
                };
                if !self.storage.complete(event, on_durable) {
                    return;
                }
            }
        }
    }

    /// Ticks the groups until the node shuts down.
    pub(crate) async fn run_ticks(self: Rc<Self>) {
        let mut last_flush = self.storage.last_flush();
        let watchdog = self.peers.watchdog();
        let mut busy_us = 0;
        while !self.context.is_closing() {
            runtime::sleep(self.until_next_tick()).await;
            let before = std::mem::replace(&mut last_flush, self.storage.last_flush());
            // Repeating the last token tells a core that the disk is busy and not hung.
            let is_disk_busy = before != last_flush && !self.unflushed.borrow().is_empty();
            let now = now();
            self.context.timeouts().tick(now.0);
            watchdog.feed(now, self.context.config().timing.heartbeat);
            if let Some(duration) = watchdog.busy_since(&mut busy_us) {
                self.excuse(self.context.replica(), duration);
            }
            for number in self.numbers().filter(|number| !self.context.is_suspended(*number)) {
                if is_disk_busy {
                    let persisted = self.get(number).persisted;
                    self.step(number, Input::Persisted(persisted));
                }
                if self.get(number).core.due_at() <= now {
                    self.step(number, Input::Tick);
                }
            }
        }
        self.context.timeouts().end_ticks();
    }

    /// See `Replica::excuse`.
    pub(crate) fn excuse(&self, node: ReplicaId, duration: Micros) {
        let now = now();
        for number in self.numbers() {
            self.get_mut(number).core.excuse(now, node, duration);
        }
    }

    /// Passes an input to a group and executes its effects. Drops the input if the group cannot
    /// take it now.
    pub(crate) fn step(self: &Rc<Self>, group: u32, input: Input) {
        self.step_with(group, input, Terms::None);
    }

    /// Like `step`, for an input that refers to entries.
    pub(crate) fn step_with(self: &Rc<Self>, group: u32, input: Input, terms: Terms) {
        if self.context.is_closing() {
            return; // Equivalent to a crash before this input.
        }
        let mut group = self.get_mut(group);
        if group.installing && !matches!(input, Input::Persisted(_)) {
            return; // Equivalent to a lost message or a late tick.
        }
        if group.must_ignore(&input) {
            return;
        }
        self.step_group_with(&mut group, input, terms);
    }

    /// Steps a borrowed group without the checks of `step`, until its effects produce no further
    /// input.
    pub(crate) fn step_group(self: &Rc<Self>, group: &mut Group, input: Input) {
        self.step_group_with(group, input, Terms::None);
    }

    /// Like `step_group`, for an input that refers to entries.
    pub(crate) fn step_group_with(self: &Rc<Self>, group: &mut Group, input: Input, terms: Terms) {
        self.submit_staged(group);
        self.step_core(group, input, terms);
    }

    /// Proposes an entry and returns its log index. See `staging`.
    pub(crate) fn propose(
        self: &Rc<Self>,
        group: &mut Group,
        payload: Bytes,
    ) -> Result<LogIndex, Refusal> {
        let id = group.next_proposal();
        let size = payload.len() + RECORD_OVERHEAD_MAX;
        let index = group.staged.push(&group.core, id, payload)?;
        if group.staged.count() == 1 {
            self.staged.add(group.number, || self.staging_budget());
        }
        if !self.staged.try_charge(size) {
            self.submit_staged(group);
        }
        Ok(index)
    }

    /// The disk quota does not see staged proposals, so they must be small relative to the free space.
    fn staging_budget(&self) -> usize {
        let segment = self.storage.engine().segment_size();
        let has_space = STAGING_SEGMENTS_MIN * segment <= self.quota.headroom().to_move;
        if has_space { STAGED_SIZE_MAX.min(segment / 8) as usize } else { 0 }
    }

    fn submit_staged(self: &Rc<Self>, group: &mut Group) {
        // A closing log takes no records. To the proposers that is a crash.
        if group.staged.count() != 0 && !self.context.is_closing() {
            let predicted = group.last_proposed();
            let proposals = group.staged.take();
            self.step_core(group, Input::Propose(proposals), Terms::None);
            assert!(group.core.last() == predicted, "the core accepts all staged proposals");
        }
    }

    fn step_core(self: &Rc<Self>, group: &mut Group, input: Input, mut terms: Terms) {
        let (mut effects, mut inputs) = self.scratch.take();
        let mut next = Some(input);
        while let Some(input) = next {
            group.core.step(now(), input, std::mem::take(&mut terms), &mut effects);
            if buggify(BuggifyPoint::SendsFirst) {
                effects.put_sends_first();
            }
            for effect in effects.drain() {
                self.execute_effect(group, effect, &mut inputs);
            }
            next = inputs.pop_front();
        }
        group.unapplied.remove_after(group.core.last());
        self.scratch.set((effects, inputs));
    }

    /// Appends the group's unapplied entries again, so that a replay from a new checkpoint finds
    /// them. Returns the sequence number of the last one.
    pub(crate) fn reappend_unapplied(&self, group: &mut Group) -> Option<Sequence> {
        let last = group.core.status().last;
        let mut index = group.machine.applied.next();
        let mut upto = None;
        while index <= last {
            if let Some(entry) = group.core.entry(index) {
                let payload = entry::encode(&entry.payload);
                let record = Record {
                    kind: RecordKind::Entry,
                    stream: group.number,
                    position: index.0,
                    stamp: [entry.ballot.round, entry.ballot.replica.0],
                    commit: group.machine.applied.0,
                    payload: &payload,
                };
                let (sequence, location) = self.storage.append(&record);
                upto = Some(sequence);
                group.unapplied.insert(index, location);
            }
            index = index.next();
        }
        upto
    }

    /// Whether an append is pending and the disk has completed no flush for the maximum election
    /// timeout. This node should then transfer leadership.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        let unflushed = self.unflushed.borrow();
        let Some(oldest) = unflushed.front() else { return false };
        self.is_overdue(oldest.since.max(self.storage.last_flush()))
    }

    fn is_overdue(&self, since: Micros) -> bool {
        self.peers.watchdog().has_elapsed(since, self.context.config().timing.election_max)
    }

    /// Transfers leadership of the groups that wait for a read from a hung disk. A core detects a
    /// hung disk only when it has a write pending.
    pub(crate) fn transfer_if_reads_stall(self: &Rc<Self>) {
        let Some(since) = self.storage.oldest_read() else {
            return;
        };
        let last_completion = self.storage.last_completion();
        if !self.is_overdue(since.max(last_completion))
            || PlantedBug::HungLeaderBeatsOn.is_planted()
        {
            return;
        }
        for number in self.numbers() {
            if 1 < Rc::strong_count(&self.get(number).deposed) || self.get(number).is_stalled() {
                self.step(number, Input::Transfer(None));
            }
        }
    }

    /// Handles a flush up to `sequence`: sends the messages that were held for it and notifies the
    /// cores. Each core gets one `Input::Persisted` for all of its batches. `flushed` is an empty
    /// scratch buffer for group numbers.
    fn on_flushed(self: &Rc<Self>, sequence: Sequence, flushed: &mut Vec<u32>) {
        let now = now();
        // A group commit starts with its first append, or when the previous one has ended.
        let previous_end = self.durable_at.replace(now);
        if let Some(first) = self.unflushed.borrow().front().filter(|it| it.sequence <= sequence) {
            let flush_us = now.since(first.since.max(previous_end)).0;
            self.metrics.borrow_mut().flush_latency.record(1, flush_us);
        }

        while let Some(done) = self.next_flushed(sequence) {
            let commit_us = now.since(done.since).0;
            self.commit_us.borrow_mut().record(commit_us);
            self.metrics.borrow_mut().commit_latency.record(1, commit_us);
            for fact in self.unflushed_facts.borrow_mut().drain(..done.fact_count) {
                observe(self.context.replica(), done.group, || fact);
            }
            if self.context.has_group(done.group) {
                self.get_mut(done.group).persisted = done.token;
                flushed.push(done.group);
            }
        }

        flushed.sort_unstable();
        flushed.dedup();
        for number in flushed.drain(..) {
            let mut group = self.get_mut(number);
            let token = group.persisted;
            while group.held_messages.front().is_some_and(|(held, ..)| *held <= token) {
                let (_, to, message, terms) =
                    group.held_messages.pop_front().expect("the queue is not empty");
                self.peers.consensus(to, number, message, terms);
            }

            if !self.context.is_closing() {
                // Skipped during shutdown, because the step may append to the closing log.
                self.step_group(&mut group, Input::Persisted(token));
            }
        }
    }

    fn next_flushed(&self, sequence: Sequence) -> Option<Unflushed> {
        self.unflushed.borrow_mut().pop_front_if(|front| front.sequence <= sequence)
    }

    /// Returns the time until a core is due, at most until the next heartbeat. An input during the
    /// sleep cannot make a core due before that heartbeat, so the sleep is never interrupted.
    fn until_next_tick(&self) -> Duration {
        let now = now();
        // Skip the groups that ignore ticks. They would stay due, and this task would spin.
        let takes_ticks = |group: &std::cell::Ref<'_, Group>| {
            !group.installing
                && !group.must_ignore(&Input::Tick)
                && !self.context.is_suspended(group.number)
        };
        let due = self.iter().filter(takes_ticks).map(|group| group.core.due_at()).min();
        let next_heartbeat = self.context.config().timing.next_heartbeat(now);
        Duration::from_micros(
            due.map_or(next_heartbeat, |due| due.min(next_heartbeat)).since(now).0,
        )
    }

    fn execute_effect(
        self: &Rc<Self>,
        group: &mut Group,
        (effect, terms): (Effect, Terms),
        inputs: &mut VecDeque<Input>,
    ) {
        ProtocolEvent::Effect { group: group.number, core: &group.core, effect: &effect }.emit();

        match effect {
            Effect::Persist { token, hard_state, entries, commit } => {
                let is_reappend =
                    entries.first().is_some_and(|entry| group.unapplied.contains(entry.slot));
                let persist = || self.persist(group, token, hard_state, &entries, commit);
                if is_reappend {
                    self.quota.with_space_for_reappend(persist)
                } else {
                    persist()
                }
                if entries.iter().any(|entry| self.needs_spilled_keys(group, &entry.payload)) {
                    self.reload_spilled_keys(group);
                }
            }
            Effect::Send { to, message, after } => match after {
                Some(token)
                    if group.persisted < token && !PlantedBug::AckBeforeFlush.is_planted() =>
                {
                    group.hold_message(token, to, message, terms);
                }
                Some(_) | None => self.peers.consensus(to, group.number, message, terms),
            },
            Effect::Commit(upto) => {
                let was_stalled = group.is_stalled();
                group.stall.commit = upto;
                if !was_stalled {
                    self.apply(group);
                    inputs.push_back(Input::Applied(group.machine.applied));
                }
            }
            // `propose` has asked the core in advance, and a refused reconfiguration is repeated.
            Effect::Proposed(..) | Effect::Refused(..) => (),
            Effect::ReadReady(id, index, _) => group.allow_read(id, index),
            Effect::ReadRefused(id, _) => {
                if let Some(sender) = group.reads.remove(&id) {
                    let _gone = sender.send(ReadOutcome::Refused);
                }
            }
            Effect::CatchUp { to, first } => self.start_catch_up(group, to, first),
            Effect::Role(role) => self.role_changed(group, role),
        }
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
                let index = entry.slot;
                let ballot = entry.ballot;
                facts.push_back(Fact::AcceptDurable {
                    slot: index,
                    ballot,
                    digest: digest(0, &payload),
                });
            }
        }

        let sequence = sequence.expect("a `Persist` effect has at least one record");
        let group = group.number;
        let fact_count = facts.len() - facts_before;
        let unflushed = Unflushed { sequence, since: now(), group, token, fact_count };
        self.unflushed.borrow_mut().push_back(unflushed);
    }

    fn role_changed(&self, group: &mut Group, role: Role) {
        let was_leader = group.is_leader();
        match role {
            _ if role == group.role => (),
            Role::Candidate => self.metrics.borrow_mut().elections_started += 1,
            Role::Leader => self.metrics.borrow_mut().elections_won += 1,
            Role::Follower { .. } => (),
        }

        group.role = role;
        if role == Role::Leader {
            let status = group.core.status();
            group.term = LeaderTerm { ballot: status.promised, start_index: status.last.0 };
            Probe::IntentInherited.reach_if(|| !group.machine.transactions.intents().is_empty());
            Probe::FreezeInherited.reach_if(|| {
                group.machine.bounds.as_ref().is_some_and(|it| it.held != it.writable)
            });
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

        if was_leader && !group.is_leader() {
            if group.has_unapplied_writes() {
                self.feed.report_abandoned_writes(group.number);
            }
            group.abandon_requests();
        }
        if was_leader != group.is_leader() {
            group.follower_state.note_leadership_change();
            group.expiry_index = LogIndex(0); // That entry may never be applied.
            // The list of recent events selects this event by its name.
            tracing::debug!(name: "leadership", group = group.number, leads = !was_leader, "leadership changed");
            count(&self.leader_changes);
        }

        observe(self.context.replica(), group.number, || Fact::Role {
            role,
            ballot: group.core.promised(),
        });
    }
}
