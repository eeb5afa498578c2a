//! Framing of the messages between nodes. The frame header detects corruption, other protocols and
//! newer protocol versions.
//!
//! ```text
//! offset  size  field
//!      0     2  magic            0x4B45, "EK"
//!      2     1  version          1
//!      3     1  kind             the message type, see `Message`
//!      4     4  body_size        bytes, 0..=FRAME_BODY_SIZE_MAX
//!      8     4  body_checksum    CRC-32 (IEEE) of the body
//!     12     4  header_checksum  CRC-32 (IEEE) of bytes 0 to 11
//!     16     …  body             a protobuf message
//! ```
//!
//! Integers are little-endian. The header has its own checksum, so that the receiver can trust
//! `body_size` before it waits for the body. Every error is fatal for the connection, because the
//! start of the next frame cannot be found after an invalid one.

use alloc::boxed::Box;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;

use crate::limits::FRAME_BODY_SIZE_MAX;

pub mod consensus;
pub mod membership;
pub mod messages;
pub mod multi_master;
pub mod primary_replica;
pub mod pubsub;
pub mod raft;
pub mod relay;

use consensus::ConsensusBatch;
use messages::{
    Forward, ForwardReply, Hello, Join, JoinReply, MapReply, MapRequest, SnapshotAck,
    SnapshotBegin, SnapshotChunk, SnapshotEnd, StatusReply, StatusRequest,
};

/// Size of the frame header, in bytes.
pub const HEADER_SIZE: usize = 16;

/// The protocol version that this release writes.
pub const VERSION: u8 = 1;

const MAGIC: u16 = 0x4B45;
/// The frame kind of `Message::Consensus`.
const CONSENSUS: u8 = 2;

/// A message between two nodes.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    /// The handshake. Both sides send it first on every connection.
    Hello(Hello),
    /// A batch of consensus messages.
    Consensus(ConsensusBatch),
    /// A request forwarded to the shard's leader. Boxed because it is much larger than the other
    /// variants.
    Forward(Box<Forward>),
    /// The result of a `Forward`.
    ForwardReply(ForwardReply),
    /// Starts the transfer of a shard snapshot.
    SnapshotBegin(SnapshotBegin),
    /// One chunk of a snapshot.
    SnapshotChunk(SnapshotChunk),
    /// Ends a snapshot transfer.
    SnapshotEnd(SnapshotEnd),
    /// Reports the receiver's progress in a snapshot transfer.
    SnapshotAck(SnapshotAck),
    /// Requests the receiver's placement map.
    MapRequest(MapRequest),
    /// The reply to a `MapRequest`.
    MapReply(MapReply),
    /// Requests to join the cluster.
    Join(Join),
    /// Accepts or rejects a `Join`.
    JoinReply(JoinReply),
    /// Requests the status of the receiver's replicas.
    StatusRequest(StatusRequest),
    /// The reply to a `StatusRequest`.
    StatusReply(StatusReply),
}

/// Any frame that this release knows.
#[derive(Debug, Clone, PartialEq)]
pub enum AnyMessage {
    /// A frame that every release knows.
    Base(Message),
    /// A frame of primary-replica replication.
    PrimaryReplica(primary_replica::Message),
    /// A frame of multi-master replication.
    MultiMaster(multi_master::Message),
    /// A frame about the state of the members.
    Membership(membership::Message),
    /// Consensus messages with Raft terms.
    Raft(raft::RaftBatch),
    /// Subscriptions, a publication or changes of keys.
    PubSub(Box<pubsub::Frame>),
    /// The first frame of a relayed connection.
    Relay(Box<relay::Relay>),
}

/// A frame could not be encoded or decoded. After a decoding error, the caller should log the error
/// and close the connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The remote side uses a different protocol.
    #[error("not an Evenkeel peer: frame magic is {found:#06x}, expected {MAGIC:#06x}")]
    Magic {
        /// The first two bytes.
        found: u16,
    },
    /// The peer runs a newer release. Upgrade this node.
    #[error("the peer uses protocol version {found}, but this node supports up to {VERSION}")]
    Version {
        /// The peer's protocol version.
        found: u8,
    },
    /// The body of an outgoing or incoming frame exceeds `FRAME_BODY_SIZE_MAX`.
    #[error("the frame's body is {size} bytes, at most {FRAME_BODY_SIZE_MAX} are allowed")]
    Size {
        /// Size of the body in bytes.
        size: u64,
    },
    /// The frame was corrupted in transit.
    #[error("the frame's {part} checksum does not match")]
    Checksum {
        /// `header` or `body`.
        part: &'static str,
    },
    /// The frame kind is unknown to this release.
    #[error("unknown frame kind {found}")]
    Kind {
        /// The kind in the header.
        found: u8,
    },
    /// The checksums match, but the body is not a valid message of its kind.
    #[error("the frame's body, of kind {kind}, is malformed")]
    Body {
        /// The kind in the header.
        kind: u8,
        /// The protobuf error.
        source: prost::DecodeError,
    },
}

/// Appends `message` to `target` as one frame.
///
/// # Errors
///
/// `PeerError::Size` if the message is too large for a frame. Nothing is appended in that case.
pub fn encode(message: &Message, target: &mut BytesMut) -> Result<(), PeerError> {
    match message {
        Message::Hello(body) => encode_body(1, body, target),
        Message::Consensus(body) => encode_body(CONSENSUS, body, target),
        Message::Forward(body) => encode_body(3, body, target),
        Message::ForwardReply(body) => encode_body(4, body, target),
        Message::SnapshotBegin(body) => encode_body(5, body, target),
        Message::SnapshotChunk(body) => encode_body(6, body, target),
        Message::SnapshotEnd(body) => encode_body(7, body, target),
        Message::SnapshotAck(body) => encode_body(8, body, target),
        Message::MapRequest(body) => encode_body(9, body, target),
        Message::MapReply(body) => encode_body(10, body, target),
        Message::Join(body) => encode_body(11, body, target),
        Message::JoinReply(body) => encode_body(12, body, target),
        Message::StatusRequest(body) => encode_body(13, body, target),
        Message::StatusReply(body) => encode_body(14, body, target),
    }
}

/// Decodes the first frame in `source` and removes it. If the frame is incomplete, returns `None`
/// and, once the header is known, reserves capacity for the rest.
///
/// Byte fields are zero-copy views of the frame, so holding one of them keeps the whole frame in
/// memory. Replication log entries are copied instead, because they are long-lived.
///
/// # Errors
///
/// See `PeerError`. Reading more bytes does not resolve any of these errors.
pub fn decode(source: &mut BytesMut) -> Result<Option<Message>, PeerError> {
    match decode_any(source)? {
        None => Ok(None),
        Some(AnyMessage::Raft(_)) => Err(PeerError::Kind { found: raft::KIND }),
        Some(AnyMessage::PubSub(_)) => Err(PeerError::Kind { found: pubsub::KIND }),
        Some(AnyMessage::Relay(_)) => Err(PeerError::Kind { found: relay::KIND }),
        Some(AnyMessage::Base(message)) => Ok(Some(message)),
        Some(AnyMessage::Membership(message)) => Err(PeerError::Kind { found: message.kind() }),
        Some(AnyMessage::MultiMaster(message)) => Err(PeerError::Kind { found: message.kind() }),
        Some(AnyMessage::PrimaryReplica(message)) => Err(PeerError::Kind { found: message.kind() }),
    }
}

/// Like `decode`, but also accepts the frame kinds that `Message` does not have.
///
/// # Errors
///
/// See `decode`.
pub fn decode_any(source: &mut BytesMut) -> Result<Option<AnyMessage>, PeerError> {
    let Some(header) = source.first_chunk::<HEADER_SIZE>() else {
        return check_magic(source).map(|()| None);
    };
    let (kind, body_size, body_checksum) = check_header(header)?;
    let size = HEADER_SIZE + body_size;
    if source.len() < size {
        source.reserve(size - source.len());
        return Ok(None);
    }
    let body = &source[HEADER_SIZE..size];
    if crc32fast::hash(body) != body_checksum {
        return Err(PeerError::Checksum { part: "body" });
    }
    if kind == CONSENSUS || kind == raft::KIND {
        let batch = match kind {
            CONSENSUS => ConsensusBatch::decode(body).map(Message::Consensus).map(AnyMessage::Base),
            _ => raft::RaftBatch::decode(body).map(AnyMessage::Raft),
        };
        source.advance(size);
        return batch.map(Some).map_err(|source| PeerError::Body { kind, source });
    }
    source.advance(HEADER_SIZE);
    let body = source.split_to(body_size).freeze();
    Ok(Some(match primary_replica::KINDS.contains(&kind) {
        true => AnyMessage::PrimaryReplica(primary_replica::Message::decode(kind, body)?),
        false if multi_master::KINDS.contains(&kind) => {
            AnyMessage::MultiMaster(multi_master::Message::decode(kind, body)?)
        }
        false if membership::KINDS.contains(&kind) => {
            AnyMessage::Membership(membership::Message::decode(kind, body)?)
        }
        false if kind == pubsub::KIND => AnyMessage::PubSub(
            Box::decode(body).map_err(|source| PeerError::Body { kind, source })?,
        ),
        false if kind == relay::KIND => {
            AnyMessage::Relay(Box::decode(body).map_err(|source| PeerError::Body { kind, source })?)
        }
        false => AnyMessage::Base(decode_body(kind, body)?),
    }))
}

fn encode_body<M: prost::Message>(
    kind: u8,
    body: &M,
    target: &mut BytesMut,
) -> Result<(), PeerError> {
    encode_frame(kind, body.encoded_len(), |target| body.encode_raw(target), target)
}

fn encode_frame(
    kind: u8,
    body_size: usize,
    write_body: impl FnOnce(&mut BytesMut),
    target: &mut BytesMut,
) -> Result<(), PeerError> {
    if FRAME_BODY_SIZE_MAX < body_size {
        return Err(PeerError::Size { size: body_size as u64 });
    }
    let start = target.len();
    target.reserve(HEADER_SIZE + body_size);
    target.put_bytes(0, HEADER_SIZE);
    write_body(target);
    let (header, written) = target[start..].split_at_mut(HEADER_SIZE);
    assert_eq!(written.len(), body_size, "prost writes exactly `encoded_len` bytes");
    header[0..2].copy_from_slice(&MAGIC.to_le_bytes());
    header[2] = VERSION;
    header[3] = kind;
    header[4..8].copy_from_slice(&(body_size as u32).to_le_bytes());
    header[8..12].copy_from_slice(&crc32fast::hash(written).to_le_bytes());
    let header_checksum = crc32fast::hash(&header[..12]);
    header[12..16].copy_from_slice(&header_checksum.to_le_bytes());
    Ok(())
}

fn decode_body(kind: u8, body: Bytes) -> Result<Message, PeerError> {
    match kind {
        1 => Hello::decode(body).map(Message::Hello),
        3 => Box::decode(body).map(Message::Forward),
        4 => ForwardReply::decode(body).map(Message::ForwardReply),
        5 => SnapshotBegin::decode(body).map(Message::SnapshotBegin),
        6 => SnapshotChunk::decode(body).map(Message::SnapshotChunk),
        7 => SnapshotEnd::decode(body).map(Message::SnapshotEnd),
        8 => SnapshotAck::decode(body).map(Message::SnapshotAck),
        9 => MapRequest::decode(body).map(Message::MapRequest),
        10 => MapReply::decode(body).map(Message::MapReply),
        11 => Join::decode(body).map(Message::Join),
        12 => JoinReply::decode(body).map(Message::JoinReply),
        13 => StatusRequest::decode(body).map(Message::StatusRequest),
        14 => StatusReply::decode(body).map(Message::StatusReply),
        found => return Err(PeerError::Kind { found }),
    }
    .map_err(|source| PeerError::Body { kind, source })
}

/// Checks the magic as soon as two bytes have arrived, so that a client of another protocol, such
/// as HTTP, is rejected without waiting for a full header.
fn check_magic(start: &[u8]) -> Result<(), PeerError> {
    let Some(&magic) = start.first_chunk::<2>() else { return Ok(()) };
    let found = u16::from_le_bytes(magic);
    if found == MAGIC { Ok(()) } else { Err(PeerError::Magic { found }) }
}

fn check_header(header: &[u8; HEADER_SIZE]) -> Result<(u8, usize, u32), PeerError> {
    check_magic(header)?;
    if crc32fast::hash(&header[..12]) != u32::from_le_bytes(field(header, 12)) {
        return Err(PeerError::Checksum { part: "header" });
    }
    let [version, kind] = field(header, 2);
    if VERSION < version {
        return Err(PeerError::Version { found: version });
    }
    let body_size = u32::from_le_bytes(field(header, 4));
    if FRAME_BODY_SIZE_MAX < body_size as usize {
        return Err(PeerError::Size { size: u64::from(body_size) });
    }
    Ok((kind, body_size as usize, u32::from_le_bytes(field(header, 8))))
}

fn field<const N: usize>(header: &[u8; HEADER_SIZE], offset: usize) -> [u8; N] {
    *header[offset..].first_chunk().expect("every field ends within the header")
}

#[cfg(test)]
mod tests;
