//! The frames of multi-master replication. Version sets and version vectors are in the encoding of
//! `evenkeel_engine::version`.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use prost::Message as _;

pub use self::typed::{Batch, Command, Evaluate, Evaluated, TypedOperation, TypedRequest};
use super::{PeerError, encode_body};

mod typed;

const REQUEST: u8 = 20;
const RESPONSE: u8 = 21;
const TYPED_REQUEST: u8 = 35;

pub(super) const KINDS: [u8; 3] = [REQUEST, RESPONSE, TYPED_REQUEST];

/// A message of multi-master replication.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    /// A request to a replica.
    Request(Request),
    /// Its result.
    Response(Response),
    /// A request on a counter or a collection, or a batch.
    TypedRequest(Box<TypedRequest>),
}

/// A request to a replica of a shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// Repeated in the response.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "2")]
    pub map_epoch: u64,
    /// The keyspace's id.
    #[prost(uint32, tag = "3")]
    pub keyspace: u32,
    /// The shard's number.
    #[prost(uint32, tag = "4")]
    pub shard: u32,
    /// The shard's generation in the sender's map. A replica with another refuses the request.
    #[prost(uint64, tag = "5")]
    pub generation: u64,
    /// The request is at the level `one`. A replica that has restarted with an older map serves it,
    /// although it has stored a later generation.
    #[prost(bool, tag = "13")]
    pub is_unfenced: bool,
    /// What to do.
    #[prost(oneof = "Operation", tags = "6, 7, 8, 9, 10, 11, 12")]
    pub operation: Option<Operation>,
}

/// What a replica is asked to do.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    /// Return the versions of this key. Those of a large collection are abridged.
    #[prost(bytes, tag = "6")]
    Read(Bytes),
    /// Store a new version, and return the key's versions.
    #[prost(message, tag = "7")]
    Write(Write),
    /// Merge these versions.
    #[prost(message, tag = "8")]
    Merge(Merge),
    /// Return the versions of a range of keys, without values.
    #[prost(message, tag = "9")]
    List(List),
    /// Return nodes of the Merkle tree.
    #[prost(message, tag = "10")]
    Hashes(Hashes),
    /// Extend the replica's floor.
    #[prost(message, tag = "11")]
    Advance(Advance),
    /// Run anti-entropy with every other replica, and return the numbers of keys sent, keys received
    /// and bytes.
    #[prost(message, tag = "12")]
    Repair(()),
}

/// A new version of a key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Write {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value, or `None` for a delete.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
    /// Expiry time in Unix milliseconds, or 0 for none.
    #[prost(uint64, tag = "3")]
    pub expires_at_ms: u64,
    /// The version vector of the versions to replace, optionally followed by `RESTORE_FLAG` or 0, and that by
    /// the increments to remove.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
    /// Whether to replace all versions that the replica has, too.
    #[prost(bool, tag = "5")]
    pub replaces_all: bool,
    /// The version's timestamp must be later than this.
    #[prost(fixed64, tag = "6")]
    pub after: u64,
}

/// Versions to merge.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Merge {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Its version set, or a delta. A replica that lacks the writes before a delta fails with `CONFLICT`.
    #[prost(bytes = "bytes", tag = "2")]
    pub versions: Bytes,
    /// Whether to return the result if it has other siblings than `versions`.
    #[prost(bool, tag = "3")]
    pub returns_newer: bool,
}

/// A range of key positions. A position is the hash slot followed by 39 bits of the key's hash.
#[derive(Clone, PartialEq, prost::Message)]
pub struct List {
    /// The first position.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// The position after the last.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// The listing may end after this many keys.
    #[prost(uint32, tag = "3")]
    pub count: u32,
}

/// A range of hash slots.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Hashes {
    /// The first slot.
    #[prost(uint32, tag = "1")]
    pub start: u32,
    /// The slot after the last.
    #[prost(uint32, tag = "2")]
    pub end: u32,
    /// Number of slots for each hash.
    #[prost(uint32, tag = "3")]
    pub width: u32,
}

/// Versions that the receiver has now seen, for all keys of the shard.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Advance {
    /// Their version vector.
    #[prost(bytes = "bytes", tag = "1")]
    pub floor: Bytes,
    /// The receiver's actor during the exchange. If it has changed, the receiver has lost data.
    #[prost(fixed64, tag = "2")]
    pub actor: u64,
}

/// The result of a request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Response {
    /// `Request::id`.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "2")]
    pub map_epoch: u64,
    /// An error reply, or empty on success.
    #[prost(string, tag = "3")]
    pub error: String,
    /// The replica has lost data and has not been refilled yet.
    #[prost(bool, tag = "4")]
    pub is_incomplete: bool,
    /// The replica's actor when it began to serve the request.
    #[prost(fixed64, tag = "5")]
    pub actor: u64,
    /// The key's version set, or the replica's floor for `List` and `Hashes`.
    #[prost(bytes = "bytes", tag = "6")]
    pub versions: Bytes,
    /// The keys of a listing.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub keys: Vec<Bytes>,
    /// Their version sets, relative to the floor.
    #[prost(bytes = "bytes", repeated, tag = "8")]
    pub sets: Vec<Bytes>,
    /// The position at which the listing has ended.
    #[prost(uint64, tag = "9")]
    pub end: u64,
    /// The result of `Hashes` or `Repair`.
    #[prost(fixed64, repeated, tag = "10")]
    pub numbers: Vec<u64>,
}

impl Write {
    /// Exempts the write from the limits on one node's siblings.
    pub const RESTORE_FLAG: u8 = 1;
}

impl Request {
    /// Returns the size of the encoded message, in bytes.
    pub fn size(&self) -> usize {
        self.encoded_len()
    }
}

impl Response {
    /// Returns the size of the encoded message, in bytes.
    pub fn size(&self) -> usize {
        self.encoded_len()
    }
}

impl Message {
    /// Appends the message to `target` as one frame.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if the message is too large for a frame. Nothing is appended in that case.
    pub fn encode(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        match self {
            Message::Request(body) => encode_body(REQUEST, body, target),
            Message::Response(body) => encode_body(RESPONSE, body, target),
            Message::TypedRequest(body) => encode_body(TYPED_REQUEST, body, target),
        }
    }

    pub(super) fn kind(&self) -> u8 {
        match self {
            Message::Request(_) => REQUEST,
            Message::Response(_) => RESPONSE,
            Message::TypedRequest(_) => TYPED_REQUEST,
        }
    }

    pub(super) fn decode(kind: u8, body: Bytes) -> Result<Message, PeerError> {
        match kind {
            REQUEST => Request::decode(body).map(Message::Request),
            TYPED_REQUEST => Box::decode(body).map(Message::TypedRequest),
            _ => Response::decode(body).map(Message::Response),
        }
        .map_err(|source| PeerError::Body { kind, source })
    }
}
