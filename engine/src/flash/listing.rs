//! Counts and lists the keys of the disk tier.
//!
//! The index is in the order of the keys' ranks, like each hash slot of a `Store`. A scan of both
//! tiers by rank therefore meets a key wherever it is at that time.

use std::ops::Range;

use super::key_index::Fingerprint;
use super::{Flash, Position, ReadTicket};
use crate::store::Rank;

/// Memory per element of `Flash::in_memory`, in a B-tree whose nodes are two thirds full.
pub(super) const IN_MEMORY_BYTES: u64 = 16;

/// Stands for one stored value of a key, which only `Flash::read_key` can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredKey {
    fingerprint: Fingerprint,
    position: Position,
}

impl Flash {
    /// Records that the memory tier has taken a copy of a key, if this tier has it. `admit` undoes that.
    pub fn mark_in_memory(&mut self, key: &[u8]) {
        let fingerprint = self.fingerprint(key);
        if self.key_index.get(fingerprint).is_some() {
            self.in_memory.insert(fingerprint);
        }
    }

    /// Returns the number of keys that the memory tier lacks, including expired ones.
    pub fn len_only_on_disk(&self) -> usize {
        self.key_index.len().saturating_sub(self.in_memory.len())
    }

    /// Returns the keys whose rank numbers are in a range.
    pub fn keys_with_ranks(&self, ranks: Range<u32>) -> impl Iterator<Item = (Rank, StoredKey)> {
        self.key_index.with_ranks(ranks).map(|(fingerprint, location)| {
            let position = self.position_of(location);
            (fingerprint.rank(), StoredKey { fingerprint, position })
        })
    }

    /// Returns what stands for a key's stored value, if the tier may have one.
    pub fn stored_key(&self, key: &[u8]) -> Option<StoredKey> {
        Some(StoredKey { fingerprint: self.fingerprint(key), position: self.position(key)? })
    }

    /// Like `read`, but the event has the key in place of its value. It reads at most three pages, and
    /// counts as neither a hit nor a use.
    pub fn read_key(&mut self, stored: StoredKey) -> Option<ReadTicket> {
        let location = self.key_index.get(stored.fingerprint);
        let location = location.filter(|it| self.position_of(*it) == stored.position)?;
        let ticket = self.begin_read(stored.fingerprint, location, None);
        self.wake();
        Some(ticket)
    }

    /// Must follow a sweep of the index, which does not tell which keys it has removed.
    pub(super) fn forget_swept_keys(&mut self) {
        self.in_memory.retain(|fingerprint| self.key_index.get(*fingerprint).is_some());
    }
}
