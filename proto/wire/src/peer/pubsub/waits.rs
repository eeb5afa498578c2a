//! The messages between the node of a blocked client and the node that has the wait queues of its keys.
//! A key's *priority* is its position in the command.

use alloc::vec::Vec;

use bytes::Bytes;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Wait {
    /// Unique on the client's node.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// Counts the client's queries.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    #[prost(oneof = "Event", tags = "3, 4, 5, 6")]
    pub event: Option<Event>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Event {
    #[prost(message, tag = "3")]
    Query(Query),
    #[prost(message, tag = "4")]
    Leave(()),
    #[prost(message, tag = "5")]
    Status(Status),
    /// A key has been written. This precedes the reply to that write, and a `Status` may follow.
    #[prost(message, tag = "6")]
    Written(()),
}

/// Adds a client to the queues or keeps it there, and asks for a `Status` that is based on new reads.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Query {
    #[prost(uint32, tag = "1")]
    pub keyspace: u32,
    /// The type of the collections.
    #[prost(uint32, tag = "2")]
    pub value_type: u32,
    /// The consumer group.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub group: Option<Bytes>,
    /// The most elements that the client takes.
    #[prost(uint32, tag = "4")]
    pub count: u32,
    /// The time since the command arrived.
    #[prost(uint64, tag = "5")]
    pub waited_us: u64,
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub keys: Vec<Bytes>,
    #[prost(uint32, repeated, tag = "7")]
    pub priorities: Vec<u32>,
    /// The client keeps its grant for this key, and asks only about earlier ones. Any other grant ends.
    #[prost(uint32, optional, tag = "8")]
    pub kept: Option<u32>,
}

/// Each number is the priority of the first such key.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Status {
    /// All keys have been read since the query.
    #[prost(bool, tag = "1")]
    pub is_complete: bool,
    /// The client may pop from it.
    #[prost(uint32, optional, tag = "2")]
    pub granted: Option<u32>,
    /// Its elements are granted to others, who may have popped already.
    #[prost(uint32, optional, tag = "3")]
    pub contended: Option<u32>,
    /// It has another type, or could not be read.
    #[prost(uint32, optional, tag = "4")]
    pub unknown: Option<u32>,
}
