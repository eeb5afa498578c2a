//! The index and memory tier of one keyspace. Maps a key to its version, its expiry time, and its
//! value or value pointer.
//!
//! ```text
//! slot, hash ─► index: (tag, address)… ─► arena: header, key, value ◄─ eviction policy
//!                       ▲                        in order of age
//!               deadlines: (time, slot, tag)     ordered index: keys, for range queries
//! ```
//!
//! The index is partitioned by hash slot, so a shard's keys can be iterated, moved and cleared
//! independently. When the memory budget is full, a `MemoryOnly` store evicts the keys that its
//! policy selects. A `BackedByLog` store evicts only values and keeps their pointers into the log,
//! so it never loses a key. If the keys themselves take too much memory, they are spilled and only
//! their index words remain (see `spill`). Reload a key that `may_be_spilled` before reading or
//! changing it.
//!
//! Invariant: after every call, `bytes_used` is within `enforced_bytes_max` unless nothing can be
//! evicted. That is the budget, except while the store shrinks to a lower one (see `budget`).
//! Beyond that, the store holds at most `BASE_BYTES`, a few MiB of change tracking for the next
//! checkpoint (`segment_usage`), and for a moment what a flush has replaced (`flush`). The store has
//! no clock; the caller compares expiry times.

use self::arena::{Arena, Effort, QUEUES, SLACK_BYTES};
use self::chunk_tables::ChunkTables;
pub use self::lookup::Lookup;

pub(crate) use self::chunk_tables::TableEvictionListener;
pub use self::chunk_tables::{ChunkTable, OpenTable};
use self::deadlines::Deadlines;
pub use self::deadlines::Due;
use self::disk_eviction::DiskEviction;
pub use self::disk_eviction::EvictedKeys;
use self::flush::Flushed;
use self::hidden::HiddenKeys;
pub use self::hidden::TRANSFER_PREFIX;
use self::item::{Header, ValuePointer};
pub use self::ordered_index::KeyRange;
use self::ordered_index::OrderedIndex;
pub use self::pages::Append;
pub use self::policy::Eviction;
use self::policy::Policy;
pub use self::prefetch::Hint;
pub use self::relocation::Relocation;
use self::segment_usage::SegmentUsage;
pub use self::segment_usage::{Allowance, Live, Stale};
pub use self::set::StoreSet;
use self::sharing::Sharing;
pub use self::sharing::{Order, Turn, Usage};
pub use self::sparing::EvictionPolicy;
use self::sparing::Victims;
pub use self::spill::Spilled;
use self::spill_table::SpillTable;
pub use self::spilled_expiries::DueSegment;
pub use self::walk::{Rank, UnspilledKey};
use crate::batch::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use crate::buggify::{BuggifyPoint, buggify};
use crate::histogram::Histogram;
use crate::index::{self, Index, ItemAddress, Tag};
use crate::{Location, ValueType};

mod arena;
mod budget;
mod capacity;
mod change;
mod chunk_tables;
mod deadlines;
mod disk_eviction;
mod flush;
mod hidden;
mod item;
mod lookup;
mod ordered_index;
mod pages;
pub(crate) mod policy;
mod prefetch;
mod relocation;
mod segment_usage;
mod set;
mod sharing;
mod sparing;
mod spill;
mod spill_table;
mod spilled_expiries;
mod timers;
mod walk;

/// Redis Cluster's number of hash slots.
pub const SLOT_COUNT: u16 = 16_384;
/// Maximum memory that a store holds outside its budget, in bytes: the empty index and partly
/// filled arena segments.
pub const BASE_BYTES: usize =
    index::base_bytes(SLOT_COUNT as usize) + size_of::<Store>() + SLACK_BYTES as usize;

/// Keys are counted per group of this many slots, so that `random_key` takes few steps.
const SLOTS_PER_GROUP: usize = 128;
/// Maximum number of second chances per eviction call. After that, the next item is evicted even if
/// it was used.
const CHANCES_MAX: usize = 256;
/// The arena is not compacted while less than one part in this many is dead.
const DEAD_PARTS_MIN: u64 = 11;
/// Nor is it for fewer dead bytes, unless memory is short. A small store would copy its keys with every write.
const DEAD_BYTES_MIN: u64 = 32 * 1024;
const USUAL: Effort = Effort { parts: DEAD_PARTS_MIN as u32, scan_max: 32 };
/// The effort used when a write would otherwise be refused.
const URGENT: Effort = Effort { parts: 128, scan_max: 4_096 };
/// Maximum number of arena segments compacted for one such write.
const RECLAIMED_COUNT_MAX: usize = 32;

const _: () = assert!(KEY_SIZE_MAX <= u32::MAX as usize);
const _: () = assert!(VALUE_SIZE_MAX <= u32::MAX as usize);
const _: () = assert!((SLOT_COUNT as usize).is_multiple_of(SLOTS_PER_GROUP));

/// What eviction does when the budget is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// Memory holds the only copy, so eviction removes the key and its value.
    MemoryOnly,
    /// The log also holds the value, so eviction drops the value and keeps the key.
    BackedByLog,
}

/// Configuration of a store.
#[derive(Debug, Clone, Copy)]
pub struct StoreOptions {
    /// Whether a log backs the store.
    pub tier: Tier,
    /// The memory budget in bytes, excluding `BASE_BYTES`.
    pub memory_bytes_max: u64,
    /// The eviction policy.
    pub eviction: Eviction,
    /// Returns a key's hash slot, below `SLOT_COUNT`. The `slot` argument of every call must agree
    /// with it.
    pub slot_of: fn(&[u8]) -> u16,
}

/// The result of a key lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found<'a> {
    /// The version passed to `put`. A `MemoryOnly` store keeps only its low 32 bits.
    pub version: u64,
    /// Expiry time in Unix milliseconds, or 0 for none. The caller checks whether it has passed.
    pub expires_at_ms: u64,
    /// The value or its pointer.
    pub value: Value<'a>,
    /// The value's size in bytes.
    pub size: u32,
}

/// A value in memory, or a pointer to it in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Value<'a> {
    /// The value itself.
    Memory(&'a [u8]),
    /// The location of the record and the index of the operation in its batch.
    Log(Location, u32),
}

/// An evicted key with its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evicted<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// Expiry time in Unix milliseconds, or 0 for none.
    pub expires_at_ms: u64,
    /// The key was read since it was stored.
    pub was_read: bool,
}

/// A callback for evicted keys. It runs in the middle of a store operation and must not access the
/// store.
pub(crate) type EvictionListener = Box<dyn FnMut(&Evicted<'_>)>;

/// An `EvictionListener` that also gets the value's type.
pub(crate) type TypedEvictionListener = Box<dyn FnMut(&Evicted<'_>, ValueType)>;

/// Why the store has removed a key on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// Its TTL has ended.
    Expired,
    /// Its memory was needed.
    Evicted,
}

/// Receives a key that the store removes on its own.
pub type RemovalListener = Box<dyn FnMut(&[u8], Removal)>;

/// Counters since the store was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Calls of `get` that found the value in memory. An expired key counts until it is removed.
    pub hits: u64,
    /// Values that were read from the log (`fill`).
    pub hits_log: u64,
    /// Calls of `get` that did not find the key.
    pub misses: u64,
    /// Evicted keys (`MemoryOnly`) or values (`BackedByLog`).
    pub evicted: u64,
    /// Keys removed because they expired.
    pub expired: u64,
}

/// The index and memory tier of one keyspace. See the module documentation.
pub struct Store {
    tier: Tier,
    memory_bytes_max: u64,
    /// The limit down to which a request evicts. At least `memory_bytes_max`.
    enforced_bytes_max: u64,
    eviction: Eviction,
    victims: Victims,
    slot_of: fn(&[u8]) -> u16,
    /// Mask applied to key hashes. All ones, except where tests and buggify points force
    /// collisions.
    hash_mask: u64,
    index: Index,
    arena: Arena,
    spill_table: SpillTable,
    policy: Policy,
    deadlines: Deadlines,
    /// Number of unspilled keys with an expiry time.
    volatile: usize,
    /// Number of keys in each group of slots.
    group_lens: [usize; SLOT_COUNT as usize / SLOTS_PER_GROUP],
    /// Removal counters per slot, in a `MemoryOnly` store. See `Store::removal_counter`.
    removals: Vec<u32>,
    /// Number of times that the whole store was cleared.
    clear_count: u32,
    flushed: Flushed,
    /// Holds a key while its item is moved.
    scratch: Vec<u8>,
    stats: Stats,
    sharing: Sharing,
    must_spill: bool,
    lag: Histogram,
    segment_usage: SegmentUsage,
    /// `None` unless range queries are enabled.
    ordered_index: Option<OrderedIndex>,
    /// See `Store::ordered_data_bytes`.
    ordered_data_bytes: u64,
    /// See `Store::allow_ordered_spill`.
    may_spill_ordered: bool,
    /// See `Store::allow_extended_spill`.
    is_spill_extended: bool,
    /// See `Store::keep_keys_due_by`.
    kept_until_ms: u64,
    disk_eviction: DiskEviction,
    hidden: HiddenKeys,
    reserved_bytes: u64,
    timers: timers::Timers,
    tables: ChunkTables,
    listener: Option<TableEvictionListener>,
    removal_listener: Option<RemovalListener>,
}

impl Store {
    /// Creates an empty store.
    pub fn new(options: StoreOptions) -> Store {
        let StoreOptions { tier, memory_bytes_max, eviction, slot_of } = options;

        Store {
            tier,
            memory_bytes_max,
            enforced_bytes_max: memory_bytes_max,
            eviction,
            victims: Victims::All,
            slot_of,
            hash_mask: if buggify(BuggifyPoint::SameTags) {
                index::TWO_TAGS_MASK
            } else {
                u64::MAX
            },
            index: Index::new(usize::from(SLOT_COUNT)),
            arena: Arena::new(tier),
            spill_table: SpillTable::default(),
            policy: Policy::of(eviction),
            deadlines: Deadlines::default(),
            volatile: 0,
            group_lens: [0; SLOT_COUNT as usize / SLOTS_PER_GROUP],
            removals: vec![0; if tier == Tier::MemoryOnly { SLOT_COUNT.into() } else { 0 }],
            clear_count: 0,
            flushed: Flushed::default(),
            scratch: Vec::new(),
            stats: Stats::default(),
            sharing: Sharing::default(),
            must_spill: false,
            lag: Histogram::default(),
            segment_usage: SegmentUsage::default(),
            ordered_index: None,
            ordered_data_bytes: 0,
            may_spill_ordered: false,
            is_spill_extended: false,
            kept_until_ms: 0,
            disk_eviction: DiskEviction::default(),
            hidden: HiddenKeys::default(),
            reserved_bytes: 0,
            timers: timers::Timers::default(),
            tables: ChunkTables::default(),
            listener: None,
            removal_listener: None,
        }
    }

    /// Enables the ordered index that `walk_range` needs. It takes about ten bytes per key from the
    /// budget, and some CPU time for each insertion and removal.
    ///
    /// # Panics
    /// If the store is not empty.
    pub fn enable_ordered_index(&mut self) {
        assert!(self.is_empty(), "the ordered index is enabled on an empty store");
        (self.ordered_index, self.ordered_data_bytes) = (Some(OrderedIndex::default()), 0);
    }

    /// Sets the callback that a `MemoryOnly` store calls for every evicted key.
    pub fn set_eviction_listener(&mut self, mut listener: EvictionListener) {
        self.set_typed_eviction_listener(Box::new(move |evicted, _| listener(evicted)));
    }

    /// Like `set_eviction_listener`, for values of any type.
    pub(crate) fn set_typed_eviction_listener(&mut self, mut listener: TypedEvictionListener) {
        self.listener = Some(Box::new(move |evicted, value_type, _| listener(evicted, value_type)));
    }

    /// Sets the function that learns of each key that expiry or eviction removes.
    pub fn set_removal_listener(&mut self, listener: RemovalListener) {
        self.removal_listener = Some(listener);
    }

    /// Looks up a key and marks it as used. Does not allocate, and writes at most one byte of the
    /// item.
    pub fn get(&mut self, slot: u16, key: &[u8]) -> Option<Found<'_>> {
        self.get_typed(slot, key).map(|(found, _)| found)
    }

    /// Like `get`, with the value's type.
    pub fn get_typed(&mut self, slot: u16, key: &[u8]) -> Option<(Found<'_>, ValueType)> {
        let Some(address) = self.find_and_record(slot, key) else {
            self.stats.misses += 1;
            return None;
        };
        if self.arena.queue(address).has_values() {
            self.stats.hits += 1;
            self.used(address);
        }
        Some(self.found_typed(address))
    }

    /// Marks a key as used like `get`, but counts no hit or miss. Returns whether it is present.
    pub fn touch(&mut self, slot: u16, key: &[u8]) -> bool {
        let Some(address) = self.find_and_record(slot, key) else { return false };
        if self.arena.queue(address).has_values() {
            self.used(address);
        }
        true
    }

    /// Counts a miss for the eviction policy if a key is absent. Call it before storing a key that a
    /// reader may have missed without `get`, such as on the primary of this replica.
    #[inline]
    pub fn assume_miss(&mut self, slot: u16, key: &[u8]) {
        if self.policy.is_full() {
            let hash = self.hash(key);
            if self.find(slot, Tag::of(hash), key).is_none() {
                self.policy.record_miss(hash, self.arena.resident_len());
            }
        }
    }

    /// Returns whether `get` or `touch` has found a key since its insertion, under any policy. An
    /// overwrite does not change the result.
    ///
    /// # Panics
    /// If the store is not `MemoryOnly`.
    pub fn is_hot(&self, slot: u16, key: &[u8]) -> bool {
        assert!(self.tier == Tier::MemoryOnly, "only a store without a log records reads");
        let address = self.find(slot, Tag::of(self.hash(key)), key);
        address.is_some_and(|address| item::was_read(self.arena.item(address)))
    }

    /// Looks up a key without updating the eviction state or the counters.
    pub fn peek(&self, slot: u16, key: &[u8]) -> Option<Found<'_>> {
        self.find_checked(slot, Tag::of(self.hash(key)), key).map(|address| self.found(address))
    }

    /// Like `peek`, with the value's type.
    pub fn peek_typed(&self, slot: u16, key: &[u8]) -> Option<(Found<'_>, ValueType)> {
        self.find_checked(slot, Tag::of(self.hash(key)), key).map(|it| self.found_typed(it))
    }

    /// Returns the type of a key's value, or `STRING` for an absent or spilled key.
    pub fn value_type(&self, slot: u16, key: &[u8]) -> ValueType {
        let address = self.find(slot, Tag::of(self.hash(key)), key);
        address.map_or(ValueType::STRING, |address| self.header(address).value_type)
    }

    /// Like `peek`, but returns `None` for a spilled key instead of panicking.
    pub fn peek_unspilled(&self, slot: u16, key: &[u8]) -> Option<Found<'_>> {
        self.find(slot, Tag::of(self.hash(key)), key).map(|address| self.found(address))
    }

    /// Like `peek_unspilled`, with the value's type.
    pub fn peek_unspilled_typed(&self, slot: u16, key: &[u8]) -> Option<(Found<'_>, ValueType)> {
        self.find(slot, Tag::of(self.hash(key)), key).map(|address| self.found_typed(address))
    }

    /// Returns the log pointer of a key's value, whether or not the value is in memory. Returns
    /// `None` for an absent or spilled key and in a `MemoryOnly` store.
    pub fn value_pointer(&self, slot: u16, key: &[u8]) -> Option<(Location, u32)> {
        if self.tier == Tier::MemoryOnly {
            return None;
        }
        let address = self.find(slot, Tag::of(self.hash(key)), key)?;
        let ValuePointer { location, operation } = self.header(address).pointer;
        Some((location, operation))
    }

    /// Stores a value, then evicts down to the budget. A value of the same size is replaced in
    /// place.
    ///
    /// A value that does not fit (see `fits`) is not kept: a `BackedByLog` store records only its
    /// pointer, and a `MemoryOnly` store removes the key.
    ///
    /// # Panics
    /// If `pointer` is missing in a `BackedByLog` store or present in a `MemoryOnly` store, if a
    /// size exceeds the limits of `batch`, or if `slot` is not the key's hash slot or not below
    /// `SLOT_COUNT`.
    pub fn put(
        &mut self,
        slot: u16,
        key: &[u8],
        value: &[u8],
        version: u64,
        expires_at_ms: u64,
        pointer: Option<(Location, u32)>,
    ) {
        self.put_typed(slot, key, (value, ValueType::STRING), version, expires_at_ms, pointer);
    }

    /// Like `put`, for a value of any type.
    pub fn put_typed(
        &mut self,
        slot: u16,
        key: &[u8],
        (value, value_type): (&[u8], ValueType),
        version: u64,
        expires_at_ms: u64,
        pointer: Option<(Location, u32)>,
    ) {
        self.assert_valid_put(slot, key, value, pointer.is_some());
        let (location, operation) = pointer.unwrap_or_default();
        let pointer = ValuePointer { location, operation };
        let mut header = Header::new(key, value.len(), version, expires_at_ms, pointer);
        header.value_type = value_type;
        header.is_changed = self.segment_usage.is_tracking();
        self.put_item(slot, header, key, self.fits(key.len(), value.len()).then_some(value));
    }

    /// `value` is `None` if it does not fit.
    #[inline]
    fn put_item(&mut self, slot: u16, header: Header, key: &[u8], value: Option<&[u8]>) {
        let hash = self.hash(key);
        let old = self.find_checked(slot, Tag::of(hash), key);
        if old.is_some() {
            self.policy.record_access(hash); // A new key was counted by its miss.
        }
        if value.is_none() && self.tier == Tier::MemoryOnly {
            self.stats.evicted += 1;
            if let Some(address) = old {
                self.drop_key(slot, Tag::of(hash), address);
            }
            return;
        }
        if self.policy.samples(hash) && value.is_some() && !self.spares(header.expires_at_ms) {
            self.policy.record_store(hash, header.item_size(self.tier, true) as u32);
        }
        self.upsert(slot, hash, old, header, key, value);
    }

    /// Like `put_typed`, but a store that `may_fill_up` takes the key even if the budget is used up, as a
    /// replica must. Returns `false`, after removing the old value, only if such a store is out of
    /// addresses.
    ///
    /// # Panics
    /// If the store is not `MemoryOnly`, and in the same cases as `put`.
    pub fn put_beyond_budget(
        &mut self,
        slot: u16,
        key: &[u8],
        (value, value_type): (&[u8], ValueType),
        version: u64,
        expires_at_ms: u64,
    ) -> bool {
        if !self.may_fill_up() || self.is_out_of_addresses() {
            self.put_typed(slot, key, (value, value_type), version, expires_at_ms, None);
            return !self.keeps(expires_at_ms);
        }
        self.assert_valid_put(slot, key, value, false);
        let pointer = ValuePointer { location: Location::default(), operation: 0 };
        let mut header = Header::new(key, value.len(), version, expires_at_ms, pointer);
        header.value_type = value_type;
        self.put_item(slot, header, key, Some(value));
        true
    }

    /// Like `put`, but stores only the pointer to a value in the log. `fill` can load the value
    /// later.
    ///
    /// # Panics
    /// If the store is `MemoryOnly`, and in the same cases as `put`.
    pub fn put_pointer(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: u32,
        version: u64,
        expires_at_ms: u64,
        pointer: (Location, u32),
    ) {
        self.put_typed_pointer(
            slot,
            key,
            (value_size, ValueType::STRING),
            version,
            expires_at_ms,
            pointer,
        );
    }

    /// Like `put_pointer`, for a value of any type.
    pub fn put_typed_pointer(
        &mut self,
        slot: u16,
        key: &[u8],
        (value_size, value_type): (u32, ValueType),
        version: u64,
        expires_at_ms: u64,
        (location, operation): (Location, u32),
    ) {
        assert!(key.len() <= KEY_SIZE_MAX, "the front end rejects oversized keys");
        assert!(self.tier == Tier::BackedByLog, "a pointer requires a log");
        let hash = self.hash(key);
        let old = self.find_checked(slot, Tag::of(hash), key);
        let pointer = ValuePointer { location, operation };
        let mut header = Header::new(key, value_size as usize, version, expires_at_ms, pointer);
        header.value_type = value_type;
        header.is_changed = self.segment_usage.is_tracking();
        self.upsert(slot, hash, old, header, key, None);
    }

    /// Caches a value that was read from the log. Does nothing if the key is absent, has another
    /// `version`, or already has its value in memory.
    pub fn fill(&mut self, slot: u16, key: &[u8], version: u64, value: &[u8]) {
        self.stats.hits_log += 1;
        let hash = self.hash(key);
        let Some(address) = self.find(slot, Tag::of(hash), key) else { return };
        let header = self.header(address);
        let is_evicted = !self.arena.queue(address).has_values();
        if header.version == version && is_evicted && self.fits(key.len(), value.len()) {
            assert!(value.len() == header.value_size as usize, "one version has one value");
            self.policy.record_miss(hash, self.arena.resident_len());
            self.replace(slot, hash, address, header, key, Some(value));
            self.evict();
            self.compact_step();
        }
    }

    /// Removes a key. Returns `false` if it was absent.
    pub fn remove(&mut self, slot: u16, key: &[u8]) -> bool {
        let tag = Tag::of(self.hash(key));
        let found = self.find_checked(slot, tag, key);
        if let Some(address) = found {
            self.drop_key(slot, tag, address);
            self.segment_usage.deleted(slot, key);
            self.compact_step();
        } else if let Some(count) = self.removals.get_mut(usize::from(slot)) {
            *count = count.wrapping_add(1); // The key may be in the disk tier and is removed there.
        }
        found.is_some()
    }

    /// Like `remove`, but counts an expiry if the key's expiry time is at or before `now_ms`.
    pub fn remove_expired(&mut self, slot: u16, key: &[u8], now_ms: u64) -> bool {
        let tag = Tag::of(self.hash(key));
        let found = self.find_checked(slot, tag, key);
        if let Some(address) = found {
            self.drop_expired(slot, tag, address, now_ms);
        }
        found.is_some()
    }

    /// Removes up to `count_max` keys that expire at or before `now_ms`, earliest first. Returns
    /// the number removed.
    pub fn expire(&mut self, now_ms: u64, count_max: usize) -> usize {
        for count in 0..count_max {
            let Some((slot, tag, address)) = self.overdue(now_ms).next() else { return count };
            self.drop_expired(slot, tag, address, now_ms);
        }
        count_max
    }

    /// Returns the memory used by a key in bytes, including its index, ordered index and expiry
    /// entries.
    pub fn footprint(&self, slot: u16, key: &[u8]) -> Option<u64> {
        let address = self.find(slot, Tag::of(self.hash(key)), key)?;
        let header = self.header(address);
        let size = header.stored_size(self.arena.queue(address).has_values()) as u64;
        let deadline = if header.expires_at_ms == 0 { 0 } else { deadlines::ENTRY_BYTES };
        let shared = self.index_bytes() + self.ordered_index_bytes();
        let table = self.table_of(slot, key).map_or(0, ChunkTable::bytes);
        Some(size + table + deadline + shared.div_ceil(self.index.len() as u64))
    }

    /// Finds a key and adds the lookup to the policy's history.
    #[inline]
    fn find_and_record(&mut self, slot: u16, key: &[u8]) -> Option<ItemAddress> {
        let lookup = self.look_up(slot, key);
        if self.record_lookup(lookup) {
            return self.find(slot, Tag::of(lookup.hash), key);
        }
        lookup.address
    }

    #[inline]
    fn assert_valid_put(&self, slot: u16, key: &[u8], value: &[u8], has_pointer: bool) {
        assert!(key.len() <= KEY_SIZE_MAX, "the front end rejects oversized keys");
        assert!(value.len() <= VALUE_SIZE_MAX, "the front end rejects oversized values");
        assert!(has_pointer == (self.tier == Tier::BackedByLog), "only a log has pointers");
        if cfg!(any(debug_assertions, feature = "planted-bugs")) {
            assert!(slot == (self.slot_of)(key), "the slot matches the key");
        }
    }
}

#[cfg(test)]
mod tests;
