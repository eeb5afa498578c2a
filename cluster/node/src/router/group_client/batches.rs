//! Joins the simple writes that all connections send to a shard in one round into one request and log entry.
//!
//! A batch is a transaction that the leader may decline. Its writes then run alone, so that none waits for the
//! lock, the disk read or the space of another.
//!
//! Waiting for the end of the round costs a task, so writes start at once while recent batches were too small to
//! pay for that.
//!
//! **Invariant.** A write follows an earlier one of its connection and hash slot only in the same batch, or once
//! that one is logged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::{ErrorKind, Outcome, RequestError};
use evenkeel_wire::reply::Reply;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::GroupClient;
use super::call::{GroupCall, Member};
use crate::api::PendingReply;
use crate::command::properties::{CONSUMES, WRITES_ARGUMENTS};
use crate::command::transaction::Transaction;
use crate::command::{Invocation, OwnedInvocation, Statement};
use crate::config::ClusterMode;
use crate::context::Feature;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::diagnostics::observe::digest;
use crate::request::pipeline::{Caller, Entry, Kind, Permit, Slots};
use crate::request::split::stopping_error;
use crate::task::{Request, Task, WriteClass};

/// A read from disk fetches a whole entry, so a batch is small.
const COUNT_MAX: usize = 32;
const SIZE_MAX: usize = 3 * 1024;
/// An entry with several values is not compressed, so a write that might be compressed stays alone.
const SMALL_SIZE_MAX: usize = 192;
/// Groups share this many records of their latest key.
const RECENT_KEY_COUNT: usize = 32;
/// Changes of `Batches::credit`. A write that starts at once adds 1, so batches are tried again.
const BATCH_COST: i32 = 32;
const SHARED_WRITE_GAIN: i32 = 64;
const CREDIT_MAX: i32 = 8192;

/// A group number, and a hash of the key if the batch is for one key.
type BatchId = u64;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Batches {
    open: RefCell<BTreeMap<BatchId, Batch>>,
    has_task: Cell<bool>,
    /// Writes are batched unless this is negative.
    credit: Cell<i32>,
    /// The writes in flight that share the request id of another.
    pub(super) shared_count: Cell<usize>,
    recent_keys: [Cell<u32>; RECENT_KEY_COUNT],
}

#[derive(Default)]
struct Batch {
    statements: Vec<Statement>,
    /// Empty if the writes are the node's own.
    members: Vec<Member>,
    senders: Vec<oneshot::Sender<Reply>>,
    size: usize,
}

/// A client's write that leaves its batch.
struct Write {
    statement: Statement,
    member: Member,
    sender: oneshot::Sender<Reply>,
}

impl Batch {
    fn into_writes(self) -> impl Iterator<Item = Write> {
        assert!(self.members.len() == self.senders.len(), "only the writes of clients run alone");
        let parts = self.statements.into_iter().zip(self.members).zip(self.senders);
        parts.map(|((statement, member), sender)| Write { statement, member, sender })
    }
}

impl GroupClient {
    /// Returns the batch that a write may join. Writes of small strings share one. Others are joined only with
    /// those of their key, whose value is then logged once.
    #[inline]
    pub(crate) fn batch_for(&self, group: u32, command: &Invocation<'_>) -> Option<BatchId> {
        if self.batches.credit.get() < 0 && !buggify_at(BuggifyPoint::KeyByKey, "batch-credit") {
            self.batches.credit.update(|credit| credit + 1);
            return None;
        }
        // A consumer's allowance in a full keyspace must not admit the writes of others, and a batch is a
        // transaction, in which leases do not work.
        if command.has(CONSUMES) || command.is_on_leases() {
            return None;
        }
        let size: usize = command.arguments.iter().map(<[u8]>::len).sum();
        let mut keys = command.keys();
        let key = keys.next()?;
        if keys.next().is_some() || SIZE_MAX <= size {
            return None;
        }
        let is_redirected = self.context.config().mode == ClusterMode::Redirect
            && !self.groups.get(group).is_leader();
        if command.returns_values() || is_redirected || !self.context.supports(Feature::Batches) {
            return None;
        } else if size <= SMALL_SIZE_MAX && command.has(WRITES_ARGUMENTS) {
            return Some(u64::from(group) << 32);
        }
        let hash = digest(0, key) as u32 | 1;
        let is_hot =
            self.batches.recent_keys[group as usize % RECENT_KEY_COUNT].replace(hash) == hash;
        is_hot.then_some(u64::from(group) << 32 | u64::from(hash))
    }

    /// Starts a write once its pipeline allows that.
    pub(crate) fn write_in_batch(
        self: &Rc<Self>,
        id: BatchId,
        command: OwnedInvocation,
        slots: Slots,
        caller: Caller,
    ) -> PendingReply {
        let or_stopping = |reply: Result<Reply, _>| reply.unwrap_or_else(|_| stopping_error());
        let mut receiver = match caller.order.enter(Kind::Batched(id), slots) {
            Entry::Now(permit) => {
                return Box::pin(self.join(id, command, Some((permit, caller))).map(or_stopping));
            }
            Entry::Later(receiver) => receiver,
        };
        let (this, caller) = (Rc::clone(self), caller.queued());
        Box::pin(async move {
            let permit = loop {
                let Ok(permit) = receiver.await else { return stopping_error() };
                // The batch of the earlier write may have closed since the permit was granted.
                match permit.enter_again(Kind::Batched(id)) {
                    Entry::Now(permit) => break permit,
                    Entry::Later(later) => receiver = later,
                }
            };
            or_stopping(this.join(id, command, Some((permit, caller))).await)
        })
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
            && let Some(id) = self.batch_for(group, &owned.borrowed())
        {
            let reply = self.join(id, owned, None).await;
            match reply.map_err(|_| ErrorKind::Stopping.error(""))? {
                reply if reply.is_error() && is_declined(&reply) => owned = command()?,
                reply => return reply.into_result(),
            }
        }
        self.write(group, Task::Command(owned), class).await.into_result()
    }

    fn join(
        self: &Rc<Self>,
        id: BatchId,
        command: OwnedInvocation,
        client: Option<(Permit, Caller)>,
    ) -> oneshot::Receiver<Reply> {
        let ((sender, receiver), mut open) = (oneshot::channel(), self.batches.open.borrow_mut());
        let batch = open.entry(id).or_default();
        batch.size += command.arguments().iter().map(|it| it.len()).sum::<usize>();
        batch.statements.push(Statement::Command(command));
        if let Some((permit, caller)) = client {
            batch.members.push(Member { is_first: permit.set_batched(id), permit, caller });
        }
        batch.senders.push(sender);
        if COUNT_MAX <= batch.senders.len() || SIZE_MAX <= batch.size {
            drop(open);
            self.close_batches();
        } else if !self.batches.has_task.replace(true) {
            let this = Rc::clone(self);
            // A new task runs after the connections that are ready now.
            drop(runtime::spawn(async move {
                this.batches.has_task.set(false);
                this.close_batches();
            }));
        }
        receiver
    }

    /// Starts all open batches, so that no later write of their connections starts first.
    #[inline]
    pub(crate) fn close_batches(self: &Rc<Self>) {
        if !self.batches.open.borrow().is_empty() {
            self.batches.open.take().into_iter().for_each(|(id, batch)| self.close(id, batch));
        }
    }

    fn close(self: &Rc<Self>, id: BatchId, batch: Batch) {
        let group = (id >> 32) as u32;
        let shared_count = batch.senders.len() - 1;
        let gain = SHARED_WRITE_GAIN * shared_count as i32 - BATCH_COST;
        self.batches.credit.update(|credit| (credit + gain).clamp(-CREDIT_MAX, CREDIT_MAX));
        if shared_count == 0 && !batch.members.is_empty() {
            let write = batch.into_writes().next().expect("the batch has one write");
            return drop(runtime::spawn(self.start_alone(group, write)));
        }
        // The writes of a batch share the deadline of the newest.
        if batch.members.iter().any(|member| self.is_overdue(group, &member.caller)) {
            return self.run_each(group, batch);
        }
        Probe::WritesBatched.reach();
        self.batches.shared_count.update(|count| count + shared_count);
        let Batch { statements, members, mut senders, size } = batch;
        let task = Task::Transaction(Transaction::of(statements));
        let request = Request { is_batch: true, ..Request::new(group, task) };
        let result = GroupCall::new(self, request, true).start_batch(members);
        let this = Rc::clone(self);
        drop(runtime::spawn(async move {
            let all_disconnected = async {
                for sender in &mut senders {
                    sender.closed().await;
                }
            };
            let result = runtime::either(result, all_disconnected).await;
            this.batches.shared_count.update(|count| count - shared_count);
            let runtime::Either::Left((reply, statements, members)) = result else { return };
            match reply {
                Reply::Array(replies) => {
                    senders.into_iter().zip(replies).for_each(|(to, reply)| drop(to.send(reply)))
                }
                error if members.is_empty() || !is_declined(&error) => {
                    senders.into_iter().for_each(|to| drop(to.send(error.clone())))
                }
                _ => {
                    Probe::BatchDeclined.reach();
                    this.run_each(group, Batch { statements, members, senders, size });
                }
            }
        }));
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
                    if write.sender.is_closed() {
                        return;
                    }
                    started.push(runtime::spawn(this.start_alone(group, write)));
                }
            }));
        }
    }

    /// The write is given up if its client disconnects.
    fn start_alone(self: &Rc<Self>, group: u32, write: Write) -> impl Future<Output = ()> + use<> {
        let Write { statement: Statement::Command(command), member, mut sender } = write else {
            unreachable!("a batch has only commands")
        };
        let request = Request::new(group, Task::Command(command));
        let mut call = GroupCall::new(self, request, true).with_caller(member.caller);
        call.position.permit = Some(member.permit);
        let execution = call.start();
        async move {
            let reply = execution.reply();
            if let runtime::Either::Left(reply) = runtime::either(reply, sender.closed()).await {
                let _disconnected = sender.send(reply);
            }
        }
    }
}

/// Returns whether the error of a batch shows that it had no effect, and its writes may succeed alone.
fn is_declined(error: &Reply) -> bool {
    error
        .error_kind()
        .is_none_or(|it| it != ErrorKind::NoLeader && it.outcome() == Outcome::NotApplied)
}
