//! Protobuf encoding of the consensus messages.
//!
//! These types mirror those of `evenkeel-core` without depending on that crate. `evenkeel-node`
//! converts between the two.

use alloc::vec::Vec;

use bytes::Bytes;

/// Consensus messages for any number of shards, in the order in which they were sent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConsensusBatch {
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "1")]
    pub map_epoch: u64,
    /// The messages.
    #[prost(message, repeated, tag = "2")]
    pub messages: Vec<Envelope>,
    /// The sender's monotonic clock at send time, in microseconds, or 0 if not reported.
    #[prost(uint64, tag = "31")]
    pub sent_us: u64,
    /// Same as `Hello::durable`, or 0 if not reported.
    #[prost(uint64, tag = "32")]
    pub durable: u64,
}

/// A consensus message with its shard, sender and receiver.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    /// Shard number.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The sending replica.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// The receiving replica.
    #[prost(uint64, tag = "3")]
    pub to: u64,
    /// The message. `None` only if a newer release sent an unknown message type.
    #[prost(oneof = "ConsensusMessage", tags = "10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20")]
    pub message: Option<ConsensusMessage>,
}

/// Mirrors `evenkeel_core::consensus::Message`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum ConsensusMessage {
    /// Pre-vote request.
    #[prost(message, tag = "10")]
    PrePrepare(PrePrepare),
    /// Pre-vote response.
    #[prost(message, tag = "11")]
    PrePromise(PrePromise),
    /// Phase 1a.
    #[prost(message, tag = "12")]
    Prepare(Prepare),
    /// Phase 1b.
    #[prost(message, tag = "13")]
    Promise(Promise),
    /// The sender has promised a higher ballot.
    #[prost(message, tag = "14")]
    Reject(Reject),
    /// Phase 2a.
    #[prost(message, tag = "15")]
    Accept(Accept),
    /// Phase 2b.
    #[prost(message, tag = "16")]
    Accepted(Accepted),
    /// The follower is missing earlier entries.
    #[prost(message, tag = "17")]
    Gap(Gap),
    /// The leader's heartbeat.
    #[prost(message, tag = "18")]
    Heartbeat(Heartbeat),
    /// Acknowledges a heartbeat.
    #[prost(message, tag = "19")]
    HeartbeatOk(HeartbeatOk),
    /// Leadership transfer: tells the receiver to start an election.
    #[prost(message, tag = "20")]
    TakeOver(TakeOver),
}

/// A Paxos ballot, which identifies a leader's term.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Ballot {
    /// Increases with every election.
    #[prost(uint64, tag = "1")]
    pub round: u64,
    /// The replica that owns the ballot.
    #[prost(uint64, tag = "2")]
    pub replica: u64,
}

/// The content of a replication log entry.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Payload {
    /// `None` for a no-op.
    #[prost(oneof = "PayloadKind", tags = "1, 2")]
    pub kind: Option<PayloadKind>,
}

/// The content of an entry that is not a no-op.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum PayloadKind {
    /// Opaque data for the state machine.
    #[prost(bytes = "bytes", tag = "1")]
    Application(Bytes),
    /// A membership change.
    #[prost(message, tag = "2")]
    Configuration(Configuration),
}

/// The set of voters of a shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Configuration {
    /// Replica ids, sorted and without duplicates. The receiver must check that the list is not
    /// empty.
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
}

/// A value accepted at a log index.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    /// The log index.
    #[prost(uint64, tag = "1")]
    pub slot: u64,
    /// The ballot in which the value was accepted. `None` means the zero ballot.
    #[prost(message, optional, tag = "2")]
    pub ballot: Option<Ballot>,
    /// The value. `None` means a no-op.
    #[prost(message, optional, tag = "3")]
    pub payload: Option<Payload>,
}

/// Pre-vote request: asks whether the receiver would promise a ballot. It does not change the
/// receiver's state.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PrePrepare {
    /// The ballot the sender would use.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The highest log index that the sender has accepted.
    #[prost(uint64, tag = "2")]
    pub last: u64,
    /// The sender's commit index.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
    /// True if the leader requested this election to transfer leadership.
    #[prost(bool, tag = "4")]
    pub transfer: bool,
}

/// The response to a `PrePrepare`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PrePromise {
    /// The ballot from the request.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// True if the sender would promise the ballot.
    #[prost(bool, tag = "2")]
    pub granted: bool,
    /// The sender's promised ballot, which a rejected candidate must exceed.
    #[prost(message, optional, tag = "3")]
    pub promised: Option<Ballot>,
}

/// Phase 1a: requests a promise for a ballot.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Prepare {
    /// The candidate's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The first log index for which to report accepted entries.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// True if the leader requested this election to transfer leadership.
    #[prost(bool, tag = "3")]
    pub transfer: bool,
}

/// Phase 1b: promises a ballot and reports accepted entries.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Promise {
    /// The ballot promised.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The entries that the sender has accepted, starting at `Prepare::from`.
    #[prost(message, repeated, tag = "2")]
    pub accepted: Vec<Entry>,
    /// The sender's commit index.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// Rejects a message because the sender has promised a higher ballot.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Reject {
    /// The ballot that the sender has promised.
    #[prost(message, optional, tag = "1")]
    pub promised: Option<Ballot>,
}

/// Phase 2a: replicates entries from the leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Accept {
    /// The leader's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The log index just before the first payload.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// The values for consecutive log indexes.
    #[prost(message, repeated, tag = "3")]
    pub payloads: Vec<Payload>,
    /// The sender's commit index.
    #[prost(uint64, tag = "4")]
    pub commit: u64,
}

/// Phase 2b: the durable ack for accepted entries.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Accepted {
    /// The ballot in which the entries were accepted.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The highest log index that is acknowledged.
    #[prost(uint64, tag = "2")]
    pub upto: u64,
}

/// Rejects an `Accept` because earlier entries are missing. The leader resends the entries after
/// `have`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Gap {
    /// The leader's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The log index up to which the sender's replication log matches the leader's.
    #[prost(uint64, tag = "2")]
    pub have: u64,
}

/// The leader's periodic heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Heartbeat {
    /// The leader's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The sender's commit index.
    #[prost(uint64, tag = "2")]
    pub commit: u64,
    /// Sequence number of the heartbeat round.
    #[prost(uint64, tag = "3")]
    pub round: u64,
}

/// Acknowledges a `Heartbeat`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HeartbeatOk {
    /// The leader's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
    /// The round being acknowledged.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// The log index up to which the sender's replication log matches the leader's.
    #[prost(uint64, tag = "3")]
    pub have: u64,
}

/// The leader has released its lease and tells the receiver to start an election.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct TakeOver {
    /// The old leader's ballot.
    #[prost(message, optional, tag = "1")]
    pub ballot: Option<Ballot>,
}
