//! The frames in which members tell each other their state. None is acknowledged or repeated, because
//! the next one replaces it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};
use prost::Message as _;

use super::{PeerError, encode_body};

const READINESS: u8 = 26;
const PROGRESS: u8 = 27;
const GOSSIP: u8 = 28;
const REPORTS: u8 = 31;
const SUMMARY: u8 = 32;
const BUSY: u8 = 33;

pub(super) const KINDS: [u8; 6] = [READINESS, PROGRESS, GOSSIP, REPORTS, SUMMARY, BUSY];

/// A message about the state of the members.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    /// From each member to the leader of the placement group.
    Readiness(Readiness),
    /// From the leader of the placement group to each member.
    Progress(Progress),
    /// A packet of the failure detector, which defines its encoding.
    Gossip(Bytes),
    /// A packet of the gossip that spreads the members' reports, which defines its encoding.
    Reports(Bytes),
    /// The summary of the sender's load. An empty one requests the receiver's.
    Summary(Bytes),
    /// The sender has been computing for this many more microseconds, and could send nothing else.
    Busy(u64),
}

/// Whether the rebalancer may give the sender more work, and what its clients do.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Readiness {
    /// The sender has no space for more replicas.
    #[prost(bool, tag = "1")]
    pub is_full: bool,
    /// The sender is starting or stopping, or has a fault.
    #[prost(bool, tag = "2")]
    pub is_impaired: bool,
    /// The sender has no link to a member that is alive.
    #[prost(bool, tag = "3")]
    pub lacks_link: bool,
    /// The keyspaces that have a home, unless all of their figures are zero.
    #[prost(message, repeated, tag = "4")]
    pub loads: Vec<KeyspaceLoad>,
    /// A client of the sender subscribes to keyspace notifications.
    #[prost(bool, tag = "5")]
    pub has_event_subscribers: bool,
    /// The ids of the caches of which the sender evicts keys, or soon would.
    #[prost(uint32, repeated, tag = "6")]
    pub nearly_full_caches: Vec<u32>,
    /// The sender's caches leave no room for another copy.
    #[prost(bool, tag = "7")]
    pub lacks_memory: bool,
}

/// What the sender knows about one keyspace.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct KeyspaceLoad {
    /// The id of the keyspace.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The requests of the sender's clients in the last second.
    #[prost(uint32, tag = "2")]
    pub requests_per_s: u32,
    /// The sender's copy of a cache would take long to move.
    #[prost(bool, tag = "3")]
    pub is_large: bool,
}

/// The work that the rebalancer has left.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Progress {
    /// The epoch of the map that the figures describe.
    #[prost(uint64, tag = "1")]
    pub map_epoch: u64,
    /// The number of shards that are moving.
    #[prost(uint64, tag = "2")]
    pub moving: u64,
    /// The number of shards that will move or get another leader.
    #[prost(uint64, tag = "3")]
    pub pending: u64,
    /// The number of shards that should move and cannot.
    #[prost(uint64, tag = "4")]
    pub blocked: u64,
    /// The name of the rebalancer's state.
    #[prost(string, tag = "5")]
    pub state: String,
    /// What the rebalancer does or waits for.
    #[prost(string, tag = "6")]
    pub message: String,
    /// By keyspace id, why a cache does not get the shards that it could use.
    #[prost(btree_map = "uint32, string", tag = "7")]
    pub unsplit: BTreeMap<u32, String>,
}

impl Message {
    /// Appends the message to `target` as one frame.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if the message is too large for a frame. Nothing is appended in that case.
    pub fn encode(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        match self {
            Message::Readiness(body) => encode_body(READINESS, body, target),
            Message::Progress(body) => encode_body(PROGRESS, body, target),
            Message::Gossip(body) => encode_body(GOSSIP, body, target),
            Message::Reports(body) => encode_body(REPORTS, body, target),
            Message::Summary(body) => encode_body(SUMMARY, body, target),
            Message::Busy(body) => encode_body(BUSY, body, target),
        }
    }

    pub(super) fn kind(&self) -> u8 {
        match self {
            Message::Readiness(_) => READINESS,
            Message::Progress(_) => PROGRESS,
            Message::Gossip(_) => GOSSIP,
            Message::Reports(_) => REPORTS,
            Message::Summary(_) => SUMMARY,
            Message::Busy(_) => BUSY,
        }
    }

    pub(super) fn decode(kind: u8, body: Bytes) -> Result<Message, PeerError> {
        match kind {
            READINESS => Readiness::decode(body).map(Message::Readiness),
            GOSSIP => Bytes::decode(body).map(Message::Gossip),
            REPORTS => Bytes::decode(body).map(Message::Reports),
            SUMMARY => Bytes::decode(body).map(Message::Summary),
            BUSY => u64::decode(body).map(Message::Busy),
            _ => Progress::decode(body).map(Message::Progress),
        }
        .map_err(|source| PeerError::Body { kind, source })
    }
}
