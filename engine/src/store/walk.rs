//! Iteration, bulk removal and statistics of a store.

use std::ops::{ControlFlow, Range};

use super::arena::{Arena, Queue};
use super::deadlines::{Deadlines, Due};
use super::item::ValuePointer;
use super::ordered_index::{KeyRange, OrderedIndex};
use super::segment_usage::BUCKET_SLOT_COUNT_MAX;
use super::{
    Evicted, Eviction, Found, QUEUES, SLOT_COUNT, SLOTS_PER_GROUP, Spilled, Stats, Store, Tier,
    item,
};
use crate::histogram::Histogram;
use crate::index::{self, Index, ItemAddress, Tag};
use crate::{Location, ValueType};

/// Maximum number of keys removed by one `clear_some`, which takes a few milliseconds.
const CLEARED_COUNT_MAX: usize = 8_192;

/// A key's position within its hash slot. It is the same in every store and every release. A few
/// keys may share a rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Rank(u32);

/// A key that is in memory, with its metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnspilledKey<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its version, expiry time and value.
    pub found: Found<'a>,
    /// Its value pointer, if a log backs the store.
    pub pointer: (Location, u32),
}

impl Rank {
    pub(super) fn of(tag: Tag) -> Rank {
        Rank(tag.number())
    }

    pub(super) fn tag(self) -> Tag {
        Tag::from_number(self.0)
    }

    /// Returns the rank as a number below 2^24.
    pub fn number(self) -> u32 {
        self.0
    }

    /// The inverse of `number`. Returns `None` if the number is out of range.
    pub fn from_number(number: u64) -> Option<Rank> {
        u32::try_from(number).ok().filter(|number| number >> index::TAG_BITS == 0).map(Rank)
    }
}

impl Store {
    /// Returns each key of a slot once, in an order that depends only on the keys.
    ///
    /// # Panics
    /// If the slot's bucket has spilled keys; see `spilled_in_bucket`.
    pub fn keys_in(&self, slot: u16) -> impl Iterator<Item = (&[u8], Found<'_>)> {
        self.keys_from(slot, Rank::default()).map(|(_, key, found)| (key, found))
    }

    /// Like `keys_in`, in rank order from `first`, for iterating a slot in several steps.
    pub fn keys_from(
        &self,
        slot: u16,
        first: Rank,
    ) -> impl Iterator<Item = (Rank, &[u8], Found<'_>)> {
        assert!(self.spilled_in_bucket(slot) == 0, "a bucket is reloaded before iteration");
        let words = self.current_words(slot, first.tag());
        words.map(|(tag, address)| (Rank(tag.number()), self.key(address), self.found(address)))
    }

    /// Like `keys_from` in a `MemoryOnly` store, up to a rank number. It reads no item beyond that.
    pub fn keys_between(
        &self,
        slot: u16,
        first: Rank,
        end: u32,
    ) -> impl Iterator<Item = (Rank, &[u8], Found<'_>)> {
        let words =
            self.index.words_from(slot, first.tag()).take_while(move |(tag, _)| tag.number() < end);
        let current = words.filter(move |(_, address)| !self.is_flushed(slot, *address));
        current.map(|(tag, address)| (Rank::of(tag), self.key(address), self.found(address)))
    }

    /// Returns those items of a `MemoryOnly` store that have been read, or the others, each with its
    /// slot and type. They come in the order of memory, which is fast and keeps their order of age.
    pub fn items_by_age(
        &self,
        was_read: bool,
    ) -> impl Iterator<Item = (u16, Evicted<'_>, ValueType)> {
        assert!(self.tier == Tier::MemoryOnly, "only a store without a log has all values");
        let queues = [Queue::Spared, Queue::Main, Queue::Young].into_iter();
        queues.flat_map(|queue| self.arena.items_by_age(queue)).filter_map(move |address| {
            let item =
                Some(self.arena.item(address)).filter(|it| item::was_read(it) == was_read)?;
            let header = self.header(address);
            let key = item::key(self.tier, item);
            let slot = (self.slot_of)(key);
            let value = header.value(item);
            let expires_at_ms = header.expires_at_ms;
            let found = (slot, Evicted { key, value, expires_at_ms, was_read }, header.value_type);
            (!self.is_flushed(slot, address)).then_some(found)
        })
    }

    /// Returns the rank of a key, which need not exist.
    pub fn rank(&self, key: &[u8]) -> Rank {
        Rank(Tag::of(self.hash(key)).number())
    }

    /// Like `keys_from`, but also returns spilled keys, as `Err`.
    pub fn all_from(
        &self,
        slot: u16,
        first: Rank,
    ) -> impl Iterator<Item = (Rank, Result<UnspilledKey<'_>, Spilled>)> {
        self.current_words(slot, first.tag()).map(move |(tag, address)| {
            let rank = Rank(tag.number());
            if !self.arena.has(address) {
                return (rank, Err(self.spilled(slot, rank, address)));
            }
            let ValuePointer { location, operation } = self.header(address).pointer;
            let key = self.key(address);
            let found = self.found(address);
            (rank, Ok(UnspilledKey { key, found, pointer: (location, operation) }))
        })
    }

    /// Returns the number of keys in a slot.
    pub fn len_in(&self, slot: u16) -> usize {
        self.index.len_in(slot) - self.flushed.len_in(slot)
    }

    /// Returns the number of keys, including expired keys that are not yet removed.
    pub fn len(&self) -> usize {
        self.index.len() - self.flushed.len()
    }

    /// Returns a value that changes whenever a key of this slot is removed, for any reason. Only
    /// for `MemoryOnly` stores.
    pub fn removal_counter(&self, slot: u16) -> u64 {
        const CLEAR_COUNT_MASK: u32 = 0xff_ffff; // The highest bits are left to the caller.
        u64::from(self.clear_count & CLEAR_COUNT_MASK) << 32
            | u64::from(self.removals[usize::from(slot)])
    }

    /// Returns whether the store has no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of keys with an expiry time. It may be too high until flushed keys are freed.
    pub fn volatile_len(&self) -> usize {
        (self.volatile + self.spill_table.expiries().len()).min(self.len())
    }

    /// Returns the bytes counted against the budget: keys, values in memory, dead bytes and all
    /// metadata.
    pub fn bytes_used(&self) -> u64 {
        let items: u64 = QUEUES.map(|queue| self.arena.bytes(queue)).into_iter().sum();
        let index = self.index_bytes() + self.ordered_index_bytes();
        items
            + self.tables.bytes()
            + index
            + self.deadlines.bytes()
            + self.policy.bytes()
            + self.disk_eviction.bytes()
            + self.reserved_bytes
    }

    /// Returns the bytes used by the index and the spill table, which is all that spilled keys use.
    pub fn index_bytes(&self) -> u64 {
        self.index.bytes() + self.spill_table.bytes() + self.hidden.bytes() + self.timers.bytes()
    }

    /// Returns whether memory holds only keys. They cannot be evicted, so the budget may be too
    /// small for them.
    pub fn has_keys_only(&self) -> bool {
        self.tier == Tier::BackedByLog && self.arena.resident_len() == 0
    }

    /// Returns the bytes used by the ordered index.
    pub(crate) fn ordered_index_bytes(&self) -> u64 {
        self.ordered_index.as_ref().map_or(0, OrderedIndex::bytes)
    }

    /// Returns the bytes allocated for items, at most `BASE_BYTES` more than is counted.
    pub fn allocated_bytes(&self) -> u64 {
        self.arena.allocated()
    }

    /// Returns the configured eviction policy.
    pub fn eviction(&self) -> Eviction {
        self.eviction
    }

    /// Returns the eviction policy in effect, which for `auto` is its current choice.
    pub fn eviction_now(&self) -> Eviction {
        if self.eviction == Eviction::Auto { self.policy.rule().kind() } else { self.eviction }
    }

    /// Returns a number that grows with a key's recent uses, if the policy is `lfu`.
    pub fn frequency(&self, key: &[u8]) -> Option<u8> {
        self.policy.frequency(self.hash(key))
    }

    /// Returns the counters.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Returns the histogram of delays between expiry and removal, in milliseconds.
    pub fn expiry_lag(&self) -> &Histogram {
        &self.lag
    }

    /// Returns a key, chosen uniformly if `random` is uniform. Takes a few hundred steps. No key
    /// may be spilled.
    pub fn random_key(&self, random: u64) -> Option<(u16, &[u8])> {
        if self.is_empty() {
            return None;
        }
        let mut left = (random % self.len() as u64) as usize;
        let mut group = 0;
        while self.group_lens[group] <= left {
            left -= self.group_lens[group];
            group += 1;
        }
        let mut slot = (group * SLOTS_PER_GROUP) as u16;
        while self.len_in(slot) <= left {
            left -= self.len_in(slot);
            slot += 1;
        }
        let mut words = self.current_words(slot, Rank::default().tag());
        words.nth(left).map(|(_, address)| (slot, self.key(address)))
    }

    /// Returns the uncompressed size of all keys and values in bytes, or 0 without the ordered index.
    pub fn ordered_data_bytes(&self) -> u64 {
        self.ordered_data_bytes
    }

    /// Like `enable_ordered_index`, for a store that may have keys, none of which is spilled or flushed.
    pub fn build_ordered_index(&mut self) {
        assert!(self.spilled_len() == 0 && self.flushed.len() == 0, "all keys have their items");
        let mut ordered_index = OrderedIndex::default();
        self.ordered_data_bytes = 0;
        for (_, address) in (0..SLOT_COUNT).flat_map(|slot| self.index.words(slot)) {
            let header = self.header(address);
            self.ordered_data_bytes += header.data_size();
            if !header.value_type.is_hidden() {
                ordered_index.insert(self.key(address));
            }
        }
        self.ordered_index = Some(ordered_index);
    }

    /// Returns whether the ordered index is enabled; see `enable_ordered_index`.
    pub fn is_ordered(&self) -> bool {
        self.ordered_index.is_some()
    }

    /// Calls `visit` with the slot and key of each key in `range` until it breaks. Keys come in
    /// ascending byte order, or descending if `is_reverse`. Takes a few nanoseconds per key.
    ///
    /// # Panics
    /// If the ordered index is not enabled.
    pub fn walk_range(
        &self,
        range: KeyRange<'_>,
        is_reverse: bool,
        mut visit: impl FnMut(u16, &[u8]) -> ControlFlow<()>,
    ) {
        let ordered_index = self.ordered_index.as_ref().expect("the ordered index is enabled");
        ordered_index.walk(range, is_reverse, &mut |key| visit((self.slot_of)(key), key));
    }

    /// Removes all keys in these slots. Clearing a whole `MemoryOnly` store is one step; otherwise
    /// the time is linear in the number of keys.
    pub fn clear_slots(&mut self, slots: Range<u16>) {
        // If all keys are removed, replace the ordered index instead of updating it key by key.
        let is_all = slots == (0..SLOT_COUNT);
        if is_all && self.tier == Tier::MemoryOnly {
            return self.reset();
        }
        let ordered_index = self.ordered_index.take_if(|_| is_all);
        self.drop_keys(&slots, usize::MAX);
        // The ordered index still lists the spilled keys that were removed.
        if ordered_index.is_some() || self.may_spill_ordered && self.is_ordered() && self.is_empty()
        {
            self.enable_ordered_index();
        }
        self.segment_usage.cleared(&slots);
        while self.compact_step() {}
    }

    /// Removes a few thousand keys from the first slots in the range, so that the caller can do
    /// other work between calls. Advances `slots` by one bucket when that bucket is empty. No
    /// checkpoint of those slots may be taken before then.
    pub fn clear_some(&mut self, slots: &mut Range<u16>) {
        let first = slots.start..slots.end.min(slots.start.saturating_add(BUCKET_SLOT_COUNT_MAX));
        if first.clone().map(|slot| self.len_in(slot)).sum::<usize>() <= CLEARED_COUNT_MAX {
            slots.start = first.end;
            return self.clear_slots(first);
        }
        self.drop_keys(&first, CLEARED_COUNT_MAX);
        while self.compact_step() {}
    }

    /// Removes up to `count_max` keys from slots that are being cleared.
    fn drop_keys(&mut self, slots: &Range<u16>, mut count_max: usize) {
        for slot in slots.clone() {
            if self.index.len_in(slot) == 0 {
                continue;
            }
            let needs_tombstones = !self.segment_usage.is_bucket_within(slot, slots);
            let words: Vec<(Tag, ItemAddress)> = self.index.words(slot).take(count_max).collect();
            count_max -= words.len();
            // Remove from the end, so that no word has to move.
            for (tag, address) in words.into_iter().rev() {
                if !self.arena.has(address) {
                    assert!(!needs_tombstones, "spilled keys are cleared with their whole bucket");
                    self.remove_spilled(slot, address, None);
                    self.drop_word(slot, tag, address);
                    continue;
                }
                if needs_tombstones {
                    self.segment_usage
                        .deleted(slot, item::key(self.tier, self.arena.item(address)));
                }
                self.drop_key(slot, tag, address);
            }
        }
    }

    /// Returns the words of a slot from a tag on, without those of flushed items.
    fn current_words(&self, slot: u16, first: Tag) -> impl Iterator<Item = (Tag, ItemAddress)> {
        let has_only_flushed = self.flushed.len() != 0 && self.len_in(slot) == 0;
        let words = self.index.words_from(slot, first).take_while(move |_| !has_only_flushed);
        words.filter(move |(_, address)| !self.is_flushed(slot, *address))
    }

    /// Removes all keys, and counts that as a removal in every slot.
    pub(super) fn reset(&mut self) {
        self.clear_structures();
        self.clear_count = self.clear_count.wrapping_add(1);
    }

    pub(super) fn clear_structures(&mut self) {
        self.index = Index::new(usize::from(SLOT_COUNT));
        self.arena = Arena::new(self.tier);
        self.deadlines = Deadlines::default();
        (self.hidden, self.tables, self.timers) = Default::default();
        (self.volatile, self.ordered_data_bytes) = (0, 0);
        self.group_lens.fill(0);
        self.flushed.clear();
        self.ordered_index = self.ordered_index.take().map(|_| OrderedIndex::default());
    }

    /// Returns the expiry entries after `after` that are due at `now_ms`, earliest first. Reads no
    /// keys; use `keys_due` for that.
    pub fn due(&self, after: Due, now_ms: u64) -> impl Iterator<Item = Due> {
        self.deadlines.until(after, now_ms)
    }

    /// Returns whether a key in these slots has expired at `now_ms` and had not at `then_ms`.
    pub fn has_expiries_between(&self, slots: &Range<u16>, then_ms: u64, now_ms: u64) -> bool {
        self.deadlines.between(then_ms, now_ms).any(|due| slots.contains(&due.slot()))
    }

    /// Returns the keys of an expiry entry. There is almost always exactly one.
    pub fn keys_due(&self, due: Due) -> impl Iterator<Item = &[u8]> {
        let addresses = self.addresses_due(due);
        let current = addresses.filter(move |address| !self.is_flushed(due.slot(), *address));
        current.map(|address| self.key(address))
    }

    pub(super) fn overdue(&self, now_ms: u64) -> impl Iterator<Item = (u16, Tag, ItemAddress)> {
        self.due(Due::default(), now_ms).flat_map(move |due| {
            self.addresses_due(due).map(move |address| (due.slot(), due.tag(), address))
        })
    }

    fn addresses_due(&self, due: Due) -> impl Iterator<Item = ItemAddress> {
        self.items(due.slot(), due.tag()).filter(move |address| {
            let expires_at_ms = self.header(*address).expires_at_ms;
            expires_at_ms != 0 && Deadlines::is_same_time(expires_at_ms, due.time_ms())
        })
    }
}
