//! A request for one consensus group, in the form in which it is executed locally or forwarded to
//! another node.

use bytes::Bytes;
use evenkeel_core::consensus::{LogIndex, ReplicaId};
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::reply::Reply;

use self::eviction::EvictionRequest;
use self::range::RangeTask;
use self::step::Step;
use crate::command::transaction::Transaction;
use crate::command::{OwnedInvocation, Statement};
use crate::encoding::entry::RequestId;

pub(crate) mod eviction;
pub(crate) mod range;
pub(crate) mod step;

/// A task for one group, with the information needed to retry it safely.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) group: u32,
    pub(crate) task: Task,
    /// Identifies a write, so that a retry is applied at most once. `None` for reads.
    pub(crate) request_id: Option<RequestId>,
    /// Another copy of this write may be in flight. This one must then be logged even if it changes
    /// nothing. Otherwise the other copy could be evaluated on different data and take effect after
    /// the client was told that nothing changed.
    pub(crate) is_retry: bool,
    /// An earlier write of the same connection and hash slot is in this node's log but may still
    /// lose its position. This write must then be logged even if it changes nothing. Otherwise it
    /// would be answered while the earlier write could still be evaluated again, on a newer state.
    pub(crate) has_earlier_write: bool,
    /// How the request's puts are admitted. It is not sent to other nodes.
    pub(crate) put_class: WriteClass,
    /// If not 0, this read fails with `step::conflict` if one of its keys may have changed within so many
    /// milliseconds.
    pub(crate) quiet_ms: u32,
    /// The transaction is a batch of independent writes. The leader may decline it with `step::conflict`.
    pub(crate) is_batch: bool,
    /// The transaction is a run of pipelined commands. The leader saves its reply for a retry however long
    /// that is, or else refuses it.
    pub(crate) is_run: bool,
}

/// Decides when a write is refused. As the log fills up, the classes are refused in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteClass {
    /// A client's new value. Only this class is refused for lack of memory.
    Put,
    /// A copy of a value that another multi-master replica has accepted.
    Copy,
    /// A multi-master tombstone that is larger than what it replaces, an intent without puts, or a
    /// removal from a collection.
    Tombstone,
    /// A delete, or another write that frees space.
    Delete,
}

/// The operation that a request asks for.
#[derive(Debug, Clone)]
pub(crate) enum Task {
    /// Execute one command and return its reply.
    Command(OwnedInvocation),
    /// Execute statements atomically.
    Transaction(Transaction),
    /// One step of `FLUSHDB` below cluster version 7: delete the keys last written at or before `upto`, then all keys from
    /// the cursor `from` on. See `state_machine::flushdb`.
    ///
    /// The reply is an array of the number of deleted keys and, unless the shard is done, the next
    /// cursor.
    FlushDb { upto: LogIndex, from: u64 },
    /// Run `KEYRANGE` in those of `groups` that the receiving node leads. See
    /// `state_machine::range`.
    Range { command: OwnedInvocation, groups: Vec<u32> },
    /// A task for a shard of the range partitioner.
    InRange(Box<RangeTask>),
    /// A step of a transaction across shards.
    Step(Box<Step>),
    /// Delete keys to make room on a replica.
    Evict(Box<EvictionRequest>),
    /// Read the `WATCH` tokens of these keys. The reply is an array of integers.
    Versions(Vec<Bytes>),
    /// Open a client session. The reply is its id.
    OpenSession { nonce: u64 },
    /// Commit a change to the placement map. The reply is the new epoch. For the placement group
    /// only.
    ChangePlacement(Bytes),
    /// Transfer leadership to this replica, or to the best candidate. The reply is an immediate
    /// `OK`.
    Transfer(Option<ReplicaId>),
    /// Report the group's leader, learner, replication lag and voters.
    Describe,
    /// Report the log index that a follower must apply before it serves a read. See `ReadIndex`.
    ReadIndex,
    /// Take a snapshot for a backup under this id. The reply is an array: the node that holds the
    /// snapshot, its log index and its time.
    BackupBegin { id: u64 },
    /// Read one part of a backup from the node that holds it, which need not be the leader. The
    /// reply is the part, or null after the last one.
    BackupNext { id: u64, index: u64 },
    /// Release a backup's snapshot on the node that holds it. The reply is `OK`.
    BackupEnd { id: u64 },
    /// Read this version of a key's value from any replica, for repair. The reply is null if that
    /// replica's copy is corrupt.
    Value { key: Bytes, version: u64 },
}

/// The reason why this node did not serve a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unserved {
    /// This node is not the leader. Holds the leader, if known.
    NotLeader(Option<ReplicaId>),
    /// The outcome is unknown: the request may have been logged before a leader change, or no
    /// result arrived.
    OutcomeUnknown,
    /// The node is overloaded or not ready. Retry later.
    Busy,
    /// The value is corrupt on this node, and some other replicas have not answered.
    Damaged,
    /// The value is corrupt on this node, and there is no other replica.
    ValueLost,
    /// The session is unknown. This attempt had no effect, but an earlier one may have.
    NoSession,
}

impl Request {
    /// Creates a request without a request id.
    pub(crate) fn new(group: u32, task: Task) -> Request {
        Request {
            group,
            task,
            request_id: None,
            is_retry: false,
            has_earlier_write: false,
            put_class: WriteClass::Put,
            quiet_ms: 0,
            is_batch: false,
            is_run: false,
        }
    }

    /// Returns the size of a batch or a run, or else 1.
    pub(crate) fn command_count(&self) -> u64 {
        match &self.task {
            Task::Transaction(all) if self.is_batch || self.is_run => {
                all.statements.len().max(1) as u64
            }
            _ => 1,
        }
    }

    /// Returns whether the task is a write, which needs a request id.
    pub(crate) fn needs_session(&self) -> bool {
        match &self.task {
            Task::Command(command) => command.borrowed().needs_session(),
            Task::Transaction(transaction) => !transaction.only_reads(),
            Task::FlushDb { .. } => true,
            Task::InRange(task) => task.is_write(),
            Task::Step(step) => step.is_write(),
            Task::Range { .. }
            | Task::Evict(_)
            | Task::Versions(_)
            | Task::OpenSession { .. }
            | Task::ChangePlacement(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::ReadIndex
            | Task::BackupBegin { .. }
            | Task::BackupNext { .. }
            | Task::BackupEnd { .. }
            | Task::Value { .. } => false,
        }
    }

    /// Returns the approximate size of the request's arguments, in bytes.
    pub(crate) fn size(&self) -> usize {
        match &self.task {
            Task::Command(command) => command.arguments().iter().map(Bytes::len).sum(),
            Task::Transaction(all) => Statement::size_of_all(&all.statements),
            Task::Step(step) => prost::Message::encoded_len(step),
            Task::Evict(request) => prost::Message::encoded_len(request),
            _ => 0,
        }
    }
}

impl From<RangeTask> for Task {
    fn from(task: RangeTask) -> Task {
        Task::InRange(Box::new(task))
    }
}

impl Task {
    /// Calls `visit` with each key that a command, a transaction or a `WATCH` names.
    pub(crate) fn for_each_key(&self, mut visit: impl FnMut(&[u8])) {
        match self {
            Task::Command(command) => command.borrowed().keys().for_each(visit),
            Task::Transaction(transaction) => transaction.keys().for_each(visit),
            Task::Versions(keys) => keys.iter().for_each(|key| visit(key)),
            Task::Step(step) => step.for_each_key(visit),
            _ => (),
        }
    }

    /// Returns whether the task has a write that replies with elements, or a script.
    pub(crate) fn has_pop(&self) -> bool {
        match self {
            Task::Command(command) => command.borrowed().is_pop(),
            Task::Transaction(all) => all.has_scripts() || all.commands().any(|it| it.is_pop()),
            _ => false,
        }
    }

    /// Returns whether only the group's leader can execute the task.
    pub(crate) fn needs_leader(&self) -> bool {
        match self {
            Task::Command(_)
            | Task::Transaction(_)
            | Task::FlushDb { .. }
            | Task::Range { .. }
            | Task::InRange(_)
            | Task::Step(_)
            | Task::Evict(_)
            | Task::Versions(_)
            | Task::OpenSession { .. }
            | Task::ChangePlacement(_)
            | Task::Transfer(_)
            | Task::Describe
            | Task::ReadIndex
            | Task::BackupBegin { .. } => true,
            Task::BackupNext { .. } | Task::BackupEnd { .. } | Task::Value { .. } => false,
        }
    }
}

/// Returns whether a reply rejects a write for lack of disk space or memory.
pub(crate) fn is_capacity_error(reply: &Reply) -> bool {
    reply.error_kind().is_some_and(ErrorKind::is_out_of_capacity)
}

/// Returns the error for `Unserved::ValueLost`.
pub(crate) fn value_lost() -> RequestError {
    ErrorKind::ValueLost.error(
        "`evenkeel scrub` counts such values and the node's log messages locate them; overwrite or \
         delete the key",
    )
}
