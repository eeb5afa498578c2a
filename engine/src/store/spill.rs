//! Key spilling: drops a key's bytes from memory after its value was evicted, leaving only its
//! index word.
//!
//! ```text
//! key and value ──evict──► key ──`spill`───► index word: tag and approximate location
//!               ◄─`fill`──     ◄─`reload`──  one device read, or the bucket's pages
//! ```
//!
//! A tag alone never identifies a key. Before reading or changing a key that `may_be_spilled`, the
//! caller reloads all spilled keys with its tag. Before iterating, it reloads the whole bucket. The
//! rest of the store handles only unspilled keys and asserts this.
//!
//! Invariant: an index page holds the current state of every spilled key. The log therefore holds
//! the key twice, in the page and with its value, and a checkpoint has no change to record for it.

use std::ops::Range;

use super::arena::Queue;
use super::item::{Header, ValuePointer};
use super::pages::{self, Entry};
use super::segment_usage::Live;
use super::{Due, Rank, Store};
use crate::Location;
use crate::bugs::{Bug, planted};
use crate::index::{ItemAddress, Tag};
use crate::location::ApproximateLocation;

/// Keys are not spilled while they take at most this many bytes.
const KEY_BYTES_MIN: u64 = 1024 * 1024;
/// All keys of a bucket are reloaded at once, so its spilled keys are limited to this count or to
/// one part in `BUCKET_PARTS` of all keys, whichever is larger. That is four times a bucket's even
/// share, to allow for hash tags.
const BUCKET_COUNT_MIN: usize = 64 * 1024;
const BUCKET_PARTS: usize = 64;
/// Keys that are about to expire are spilled like others if there are more than this many.
const KEPT_DUE_COUNT_MAX: usize = 4_096;

/// The information that remains about a spilled key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spilled {
    /// The approximate location of its record, for `Engine::locate`.
    pub vicinity: ApproximateLocation,
    /// The index of its operation in that record's batch.
    pub operation: u32,
    /// Upper bound on the size of its value, in bytes.
    pub value_size_max: u32,
    /// Its hash slot.
    pub slot: u16,
    /// Its position within the hash slot.
    pub rank: Rank,
}

impl Store {
    /// Returns whether keys should be spilled: the budget is nearly full, and keys without values
    /// use more than half of the memory left after the index and expiring keys. Always `false`
    /// without change tracking, and by default with an ordered index.
    pub fn wants_spill(&self) -> bool {
        let key_bytes = self.arena.bytes(Queue::Keys);
        KEY_BYTES_MIN.max(self.spare_bytes() / 2) < key_bytes
            && (self.must_spill || self.memory_bytes_max / 8 * 7 <= self.bytes_used())
            && self.may_spill()
    }

    /// Returns whether spilling is wanted but many keys must first be written by a checkpoint.
    pub fn wants_pages(&self) -> bool {
        KEY_BYTES_MIN.max(self.spare_bytes() / 4) < self.change_bytes() && self.wants_spill()
    }

    fn spare_bytes(&self) -> u64 {
        if self.must_spill {
            return self.arena.bytes(Queue::Keys);
        }
        let volatile =
            self.deadlines.bytes() + self.arena.bytes(Queue::Volatile) + self.reserved_bytes;
        self.memory_bytes_max
            .saturating_sub(self.index_bytes() + self.ordered_index_bytes() + volatile)
    }

    pub(super) fn may_spill(&self) -> bool {
        self.segment_usage.is_tracking() && (!self.is_ordered() || self.may_spill_ordered)
    }

    /// Lets a store with an ordered index spill keys, which `walk_range` then still visits. A caller that begins
    /// to clear slots must clear all of them, because a spilled key cannot be removed from that index by itself.
    pub fn allow_ordered_spill(&mut self) {
        self.may_spill_ordered = true;
    }

    /// Lets an empty store spill keys with an expiry time, and those of any type without chunks or a timer. The
    /// caller must then reload keys with `reload_expiring`, and find the expired ones through `due_segments`.
    pub fn allow_extended_spill(&mut self) {
        assert!(self.is_empty(), "the queue of a key does not change");
        self.is_spill_extended = true;
    }

    /// Keeps the keys that expire by this time from being spilled, unless they are many.
    pub fn keep_keys_due_by(&mut self, time_ms: u64) {
        self.kept_until_ms = time_ms;
    }

    /// Returns the size of a key's value, or an upper bound if the key may be spilled.
    pub fn value_size_bound(&self, slot: u16, key: &[u8]) -> Option<u32> {
        match self.peek_unspilled(slot, key) {
            Some(found) => Some(found.size),
            None if self.spill_table.len() == 0 => None,
            None => self.spilled_at(slot, self.rank(key)).map(|key| key.value_size_max).max(),
        }
    }

    /// Examines up to `count_max` keys without values, oldest first, and spills them. Skips keys
    /// that by default have a type or an expiry time, have changed since the last checkpoint, or are in a slot that
    /// `is_held`. Returns the number spilled.
    pub fn spill(&mut self, count_max: usize, is_held: impl Fn(u16) -> bool) -> usize {
        self.spill_except(count_max, |slot, _| is_held(slot))
    }

    /// Like `spill`, but `is_held` also gets the key's rank.
    pub fn spill_except(&mut self, count_max: usize, is_held: impl Fn(u16, Rank) -> bool) -> usize {
        let before = self.spill_table.len();
        let count = if self.may_spill() { count_max.min(self.key_only_len()) } else { 0 };
        let keeps_due =
            self.due(Due::default(), self.kept_until_ms).nth(KEPT_DUE_COUNT_MAX).is_none();
        for _ in 0..count {
            let address =
                self.arena.oldest(Queue::Keys).expect("the queue has at least `count` keys");
            let key = self.key(address);
            let header = self.header(address);
            let slot = (self.slot_of)(key);
            let tag = Tag::of(self.hash(key));
            let is_due = (1..=self.kept_until_ms).contains(&header.expires_at_ms);
            let is_kept = is_due && keeps_due || is_held(slot, Rank::of(tag));
            let spilled = if is_kept { None } else { self.try_spill(slot, &header) };
            let new = match spilled {
                Some(spilled) => {
                    self.remove_deadline(slot, tag, header.expires_at_ms, address);
                    self.arena.kill(address);
                    spilled
                }
                None => self.arena.requeue(address, Queue::Keys, 0),
            };
            let found = self.index.replace(slot, tag, address, new);
            assert!(found, "every item is in the index");
        }
        self.evict(); // A group with a single key takes more memory than the key did.
        self.spill_table.len() - before
    }

    fn try_spill(&mut self, slot: u16, header: &Header) -> Option<ItemAddress> {
        let count_max = BUCKET_COUNT_MIN.max(self.len() / BUCKET_PARTS);
        let bucket = self.segment_usage.bucket_at(slot)?;
        // Writing a base needs the keys, and corrupt pages may not hold this one.
        let needs_keys = bucket.selected.is_some() || bucket.is_corrupt;
        let is_in_page = !header.is_changed || planted(Bug::ChangedKeySpilled);
        if needs_keys || count_max <= bucket.spilled || !is_in_page {
            return None;
        }
        let address = self.spill_table.put(header)?;
        *self.segment_usage.spilled_mut(slot) += 1;
        Some(address)
    }

    /// Reloads a spilled key from its record, which supplies `value_size` and `version`. Returns
    /// `false` if no spilled key has this pointer.
    pub fn reload(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: usize,
        version: u64,
        pointer: (Location, u32),
    ) -> bool {
        self.reload_expiring(slot, key, value_size, version, 0, pointer)
    }

    /// Like `reload`, for a key that may have an expiry time.
    pub fn reload_expiring(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: usize,
        version: u64,
        expires_at_ms: u64,
        (location, operation): (Location, u32),
    ) -> bool {
        let pointer = ValuePointer { location, operation };
        let header = Header::new(key, value_size, version, expires_at_ms, pointer);
        let is_reloaded = self.restore_key(slot, key, header);
        if is_reloaded {
            self.evict();
        }
        is_reloaded
    }

    /// Reloads all spilled keys that a page lists. The page may be outdated, because a pointer
    /// always identifies one value. Returns `None` if the page is malformed.
    pub fn reload_page(&mut self, mut page: &[u8]) -> Option<()> {
        while !page.is_empty() {
            if let Entry { slot, key, header: Some(header) } =
                pages::entry(&mut page, self.slot_of)?
            {
                self.restore_key(slot, key, header);
            }
        }
        self.evict();
        Some(())
    }

    fn restore_key(&mut self, slot: u16, key: &[u8], mut header: Header) -> bool {
        if self.spill_table.len() == 0 {
            return false;
        }
        let tag = Tag::of(self.hash(key));
        let is_match = |address: &ItemAddress| {
            self.spill_table.has_pointer(*address, header.pointer)
                && self.spill_table.expires(*address) == (header.expires_at_ms != 0)
                || planted(Bug::StaleKeyReloaded)
        };
        let Some(address) = self.spilled_addresses(slot, tag).find(is_match) else { return false };

        header.value_type = self.spill_table.value_type(address);
        self.remove_spilled(slot, address, Some(Live::of(&header)));
        self.segment_usage.add_value(&header);
        let new = self.push(Queue::Keys, &header, key, None);
        let found = self.index.replace(slot, tag, address, new);
        assert!(found, "checked above");
        self.add_deadline(slot, tag, header.expires_at_ms);
        true
    }

    /// Removes a key from the spill table. The caller then removes or replaces its index word.
    pub(super) fn remove_spilled(&mut self, slot: u16, address: ItemAddress, live: Option<Live>) {
        let (segment, taken) = self.spill_table.take(address, live);
        self.segment_usage.subtract(segment, taken);
        *self.segment_usage.spilled_mut(slot) -= 1;
    }

    /// Returns the number of keys that are in memory without their values, and may be spilled.
    pub fn key_only_len(&self) -> usize {
        self.arena.len(Queue::Keys)
    }

    /// Returns the number of spilled keys.
    pub fn spilled_len(&self) -> usize {
        self.spill_table.len()
    }

    /// Returns the number of spill groups that can still be created. A group covers records of
    /// similar size in 64 MiB of the log, at one operation index. Keys that get no group stay in
    /// memory.
    pub fn spill_groups_left(&self) -> usize {
        self.spill_table.left()
    }

    /// Returns whether a spilled key has this key's tag. Each other spilled key in the slot causes
    /// a false positive with probability 2^-24.
    #[inline]
    pub fn may_be_spilled(&self, slot: u16, key: &[u8]) -> bool {
        self.spill_table.len() != 0 && self.spilled_at(slot, self.rank(key)).next().is_some()
    }

    /// Like `may_be_spilled`, for the spilled keys that have an expiry time.
    pub fn may_be_spilled_with_expiry(&self, slot: u16, key: &[u8]) -> bool {
        self.spilled_addresses(slot, Tag::of(self.hash(key)))
            .any(|address| self.spill_table.expires(address))
    }

    /// Returns the spilled keys with this rank.
    pub fn spilled_at(&self, slot: u16, rank: Rank) -> impl Iterator<Item = Spilled> {
        self.spilled_addresses(slot, rank.tag())
            .map(move |address| self.spilled(slot, rank, address))
    }

    /// Returns the number of spilled keys in the bucket of `slot`. The bucket's keys can be
    /// iterated only if this is zero.
    pub fn spilled_in_bucket(&self, slot: u16) -> usize {
        let bucket = (self.spill_table.len() != 0).then(|| self.segment_usage.bucket_at(slot));
        bucket.flatten().map_or(0, |bucket| bucket.spilled)
    }

    /// Returns the slots of the bucket of `slot`. Their keys share index pages.
    pub fn bucket_slots(&self, slot: u16) -> Range<u16> {
        self.segment_usage.bucket_at(slot).map_or(slot..slot + 1, |bucket| bucket.slots.clone())
    }

    /// Returns the index pages of the bucket of `slot`, for `reload_page`.
    pub fn bucket_pages(&self, slot: u16) -> Vec<Location> {
        let bucket = self.segment_usage.bucket_at(slot);
        bucket.map_or(Vec::new(), |bucket| [&bucket.base[..], &bucket.deltas].concat())
    }

    /// Returns a slot in `slots` whose bucket the next checkpoint rewrites and must first be
    /// reloaded.
    pub fn base_needing_reload(&self, slots: &Range<u16>) -> Option<u16> {
        let mut buckets =
            self.segment_usage.buckets_of(slots).map(|number| self.segment_usage.bucket(number));
        let bucket = buckets.find(|bucket| bucket.selected.is_some() && bucket.spilled != 0)?;
        Some(bucket.slots.start)
    }

    /// Returns whether the key, spilled or not, has this value pointer.
    pub fn refers_to(&self, slot: u16, key: &[u8], (location, operation): (Location, u32)) -> bool {
        let has_pointer =
            |address| self.spill_table.has_pointer(address, ValuePointer { location, operation });
        match self.value_pointer(slot, key) {
            Some(pointer) => pointer == (location, operation),
            None => self.spilled_addresses(slot, Tag::of(self.hash(key))).any(has_pointer),
        }
    }

    /// Asserts that a key without an item is absent, that is, no spilled key has its tag.
    pub(super) fn assert_absent(&self, slot: u16, tag: Tag) {
        let is_sure =
            self.spill_table.len() == 0 || self.spilled_addresses(slot, tag).next().is_none();
        assert!(is_sure, "a spilled key must be reloaded first");
    }

    pub(super) fn spilled(&self, slot: u16, rank: Rank, address: ItemAddress) -> Spilled {
        let (vicinity, operation, value_size_max) = self.spill_table.locate(address);
        Spilled { vicinity, operation, value_size_max, slot, rank }
    }

    fn spilled_addresses(&self, slot: u16, tag: Tag) -> impl Iterator<Item = ItemAddress> {
        self.index.candidates(slot, tag).filter(|address| !self.arena.has(*address))
    }
}

#[cfg(test)]
mod tests;
