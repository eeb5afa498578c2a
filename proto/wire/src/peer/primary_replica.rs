//! The frames of primary-replica replication. `evenkeel_core::primary_replica` explains the fields
//! of `Heartbeat`, `Batch` and `Ack`.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use prost::Message as _;

pub use self::builder::{EncodedWork, FrameBuilder};
pub use self::entry::{Entries, Entry, MalformedEntry};
pub use self::table_change::TableChange;
use super::messages::Watch;
use super::{PeerError, encode_body};

mod builder;
mod entry;
mod reader;
mod table_change;
#[cfg(test)]
mod tests;

const HEARTBEAT: u8 = 15;
const BATCH: u8 = 16;
const ACK: u8 = 17;
const REQUESTS: u8 = 18;
const RESPONSES: u8 = 19;
const PROPOSAL: u8 = 23;
const VALUE_SIZE: u8 = 24;
const RELAYED: u8 = 25;
const MISSING_TABLES: u8 = 34;

pub(super) const KINDS: [u8; 9] =
    [HEARTBEAT, BATCH, ACK, REQUESTS, RESPONSES, PROPOSAL, VALUE_SIZE, RELAYED, MISSING_TABLES];

/// A message of primary-replica replication.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    /// Requests and grants a lease.
    Heartbeat(Heartbeat),
    /// Writes from a primary to a replica.
    Batch(Batch),
    /// The reply to a `Batch`.
    Ack(Ack),
    /// Client commands that are forwarded to their primary.
    Requests(Requests),
    /// The results of forwarded commands.
    Responses(Responses),
    /// An encoded change of primaries, which the receiver proposes for a sender that may not reach
    /// the placement group's leader.
    Proposal(Bytes),
    /// No value in the sender's primary-replica keyspaces has more bytes.
    ValueSize(u32),
    /// A frame between two nodes whose link is broken.
    Relayed(Relayed),
    /// A replica asks for chunk tables.
    MissingTables(MissingTables),
}

/// A replica asks for copies of the chunk tables that a batch has changed and that it lacks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct MissingTables {
    #[prost(uint32, tag = "1")]
    pub keyspace: u32,
    #[prost(fixed64, repeated, tag = "2")]
    pub ids: Vec<u64>,
    /// The replica wants no table that takes more memory.
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
}

/// A frame that a third node passes on unchanged: `Requests`, `Responses`, or one of a replication stream.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Relayed {
    /// The node that wrote the frame.
    #[prost(fixed64, tag = "1")]
    pub from: u64,
    /// The node that the frame is for.
    #[prost(fixed64, tag = "2")]
    pub to: u64,
    #[prost(uint32, tag = "3")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "4")]
    body: Bytes,
}

impl Relayed {
    /// Returns the frame's message, or `None` if it is malformed.
    pub fn into_message(self) -> Option<Message> {
        Message::decode(self.kind.try_into().ok()?, self.body).ok()
    }
}

/// Requests and grants a lease, and reports the sender's state.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Heartbeat {
    /// The sender's run id.
    #[prost(fixed64, tag = "1")]
    pub run_id: u64,
    /// The sender's monotonic clock, in microseconds.
    #[prost(uint64, tag = "2")]
    pub sent_us: u64,
    /// The `run_id` of the receiver's latest heartbeat that got a lease, or 0 for none.
    #[prost(fixed64, tag = "3")]
    pub granted_run_id: u64,
    /// The `sent_us` of that heartbeat.
    #[prost(uint64, tag = "4")]
    pub granted_sent_us: u64,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "5")]
    pub map_epoch: u64,
    /// No node with a map older than this epoch has a lease from the sender.
    #[prost(uint64, tag = "6")]
    pub fence: u64,
    /// The sender has a lease from a majority.
    #[prost(bool, tag = "7")]
    pub has_lease: bool,
    /// The sender is shutting down.
    #[prost(bool, tag = "8")]
    pub is_stopping: bool,
    /// The nodes that the sender suspects to have failed.
    #[prost(fixed64, repeated, tag = "9")]
    pub suspects: Vec<u64>,
    /// The number of `FLUSHALL` commands that the sender has applied to its local keyspaces.
    #[prost(uint64, tag = "10")]
    pub flush_count: u64,
}

/// The next entries of the replication stream between two processes.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The sender's run id.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// The receiver's run id.
    #[prost(fixed64, tag = "2")]
    pub receiver: u64,
    /// The round of the previous batch, or 0 at the start of a stream.
    #[prost(uint64, tag = "3")]
    pub previous: u64,
    /// The round of this batch.
    #[prost(uint64, tag = "4")]
    pub round: u64,
    /// The encoded entries. See `Entry`.
    #[prost(bytes = "bytes", tag = "5")]
    pub entries: Bytes,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "6")]
    pub map_epoch: u64,
}

/// The reply to a `Batch`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ack {
    /// `Batch::sender`.
    #[prost(fixed64, tag = "1")]
    pub sender: u64,
    /// `Batch::round`.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// The epoch of the replica's placement map.
    #[prost(uint64, tag = "3")]
    pub map_epoch: u64,
    /// The batch was not applied, because an earlier one is missing.
    #[prost(bool, tag = "4")]
    pub is_gap: bool,
}

/// Requests for shards of which the receiver is the primary.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Requests {
    /// The sender's run id.
    #[prost(fixed64, tag = "1")]
    pub run_id: u64,
    /// The requests, in the order of their ids.
    #[prost(message, repeated, tag = "2")]
    pub requests: Vec<Request>,
    /// The sender may repeat its writes, unless their ids are below this.
    #[prost(uint64, optional, tag = "3")]
    pub settled_below: Option<u64>,
}

/// A command, a transaction or a `WATCH` for one shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// Increases with every request of a process. The receiver ignores an id that does not.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The keyspace id.
    #[prost(uint32, tag = "2")]
    pub keyspace: u32,
    /// The shard number.
    #[prost(uint32, tag = "3")]
    pub shard: u32,
    /// The shard's epoch. The receiver refuses the request at any other.
    #[prost(uint64, tag = "4")]
    pub epoch: u64,
    /// The arguments of a command, which may be `WATCH`. Empty for a transaction.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub arguments: Vec<Bytes>,
    /// The commands of a transaction.
    #[prost(message, repeated, tag = "6")]
    pub commands: Vec<QueuedCommand>,
    /// The watched keys of a transaction.
    #[prost(message, repeated, tag = "7")]
    pub watches: Vec<Watch>,
}

/// One command of a transaction.
#[derive(Clone, PartialEq, prost::Message)]
pub struct QueuedCommand {
    /// The arguments, starting with the command name.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub arguments: Vec<Bytes>,
}

/// The results of requests, in any order.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Responses {
    /// `Requests::run_id`.
    #[prost(fixed64, tag = "1")]
    pub run_id: u64,
    /// The epoch of the primary's placement map.
    #[prost(uint64, tag = "2")]
    pub map_epoch: u64,
    /// The results.
    #[prost(message, repeated, tag = "3")]
    pub responses: Vec<Response>,
}

/// The result of a `Request`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    /// `Request::id`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The reply in RESP3. Empty if the request was refused, and may be sent again. `?` if a write was
    /// executed but not committed.
    #[prost(bytes = "bytes", tag = "2")]
    pub reply: Bytes,
}

impl Message {
    /// Appends the message to `target` as one frame.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if the message is too large for a frame. Nothing is appended in that case.
    pub fn encode(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        match self {
            Message::Heartbeat(body) => encode_body(self.kind(), body, target),
            Message::Batch(body) => encode_body(self.kind(), body, target),
            Message::Ack(body) => encode_body(self.kind(), body, target),
            Message::Requests(body) => encode_body(self.kind(), body, target),
            Message::Responses(body) => encode_body(self.kind(), body, target),
            Message::Proposal(body) => encode_body(self.kind(), body, target),
            Message::Relayed(body) => encode_body(self.kind(), body, target),
            Message::ValueSize(body) => encode_body(self.kind(), body, target),
            Message::MissingTables(body) => encode_body(self.kind(), body, target),
        }
    }

    /// Wraps a frame of a replication stream, so that a third node can pass it on.
    ///
    /// # Panics
    ///
    /// For any other frame.
    #[must_use]
    pub fn to_relayed(&self, from: u64, to: u64) -> Message {
        let body = match self {
            Message::Batch(batch) => batch.encode_to_vec(),
            Message::Ack(ack) => ack.encode_to_vec(),
            Message::MissingTables(missing) => missing.encode_to_vec(),
            _ => panic!("only the frames of a stream are relayed in this way"),
        };
        Message::Relayed(Relayed { from, to, kind: self.kind().into(), body: body.into() })
    }

    pub(super) fn kind(&self) -> u8 {
        match self {
            Message::Heartbeat(_) => HEARTBEAT,
            Message::Batch(_) => BATCH,
            Message::Ack(_) => ACK,
            Message::Requests(_) => REQUESTS,
            Message::Responses(_) => RESPONSES,
            Message::Proposal(_) => PROPOSAL,
            Message::ValueSize(_) => VALUE_SIZE,
            Message::Relayed(_) => RELAYED,
            Message::MissingTables(_) => MISSING_TABLES,
        }
    }

    pub(super) fn decode(kind: u8, body: Bytes) -> Result<Message, PeerError> {
        match kind {
            HEARTBEAT => Heartbeat::decode(body).map(Message::Heartbeat),
            BATCH => Batch::decode(body).map(Message::Batch),
            ACK => Ack::decode(body).map(Message::Ack),
            REQUESTS => reader::requests(&body)
                .map_or_else(|| Requests::decode(body), Ok)
                .map(Message::Requests),
            RESPONSES => reader::responses(&body)
                .map_or_else(|| Responses::decode(body), Ok)
                .map(Message::Responses),
            PROPOSAL => Bytes::decode(body).map(Message::Proposal),
            VALUE_SIZE => u32::decode(body).map(Message::ValueSize),
            RELAYED => Relayed::decode(body).map(Message::Relayed),
            MISSING_TABLES => MissingTables::decode(body).map(Message::MissingTables),
            found => return Err(PeerError::Kind { found }),
        }
        .map_err(|source| PeerError::Body { kind, source })
    }
}
