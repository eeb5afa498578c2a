//! Queues the transactions of one coordinator that have a key in common, and commits them together.
//!
//! Run concurrently, all but one would have a conflict, and each would hold the key for a whole commit. The runs of
//! pipelines are queued too, so that they share their requests and log entries.
//!
//! **Invariant.** A batch has the results of its members run one after the other. If it fails without an
//! effect, each member runs alone, so none gets the error of another.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;
use futures_util::future::join_all;
use tokio::sync::{Mutex, MutexGuard, oneshot};

use super::{Conditional, ReadSet};
use crate::command::Statement;
use crate::command::transaction::Transaction;
use crate::context::{Deadline, NodeContext};
use crate::diagnostics::observe::digest;
use crate::request::pipeline::{Caller, LogicalTime, PartIntervals, ReadInterval};

const BATCH_COUNT_MAX: usize = 128;
/// Maximum size of a batch's arguments and scripts, in bytes.
const BATCH_SIZE_MAX: usize = 512 * 1024;
/// Only this many keys of a transaction are compared.
const KEY_COUNT_MAX: usize = 64;

/// A keyspace, and the hash of a key.
type KeyId = (KeyspaceId, u64);
type Queue = Rc<RefCell<VecDeque<Member>>>;

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Queues {
    /// For each key of a running batch, the transactions that wait for that batch.
    by_key: RefCell<BTreeMap<KeyId, Queue>>,
    batch_count: Cell<u64>,
    /// See `turn_at_all_keys`. Keyspaces share these.
    turns: [Mutex<()>; 32],
}

struct Member {
    request: Conditional,
    caller: Caller,
    keys: Vec<KeyId>,
    deadline: Deadline,
    result: oneshot::Sender<Result<(Reply, ReadSet), Reply>>,
}

/// What a coordinator is asked to commit.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'a> {
    pub(crate) request: &'a Conditional,
    pub(crate) caller: &'a Caller,
    pub(crate) deadline: Deadline,
    /// The number of clients' transactions in it that may write.
    pub(crate) commit_count: u64,
}

/// The commit protocol of a replication mode.
pub(crate) trait Coordinator: 'static {
    type Keyspace: Copy;

    fn id_of(keyspace: Self::Keyspace) -> KeyspaceId;
    fn queues(&self) -> &Queues;
    fn context(&self) -> &NodeContext;
    /// Makes attempts until one has no conflict or the deadline has passed.
    async fn commit(
        self: &Rc<Self>,
        keyspace: Self::Keyspace,
        submission: Submission<'_>,
    ) -> Result<(Reply, ReadSet), Reply>;
}

/// Returns the reply as to `EXEC`, and with `fails_as_a_whole` the keys as they were before the
/// transaction. Dropping the future does not cancel it, because that would leave keys locked.
pub(crate) async fn coordinate<C: Coordinator>(
    coordinator: &Rc<C>,
    keyspace: C::Keyspace,
    request: Conditional,
    caller: Caller,
) -> Result<(Reply, ReadSet), Reply> {
    let id = C::id_of(keyspace);
    let keys = match caller.order.is_joined() {
        // The other transactions wait for the end of its pause.
        _ if caller.order.pause().is_some() => Vec::new(),
        // The runs of all connections have one queue for those that write, and one for the others.
        true => vec![(id, request.transaction.statements.iter().any(Statement::may_write).into())],
        false => Vec::from_iter(
            request.transaction.keys().take(KEY_COUNT_MAX).map(|key| (id, digest(0, key))),
        ),
    };
    let running =
        keys.iter().find_map(|key| coordinator.queues().by_key.borrow().get(key).cloned());
    let (result, receiver) = oneshot::channel();
    let queue = running.unwrap_or_else(|| {
        let queue = Queue::default();
        coordinator.queues().register(&keys, &queue);
        drop(runtime::spawn(drain(Rc::clone(coordinator), keyspace, Rc::clone(&queue))));
        queue
    });
    let deadline = caller.deadline(coordinator.context());
    queue.borrow_mut().push_back(Member { request, caller, keys, deadline, result });
    receiver.await.unwrap_or_else(|_| Err(ErrorKind::Stopping.reply("")))
}

async fn drain<C: Coordinator>(coordinator: Rc<C>, keyspace: C::Keyspace, queue: Queue) {
    let wait_max = coordinator.context().config().request_timeout / 4;
    let start =
        |batch: Vec<Member>| runtime::spawn(run_batch(Rc::clone(&coordinator), keyspace, batch));
    while let Some(batch) = take_batch(&queue) {
        let keys = Vec::from_iter(batch.iter().flat_map(|it| &it.keys).copied());
        coordinator.queues().register(&keys, &queue);
        if runtime::timeout(wait_max, start(batch)).await.is_err() {
            // It may need a shard that is down, which the others do not.
            queue.take().into_iter().for_each(|member| drop(start(vec![member])));
        }
        coordinator.queues().unregister(&keys, &queue);
    }
}

async fn run_batch<C: Coordinator>(coordinator: Rc<C>, keyspace: C::Keyspace, batch: Vec<Member>) {
    if let [first, _, ..] = &batch[..] {
        Probe::TransactionsBatched.reach();
        let statements = batch.iter().flat_map(|it| &it.request.transaction.statements);
        let transaction = Transaction::of(statements.cloned().collect());
        let all = Conditional { transaction, conditions: Vec::new(), fails_as_a_whole: false };
        let may_write =
            |it: &&Transaction| it.has_scripts() || it.commands().any(|it| it.is_write());
        let writers = batch.iter().map(|it| &it.request.transaction).filter(may_write);

        let reads = Rc::new(PartIntervals::default());
        let starts = Vec::from_iter(batch.iter().map(|it| it.caller.order.tick()));
        let submission = Submission {
            request: &all,
            caller: &Caller { parts: Some(Rc::clone(&reads)), ..first.caller.clone() },
            deadline: first.deadline,
            commit_count: writers.count() as u64,
        };

        match coordinator.commit(keyspace, submission).await {
            Ok((Reply::Array(replies), _)) => {
                coordinator.queues().record_reads(&batch, &starts, &reads.borrow());
                let mut replies = replies.into_iter();
                for Member { request, result, .. } in batch {
                    let own = replies.by_ref().take(request.transaction.statements.len());
                    let _closed =
                        result.send(Ok((Reply::Array(own.collect()), ReadSet::default())));
                }
                return;
            }
            Err(unknown) if unknown.error_kind() == Some(ErrorKind::Timeout) => {
                return batch.into_iter().for_each(|it| drop(it.result.send(Err(unknown.clone()))));
            }
            _ => (),
        }
    }

    let alone =
        batch.into_iter().map(async |Member { request, caller, deadline, result, .. }| {
            let submission =
                Submission { request: &request, caller: &caller, deadline, commit_count: 1 };
            let _closed = result.send(coordinator.commit(keyspace, submission).await);
        });
    join_all(alone).await;
}

impl Queues {
    /// Waits until no other request of this coordinator covers all keys of the keyspace.
    pub(crate) async fn turn_at_all_keys(&self, keyspace: KeyspaceId) -> MutexGuard<'_, ()> {
        self.turns[usize::from(keyspace.0) % self.turns.len()].lock().await
    }

    /// Tells the pipeline of each member that only reads when its batch has read which groups. A batch keeps
    /// the order of its members, as a remote node does, so it takes the place of one.
    fn record_reads(&self, batch: &[Member], starts: &[LogicalTime], reads: &[ReadInterval]) {
        self.batch_count.update(|count| count + 1);
        let server = ReplicaId(self.batch_count.get());
        let told_count =
            if PlantedBug::BatchedReadUnordered.is_planted() { 1 } else { batch.len() };
        for (Member { caller, .. }, start) in batch.iter().zip(starts).take(told_count) {
            let Some(parts) = &caller.parts else { continue };
            let remote_reply = Some((server, caller.order.tick()));
            let own = |read: &ReadInterval| ReadInterval {
                remote_reply,
                ..ReadInterval::at(read.group, *start)
            };
            parts.borrow_mut().extend(reads.iter().map(own));
        }
    }

    fn register(&self, keys: &[KeyId], queue: &Queue) {
        for key in keys {
            self.by_key.borrow_mut().entry(*key).or_insert_with(|| Rc::clone(queue));
        }
    }

    fn unregister(&self, keys: &[KeyId], queue: &Queue) {
        let mut queues = self.by_key.borrow_mut();
        for key in keys {
            if queues.get(key).is_some_and(|it| Rc::ptr_eq(it, queue)) {
                queues.remove(key);
            }
        }
    }
}

/// A transaction with conditions runs alone.
fn take_batch(queue: &Queue) -> Option<Vec<Member>> {
    let mut queue = queue.borrow_mut();
    let mut size = 0;
    let fitting = queue.iter().take(BATCH_COUNT_MAX).take_while(|Member { request, .. }| {
        size += Statement::size_of_all(&request.transaction.statements);
        size <= BATCH_SIZE_MAX && request.conditions.is_empty() && !request.fails_as_a_whole
    });
    let count = fitting.count().max(1);
    (!queue.is_empty()).then(|| queue.drain(..count).collect())
}
