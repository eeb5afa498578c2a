//! The types that only multi-master keyspaces use.

use bytes::Bytes;
pub use evenkeel_core::placement::catalog::{Conflicts, Consistency};

/// A command that reads or writes the siblings of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionedCommand {
    /// `VGET`: replies with a causal context and the siblings, latest first.
    Get {
        /// The key.
        key: Bytes,
        /// Whether to include deletes, and the timestamp and expiry time of each sibling.
        details: bool,
    },
    /// `VSET`: replaces the siblings that `context` covers with a value.
    Set {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
        /// A context that `Get` returned for this key, or `-` to replace nothing.
        context: Bytes,
        /// When the value expires. `None` selects the keyspace's default TTL.
        expiry: Option<VersionedExpiry>,
    },
    /// `VSET` or `VDEL` with `RESTORE`: writes a sibling of a backup. Neither the default TTL nor the
    /// limits on one node's siblings apply.
    Restore(Box<VersionedCommand>),
    /// `VDEL`: deletes the siblings that `context` covers.
    Delete {
        /// The key.
        key: Bytes,
        /// A context that `Get` returned for this key.
        context: Bytes,
    },
}

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionedExpiry {
    /// After this many milliseconds.
    InMs(u64),
    /// At this time, in Unix milliseconds.
    AtMs(u64),
}

/// What a repair of one shard has exchanged between the replica that ran it and the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RepairReport {
    /// Number of keys that were sent to a replica that lacked a version.
    pub keys_sent: u64,
    /// Number of keys that were received.
    pub keys_received: u64,
    /// Size of all requests and responses, in bytes.
    pub bytes: u64,
}

/// The counters of all multi-master keyspaces of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MultiMasterStatus {
    /// Number of times that a read has updated a replica.
    pub read_repairs: u64,
    /// Number of reads that have found more than one sibling.
    pub sibling_reads: u64,
    /// Number of writes that wait for a replica to return.
    pub hints: u64,
    /// Their size in bytes.
    pub hint_bytes: u64,
    /// Number of hints that a replica has acknowledged.
    pub hints_delivered: u64,
    /// Number of hints that exceeded the budget or became obsolete.
    pub hints_dropped: u64,
    /// Number of completed anti-entropy exchanges with another replica.
    pub repair_rounds: u64,
    /// Number of keys that those exchanges have sent or received.
    pub keys_repaired: u64,
    /// Number of stored keys that are deleted or have expired.
    pub tombstones: u64,
    /// Number of such keys that have been removed from storage.
    pub tombstones_purged: u64,
}
