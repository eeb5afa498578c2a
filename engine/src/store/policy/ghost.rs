//! The ghost queue: 16-bit fingerprints of recently evicted keys.
//!
//! Each line holds 32 fingerprints, newest first, so position indicates age. The queue remembers
//! about as many keys as the cache holds.
//!
//! Invariant: the false positive rate is at most 1 in 2,000.

use super::lines::Lines;

/// Number of fingerprints per line, which fills one CPU cache line.
const LINE_LEN: usize = 32;

/// An approximate set of recently evicted keys.
pub(crate) struct Ghost {
    lines: Lines<[u16; LINE_LEN]>,
    /// Number of valid fingerprints per line.
    depth: usize,
}

impl Ghost {
    pub(crate) fn new() -> Ghost {
        Ghost { lines: Lines::new(), depth: 0 }
    }

    /// Returns the memory used, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.lines.bytes()
    }

    /// Returns whether a key with this hash was evicted recently.
    pub(crate) fn remembers(&self, hash: u64) -> bool {
        let line = self.lines.get(hash);
        line.is_some_and(|line| line[..self.depth].contains(&fingerprint(hash)))
    }

    /// Removes a line if the queue is too large for a cache of `len` items. Returns whether it did.
    pub(super) fn shrink(&mut self, len: usize) -> bool {
        self.lines.shrink(len.div_ceil(LINE_LEN)).is_some()
    }

    /// Records an eviction from a cache of `len` items.
    pub(crate) fn remember(&mut self, hash: u64, len: usize) {
        self.fit(len);
        self.insert(hash);
    }

    /// Grows by at most one line towards `len` keys.
    pub(super) fn fit(&mut self, len: usize) {
        if self.lines.len() * LINE_LEN < len.max(1) {
            self.lines.grow([0; LINE_LEN]);
        }
        self.depth = len.div_ceil(self.lines.len()).clamp(1, LINE_LEN);
    }

    /// Adds a key without growing. `fit` must have been called.
    pub(super) fn insert(&mut self, hash: u64) {
        let line = self.lines.get_mut(hash).expect("there is at least one line");
        line.copy_within(..LINE_LEN - 1, 1);
        line[0] = fingerprint(hash);
    }
}

/// Returns a non-zero fingerprint; zero marks an empty entry.
pub(super) fn fingerprint(hash: u64) -> u16 {
    ((hash >> 44) as u16).max(1)
}

#[cfg(test)]
mod tests;
