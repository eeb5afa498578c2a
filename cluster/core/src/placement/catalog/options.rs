//! The settings that an operator gives when creating or altering a keyspace.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{Acks, Conflicts, Consistency, Partitioner};

/// The optional settings of a keyspace. `None` selects the default when a keyspace is created, and
/// keeps the current value when it is altered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct KeyspaceOptions {
    /// The number passed to `SELECT`. The default is the lowest free one.
    pub number: Option<u8>,
    /// The number of copies of each shard.
    pub replicas: Option<u8>,
    /// The number of shards.
    pub shards: Option<u16>,
    /// The memory budget on each node, in bytes.
    pub memory_bytes_max: Option<u64>,
    /// The name of the eviction policy.
    pub eviction: Option<String>,
    /// The TTL of a key that is written without one, in milliseconds, or 0 for none.
    pub default_ttl_ms: Option<u64>,
    /// When a write to a primary-replica keyspace is acknowledged.
    pub acks: Option<Acks>,
    /// What a client of a multi-master keyspace sees of concurrent writes.
    pub conflicts: Option<Conflicts>,
    /// The default consistency level of a multi-master keyspace.
    pub consistency: Option<Consistency>,
    /// How the shards are assigned to nodes.
    pub partitioner: Option<Partitioner>,
    /// The size in bytes above which a range splits, or 0 for none.
    pub split_size: Option<u64>,
    /// The keys at which the ranges of a new keyspace begin, besides the empty key.
    pub split_at: Vec<Bytes>,
}
