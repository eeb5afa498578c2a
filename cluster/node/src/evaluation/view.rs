//! The keys as an evaluation sees them.

use evenkeel_engine::ValueType;

/// Read-only view of the keys that a command is evaluated against.
pub trait View {
    /// Returns the state of `key`: the applied state, overlaid with the leader's pending proposals.
    /// The result must not change during one evaluation. An expired key may be returned as
    /// `Present`.
    fn get(&self, key: &[u8]) -> Seen<'_>;

    /// Like `get`, with the type of the value.
    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        (self.get(key), ValueType::STRING)
    }

    /// Like `get_typed`, for a key whose hash slot is known.
    fn get_in_slot(&self, _slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.get_typed(key)
    }

    /// Returns a chunk of a keyspace with `Chunking::tables`. After `None`, `get` is tried with its hidden key.
    fn table_chunk(&self, _id: u64, _number: u64) -> Option<&[u8]> {
        None
    }

    /// Returns how values may be stored.
    fn chunking(&self) -> Chunking {
        Chunking::default()
    }

    /// Returns whether the writes will be conditional on the versions of the keys that were read. Otherwise the read
    /// set has only the absent keys.
    fn needs_versions(&self) -> bool {
        true
    }

    /// Returns how often values were fetched for this request, and their size in bytes.
    fn fetch_totals(&self) -> (u32, usize) {
        (0, 0)
    }

    /// Returns the seed of a command's random choices. A view that lacks values must repeat its seeds in
    /// the next evaluation, which would otherwise need other chunks.
    fn random_seed(&self) -> u64 {
        evenkeel_runtime::random_u64()
    }

    /// Tells that the result depends on a part of a value that has expired at this time.
    fn observe_expiry(&self, _at_ms: u64) {}

    /// Returns the time by which a key's fields expire, if it differs from that of the evaluation.
    fn field_time_ms(&self, _key: &[u8]) -> Option<u64> {
        None
    }

    /// Returns a number that grows with a key's recent uses, if the eviction policy counts them.
    fn frequency(&self, _key: &[u8]) -> Option<u8> {
        None
    }

    /// Returns the maximum percentage by which a requested TTL is shortened.
    fn ttl_jitter_percent(&self) -> u8 {
        0
    }

    /// Returns the TTL of a key that is written without one, in milliseconds, or 0 for none.
    fn default_ttl_ms(&self) -> u64 {
        0
    }
}

/// What a view allows for values with chunks.
#[derive(Debug, Default, Clone, Copy)]
pub struct Chunking {
    pub(crate) collections: bool,
    pub(crate) strings: bool,
    /// A small collection is stored without trees.
    pub(crate) compact: bool,
    /// With `collections`, a node of a tree gets an index when it is written.
    pub(crate) indexes: bool,
    /// A write may leave unused chunks and stale members to the sweeper.
    pub(crate) garbage: bool,
    /// The view answers a `hidden_keys::CopyRequest`.
    pub(crate) copies: bool,
    /// The same for a `CombineRequest`.
    pub(crate) combines: bool,
    /// The chunks are in the tables of a store in memory. They keep their numbers when they change, and have
    /// no owner.
    pub(crate) tables: bool,
    /// The writes go straight to the view's own tables, so they may replace parts of chunks.
    pub(crate) splices: bool,
    /// Only for a view of several shards: their number. A table cannot move to another one.
    pub(crate) shard_count: u16,
}

impl Chunking {
    pub(crate) const IN_MEMORY: Chunking =
        Chunking { garbage: false, tables: true, ..Chunking::IN_LOG };
    pub(crate) const IN_LOG: Chunking = Chunking {
        collections: true,
        strings: true,
        compact: true,
        indexes: true,
        garbage: true,
        copies: false,
        combines: false,
        tables: false,
        splices: false,
        shard_count: 0,
    };
}

/// The state of a key in a `View`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen<'a> {
    /// The key does not exist.
    Absent,
    /// The key exists and its value is in memory.
    Present {
        /// The key's version, which is reported in `reads`.
        version: u64,
        /// Expiry time in Unix milliseconds, or 0 for no expiry.
        expires_at_ms: u64,
        /// The value.
        value: &'a [u8],
    },
    /// The key exists, but its value is only on disk.
    PresentElsewhere {
        /// The key's version, which is reported in `reads`.
        version: u64,
        /// Expiry time in Unix milliseconds, or 0 for no expiry.
        expires_at_ms: u64,
        /// Size of the value in bytes.
        size: u32,
    },
}

impl Seen<'_> {
    /// Returns the size of the value in bytes, or 0 if the key is absent.
    pub(crate) fn size(&self) -> usize {
        match self {
            Seen::Absent => 0,
            Seen::Present { value, .. } => value.len(),
            Seen::PresentElsewhere { size, .. } => *size as usize,
        }
    }
}
