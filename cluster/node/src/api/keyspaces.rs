//! The types with which an operator lists, creates, alters and drops keyspaces.

use bytes::Bytes;
pub use evenkeel_core::placement::catalog::{
    Acks, CatalogError, KeyspaceOptions, Leaders, Mode, Partitioner, SHARED_NAME,
    VERSION_SUPPORTED, WhenFull, check_name, printable,
};
pub use evenkeel_core::placement::catalog::{built_in::AlteredSettings, redis_port};

use crate::api::{Conflicts, Consistency, KeyspaceStatus};

/// The limits and the defaults of a keyspace's settings.
pub mod keyspace_limits {
    pub use evenkeel_core::placement::catalog::plan::{
        EVICTION_DEFAULT, MEMORY_BYTES_DEFAULT, MULTI_MASTER_SHARD_COUNT_DEFAULT,
        PRIMARY_REPLICA_COPIES_DEFAULT, PRIMARY_REPLICA_SHARD_COUNT_DEFAULT,
    };
    pub use evenkeel_core::placement::catalog::{
        DEFAULT_TTL_MS_MAX, MEMORY_BYTES_MIN, NUMBER_MIN, RANGE_COUNT_MAX, SHARD_COUNT_MAX,
        SHARDS_AUTO, SPLIT_KEY_SIZE_MAX, SPLIT_SIZE_MIN,
    };
    pub use evenkeel_core::placement::catalog::{MEMORY_AUTO, TTL_JITTER_PERCENT_MAX};
    pub use evenkeel_core::placement::{VOTER_COUNT_MAX, VOTER_COUNT_WANTED};

    /// Maximum size of a value in a multi-master keyspace, in bytes.
    pub(crate) const MULTI_MASTER_VALUE_SIZE_MAX: usize = 120 * 1024;
    /// The size to which a write may grow a collection in a multi-master keyspace, in bytes with its metadata.
    pub const MULTI_MASTER_COLLECTION_SIZE_MAX: usize = 2 * 1024 * 1024;
    /// The same for a restore, and for the concurrent writes of all replicas together.
    pub(crate) const MULTI_MASTER_RESTORED_SIZE_MAX: usize = 10 * 1024 * 1024;
}

/// A change to the keyspaces of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyspaceChange {
    /// Creates a keyspace.
    Create {
        /// The keyspace's name.
        name: String,
        /// How it is replicated.
        mode: Mode,
        /// Its other settings.
        options: KeyspaceOptions,
    },
    /// Changes the settings that are given in `options`.
    Alter {
        /// The keyspace's name.
        name: String,
        /// The new settings.
        options: KeyspaceOptions,
    },
    /// Deletes a keyspace with all of its keys.
    Drop {
        /// The keyspace's name.
        name: String,
    },
    /// Begins to split a range, unless one begins at this key already.
    Split {
        /// The keyspace's name.
        name: String,
        /// The key at which the new range begins.
        key: Bytes,
    },
    /// Gives every replicated key a new version.
    RenewVersions,
}

/// A range of a keyspace with the range partitioner. It ends where the next one begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeInfo {
    /// The number of its shard.
    pub shard: u16,
    /// The lowest key that it can have.
    pub start: Bytes,
    /// Whether a split is still moving keys into it.
    pub is_filling: bool,
    /// The number of its keys, if its leader has answered.
    pub keys: Option<u64>,
    /// Their uncompressed size in bytes, with their values.
    pub bytes: Option<u64>,
}

/// A keyspace as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyspaceInfo {
    /// The number passed to `SELECT`.
    pub number: u8,
    /// The name.
    pub name: String,
    /// Identifies the keyspace even if its name and number are reused. `None` for the built-in
    /// keyspaces.
    pub id: Option<u16>,
    /// How the keyspace is replicated.
    pub mode: Mode,
    /// The target number of copies of each shard.
    pub replicas: u8,
    /// The TTL of a key that is written without one, in milliseconds, or 0 for none.
    pub default_ttl_ms: u64,
    /// The percentage by which a relative TTL is shortened at most.
    pub ttl_jitter_percent: u8,
    /// Whether the keyspace has an ordered index.
    pub is_ordered: bool,
    /// Whether the keyspace has a memory budget of its own. Otherwise `status` has the most that it can get.
    pub has_budget: bool,
    /// What the keyspace does when it is full, if the mode has that setting.
    pub when_full: Option<WhenFull>,
    /// The keys that this node's replicas have lost to eviction. In a durable keyspace, `status` counts values that
    /// have left memory instead.
    pub evicted_keys: u64,
    /// In a Paxos or Raft keyspace, how long before their eviction the latest evicted keys were written, in milliseconds.
    pub eviction_age_ms: Option<u64>,
    /// The memory of all keyspaces together, if this node limits it.
    pub pool_bytes: Option<u64>,
    /// For a built-in keyspace, the settings on which the configuration has no effect.
    pub altered: AlteredSettings,
    /// When a write is acknowledged, if the mode has that setting.
    pub acks: Option<Acks>,
    /// What a client sees of concurrent writes, if the mode has that setting.
    pub conflicts: Option<Conflicts>,
    /// The default consistency level, if the mode has that setting.
    pub consistency: Option<Consistency>,
    /// How the shards are assigned to nodes. A local keyspace has none.
    pub partitioner: Option<Partitioner>,
    /// Where the leaders or the primaries are, if the mode has any.
    pub leaders: Option<Leaders>,
    /// With the range partitioner, the size in bytes above which a range splits, or 0 for none.
    pub split_size: Option<u64>,
    /// The shards, by number. A local keyspace has none.
    pub shards: Vec<KeyspaceShard>,
    /// The number of shards that was requested, until the keyspace has it.
    pub shard_count_target: Option<u16>,
    /// Whether the rebalancer splits the keyspace when more shards are of use.
    pub has_auto_shards: bool,
    /// Why a cache has split or has not, as a predicate that follows its name.
    pub shards_explanation: Option<String>,
    /// The memory budget, the eviction policy, and the keys and counters of this node.
    pub status: KeyspaceStatus,
}

/// The nodes of one shard, by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyspaceShard {
    /// The leader or the primary, if this node knows one that is reachable.
    pub leader: Option<String>,
    /// The nodes that should hold a copy.
    pub replicas: Vec<String>,
    /// In a primary-replica keyspace, the other replicas that have every acknowledged write. In a
    /// multi-master keyspace, the nodes that have the data, which differ from `replicas` during a move.
    pub in_sync: Vec<String>,
}

impl KeyspaceInfo {
    /// Returns whether this is one of databases 1 to 15 of `listen.redis`, without keys on this node.
    pub fn is_unused_database(&self) -> bool {
        self.status.keys == 0 && redis_port::is_database(&self.name, self.number)
    }

    /// Returns whether the eviction policy decides which keys the keyspace loses when it is full.
    pub fn is_cache(&self) -> bool {
        !self.mode.is_durable() || self.when_full == Some(WhenFull::Evict)
    }

    /// Returns the budget as a setting, which is `MEMORY_AUTO` without one.
    pub fn own_budget(&self) -> u64 {
        if self.has_budget { self.status.bytes_max } else { keyspace_limits::MEMORY_AUTO }
    }

    /// Adds up the memory budgets, to at most the pool. That of a database counts once it has keys.
    pub fn total_budget(keyspaces: &[KeyspaceInfo]) -> u64 {
        let used = keyspaces.iter().filter(|keyspace| !keyspace.is_unused_database());
        let total = used.map(|keyspace| keyspace.status.bytes_max).fold(0, u64::saturating_add);
        total.min(keyspaces.first().and_then(|keyspace| keyspace.pool_bytes).unwrap_or(u64::MAX))
    }

    /// Describes a keyspace that has the name of `status`, one copy, no shards and no default TTL.
    pub fn new(number: u8, mode: Mode, status: KeyspaceStatus) -> KeyspaceInfo {
        KeyspaceInfo {
            number,
            name: status.name.clone(),
            id: None,
            mode,
            replicas: 1,
            default_ttl_ms: 0,
            ttl_jitter_percent: 0,
            is_ordered: false,
            has_budget: true,
            when_full: mode.uses_consensus().then_some(WhenFull::Refuse),
            evicted_keys: if mode.is_durable() { 0 } else { status.evicted },
            eviction_age_ms: None,
            pool_bytes: None,
            altered: AlteredSettings::default(),
            acks: None,
            conflicts: None,
            consistency: None,
            partitioner: (mode != Mode::Local).then_some(Partitioner::Slots),
            leaders: Leaders::applies_to(mode).then_some(Leaders::Auto),
            split_size: None,
            shards: Vec::new(),
            shard_count_target: None,
            has_auto_shards: false,
            shards_explanation: None,
            status,
        }
    }
}
