//! Joins the simple writes that all connections send to a shard in one round into one request and log entry.
//!
//! A batch is a transaction that the leader may decline. Its writes then run alone, so that none waits for the
//! lock, the disk read or the space of another.
//!
//! Waiting for the end of the round costs a task, so writes start at once while recent batches were too small to
//! pay for that. On a busy node, a batch stays open while the previous one of its shard is in flight.
//!
//! **Invariant.** A write follows an earlier one of its connection and hash slot only in the same batch, or once
//! that one is logged.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome, RequestError};
use evenkeel_wire::reply::Reply;
use foldhash::fast::FixedState;
use futures_util::future::join_all;
use hashbrown::HashMap;

use super::GroupClient;
use super::call::{GroupCall, Member};
use crate::api::{Started, Ticket};
use crate::command::properties::{CONSUMES, WRITES_ARGUMENTS};
use crate::command::transaction::Transaction;
use crate::command::{Invocation, OwnedInvocation, Statement};
use crate::config::ClusterMode;
use crate::diagnostics::buggify::{BuggifyPoint, batch_limit, buggify_at};
use crate::diagnostics::observe::digest;
use crate::request::pipeline::{Caller, Entry, Kind, Permit, PipelineOrder, Slots};
use crate::request::slice::{OpenSlice, Responder};
use crate::request::split::stopping_error;
use crate::task::{Request, Task, WriteClass};

/// A read from disk fetches a whole entry, so a batch is small.
const COUNT_MAX: usize = 32;
/// A new batch has space for this many writes.
const USUAL_COUNT: usize = 8;
const SIZE_MAX: usize = 3 * 1024;
/// An entry with several values is not compressed, so a write that might be compressed stays alone.
const SMALL_SIZE_MAX: usize = 192;
/// Groups share this many records of their latest key.
const RECENT_KEY_COUNT: usize = 32;
/// Groups share this many counts of their batches in flight.
const BUCKET_COUNT: usize = 256;
/// With fewer writes in flight, a wait would cost more latency than it saves work.
const BUSY_WRITE_COUNT: usize = 64;
const OPEN_TIME_MAX: Duration = Duration::from_millis(1);
/// Changes of `Batches::credit`. A write that starts at once adds 1, so batches are tried again.
const BATCH_COST: i32 = 32;
const SHARED_WRITE_GAIN: i32 = 64;
const CREDIT_MAX: i32 = 8192;

/// A group number, and a hash of the key if the batch is for one key.
type BatchId = u64;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Batches {
    open: RefCell<OpenBatches>,
    has_task: Cell<bool>,
    has_timer: Cell<bool>,
    /// The number of batches in flight, for the groups that share each index.
    in_flight_counts: [[Cell<u32>; 32]; BUCKET_COUNT / 32],
    /// The number of all batches in flight.
    sent_count: Cell<usize>,
    /// Writes are batched unless this is negative.
    credit: Cell<i32>,
    /// The writes in flight that share the request id of another.
    pub(super) shared_count: Cell<usize>,
    recent_keys: [Cell<u32>; RECENT_KEY_COUNT],
}

#[derive(Default, evenkeel_derive::Tables)]
struct OpenBatches {
    /// In the order of their first writes, unless one has been removed.
    all: Vec<Batch>,
    positions: HashMap<BatchId, usize, FixedState>,
    /// The batches that became full in this round. The writes after them share their flush, so they do not stay open.
    filled: Vec<BatchId>,
}

struct Batch {
    id: BatchId,
    statements: Vec<Statement>,
    /// Empty if the writes are the node's own.
    members: Vec<Member>,
    responders: Vec<Responder>,
    size: usize,
}

/// A client's write that leaves its batch.
struct Write {
    statement: Statement,
    member: Member,
    responder: Responder,
}

impl Batches {
    fn in_flight_count(&self, group: u32) -> &Cell<u32> {
        &self.in_flight_counts.as_flattened()[group as usize % BUCKET_COUNT]
    }
}

impl OpenBatches {
    #[inline]
    fn get_or_open(&mut self, id: BatchId) -> &mut Batch {
        let position = *self.positions.entry(id).or_insert(self.all.len());
        if position == self.all.len() {
            self.all.push(Batch {
                id,
                statements: Vec::with_capacity(USUAL_COUNT),
                members: Vec::with_capacity(USUAL_COUNT),
                responders: Vec::with_capacity(USUAL_COUNT),
                size: 0,
            });
        }
        &mut self.all[position]
    }

    fn remove(&mut self, id: BatchId) -> Option<Batch> {
        let position = self.positions.remove(&id)?;
        let batch = self.all.swap_remove(position);
        if let Some(moved) = self.all.get(position) {
            self.positions.insert(moved.id, position);
        }
        Some(batch)
    }

    fn remove_unless(&mut self, is_kept: impl Fn(&Batch) -> bool) -> Vec<Batch> {
        let removed = self.all.extract_if(.., |batch| !is_kept(batch)).collect();
        self.positions.clear();
        self.positions.extend(self.all.iter().map(|batch| batch.id).zip(0..));
        removed
    }
}

impl Batch {
    fn group(&self) -> u32 {
        (self.id >> 32) as u32
    }

    fn into_writes(self) -> impl Iterator<Item = Write> {
        assert!(
            self.members.len() == self.responders.len(),
            "only the writes of clients run alone"
        );
        let parts = self.statements.into_iter().zip(self.members).zip(self.responders);
        parts.map(|((statement, member), responder)| Write { statement, member, responder })
    }
}

impl GroupClient {
    /// Returns the batch that a write of one key may join. Writes of small strings share one. Others are joined only
    /// with those of their key, whose value is then logged once.
    #[inline]
    pub(crate) fn batch_for(
        &self,
        group: u32,
        key: &[u8],
        command: &Invocation<'_>,
    ) -> Option<BatchId> {
        if self.batches.credit.get() < 0 && !buggify_at(BuggifyPoint::KeyByKey, "batch-credit") {
            self.batches.credit.update(|credit| credit + 1);
            return None;
        }
        // A consumer's allowance in a full keyspace must not admit the writes of others, and a batch is a
        // transaction, in which leases do not work.
        let size = command.arguments.size();
        if command.has(CONSUMES) || command.is_on_leases() || SIZE_MAX <= size {
            return None;
        }

        let is_redirected = self.context.config().mode == ClusterMode::Redirect
            && !self.groups.get(group).is_leader();
        if command.returns_values() || is_redirected {
            return None;
        } else if size <= SMALL_SIZE_MAX && command.has(WRITES_ARGUMENTS) {
            return Some(batch_of_strings(group));
        }

        let hash = digest(0, key) as u32 | 1;
        let is_hot =
            self.batches.recent_keys[group as usize % RECENT_KEY_COUNT].replace(hash) == hash;
        is_hot.then_some(batch_of_strings(group) | u64::from(hash))
    }

    /// Starts a write once its pipeline allows that.
    #[inline]
    pub(crate) fn write_in_batch(
        self: &Rc<Self>,
        id: BatchId,
        command: OwnedInvocation,
        slots: Slots,
        order: &PipelineOrder,
    ) -> Started {
        let caller = Caller::new(order);
        if let Some(permit) = order.enter_free_slot(&slots, Some(id)) {
            return Started::Sliced(self.join_as(
                id,
                command,
                Member { permit, caller, is_first: true },
            ));
        }

        let member_of = move |permit: Permit, caller| Member {
            is_first: permit.set_batched(id),
            permit,
            caller,
        };
        let mut receiver = match order.enter(Kind::Batched(id), slots) {
            Entry::Now(permit) => {
                return Started::Sliced(self.join_as(id, command, member_of(permit, caller)));
            }
            Entry::Later(receiver) => receiver,
        };
        let this = Rc::clone(self);
        let caller = caller.queued();
        Started::Pending(Box::pin(async move {
            let permit = loop {
                let Ok(permit) = receiver.await else { return stopping_error() };
                // The batch of the earlier write may have closed since the permit was granted.
                match permit.enter_again(Kind::Batched(id)) {
                    Entry::Now(permit) => break permit,
                    Entry::Later(later) => receiver = later,
                }
            };
            this.join_as(id, command, member_of(permit, caller)).await
        }))
    }

    /// Like `write`, in a group that no client writes to. Concurrent writes are not ordered.
    pub(crate) async fn write_private(
        self: &Rc<Self>,
        group: u32,
        command: impl Fn() -> Result<OwnedInvocation, RequestError>,
        class: WriteClass,
    ) -> Result<Reply, RequestError> {
        let mut owned = command()?;
        // A batch is admitted as a put, and a write that frees space must not wait as one.
        if matches!(class, WriteClass::Put | WriteClass::Copy)
            && let Some(key) = owned.borrowed().single_key()
            && let Some(id) = self.batch_for(group, key, &owned.borrowed())
        {
            let (ticket, responder) = OpenSlice::default().add(None);
            self.join(id, owned, None, responder);
            match ticket.await {
                reply if reply.is_error() && is_declined(&reply) => owned = command()?,
                reply => return reply.into_result(),
            }
        }
        self.write(group, Task::Command(owned), class).await.into_result()
    }

    /// Starts all open batches, so that no later command of their connections starts first or waits for them.
    #[inline]
    pub(crate) fn close_batches(self: &Rc<Self>) {
        if !self.batches.open.borrow().all.is_empty() {
            self.close_unless(|_| false);
        }
    }

    #[inline]
    fn join_as(self: &Rc<Self>, id: BatchId, command: OwnedInvocation, member: Member) -> Ticket {
        let (ticket, responder) = member.caller.order.add_to_slice(None);
        self.join(id, command, Some(member), responder);
        ticket
    }

    #[inline]
    fn join(
        self: &Rc<Self>,
        id: BatchId,
        command: OwnedInvocation,
        member: Option<Member>,
        responder: Responder,
    ) {
        let mut open = self.batches.open.borrow_mut();
        let batch = open.get_or_open(id);
        batch.size += command.arguments().iter().map(|it| it.len()).sum::<usize>();
        batch.statements.push(Statement::Command(command));
        if let Some(member) = member {
            batch.members.push(member);
        }
        batch.responders.push(responder);
        let is_full = COUNT_MAX <= batch.responders.len() || SIZE_MAX <= batch.size;
        if is_full && self.batches.has_task.get() && !open.filled.contains(&id) {
            open.filled.push(id);
        }
        drop(open);

        if is_full {
            self.close_one(id);
        } else if !self.batches.has_task.replace(true) {
            // A new task runs after the connections that are ready now.
            drop(runtime::spawn(Rc::clone(self).end_round()));
        }
    }

    /// Starts the batches of this round. Those that stay open wait for at most `OPEN_TIME_MAX`.
    async fn end_round(self: Rc<Self>) {
        let batches = &self.batches;
        batches.has_task.set(false);
        let is_busy = batch_limit(BUSY_WRITE_COUNT, "busy-writes")
            <= batches.shared_count.get() + batches.sent_count.get();
        let filled = std::mem::take(&mut batches.open.borrow_mut().filled);
        self.close_unless(|batch| {
            let group = batch.group();
            is_busy
                && batch.id == batch_of_strings(group)
                && batches.in_flight_count(group).get() != 0
                && !filled.contains(&batch.id)
        });

        if !batches.open.borrow().all.is_empty() && !batches.has_timer.replace(true) {
            runtime::sleep(OPEN_TIME_MAX).await;
            batches.has_timer.set(false);
            self.close_batches();
        }
    }

    fn close_unless(self: &Rc<Self>, is_kept: impl Fn(&Batch) -> bool) {
        let closed = self.batches.open.borrow_mut().remove_unless(is_kept);
        closed.into_iter().for_each(|batch| self.close(batch));
    }

    fn close_one(self: &Rc<Self>, id: BatchId) {
        let batch = self.batches.open.borrow_mut().remove(id);
        batch.into_iter().for_each(|batch| self.close(batch));
    }

    fn close(self: &Rc<Self>, batch: Batch) {
        let group = batch.group();
        let shared_count = batch.responders.len() - 1;
        let gain = SHARED_WRITE_GAIN * shared_count as i32 - BATCH_COST;
        self.batches.credit.update(|credit| (credit + gain).clamp(-CREDIT_MAX, CREDIT_MAX));

        if shared_count == 0 && !batch.members.is_empty() {
            let write = batch.into_writes().next().expect("the batch has one write");
            let in_flight = BatchInFlight::new(self, group, 0);
            let answered = self.start_alone(group, write);
            return drop(runtime::spawn(async move {
                answered.await;
                in_flight.end();
            }));
        }
        // The writes of a batch share the deadline of the newest.
        if batch.members.iter().any(|member| self.is_overdue(group, &member.caller)) {
            return self.run_each(group, batch);
        }

        Probe::WritesBatched.reach();
        let in_flight = BatchInFlight::new(self, group, shared_count);
        let Batch { id, statements, members, responders, size } = batch;
        let task = Task::Transaction(Transaction::of(statements));
        let request = Request { is_batch: true, ..Request::new(group, task) };
        let result = GroupCall::new(self, request, true).start_batch(members);
        drop(runtime::spawn(async move {
            let result = runtime::either(result, Responder::all_abandoned(&responders)).await;
            if let runtime::Either::Left((reply, statements, members)) = result {
                in_flight
                    .client
                    .distribute(Batch { id, statements, members, responders, size }, reply);
            }
            in_flight.end();
        }));
    }

    /// Gives the writes their replies, or runs each alone if the batch was declined.
    fn distribute(self: &Rc<Self>, batch: Batch, reply: Reply) {
        match reply {
            Reply::Array(replies) => {
                batch.responders.into_iter().zip(replies).for_each(|(to, reply)| to.answer(reply));
            }
            error if batch.members.is_empty() || !is_declined(&error) => {
                batch.responders.into_iter().for_each(|to| to.answer(error.clone()));
            }
            _ => {
                Probe::BatchDeclined.reach();
                self.run_each(batch.group(), batch);
            }
        }
    }

    /// Returns whether a write has waited in its pipeline for a whole timeout without a quorum.
    fn is_overdue(&self, group: u32, caller: &Caller) -> bool {
        let outlook = || caller.outlook(self.placement.quorum_heard_us(group));
        caller.queued_us.is_some()
            && self.context.timeouts().has_passed(caller.deadline(&self.context), outlook)
    }

    /// Gives each write a request of its own, in the order of its connection and hash slot.
    fn run_each(self: &Rc<Self>, group: u32, batch: Batch) {
        let mut chains = Vec::<Vec<Write>>::new();
        for mut write in batch.into_writes() {
            write.member.caller = write.member.caller.queued();
            let permit = &write.member.permit;
            permit.set_logged(false);
            let is_own = |chain: &&mut Vec<Write>| chain[0].member.permit.shares_queue_with(permit);
            match chains.iter_mut().find(is_own) {
                Some(chain) if PlantedBug::DeclinedBatchReordered.is_planted() => {
                    chain.insert(0, write)
                }
                Some(chain) => chain.push(write),
                None => chains.push(vec![write]),
            }
        }
        for chain in chains {
            let this = Rc::clone(self);
            drop(runtime::spawn(async move {
                let mut started = Vec::new();
                for write in chain {
                    if !write.member.permit.may_run(Kind::Write) {
                        join_all(started.drain(..)).await;
                    }
                    if write.responder.is_abandoned() {
                        return;
                    }
                    started.push(runtime::spawn(this.start_alone(group, write)));
                }
            }));
        }
    }

    /// The write is given up if its client disconnects.
    fn start_alone(self: &Rc<Self>, group: u32, write: Write) -> impl Future<Output = ()> + use<> {
        let Write { statement: Statement::Command(command), member, responder } = write else {
            unreachable!("a batch has only commands")
        };
        let request = Request::new(group, Task::Command(command));
        let mut call = GroupCall::new(self, request, true).with_caller(member.caller);
        call.position.permit = Some(member.permit);
        responder.answer_with(call.start().reply())
    }
}

/// Counts a batch from its start to its reply.
struct BatchInFlight {
    client: Rc<GroupClient>,
    group: u32,
    shared_count: usize,
}

impl BatchInFlight {
    fn new(client: &Rc<GroupClient>, group: u32, shared_count: usize) -> BatchInFlight {
        let batches = &client.batches;
        batches.sent_count.update(|count| count + 1);
        batches.shared_count.update(|count| count + shared_count);
        batches.in_flight_count(group).update(|count| count + 1);
        BatchInFlight { client: Rc::clone(client), group, shared_count }
    }

    /// Starts the batch that has stayed open for this one.
    fn end(self) {
        let batches = &self.client.batches;
        batches.sent_count.update(|count| count - 1);
        batches.shared_count.update(|count| count - self.shared_count);
        batches.in_flight_count(self.group).update(|count| count - 1);

        // A round that has begun closes its batches itself.
        if batches.has_timer.get() && !batches.has_task.get() {
            self.client.close_one(batch_of_strings(self.group));
        }
    }
}

fn batch_of_strings(group: u32) -> BatchId {
    u64::from(group) << 32
}

/// Returns whether the error of a batch shows that it had no effect, and its writes may succeed alone.
fn is_declined(error: &Reply) -> bool {
    error
        .error_kind()
        .is_none_or(|it| it != ErrorKind::NoLeader && it.outcome() == Outcome::NotApplied)
}
