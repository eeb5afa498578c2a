//! The bodies of peer frames, defined as protobuf messages with `prost` attributes.
//!
//! Field numbers are never changed or reused. A new field gets a new number, and its default value
//! must mean what older releases do. As in `evenkeel-core`, a node id is also a replica id.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::consensus::{Ballot, Configuration};

/// The handshake, which identifies the sender. A node closes the connection if `cluster` differs
/// from its own.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Hello {
    /// Id of the sender's cluster.
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    /// The sender's node id.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// The sender's node name, for log messages.
    #[prost(string, tag = "3")]
    pub name: String,
    /// The oldest protocol version that the sender can read.
    #[prost(uint32, tag = "4")]
    pub version_min: u32,
    /// The newest protocol version that the sender can read.
    #[prost(uint32, tag = "5")]
    pub version_max: u32,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "6")]
    pub map_epoch: u64,
    /// Name of the intended receiver, or empty for any node.
    #[prost(string, tag = "7")]
    pub to: String,
    /// The sender's advertised peer address if it differs from the one in the placement map,
    /// otherwise empty.
    #[prost(string, tag = "31")]
    pub peer_address: String,
    /// Uptime of the sender's process in microseconds.
    #[prost(uint64, tag = "32")]
    pub age_us: u64,
    /// True if the sender has received nothing from the receiver for some time, which means that
    /// the receiver's messages are not arriving.
    #[prost(bool, tag = "33")]
    pub receives_nothing: bool,
    /// The bootstrap tokens known to the sender: each initial member's name, with its random token
    /// in the `replica` field. They distinguish separate bootstraps of the same cluster. Set only
    /// in the first `Hello` on a connection.
    #[prost(message, repeated, tag = "34")]
    pub bootstrap_tokens: Vec<KnownMember>,
    /// Sequence number of the last durable record in the sender's on-disk log.
    #[prost(uint64, tag = "35")]
    pub durable: u64,
}

/// A request to another node. It contains `commands`, or exactly one of the following fields
/// instead:
///
/// - For the group's leader: `versions_of`, `open_session`, `placement`, `transfer`, `describe`,
///   `progress` or `backup_begin`.
/// - For the replica that holds a snapshot: `backup_next` or `backup_end`.
/// - For any replica: `value_of`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forward {
    /// Request id, echoed in the reply.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Keyspace number.
    #[prost(uint32, tag = "2")]
    pub keyspace: u32,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "3")]
    pub map_epoch: u64,
    /// The shard that all keys belong to.
    #[prost(uint32, tag = "4")]
    pub shard: u32,
    /// The sender's client session with the shard, or 0 for a read.
    #[prost(uint64, tag = "5")]
    pub session: u64,
    /// Sequence number of a write within its session.
    #[prost(uint64, tag = "6")]
    pub sequence: u64,
    /// The sender has received the replies to all writes below this sequence number, so their
    /// cached replies can be dropped.
    #[prost(uint64, tag = "7")]
    pub acknowledged_below: u64,
    /// The transaction aborts if the version of any of these keys has changed.
    #[prost(message, repeated, tag = "8")]
    pub watches: Vec<Watch>,
    /// The commands to execute.
    #[prost(message, repeated, tag = "9")]
    pub commands: Vec<ForwardedCommand>,
    /// Execute `commands` atomically. The reply is an array.
    #[prost(bool, tag = "10")]
    pub transaction: bool,
    /// Requests the versions of these keys. The reply is an array.
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub versions_of: Vec<Bytes>,
    /// Opens a session with this nonce. The reply is the session id.
    #[prost(uint64, optional, tag = "12")]
    pub open_session: Option<u64>,
    /// Proposes this change to the placement map. Valid for group 0 only.
    #[prost(bytes = "bytes", optional, tag = "13")]
    pub placement: Option<Bytes>,
    /// Transfers leadership to this replica. 0 lets the leader select the best candidate.
    #[prost(uint64, optional, tag = "14")]
    pub transfer: Option<u64>,
    /// Requests the group's voters and their replication progress.
    #[prost(bool, tag = "15")]
    pub describe: bool,
    /// Takes a snapshot of the shard with this id, for a backup client to fetch.
    #[prost(uint64, optional, tag = "20")]
    pub backup_begin: Option<u64>,
    /// Requests a part of a snapshot. The reply is null after the last part.
    #[prost(message, optional, tag = "21")]
    pub backup_next: Option<BackupPart>,
    /// Releases the snapshot with this id.
    #[prost(uint64, optional, tag = "22")]
    pub backup_end: Option<u64>,
    /// Requests the value of a key at this version from a replica that has it. The reply is null if
    /// that replica's copy is corrupt.
    #[prost(message, optional, tag = "23")]
    pub value_of: Option<Watch>,
    /// ReadIndex request: asks for the log index that a replica must reach before it serves reads
    /// locally.
    #[prost(bool, tag = "28")]
    pub progress: bool,
    /// Restricts the `FLUSHDB` in `commands` to keys written at or before this log index.
    #[prost(uint64, optional, tag = "29")]
    pub flush_upto: Option<u64>,
    /// Runs the `KEYRANGE` in `commands` on those of these shards that the receiver leads. The
    /// reply is an array of the shards covered, the position at which more keys may follow, and the
    /// command's result.
    #[prost(uint32, repeated, tag = "30")]
    pub range_of: Vec<u32>,
    /// True if this write is a retry, so another node may already have it under the same sequence
    /// number. Its reply must then be recorded in the replication log, even if the write changes
    /// nothing.
    #[prost(bool, tag = "31")]
    pub is_retry: bool,
    /// After the keys selected by `flush_upto`, also deletes all other keys from this scan cursor
    /// on. The reply is then an array of the number deleted and, unless the scan is complete, the
    /// next cursor.
    #[prost(uint64, optional, tag = "32")]
    pub flush_from: Option<u64>,
}

/// Identifies one part of a backup snapshot.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackupPart {
    /// Snapshot id.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Index of the part, starting at 0.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// A key and its expected version.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Watch {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The expected version, or 0 if the key is expected not to exist.
    #[prost(uint64, tag = "2")]
    pub version: u64,
}

/// A command as the client sent it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ForwardedCommand {
    /// The arguments, starting with the command name.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub arguments: Vec<Bytes>,
}

/// The result of a `Forward`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForwardReply {
    /// Id of the `Forward`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The outcome. `None` if a newer release sent an unknown variant, in which case the request
    /// may or may not have been executed.
    #[prost(oneof = "ForwardOutcome", tags = "2, 3, 4, 5, 6, 7")]
    pub outcome: Option<ForwardOutcome>,
    /// True if the write changed nothing and was therefore not logged. If a retry of it is in
    /// flight, the retry may see different data and get a different reply.
    #[prost(bool, tag = "8")]
    pub retry_may_differ: bool,
    /// True if the read was delayed before its lookup, so later reads of the same pipeline may have
    /// observed an older state.
    #[prost(bool, tag = "9")]
    pub is_late: bool,
}

/// The outcome of a `Forward`. The request may have been executed only in the cases `Reply` and
/// `Failed`.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ForwardOutcome {
    /// The request was executed. Holds the reply, encoded in RESP3.
    #[prost(bytes = "bytes", tag = "2")]
    Reply(Bytes),
    /// The receiver is not the leader. Retry on another node.
    #[prost(message, tag = "3")]
    NotLeader(NotLeader),
    /// The sender's placement map is outdated. Fetch a newer one before retrying.
    #[prost(message, tag = "4")]
    StaleEpoch(StaleEpoch),
    /// Retry after a delay.
    #[prost(message, tag = "5")]
    Busy(Busy),
    /// The session is unknown, and the sender must open a new one. This attempt was not applied,
    /// but an earlier attempt may have been.
    #[prost(message, tag = "6")]
    UnknownSession(UnknownSession),
    /// The request failed, or its outcome is unknown. Holds a human-readable reason.
    #[prost(string, tag = "7")]
    Failed(String),
}

/// The payload of `ForwardOutcome::NotLeader`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NotLeader {
    /// The current leader, if the responder knows it.
    #[prost(uint64, optional, tag = "1")]
    pub leader: Option<u64>,
}

/// The payload of `ForwardOutcome::StaleEpoch`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StaleEpoch {
    /// The epoch of the responder's placement map.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
}

/// The payload of `ForwardOutcome::Busy`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Busy {}

/// The payload of `ForwardOutcome::UnknownSession`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct UnknownSession {}

/// Starts the transfer of a shard snapshot. Chunks with the same `id` follow.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotBegin {
    /// Transfer id. The sender assigns increasing values.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "2")]
    pub map_epoch: u64,
    /// Shard number.
    #[prost(uint32, tag = "3")]
    pub shard: u32,
    /// The sending replica.
    #[prost(uint64, tag = "4")]
    pub from: u64,
    /// The replica that is to install the snapshot.
    #[prost(uint64, tag = "5")]
    pub to: u64,
    /// The last log index included in the snapshot.
    #[prost(uint64, tag = "6")]
    pub slot: u64,
    /// The voters as of that log index.
    #[prost(message, optional, tag = "7")]
    pub configuration: Option<Configuration>,
    /// Replicated state other than keys: client sessions and the shard's clock. Bytes that do not
    /// fit in this frame follow in the chunks. Empty for a live copy, whose last chunks have the
    /// state and the voters.
    #[prost(bytes = "bytes", tag = "8")]
    pub state: Bytes,
}

/// One chunk of a shard snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotChunk {
    /// The transfer id from `SnapshotBegin`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Index of the chunk, starting at 0.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The keys in this chunk.
    #[prost(message, repeated, tag = "3")]
    pub items: Vec<SnapshotItem>,
    /// Continuation of `SnapshotBegin::state`, appended to the bytes received so far.
    #[prost(bytes = "bytes", tag = "4")]
    pub state: Bytes,
}

/// One key in a shard snapshot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotItem {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// The key's version, which is the log index of the entry that wrote it.
    /// The highest byte is the type of the value. In a live copy, 0 deletes the key.
    #[prost(uint64, tag = "3")]
    pub version: u64,
    /// Expiry time in Unix milliseconds, or 0 for no expiry.
    #[prost(uint64, tag = "4")]
    pub expires_at_ms: u64,
}

/// Ends a snapshot transfer.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SnapshotEnd {
    /// The transfer id from `SnapshotBegin`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Total number of chunks sent.
    #[prost(uint64, tag = "2")]
    pub chunk_count: u64,
}

/// Reports the receiver's progress in a snapshot transfer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotAck {
    /// The transfer id from `SnapshotBegin`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Number of chunks that the receiver has accepted. The sender uses it for flow control.
    #[prost(uint64, tag = "2")]
    pub chunks_taken: u64,
    /// True once the snapshot is installed and durable.
    #[prost(bool, tag = "3")]
    pub installed: bool,
    /// The reason for rejecting the snapshot, or empty if it was not rejected.
    #[prost(string, tag = "4")]
    pub refused: String,
    /// Shard number.
    #[prost(uint32, tag = "5")]
    pub shard: u32,
}

/// Requests the receiver's placement map.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MapRequest {
    /// The epoch of the sender's placement map.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
}

/// The reply to a `MapRequest`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MapReply {
    /// The epoch of the responder's placement map.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// The encoded map, or empty if it is not newer than the requester's.
    #[prost(bytes = "bytes", tag = "2")]
    pub placement: Bytes,
}

/// A request to join the cluster.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Join {
    /// Request id, echoed in the reply.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Id of the joining node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// Name of the joining node.
    #[prost(string, tag = "3")]
    pub name: String,
    /// Its peer address, as `host:port`.
    #[prost(string, tag = "4")]
    pub peer_address: String,
    /// Its client address, as `host:port`.
    #[prost(string, tag = "5")]
    pub client_address: String,
}

/// The reply to a `Join`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JoinReply {
    /// Id of the `Join`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The epoch of `placement`.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
    /// The encoded placement map, including the new node.
    #[prost(bytes = "bytes", tag = "3")]
    pub placement: Bytes,
    /// The reason for rejecting the request, or empty if it was not rejected.
    #[prost(string, tag = "4")]
    pub refused: String,
    /// The node to which the request should be sent instead.
    #[prost(uint64, optional, tag = "5")]
    pub leader: Option<u64>,
    /// The member incarnations known to the responder. They are passed on so that this record
    /// survives the loss of the responder's disk.
    #[prost(message, repeated, tag = "6")]
    pub known_members: Vec<KnownMember>,
    /// The cluster version of the responder's first map. 0 while it has none, and from release 0.5.0.
    #[prost(uint32, tag = "7")]
    pub first_version: u32,
}

/// An incarnation of a member that some node has seen and recorded.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KnownMember {
    /// The member's node name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The replica id of the incarnation.
    #[prost(uint64, tag = "2")]
    pub replica: u64,
}

/// Requests the status of the receiver's replicas.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct StatusRequest {
    /// Request id, echoed in the reply.
    #[prost(uint64, tag = "1")]
    pub id: u64,
}

/// The reply to a `StatusRequest`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StatusReply {
    /// Id of the `StatusRequest`.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The responder's node id.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// The epoch of the responder's placement map.
    #[prost(uint64, tag = "3")]
    pub map_epoch: u64,
    /// The status of each of the responder's replicas.
    #[prost(message, repeated, tag = "4")]
    pub shards: Vec<ShardStatus>,
}

/// The status of a replica, as reported by that replica.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ShardStatus {
    /// Shard number.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The current leader, if the replica knows it.
    #[prost(uint64, optional, tag = "2")]
    pub leader: Option<u64>,
    /// The commit index.
    #[prost(uint64, tag = "3")]
    pub commit: u64,
    /// The applied index.
    #[prost(uint64, tag = "4")]
    pub applied: u64,
    /// The highest ballot promised.
    #[prost(message, optional, tag = "5")]
    pub promised: Option<Ballot>,
}
