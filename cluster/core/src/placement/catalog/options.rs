//! The settings that an operator gives when creating or altering a keyspace.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{
    Acks, CatalogError, Conflicts, Consistency, DEFAULT_TTL_MS_MAX, Leaders, MEMORY_AUTO,
    MEMORY_BYTES_MIN, Mode, Partitioner, TTL_JITTER_PERCENT_MAX, VERSION_SETTINGS, WhenFull,
    invalid,
};
use crate::placement::{MapError, NAME_SIZE_MAX};

/// The optional settings of a keyspace. `None` selects the default when a keyspace is created, and
/// keeps the current value when it is altered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceOptions {
    /// The number passed to `SELECT`. The default is the lowest free one.
    pub number: Option<u8>,
    /// The number of copies of each shard.
    pub replicas: Option<u8>,
    /// The number of shards, or `SHARDS_AUTO`.
    pub shards: Option<u16>,
    /// The memory budget on each node, in bytes, or 0 to share the node's memory.
    pub memory_bytes_max: Option<u64>,
    /// The name of the eviction policy.
    pub eviction: Option<String>,
    /// What a Paxos or Raft keyspace does when it is full.
    pub when_full: Option<WhenFull>,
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
    /// Where the leaders or the primaries are.
    pub leaders: Option<Leaders>,
    /// The size in bytes above which a range splits, or 0 for none.
    pub split_size: Option<u64>,
    /// The keys at which the ranges of a new keyspace begin, besides the empty key.
    pub split_at: Vec<Bytes>,
    /// The percentage by which a relative TTL is shortened at most.
    pub ttl_jitter_percent: Option<u8>,
    /// Whether the keyspace has an ordered index.
    pub is_ordered: Option<bool>,
    /// A built-in keyspace returns to each node's configuration for the settings that are not given.
    pub resets: bool,
}

impl KeyspaceOptions {
    /// Checks that a keyspace of this kind can have an ordered index, or can do without one.
    ///
    /// # Errors
    /// It cannot.
    pub fn check_order(&self, mode: Mode, partitioner: Partitioner) -> Result<(), MapError> {
        match self.is_ordered {
            Some(true) if !mode.uses_consensus() && mode != Mode::Local => {
                Err(invalid("`ordered` applies only to a paxos, raft or local keyspace"))
            }
            Some(false) if partitioner == Partitioner::Range => {
                Err(invalid("a keyspace with the range partitioner is always ordered"))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn check_memory(bytes: u64) -> Result<(), MapError> {
    if bytes != MEMORY_AUTO && bytes < MEMORY_BYTES_MIN {
        return Err(invalid(format!(
            "a memory budget of {bytes} bytes is too small: the minimum is 64 KiB"
        )));
    }
    Ok(())
}

pub(super) fn check_eviction(name: &str, version: u32) -> Result<(), MapError> {
    if name.is_empty() || NAME_SIZE_MAX < name.len() {
        return Err(invalid("invalid name of an eviction policy"));
    } else if name.starts_with("volatile-") && version < VERSION_SETTINGS {
        return Err(CatalogError::VersionTooLow { needed: VERSION_SETTINGS }.into());
    }
    Ok(())
}

pub(super) fn check_ttls(default_ms: u64, jitter_percent: u32) -> Result<(), MapError> {
    if DEFAULT_TTL_MS_MAX < default_ms {
        return Err(invalid("the default TTL must not exceed 100 years"));
    }
    if u32::from(TTL_JITTER_PERCENT_MAX) < jitter_percent {
        return Err(invalid(format!(
            "the TTL jitter is {jitter_percent} percent, but must be 0 to {TTL_JITTER_PERCENT_MAX}"
        )));
    }
    Ok(())
}
