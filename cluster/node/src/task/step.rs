//! The steps of a transaction across shards that a shard's leader serves, and their replies.
//! `router::dispatch::coordinator` describes how they fit together.

use bytes::Bytes;
use evenkeel_wire::error::{ErrorKind, RequestError};
use evenkeel_wire::peer::pubsub::Change;
use evenkeel_wire::reply::Reply;

use super::Task;
use crate::encoding::transaction::{Ids, KeyWrite, TransactionId};
use crate::evaluation::{Update, Write};

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Step {
    #[prost(fixed64, tag = "1")]
    pub(crate) id: TransactionId,
    #[prost(oneof = "Action", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12")]
    pub(crate) action: Option<Action>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum Action {
    /// The reply is `KeyStates`.
    #[prost(message, tag = "2")]
    Read(Read),
    /// Validate the part, lock its keys and store its writes. The reply is `OK` or `conflict`.
    #[prost(message, tag = "3")]
    Prepare(Part),
    /// Validate the part, write it and commit the transaction. The reply is `OK` or `conflict`.
    #[prost(message, tag = "4")]
    Decide(Part),
    /// Remove the intent, if there is one. With `true`, apply its writes. If it has extensions, the
    /// reply is their number, and the step must be repeated.
    #[prost(bool, tag = "5")]
    Finish(bool),
    /// Abort the transaction with this read index unless it has committed. The reply is whether it has.
    #[prost(uint64, tag = "6")]
    Resolve(u64),
    /// Remove these decisions.
    #[prost(message, tag = "7")]
    Forget(Ids),
    /// The reply is a `Summary`.
    #[prost(message, tag = "8")]
    Describe(()),
    /// Admit no more writes for a while, or renew that. The reply is a `Summary`, once all earlier writes are
    /// applied and there are no intents.
    #[prost(message, tag = "9")]
    Pause(()),
    /// End a reservation or a pause.
    #[prost(message, tag = "10")]
    Release(()),
    /// Write chunks that no root refers to yet, if the reads are valid. The reply is `OK` or `conflict`.
    #[prost(message, tag = "11")]
    Stage(Part),
    /// Add writes to a prepared intent. The reply is `OK` or `conflict`.
    #[prost(message, tag = "12")]
    Extend(Part),
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Read {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(crate) keys: Vec<Bytes>,
    /// Values are left out once they exceed this size together.
    #[prost(uint64, tag = "2")]
    pub(crate) value_bytes_max: u64,
    /// Values that are not in memory are read from disk, instead of being left out.
    #[prost(bool, tag = "3")]
    pub(crate) reads_disk: bool,
    /// Make other writers of these keys wait.
    #[prost(bool, tag = "4")]
    pub(crate) reserves: bool,
    /// The transaction has write commands that change nothing, so the leases on these keys end.
    #[prost(bool, tag = "5")]
    pub(crate) ends_leases: bool,
    /// With `reserves`: the wall time of the transaction's first attempt. It only decides who waits.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) begun_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct KeyStates {
    /// In the order of the request.
    #[prost(message, repeated, tag = "1")]
    pub(crate) keys: Vec<KeyState>,
    #[prost(uint64, tag = "2")]
    pub(crate) applied_index: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) wall_ms: u64,
    /// Another transaction has reserved one of the keys, or is locking it.
    #[prost(bool, tag = "4")]
    pub(crate) is_contended: bool,
    /// Only coordinators of release 0.5.0 use it.
    #[prost(uint64, tag = "5")]
    pub(crate) commit_count: u64,
    /// From the leader's `ScriptClock`.
    #[prost(uint64, tag = "6")]
    pub(crate) time_us: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct KeyState {
    /// See `watch_token`.
    #[prost(uint64, tag = "1")]
    pub(crate) token: u64,
    /// `None` if the key is absent or has expired.
    #[prost(uint32, optional, tag = "2")]
    pub(crate) size: Option<u32>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub(crate) value: Option<Bytes>,
    /// In wall time.
    #[prost(uint64, tag = "4")]
    pub(crate) expires_at_ms: u64,
    #[prost(uint32, tag = "5")]
    pub(crate) value_type: u32,
}

/// What a transaction has read and will write in one shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Part {
    #[prost(uint32, tag = "1")]
    pub(crate) primary: u32,
    /// See `Intent::read_index`.
    #[prost(uint64, tag = "2")]
    pub(crate) read_index: u64,
    /// Only for the primary shard: the other groups.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) participants: Vec<u32>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) reads: Vec<KeyToken>,
    /// Their expiry times are in wall time.
    #[prost(message, repeated, tag = "5")]
    pub(crate) writes: Vec<KeyWrite>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) changes: Vec<Change>,
    /// Its puts only remove elements from collections.
    #[prost(bool, tag = "7")]
    pub(crate) only_removes: bool,
    /// See `Effects::time_us`.
    #[prost(uint64, tag = "8")]
    pub(crate) time_us: u64,
    /// Hash slots to lock for the writes that `Extend` adds.
    #[prost(uint32, repeated, tag = "9")]
    pub(crate) slots: Vec<u32>,
    /// See `Intent::total_bytes`.
    #[prost(uint64, tag = "10")]
    pub(crate) total_bytes: u64,
    /// The part removes all keys of the shard, which must have these encoded `Bounds`, or else none.
    #[prost(bytes = "bytes", optional, tag = "11")]
    pub(crate) flush: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct KeyToken {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) token: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Summary {
    #[prost(uint64, tag = "1")]
    pub(crate) commit_count: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) intents: Vec<u64>,
    #[prost(uint64, tag = "3")]
    pub(crate) applied_index: u64,
    /// It stays the same for as long as the step's pause is not interrupted.
    #[prost(fixed64, tag = "4")]
    pub(crate) pause_nonce: u64,
}

impl Action {
    pub(crate) fn of(self, id: TransactionId) -> Task {
        Task::Step(Box::new(Step { id, action: Some(self) }))
    }
}

impl Step {
    /// See `Read::ends_leases`.
    pub(crate) fn only_ends_leases(&self) -> bool {
        matches!(&self.action, Some(Action::Read(read)) if read.ends_leases)
    }

    pub(crate) fn is_pause(&self) -> bool {
        matches!(self.action, Some(Action::Pause(())))
    }

    pub(crate) fn is_write(&self) -> bool {
        use Action as A;
        !matches!(self.action, Some(A::Read(_) | A::Describe(()) | A::Pause(()) | A::Release(())))
    }

    pub(crate) fn for_each_key(&self, visit: impl FnMut(&[u8])) {
        match &self.action {
            Some(Action::Read(read)) => read.keys.iter().map(|key| &key[..]).for_each(visit),
            Some(
                Action::Prepare(part)
                | Action::Decide(part)
                | Action::Stage(part)
                | Action::Extend(part),
            ) => part.keys().for_each(visit),
            _ => (),
        }
    }

    /// Estimates the size of the reply, in bytes.
    pub(crate) fn reply_size(&self) -> usize {
        let Some(Action::Read(read)) = &self.action else { return 0 };
        (read.value_bytes_max as usize).saturating_add(24 * read.keys.len())
    }
}

impl Part {
    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.reads.iter().map(|it| &it.key[..]).chain(self.writes.iter().map(|it| &it.key[..]))
    }
}

pub(crate) fn to_key_write(write: Write) -> KeyWrite {
    let Update { value_type, expires_at_ms, .. } = write.borrowed();
    let key = write.key().clone();
    let value = write.value().map(|(value, ..)| value);
    KeyWrite { key, value, expires_at_ms, value_type: value_type.to_byte().into() }
}

pub(crate) fn conflict() -> Reply {
    ErrorKind::Conflict.reply("")
}

pub(crate) fn is_conflict(reply: &Reply) -> bool {
    reply.error_kind() == Some(ErrorKind::Conflict)
}

pub(crate) fn encode_reply(message: &impl prost::Message) -> Reply {
    Reply::Bulk(message.encode_to_vec().into())
}

pub(crate) fn decode_reply<T: prost::Message + Default>(reply: Reply) -> Result<T, RequestError> {
    match reply.into_result()? {
        Reply::Bulk(bytes) if let Ok(message) = T::decode(bytes.clone()) => Ok(message),
        _ => Err(ErrorKind::InvalidPeerReply.error("an invalid reply to a step of a transaction")),
    }
}
