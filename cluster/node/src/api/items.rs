//! The types with which the typed API reads and writes one key together with its version.

use bytes::Bytes;

/// An operation on one key of a keyspace that is not multi-master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemCommand {
    /// Reads the value, the version and the expiry time at one point in time.
    Get {
        /// The key.
        key: Bytes,
    },
    /// Writes a value.
    Put {
        /// The key.
        key: Bytes,
        /// The value.
        value: Bytes,
        /// The TTL in milliseconds. `None` selects the keyspace's default.
        ttl_ms: Option<u64>,
        /// What the key's state must be.
        condition: ItemCondition,
    },
    /// Deletes the key.
    Delete {
        /// The key.
        key: Bytes,
        /// What the key's state must be.
        condition: ItemCondition,
    },
}

/// What a write requires of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemCondition {
    /// Nothing.
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
}

/// The result of an `ItemCommand`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemReply {
    /// `Get` found the key.
    Found {
        /// The value.
        value: Bytes,
        /// The version. It changes with every write of the key.
        version: Option<u64>,
        /// When the key expires, in Unix milliseconds.
        expires_at_ms: Option<u64>,
    },
    /// `Get` did not find the key.
    NotFound,
    /// `Put` was applied.
    Written {
        /// The key's new version.
        version: Option<u64>,
    },
    /// `Delete` was applied.
    Deleted {
        /// Whether there was a key to delete.
        existed: bool,
    },
    /// The condition did not hold, and nothing was changed.
    ConditionFailed,
}
