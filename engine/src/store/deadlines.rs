//! The expiry index: keys with an expiry time (deadline), sorted by that time.
//!
//! An entry is (deadline, hash slot, tag) rather than an item address, so it stays valid when the
//! item moves. Keys with the same three values share one entry.
//!
//! Invariant: every item with a deadline has an entry, and every entry has at least one such item.

use std::collections::BTreeSet;
use std::ops::Bound;

use crate::index::Tag;

/// Deadlines are capped at this time in Unix milliseconds, in the year 10889.
const TIME_MAX: u64 = (1 << 48) - 1;
/// Memory per 12-byte entry in a B-tree whose nodes hold eleven entries and are two thirds full.
pub(super) const ENTRY_BYTES: u64 = 20;

/// Time (48 bits), slot (16) and tag (24), so that entries sort by time.
type Entry = [u32; 3];

/// A position in the expiry index: an expiry time and a hash slot. The default value precedes all
/// others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Due(Entry);

impl Due {
    /// Returns the position after all entries that have expired at `time_ms`.
    fn end_of(time_ms: u64) -> Due {
        Due([time_high(time_ms), time_low(time_ms) | 0xffff, u32::MAX])
    }

    /// Returns the expiry time in Unix milliseconds.
    pub fn time_ms(self) -> u64 {
        let Due([high, low, _]) = self;
        u64::from(high) << 16 | u64::from(low >> 16)
    }

    /// Returns the hash slot.
    pub fn slot(self) -> u16 {
        self.0[1] as u16
    }

    pub(super) fn tag(self) -> Tag {
        Tag::from_number(self.0[2])
    }
}

/// The expiry index of a store.
#[derive(Default)]
pub(super) struct Deadlines {
    entries: BTreeSet<Entry>,
}

impl Deadlines {
    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.entries.len() as u64 * ENTRY_BYTES
    }

    /// Empties the index. The result frees one entry at a time.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ()> + use<> {
        std::mem::take(&mut self.entries).into_iter().map(drop)
    }

    /// Adds an entry for a deadline in Unix milliseconds.
    pub(super) fn insert(&mut self, expires_at_ms: u64, slot: u16, tag: Tag) {
        self.entries.insert(entry(expires_at_ms, slot, tag));
    }

    /// Removes an entry. No other key may share it.
    pub(super) fn remove(&mut self, expires_at_ms: u64, slot: u16, tag: Tag) {
        let removed = self.entries.remove(&entry(expires_at_ms, slot, tag));
        assert!(removed, "an item with a deadline has its entry");
    }

    /// Returns the entries after `after` that have expired at `now_ms`, earliest first.
    pub(super) fn until(&self, after: Due, now_ms: u64) -> impl Iterator<Item = Due> {
        let Due(end) = Due::end_of(now_ms);
        let range = (Bound::Excluded(after.0), Bound::Included(end.max(after.0)));
        self.entries.range(range).copied().map(Due)
    }

    /// Returns the entries that have expired at `now_ms` and had not at `then_ms`.
    pub(super) fn between(&self, then_ms: u64, now_ms: u64) -> impl Iterator<Item = Due> {
        self.until(Due::end_of(then_ms), now_ms)
    }

    /// Returns whether two deadlines map to the same entry time.
    pub(super) fn is_same_time(one_ms: u64, other_ms: u64) -> bool {
        one_ms.min(TIME_MAX) == other_ms.min(TIME_MAX)
    }
}

fn entry(expires_at_ms: u64, slot: u16, tag: Tag) -> Entry {
    [time_high(expires_at_ms), time_low(expires_at_ms) | u32::from(slot), tag.number()]
}

fn time_high(time_ms: u64) -> u32 {
    (time_ms.min(TIME_MAX) >> 16) as u32
}

fn time_low(time_ms: u64) -> u32 {
    ((time_ms.min(TIME_MAX) & 0xffff) << 16) as u32
}
