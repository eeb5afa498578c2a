//! The frame that carries subscriptions, publications and changes of keys. It is never repeated.
//! See docs/internals/pubsub.md.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use super::{PeerError, encode_body};

pub mod traffic;
pub mod waits;

pub(super) const KIND: u8 = 30;

/// One frame of the stream from a node to a peer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Frame {
    /// Identifies the sender's process.
    #[prost(fixed64, tag = "1")]
    pub run_id: u64,
    /// Counts the frames of that process to this receiver.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
    /// Counts the changes of the sender's subscriptions.
    #[prost(uint64, tag = "3")]
    pub table_version: u64,
    /// Asks for an `Ack`. It is the time on the sender's monotonic clock, in microseconds.
    #[prost(uint64, optional, tag = "4")]
    pub ping_us: Option<u64>,
    /// Answers a frame that had `ping_us`.
    #[prost(message, optional, tag = "5")]
    pub ack: Option<Ack>,
    /// The subscriptions that `table_version` has changed.
    #[prost(message, repeated, tag = "6")]
    pub subscriptions: Vec<Subscription>,
    /// `subscriptions` has all of the sender's subscriptions instead.
    #[prost(bool, tag = "7")]
    pub is_whole_table: bool,
    /// A message for the receiver's subscribers.
    #[prost(message, optional, tag = "8")]
    pub publication: Option<Publication>,
    /// The number of the keyspace of `changes`.
    #[prost(uint32, tag = "9")]
    pub keyspace: u32,
    /// Changes that the sender has applied as a leader or a primary.
    #[prost(message, repeated, tag = "10")]
    pub changes: Vec<Change>,
    #[prost(message, optional, tag = "11")]
    pub wait: Option<waits::Wait>,
    /// Counts the frames with `is_table_part`, including this one.
    #[prost(uint64, tag = "12")]
    pub part_count: u64,
    /// `subscriptions` continues the whole table.
    #[prost(bool, tag = "13")]
    pub is_table_part: bool,
    /// More parts will follow.
    #[prost(bool, tag = "14")]
    pub is_table_partial: bool,
    /// Counts the earlier frames with publications, and with events, whether they could be sent or not.
    #[prost(uint64, tag = "15")]
    pub publication_count: u64,
    /// See `publication_count`.
    #[prost(uint64, tag = "16")]
    pub event_count: u64,
    /// The time since the last of those publications.
    #[prost(uint64, optional, tag = "17")]
    pub published_ago_us: Option<u64>,
    #[prost(message, optional, tag = "18")]
    pub position: Option<Position>,
    #[prost(message, optional, tag = "19")]
    pub order_query: Option<OrderQuery>,
    /// The id of a query whose transactions have published.
    #[prost(fixed64, optional, tag = "20")]
    pub order_reply: Option<u64>,
    /// The time since the sender has published a message for which it knew no subscriber on the receiver.
    #[prost(uint64, optional, tag = "21")]
    pub skipped_ago_us: Option<u64>,
    #[prost(message, optional, tag = "22")]
    pub monitored: Option<traffic::MonitoredCommand>,
    #[prost(message, optional, tag = "23")]
    pub hot_key_query: Option<traffic::HotKeyQuery>,
    #[prost(message, optional, tag = "24")]
    pub hot_key_reply: Option<traffic::HotKeyReply>,
}

/// Where a frame's expiries lie in the history of their shard: log indexes, or expiry times in a cache.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Position {
    /// The keyspace id and the shard.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    #[prost(uint64, tag = "2")]
    pub after: u64,
    #[prost(uint64, tag = "3")]
    pub upto: u64,
}

/// Asks for a reply once the receiver's earlier transactions on these keys have published.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OrderQuery {
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    #[prost(uint32, tag = "2")]
    pub keyspace: u32,
    /// Sorted hashes. Scripts without keys are ordered among themselves.
    #[prost(fixed64, repeated, tag = "3")]
    pub keys: Vec<u64>,
    #[prost(uint64, tag = "4")]
    pub time_us: u64,
}

/// What a node knows of the sender of a ping.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Ack {
    /// The ping's `run_id`.
    #[prost(fixed64, tag = "1")]
    pub run_id: u64,
    /// The ping's `ping_us`.
    #[prost(uint64, tag = "2")]
    pub ping_us: u64,
    /// The version of its subscriptions. `None` asks for all of them.
    #[prost(uint64, optional, tag = "3")]
    pub table_version: Option<u64>,
    /// The ping's `sequence`.
    #[prost(uint64, tag = "4")]
    pub sequence: u64,
}

/// What a client can subscribe to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// A channel of `PUBLISH`.
    Channel = 0,
    /// The channels of `PUBLISH` that match a pattern.
    Pattern = 1,
    /// A channel of `SPUBLISH`.
    Sharded = 2,
    /// The changes of all keys. The name is empty.
    Changes = 3,
    /// The commands of all clients, for `MONITOR`. The name is empty.
    Commands = 5,
    /// The hash slots whose changes the sender does not need. The name has a bit for each slot, and replaces the
    /// previous one.
    QuietSlots = 6,
}

/// The subscribers of one name on the sender.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscription {
    /// What the name stands for.
    #[prost(enumeration = "Kind", tag = "1")]
    pub kind: i32,
    /// The channel or the pattern.
    #[prost(bytes = "bytes", tag = "2")]
    pub name: Bytes,
    /// The number of subscribers, which may be 0.
    #[prost(uint64, tag = "3")]
    pub count: u64,
}

/// A published message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Publication {
    /// `Channel` or `Sharded`.
    #[prost(enumeration = "Kind", tag = "1")]
    pub kind: i32,
    /// The channel.
    #[prost(bytes = "bytes", tag = "2")]
    pub channel: Bytes,
    /// The message.
    #[prost(bytes = "bytes", tag = "3")]
    pub message: Bytes,
}

/// A change of a key.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Change {
    /// `None` if any key of the keyspace may have changed.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub key: Option<Bytes>,
    /// The event's letter in `notify-keyspace-events`, followed by its name. Empty if it is unknown.
    /// Without a key, it is empty unless notifications may have been lost.
    #[prost(bytes = "bytes", tag = "2")]
    pub event: Bytes,
    /// Identifies the writer if it tracks keys with `NOLOOP`, and is 0 otherwise.
    #[prost(fixed64, tag = "3")]
    pub origin: u64,
}

impl Frame {
    /// Appends the frame to `target`.
    ///
    /// # Errors
    ///
    /// `PeerError::Size` if the frame is too large. Nothing is appended in that case.
    pub fn encode(&self, target: &mut BytesMut) -> Result<(), PeerError> {
        encode_body(KIND, self, target)
    }
}

impl Subscription {
    /// Copies the name.
    pub fn new(kind: Kind, name: &[u8], count: u64) -> Subscription {
        Subscription { kind: kind.into(), name: Bytes::copy_from_slice(name), count }
    }
}

impl Publication {
    /// Copies the channel and the message.
    pub fn new(kind: Kind, channel: &[u8], message: &[u8]) -> Publication {
        let [channel, message] = [channel, message].map(Bytes::copy_from_slice);
        Publication { kind: kind.into(), channel, message }
    }
}

impl Change {
    /// Copies the key.
    pub fn new(key: &[u8], event: &'static str) -> Change {
        Change { key: Some(Bytes::copy_from_slice(key)), event: event.into(), origin: 0 }
    }

    /// Says that any key of the keyspace may have changed.
    pub fn of_all_keys() -> Change {
        Change::default()
    }

    /// Like `of_all_keys`, for changes whose notifications will not be sent.
    pub fn of_lost_events() -> Change {
        Change { event: "lost".into(), ..Change::default() }
    }

    /// Like `of_all_keys`, for the start of a leader's term.
    pub fn of_new_leader() -> Change {
        Change { event: "leader".into(), ..Change::default() }
    }
}
