//! The keys that `s3-fifo` has evicted from Young, and those of them that a reader has missed since.
//!
//! Invariant: only an eviction allocates, so a lookup cannot exceed the budget.

use super::ghost::{Ghost, fingerprint};

/// One eviction in this many is remembered for longer, so that a cache keeps a part of a loop over
/// more keys than it holds.
const DISTANT_INTERVAL: u64 = 256;
/// The number of those keys, as a part of the cache's keys. They span 16 times the cache.
const DISTANT_PARTS: usize = 16;
/// The number of missed keys, likewise. They need to last only until the client stores them again.
const MISSED_PARTS: usize = 8;
/// Few other misses come between a miss and the write that follows it.
const RECENT_MISS_COUNT: usize = 256;

pub(super) struct History {
    recent: Ghost,
    distant: Ghost,
    missed: Ghost,
    eviction_count: u64,
}

impl History {
    pub(super) fn new() -> History {
        History {
            recent: Ghost::new(),
            distant: Ghost::new(),
            missed: Ghost::new(),
            eviction_count: 0,
        }
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.recent.bytes() + self.distant.bytes() + self.missed.bytes()
    }

    /// Frees a little memory if there is too much for a cache of `len` items. Returns whether it did.
    pub(super) fn shrink(&mut self, len: usize) -> bool {
        self.recent.shrink(len)
            || self.distant.shrink(len / DISTANT_PARTS)
            || self.missed.shrink(len / MISSED_PARTS)
    }

    /// Records an eviction from a cache of `len` items.
    pub(super) fn record_eviction(&mut self, hash: u64, len: usize) {
        self.recent.remember(hash, len);
        self.missed.fit(len / MISSED_PARTS);
        self.eviction_count += 1;
        if self.eviction_count.is_multiple_of(DISTANT_INTERVAL) {
            self.distant.remember(hash, len / DISTANT_PARTS);
        }
    }

    /// Records a miss. Returns whether it is the first one of an evicted key.
    pub(super) fn record_miss(&mut self, hash: u64) -> bool {
        let is_first = self.was_evicted(hash) && !self.missed.remembers(hash);
        if is_first {
            self.missed.insert(hash);
        }
        is_first
    }

    /// Returns whether a key was evicted and then missed.
    pub(super) fn was_missed(&self, hash: u64) -> bool {
        self.missed.remembers(hash) && self.was_evicted(hash)
    }

    fn was_evicted(&self, hash: u64) -> bool {
        self.recent.remembers(hash) || self.distant.remembers(hash)
    }
}

/// The latest misses of any keys. It has a fixed size, so that a lookup allocates nothing.
pub(super) struct RecentMisses([u16; RECENT_MISS_COUNT]);

impl RecentMisses {
    pub(super) fn new() -> RecentMisses {
        RecentMisses([0; RECENT_MISS_COUNT])
    }

    pub(super) fn insert(&mut self, hash: u64) {
        self.0[hash as usize % RECENT_MISS_COUNT] = fingerprint(hash);
    }

    /// Returns whether a key was missed, and forgets that.
    pub(super) fn take(&mut self, hash: u64) -> bool {
        let entry = &mut self.0[hash as usize % RECENT_MISS_COUNT];
        let was_missed = *entry == fingerprint(hash);
        if was_missed {
            *entry = 0;
        }
        was_missed
    }
}
