//! Serves requests on the leader: evaluates them, proposes their writes and confirms their reads.
//!
//! A write is evaluated on top of the proposals that are not applied yet, and is proposed with the
//! versions that it read as conditions. If a condition fails when the entry is applied, the entry
//! has no effect on any replica and the write is evaluated again.
//!
//! A read is served from the applied state, once the lease or a quorum shows that no other leader
//! can have acknowledged a newer write.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::{Input, LogIndex, Micros, Refusal, ReplicaId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_engine::batch::BatchBuilder;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use crate::api::NodeStatus;
use crate::command::Invocation;
use crate::context::{NodeContext, keyspace_of, now};
use crate::diagnostics::counters::count;
use crate::diagnostics::observe::{Fact, observe};
use crate::encoding::entry::{self, Conditions, RequestId, WriteContext};
use crate::encoding::reply;
use crate::encoding::transaction::{Event, Intent};
use crate::evaluation::Write;
use crate::placement::{self, Placement};
use crate::replication::evaluate::{Entries, Evaluated, Evaluator};
use crate::replication::follower_read::ReadIndex;
use crate::replication::group::{Group, ReadOutcome};
use crate::replication::groups::Groups;
use crate::replication::locks::Need;
use crate::replication::proposals::{ProposalResult, Recipient, Waiter};
use crate::state_machine::{Fetched, Missing, Moment, Outcome, SessionLookup, VERSION_IMPOSSIBLE};
use crate::storage::{Quota, Storage, WriteRefusal};
use crate::task::range::RangeTask;
use crate::task::step::conflict;
use crate::task::{Request, Task, Unserved, WriteClass};

mod batch;
mod eviction;
mod expired_keys;
pub(super) mod large_write;
mod leases;
mod range;

/// For up to this many nodes, a group keeps the default number of sessions.
const SMALL_CLUSTER_NODE_COUNT: usize = 7;

/// Serves requests in the groups that this node leads.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Leader {
    context: Rc<NodeContext>,
    storage: Rc<Storage>,
    quota: Rc<Quota>,
    placement: Rc<Placement>,
    groups: Rc<Groups>,
    evaluator: Rc<Evaluator>,
    proposals: Cell<u64>,
}

/// The result of one non-blocking attempt to serve a request. `P` identifies a proposal: its log
/// index, or a receiver for its result.
pub(crate) enum Attempt<P = oneshot::Receiver<ProposalResult>> {
    Answered(Reply),
    /// The request was proposed, and its reply comes with the result.
    ///
    /// If `is_final`, it takes effect at its log index unless the leader changes. Otherwise it may
    /// fail and be retried after later proposals, so later commands of its pipeline must wait.
    Proposed {
        result: P,
        is_final: bool,
    },
    /// A quorum is confirming the leader. Wait, then retry with `confirmed` set.
    Confirming(oneshot::Receiver<ReadOutcome>),
    /// Pending entries may depend on a failed write, a transaction has locked a key, or a long request
    /// needs its turn. Wait, then retry.
    AwaitingBarrier(oneshot::Receiver<()>),
    /// The request needs data from the log. Fetch it, then retry.
    Fetch(Missing),
    /// A background task is reading from the log and will send the reply.
    AwaitingDisk(oneshot::Receiver<Reply>),
    Unserved(Unserved),
}

/// An entry to propose, with the data that the leader keeps until it is applied.
pub(crate) struct Proposal<'a> {
    pub(crate) payload: Bytes,
    pub(crate) writes: &'a [Write],
    pub(crate) changes: &'a [Change],
    /// The reply, if it is too large to be stored in the entry.
    pub(crate) reply: Option<Bytes>,
    /// Whether the entry itself can fail only through a leader change.
    pub(crate) is_final: bool,
}

/// State that a request carries from one attempt to the next.
pub(crate) struct AttemptState {
    /// A quorum has just confirmed this leader.
    pub(crate) confirmed: bool,
    /// The data that earlier attempts read from the log.
    pub(crate) fetched: Fetched,
    /// The group's time at the first attempt of a read.
    pub(crate) since_ms: u64,
    /// Number of earlier attempts that waited for a lock.
    wait_count: Cell<u32>,
}

impl Leader {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        storage: &Rc<Storage>,
        quota: &Rc<Quota>,
        placement: &Rc<Placement>,
        groups: &Rc<Groups>,
        evaluator: &Rc<Evaluator>,
    ) -> Rc<Leader> {
        Rc::new(Leader {
            context: Rc::clone(context),
            storage: Rc::clone(storage),
            quota: Rc::clone(quota),
            placement: Rc::clone(placement),
            groups: Rc::clone(groups),
            evaluator: Rc::clone(evaluator),
            proposals: Cell::default(),
        })
    }

    /// Makes one attempt to serve a request, without waiting.
    pub(crate) fn try_request(&self, request: &Request, state: &AttemptState) -> Attempt<LogIndex> {
        let AttemptState { confirmed, ref fetched, .. } = *state;
        let mut group = self.groups.get_mut(request.group);
        let group = &mut *group;

        let is_read = request.request_id.is_none() && matches!(request.task, Task::Command(_));
        let skips_leader_check = is_read && PlantedBug::ReadAnywhere.is_planted();
        if skips_leader_check
            && let Ok(Some(reply)) = self.evaluator.read(group, request, fetched, group.time_ms())
        {
            return Attempt::Answered(reply);
        }

        if !group.is_leader() {
            return Attempt::Unserved(Unserved::NotLeader(group.leader()));
        }
        if let Some(attempt) = self.attempt_control(group, &request.task) {
            return attempt;
        }

        match request.task {
            Task::ReadIndex => {
                return self.answer_read(group, self.progress_reply(group), confirmed, now());
            }
            Task::Range { .. } => {
                return self.attempt_range(group, &request.task, state);
            }
            // The large write may be a fill.
            Task::Step(ref step) if step.only_ends_leases() && group.has_large_write() => {
                return Attempt::Unserved(Unserved::Busy);
            }
            Task::Evict(ref eviction) => return self.attempt_eviction(group, eviction),
            Task::Transaction(ref transaction) if transaction.must_wait() => {
                return Attempt::Unserved(Unserved::Busy);
            }
            _ => (),
        }

        if let Some(request_id) = request.request_id
            && let Some(attempt) = self
                .check_write_request(group, request_id, confirmed)
                .or_else(|| self.join_large_write(group, request))
        {
            return attempt;
        }
        if let Some(refusal) = self.evaluator.check_bounds(group, request) {
            return refusal;
        }

        if request.is_batch && !self.admits_batch(group, request) {
            return self.decline_batch(group, request);
        }
        let wait = group.wait_for_locks(
            request,
            &self.storage.store_of(group.number),
            state.wait_count.get(),
            &self.context,
        );
        match wait {
            Some(wait) => state.await_lock(wait),
            // A large write that has begun goes on during a pause.
            None if matches!(&request.task, Task::Step(step) if step.is_pause())
                && group.has_large_write() =>
            {
                Attempt::Unserved(Unserved::Busy)
            }
            None => self.serve(group, request, state),
        }
    }

    /// Answers a read of keys in one hash slot, if this node holds the lease and has their values in memory.
    #[inline]
    pub(crate) fn read_at_once(
        &self,
        group: &Group,
        slot: u16,
        command: &Invocation<'_>,
    ) -> Option<Reply> {
        let now = group.is_leader().then(Moment::now)?;
        if !group.lease_holds(now.micros()) || group.unmet(Need::Read(slot)).is_some() {
            return None;
        }

        let reply = self.evaluator.read_in_memory(group, command, now)?;
        self.observe_lease(group);
        Some(reply)
    }

    /// Evaluates a request, and then answers or proposes it.
    fn serve(
        &self,
        group: &mut Group,
        request: &Request,
        state: &AttemptState,
    ) -> Attempt<LogIndex> {
        let AttemptState { ref fetched, since_ms, .. } = *state;
        // A moved key that has expired in its source must not reappear.
        if let Task::InRange(task) = &request.task
            && let RangeTask::Ingest { time_ms, .. } | RangeTask::Activate { time_ms, .. } = **task
        {
            group.clock.observe(time_ms, now().0);
        }

        let now = Moment::now();
        let now_ms = match request.request_id {
            Some(_) => group.time_ms_at(now),
            None => group.time_of_read(since_ms),
        };

        let evaluate = || self.evaluator.evaluate_task(group, request, fetched, now_ms, now);
        let evaluated = match self.context.long_work().run(evaluate) {
            Some(Ok(it)) if !request.is_batch || batch::is_complete(&it.reply) => it,
            Some(Ok(_)) => return self.decline_batch(group, request),
            _ if request.is_batch => return self.decline_batch(group, request),
            Some(Err(missing)) => return Attempt::Fetch(missing),
            // The earlier write could lose its position during the wait.
            None if request.has_earlier_write => return Attempt::Unserved(Unserved::Busy),
            None => return Attempt::AwaitingBarrier(self.context.long_work().wait()),
        };

        if let Some(wait) =
            group.wait_for_accessed_keys(request, state.wait_count.get(), &evaluated)
        {
            return state.await_lock(wait);
        }

        if !self.evaluator.is_quiet_for(group, request, now_ms) {
            return Attempt::Answered(conflict());
        }

        self.evaluator.record_reads(request, &evaluated);
        if let Task::Versions(keys) = &request.task
            && self.expire_watched(group, keys, now_ms)
        {
            return self.propose_time_advance(group, now_ms);
        }
        if let Task::Command(command) = &request.task
            && command.borrowed().is_on_leases()
        {
            let conclude = |group: &mut Group, evaluated| {
                self.conclude(group, request, state, evaluated, (now, now_ms))
            };
            return self.serve_on_lease(group, &command.borrowed(), evaluated, conclude);
        }

        group.end_fill_leases(&request.task, &evaluated);
        self.conclude(group, request, state, evaluated, (now, now_ms))
    }

    /// Answers or proposes a request that was evaluated at `now`, which is `now_ms` in the group's time.
    #[inline]
    fn conclude(
        &self,
        group: &mut Group,
        request: &Request,
        &AttemptState { confirmed, ref fetched, .. }: &AttemptState,
        evaluated: Evaluated,
        (now, now_ms): (Moment, u64),
    ) -> Attempt<LogIndex> {
        if evaluated.writes.is_empty() && !self.needs_log(request, &evaluated) {
            if !self.evaluator.is_valid_after_failover(request, &evaluated) {
                return self.propose_time_advance(group, now_ms);
            }
            let attempt =
                self.answer_read(group, evaluated.reply, confirmed, Micros(now.monotonic_us));
            if matches!(attempt, Attempt::Answered(_)) {
                self.evaluator.record_access(request, fetched);
            }
            return attempt;
        }
        self.propose_write(group, request, evaluated, now_ms)
    }

    /// Proposes an evaluated request that needs a log entry.
    fn propose_write(
        &self,
        group: &mut Group,
        request: &Request,
        mut evaluated: Evaluated,
        now_ms: u64,
    ) -> Attempt<LogIndex> {
        let Some(request_id) = request.request_id else {
            // Reads never get here: they see only applied state and need no entry.
            return Attempt::Answered(Reply::error("ERR write request has no client session"));
        };
        match self.check_quota(request, &evaluated) {
            Some(Attempt::Answered(_)) if request.is_batch => {
                return self.decline_batch(group, request);
            }
            Some(refusal) => return refusal,
            None => self.proposals.update(|count| count + request.command_count() - 1),
        }

        evaluated.drop_certain_conditions(group, &self.storage.store_of(group.number));
        let entries = match evaluated.is_large(group, request) {
            Ok(true) => return self.propose_large_write(group, request, evaluated),
            checked => checked.and_then(|_| evaluated.entries(group, request, now_ms)),
        };
        match entries {
            Ok(entries)
                if entries.saves_long_reply && group.machine.sessions.is_full_for(request_id) =>
            {
                Attempt::Unserved(Unserved::Busy)
            }
            Ok(entries) => {
                let attempt = self.propose_entries(group, (request, now_ms), entries);
                if evaluated.new_bounds.is_some() || evaluated.decides_flush() {
                    group.invalidate_speculation(); // The overlay shows neither to later writes.
                }
                if let (Some(record), Attempt::Proposed { result, .. }) =
                    (evaluated.record, &attempt)
                    && group.is_pending(*result)
                {
                    group.locks.on_proposed(&group.machine.transactions, *result, *record);
                }
                if PlantedBug::ReplyBeforeCommit.is_planted()
                    && matches!(attempt, Attempt::Proposed { .. })
                {
                    return Attempt::Answered(evaluated.reply);
                }
                attempt
            }
            // The entry is too large, but the request may need none once the earlier writes of its
            // connection have finished.
            Err(_) if request.has_earlier_write => Attempt::Unserved(Unserved::Busy),
            // An earlier attempt may still be applied, and only the log can tell.
            Err(refusal) if request.is_retry => {
                self.propose_write(group, request, Evaluated::of_reply(refusal), now_ms)
            }
            Err(refusal) => Attempt::Answered(refusal),
        }
    }

    fn propose_entries(
        &self,
        group: &mut Group,
        (request, now_ms): (&Request, u64),
        Entries { leading, last, .. }: Entries<'_>,
    ) -> Attempt<LogIndex> {
        let size = leading.iter().chain([&last]).map(|it| it.payload.len() as u64).sum();
        if !leading.is_empty()
            && !group.staged.has_space(&group.core, leading.len() as u64 + 1, size)
        {
            return Attempt::Unserved(Unserved::Busy);
        }
        for proposal in leading {
            // The first entries may use up the space for which the write was admitted.
            let refusal = self.check_class(request, WriteClass::Tombstone);
            match refusal.unwrap_or_else(|| self.propose_at(group, now_ms, proposal)) {
                Attempt::Proposed { .. } => (),
                refusal => return refusal,
            }
        }
        self.propose_at(group, now_ms, last)
    }

    /// Asks a quorum to confirm that this node is still the leader.
    pub(crate) fn confirm(&self, group: &mut Group) -> Attempt<LogIndex> {
        let id = group.next_read();
        let (sender, receiver) = oneshot::channel();
        group.reads.insert(id, sender);
        self.groups.step_group(group, Input::Read(id));
        Attempt::Confirming(receiver)
    }

    /// Reports a lease read to the simulator's observer.
    pub(crate) fn observe_lease(&self, group: &Group) {
        observe(self.context.replica(), group.number, || Fact::LeaseServed {
            ballot: group.core.promised(),
        });
    }

    /// Proposes an entry that carries `time_ms`, and advances the group's clock so that no later
    /// request is evaluated at an earlier time.
    pub(crate) fn propose_at(
        &self,
        group: &mut Group,
        time_ms: u64,
        proposal: Proposal<'_>,
    ) -> Attempt<LogIndex> {
        if !(PlantedBug::OwnEntryTimeIgnored.is_planted() && proposal.writes.is_empty()) {
            group.clock.observe(time_ms, now().0);
        }
        self.propose(group, proposal)
    }

    /// Builds the reply to `Task::ReadIndex`: this leader's ballot, applied index and time.
    pub(crate) fn progress_reply(&self, group: &Group) -> Reply {
        let ballot = group.term.ballot;
        let applied = group.machine.applied;
        ReadIndex { ballot, commit: applied, time_ms: group.time_ms() }.encode()
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.proposals = self.proposals.get();
    }

    /// Serves the tasks that involve no keys. Returns `None` for any other task.
    fn attempt_control(&self, group: &mut Group, task: &Task) -> Option<Attempt<LogIndex>> {
        match task {
            Task::OpenSession { nonce } => {
                let node_count = self.placement.map().nodes().len();
                let kept_count =
                    (SMALL_CLUSTER_NODE_COUNT < node_count).then_some(2 * node_count as u32);
                let payload = entry::open_session(group.time_ms(), *nonce, kept_count);

                Some(self.propose(group, Proposal::from_payload(payload)))
            }
            Task::ChangePlacement(command) if !placement::is_supported(command) => {
                Some(Attempt::Answered(
                    ErrorKind::Rejected.reply("the placement leader does not support this change"),
                ))
            }
            Task::ChangePlacement(command) => {
                Some(self.propose(group, Proposal::from_payload(entry::placement(command))))
            }
            Task::Transfer(to) => {
                self.groups.step_group(group, Input::Transfer(*to));
                Some(Attempt::Answered(Reply::OK))
            }
            Task::Describe => Some(Attempt::Answered(self.describe(group))),
            Task::Command(_)
            | Task::Transaction(_)
            | Task::FlushDb { .. }
            | Task::Range { .. }
            | Task::InRange(_)
            | Task::Step(_)
            | Task::Evict(_)
            | Task::Versions(_)
            | Task::ReadIndex
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => None,
        }
    }

    /// Proposes an entry and adds its writes to the overlay.
    fn propose(&self, group: &mut Group, proposal: Proposal<'_>) -> Attempt<LogIndex> {
        let Proposal { payload, writes, changes, reply, is_final } = proposal;
        // The followers can form a quorum without this node's disk, so without this check entries
        // would pile up here until memory is exhausted.
        if self.storage.is_backlogged() || self.groups.is_far_behind(group) {
            if self.groups.is_disk_stalled() {
                // The core detects a hung disk only when it has a write pending.
                self.groups.step_group(group, Input::Transfer(None));
            }
            return Attempt::Unserved(Unserved::Busy);
        }
        if !self.groups.has_memory_for(payload.len()) {
            return Attempt::Unserved(Unserved::Busy);
        }

        count(&self.proposals);
        match self.groups.propose(group, payload.clone()) {
            Err(Refusal::NotLeader { leader }) => Attempt::Unserved(Unserved::NotLeader(leader)),
            Err(_) => Attempt::Unserved(Unserved::Busy),
            Ok(index) => {
                let may_fail =
                    !is_final && !PlantedBug::SpeculativeWriteTreatedAsFinal.is_planted();
                let is_final =
                    !may_fail && group.proposals.has_no_speculation(group.machine.applied);
                if may_fail && !writes.is_empty() {
                    group.proposals.mark_speculative(index);
                }
                if group.machine.applied < index && group.is_leader() {
                    let has_writes = !writes.is_empty();
                    let recipient = Recipient::None;
                    let changes = changes.into();
                    let waiter = Waiter { payload, reply, has_writes, changes, recipient };
                    group.proposals.add(index, writes, waiter);
                }
                Attempt::Proposed { result: index, is_final }
            }
        }
    }

    /// Builds the reply to `Task::Describe`: the leader, the learner or 0, the maximum lag, then
    /// the voters.
    fn describe(&self, group: &Group) -> Reply {
        let status = group.core.status();
        let lag = |(_, match_index): &(ReplicaId, LogIndex)| {
            status.commit.0.saturating_sub(match_index.0)
        };
        let lag_max = status.progress.iter().map(lag).max().unwrap_or_default();
        let head =
            [self.context.replica().0, status.learner.map_or(0, |learner| learner.0), lag_max];
        // Until a configuration change is committed, the previous voters count too.
        let committed = group.core.configuration_at(status.commit);
        let voters = committed.into_iter().chain([&status.configuration]);
        let voters: BTreeSet<u64> =
            voters.flat_map(|voters| &voters.voters).map(|voter| voter.0).collect();
        let numbers = head.into_iter().chain(voters);
        Reply::Array(numbers.map(|number| Reply::Integer(number as i64)).collect())
    }

    /// Returns a reply that depends only on applied state if the lease held at the `start` of its
    /// evaluation, or a quorum has confirmed the leader. Otherwise starts a confirmation.
    fn answer_read(
        &self,
        group: &mut Group,
        reply: Reply,
        confirmed: bool,
        start: Micros,
    ) -> Attempt<LogIndex> {
        if confirmed {
            return Attempt::Answered(reply);
        }
        if group.lease_holds(start) || PlantedBug::LeaseNotChecked.is_planted() {
            self.observe_lease(group);
            return Attempt::Answered(reply);
        }
        self.confirm(group)
    }

    /// Checks whether a write may be evaluated now. Returns `None` if so, and otherwise the saved
    /// reply of a duplicate or the reason to wait or fail.
    fn check_write_request(
        &self,
        group: &mut Group,
        request_id: RequestId,
        confirmed: bool,
    ) -> Option<Attempt<LogIndex>> {
        // Entries of earlier leaders are not applied yet. A write evaluated now could fail its
        // conditions, and later writes of its pipeline would overtake its retry. It could also
        // miss a lock. A quorum confirmation completes only after those entries are applied.
        let is_early = !confirmed && group.machine.applied.0 < group.term.start_index;
        if is_early && !PlantedBug::EvaluatedTooEarly.is_planted() {
            return Some(self.confirm(group));
        }
        match group.machine.sessions.lookup(request_id) {
            SessionLookup::New => group
                .proposals
                .wait_for_barrier(group.machine.applied)
                .map(Attempt::AwaitingBarrier),
            SessionLookup::Applied(reply) => {
                Probe::RetryAnsweredFromSession.reach();
                Some(Attempt::Answered(reply::decode(&reply)))
            }
            SessionLookup::NoSession => Some(Attempt::Unserved(Unserved::NoSession)),
        }
    }

    /// Whether a request that writes no key must still go through the replication log. That is so
    /// if its reply depends on a pending write, if it is a retry, or if the pipeline order requires
    /// it.
    fn needs_log(&self, request: &Request, evaluated: &Evaluated) -> bool {
        // If a write became a no-op only because a key expired, log it anyway. A retry after a
        // time-advance entry would run after later commands of its pipeline.
        let depends_on_expiry = request.request_id.is_some()
            && !self.evaluator.is_valid_after_failover(request, evaluated)
            && !PlantedBug::SpeculativeWriteTreatedAsFinal.is_planted();
        let is_behind = request.has_earlier_write && !PlantedBug::NoOpOvertakes.is_planted();
        let needs_log = evaluated.speculative || request.is_retry || is_behind || depends_on_expiry;
        needs_log && !PlantedBug::SpeculativeReply.is_planted()
            || evaluated.new_bounds.is_some()
            || evaluated.record.is_some()
    }

    /// Proposes an entry that only advances the group's time. The request is retried after it is
    /// applied.
    ///
    /// A key has expired by this leader's clock, but the next leader's clock may be behind. A key
    /// must not reappear after a client has seen it expired, so the time is committed before the
    /// reply. This is rare, because expired keys are deleted promptly.
    fn propose_time_advance(&self, group: &mut Group, now_ms: u64) -> Attempt<LogIndex> {
        let context = WriteContext {
            attachment: None,
            term_of_evaluation: group.term,
            time_ms: now_ms,
            request_id: RequestId::default(),
            reply: b"+OK\r\n",
            // This condition always fails, which makes the caller retry the request.
            conditions: Conditions::Borrowed(&[(Bytes::new(), VERSION_IMPOSSIBLE)]),
        };
        let payload = BatchBuilder::new(&context.encode()).finish();
        self.propose_at(group, now_ms, Proposal::from_payload(payload))
    }

    /// Checks the disk and memory quotas. Returns the refusal if these writes cannot be proposed
    /// now.
    fn check_quota(&self, request: &Request, evaluated: &Evaluated) -> Option<Attempt<LogIndex>> {
        let writes = &evaluated.writes;
        let event = evaluated.record.as_ref().and_then(|it| it.event.as_ref());
        let is_reply_only = writes.is_empty() && event.is_none();

        if is_reply_only && self.quota.is_out_of_space() {
            // The entry would hold only a reply, whose size depends on what was read. Wait instead:
            // once the pending writes are applied, the request may need no entry.
            self.quota.count_deferred(1);
            return Some(Attempt::Unserved(Unserved::Busy));
        }
        if is_reply_only {
            return None;
        }

        if let Some(Event::Prepared(intent)) = event
            && let Some(error) = self.quota.check_intents(intent.total_bytes)
        {
            return Some(Attempt::Answered(error));
        }

        let puts = match event {
            Some(Event::Prepared(intent)) => intent.writes.iter().any(|it| it.value.is_some()),
            Some(Event::Extended(extension)) => {
                extension.writes.iter().any(|it| it.value.is_some())
            }
            // These puts were admitted when they were prepared, and their keys are locked.
            Some(Event::Finished(_) | Event::Continued(())) => false,
            _ => writes.iter().any(|write| matches!(write, Write::Put { .. })),
        };

        // Moved keys are frozen until they are stored, and their source then deletes them.
        let class = if puts && !matches!(request.task, Task::InRange(_)) {
            if evaluated.may_add {
                request.put_class
            } else {
                self.quota.grant_space_for_pops();
                WriteClass::Tombstone
            }
        } else if let Some(Event::Prepared(Intent { flush: None, .. }) | Event::Extended(_)) = event
        {
            WriteClass::Tombstone // This leaves space to finish it.
        } else {
            WriteClass::Delete
        };
        self.check_class(request, class)
    }

    fn check_class(&self, request: &Request, class: WriteClass) -> Option<Attempt<LogIndex>> {
        self.quota.check_write(keyspace_of(request.group), class).map(|refusal| match refusal {
            WriteRefusal::Wait => Attempt::Unserved(Unserved::Busy),
            WriteRefusal::Error(error) => Attempt::Answered(error),
        })
    }
}

impl Proposal<'_> {
    /// Creates a proposal that adds nothing to the overlay.
    pub(crate) fn from_payload(payload: Bytes) -> Proposal<'static> {
        Proposal { payload, writes: &[], changes: &[], reply: None, is_final: false }
    }
}

impl AttemptState {
    fn await_lock(&self, wait: oneshot::Receiver<()>) -> Attempt<LogIndex> {
        self.wait_count.update(|count| count + 1);
        Attempt::AwaitingBarrier(wait)
    }
}

impl Default for AttemptState {
    /// Returns the state for a first attempt.
    fn default() -> AttemptState {
        AttemptState {
            confirmed: false,
            fetched: Fetched::default(),
            since_ms: u64::MAX,
            wait_count: Cell::new(0),
        }
    }
}

/// Converts the result of a proposal to the response. Returns `None` if the proposal had no effect
/// and the request must be retried.
pub(crate) fn to_response(result: ProposalResult) -> Option<Result<Reply, Unserved>> {
    match result {
        ProposalResult::Applied(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) => {
            Some(Ok(reply::decode(&bytes)))
        }
        ProposalResult::Applied(Outcome::SessionOpened(id)) => Some(Ok(Reply::Integer(id as i64))),
        ProposalResult::Applied(Outcome::NoSession) => Some(Err(Unserved::NoSession)),
        ProposalResult::Applied(Outcome::Placement(_) | Outcome::Nothing) => Some(Ok(Reply::OK)),
        ProposalResult::Applied(Outcome::ConditionFailed) | ProposalResult::Displaced => None,
        ProposalResult::Unknown => Some(Err(Unserved::OutcomeUnknown)),
    }
}

#[cfg(test)]
mod tests;
