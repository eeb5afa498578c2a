//! The requests of a coordinator to a participant, and their replies.
//!
//! The reply is `conflict` if the transaction cannot get its locks or has lost them.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use crate::encoding::transaction::{KeyWrite, TransactionId};
use crate::evaluation::hidden_keys::is_hidden;
use crate::task::step::KeyStates;

/// A request or a reply ends with the item that reaches this size, in bytes.
pub(super) const PIECE_SIZE: usize = 1024 * 1024;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ParticipantStep {
    #[prost(fixed64, tag = "1")]
    pub(super) id: TransactionId,
    #[prost(oneof = "Action", tags = "2, 3, 4, 5, 6, 7, 8")]
    pub(super) action: Option<Action>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(super) enum Action {
    /// The reply is `Values`.
    #[prost(message, tag = "2")]
    Read(Read),
    /// Writes that do not fit into `Prepare`.
    #[prost(message, tag = "3")]
    Stage(Writes),
    /// The reply is `OK` once the intents or marks, and the values that were read, are on the replicas. A
    /// participant without writes releases its locks.
    #[prost(message, tag = "4")]
    Prepare(Writes),
    /// Release the locks. With `true`, apply the writes first; a transaction with a decider uses `ShardStep`
    /// for that.
    #[prost(bool, tag = "5")]
    Finish(bool),
    /// The coordinator is still working.
    #[prost(message, tag = "6")]
    Renew(()),
    /// The reply is that of the command.
    #[prost(message, tag = "7")]
    Query(Query),
    /// The reply is 1 once the coordinator has locked all keys and no transaction holds one, and 0 until then. Needs
    /// cluster version 7.
    #[prost(message, tag = "8")]
    LockAll(LockAll),
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct LockAll {
    /// As in `Read`. Without it, the step only checks that the lock has lasted.
    #[prost(uint64, optional, tag = "1")]
    pub(super) coordinator: Option<u64>,
    /// The shards of which the participant must be the primary, with their epochs.
    #[prost(btree_map = "uint32, uint64", tag = "3")]
    pub(super) epochs: BTreeMap<u32, u64>,
}

/// A command that reads only keys which the transaction has locked.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Query {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) arguments: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Read {
    /// Only in the first step for a participant: the coordinator's node.
    #[prost(uint64, optional, tag = "1")]
    pub(super) coordinator: Option<u64>,
    /// The keys to lock, all or none.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) keys: Vec<Bytes>,
    /// Wait for the locks, instead of reporting a conflict.
    #[prost(bool, tag = "3")]
    pub(super) waits: bool,
    /// Take the locks ahead of waiting requests, which may be waiting for this transaction.
    #[prost(bool, tag = "4")]
    pub(super) has_priority: bool,
    /// Locked keys, and chunks of their tables, whose values are needed.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(super) wanted: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Values {
    #[prost(message, required, tag = "1")]
    pub(super) states: KeyStates,
    /// As many of `Read::wanted` as fit, in order.
    #[prost(message, repeated, tag = "2")]
    pub(super) wanted: Vec<KeyWrite>,
    /// Chunks that commands are likely to need.
    #[prost(message, repeated, tag = "3")]
    pub(super) early: Vec<KeyWrite>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Writes {
    /// By shard.
    #[prost(btree_map = "uint32, message", tag = "1")]
    pub(super) parts: BTreeMap<u32, ShardWrites>,
    /// See `Effects`.
    #[prost(bool, tag = "3")]
    pub(super) may_add: bool,
    #[prost(uint64, tag = "4")]
    pub(super) time_us: u64,
    /// `None` if the transaction writes nothing.
    #[prost(message, optional, tag = "5")]
    pub(super) decider: Option<Decider>,
}

/// The shard whose writes decide a transaction.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Decider {
    #[prost(uint32, tag = "1")]
    pub(super) shard: u32,
    /// The decision is made at this epoch of the shard, or at a later one.
    #[prost(uint64, tag = "2")]
    pub(super) epoch: u64,
}

/// The content of an intent.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct PreparedWrites {
    #[prost(message, required, tag = "1")]
    pub(super) decider: Decider,
    #[prost(message, required, tag = "2")]
    pub(super) part: ShardWrites,
}

/// A request for whichever node is a shard's primary.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ShardStep {
    #[prost(fixed64, tag = "1")]
    pub(super) id: TransactionId,
    #[prost(oneof = "ShardAction", tags = "2, 3, 4, 5")]
    pub(super) action: Option<ShardAction>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(super) enum ShardAction {
    /// For the decider: apply the writes and store the decision. The reply is a `Verdict`.
    #[prost(message, tag = "2")]
    Commit(Shards),
    /// For the decider, with `Decider::epoch`: abort unless there is a decision. The reply is a `Verdict`.
    #[prost(uint64, tag = "3")]
    Ask(u64),
    /// Apply the intent. The reply is `OK` once no in-sync copy has it any more.
    #[prost(message, tag = "4")]
    Apply(()),
    /// For the decider: all intents are applied.
    #[prost(message, tag = "5")]
    Forget(()),
}

/// The shards that have intents.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Shards {
    #[prost(uint32, repeated, tag = "1")]
    pub(super) shards: Vec<u32>,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Committed,
    Aborted,
    /// Nobody can know it, so the written keys are deleted.
    Lost,
}

/// What a transaction changes in one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct ShardWrites {
    /// Of keys and of the chunks of their tables. Those of one key are adjacent.
    #[prost(message, repeated, tag = "1")]
    pub(super) writes: Vec<KeyWrite>,
    #[prost(message, repeated, tag = "2")]
    pub(super) changes: Vec<Change>,
    /// The tables of the written roots that are not new.
    #[prost(fixed64, repeated, tag = "3")]
    pub(super) tables: Vec<u64>,
    /// Keys that a write command has left as they were. Their leases end, and a replica may still have an absent one.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(super) absent: Vec<Bytes>,
}

impl ParticipantStep {
    /// Returns the keys that it locks.
    pub(crate) fn keys(&self) -> &[Bytes] {
        if let Some(Action::Read(read)) = &self.action { &read.keys } else { &[] }
    }

    /// Returns whether a refusal could lead to the loss of keys.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self.action, Some(Action::Finish(_) | Action::Renew(())))
    }

    /// Returns whether a store would accept its writes.
    pub(crate) fn is_valid(&self) -> bool {
        let Some(Action::Stage(writes) | Action::Prepare(writes)) = &self.action else {
            return true;
        };
        writes.parts.values().all(ShardWrites::is_valid)
    }
}

impl Verdict {
    pub(super) fn encode(self) -> Reply {
        match self {
            Verdict::Committed => Reply::OK,
            Verdict::Aborted => Reply::Integer(0),
            Verdict::Lost => Reply::Null,
        }
    }

    /// Returns `None` for an error.
    pub(super) fn decode(reply: &Reply) -> Option<Verdict> {
        [Verdict::Committed, Verdict::Aborted, Verdict::Lost]
            .into_iter()
            .find(|it| it.encode() == *reply)
    }
}

impl ShardStep {
    /// Returns whether executing it twice could give another reply.
    pub(crate) fn is_commit(&self) -> bool {
        matches!(self.action, Some(ShardAction::Commit(_)))
    }

    /// Returns the transaction, if the reply says that this shard has its commit.
    pub(crate) fn confirmed_by(&self, reply: &Reply) -> Option<TransactionId> {
        let reports_outcome = !matches!(self.action, Some(ShardAction::Forget(())));
        (reports_outcome && Verdict::decode(reply) == Some(Verdict::Committed)).then_some(self.id)
    }
}

impl ShardWrites {
    /// Returns whether a store would accept the writes.
    pub(super) fn is_valid(&self) -> bool {
        let fits = |it: &KeyWrite| {
            is_hidden(&it.key) || it.value.as_ref().is_none_or(|it| it.len() <= VALUE_SIZE_MAX)
        };
        let mut keys = self.writes.iter().map(|it| &it.key).chain(&self.absent);
        self.writes.iter().all(fits) && keys.all(|key| key.len() <= KEY_SIZE_MAX)
    }

    /// Returns each written key once.
    pub(super) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let keys = self.writes.chunk_by(|one, other| one.key == other.key).map(|it| &it[0].key[..]);
        keys.filter(|key| !is_hidden(key))
    }

    pub(super) fn extend(&mut self, other: &ShardWrites) {
        self.writes.extend_from_slice(&other.writes);
        self.changes.extend_from_slice(&other.changes);
        self.tables.extend_from_slice(&other.tables);
        self.absent.extend_from_slice(&other.absent);
    }
}
