//! Finds a key once for a caller that first reads its value, and records the read afterwards.

use super::{Found, Store};
use crate::ValueType;
use crate::index::{ItemAddress, Tag};

/// Where a key is, or that it is absent. It is valid until the store changes.
#[derive(Debug, Clone, Copy)]
pub struct Lookup {
    pub(super) hash: u64,
    pub(super) address: Option<ItemAddress>,
}

impl Store {
    /// Finds a key without recording anything. Panics if it may be spilled.
    #[inline]
    pub fn look_up(&self, slot: u16, key: &[u8]) -> Lookup {
        let hash = self.hash(key);
        Lookup { hash, address: self.find_checked(slot, Tag::of(hash), key) }
    }

    /// Returns what `peek_typed` would.
    #[inline]
    pub fn found_by(&self, lookup: Lookup) -> Option<(Found<'_>, ValueType)> {
        lookup.address.map(|address| self.found_typed(address))
    }

    /// Records what `get` would. This may evict keys.
    pub fn record_read(&mut self, lookup: Lookup) {
        match lookup.address {
            None => self.stats.misses += 1,
            Some(address) if self.arena.queue(address).has_values() => {
                self.stats.hits += 1;
                self.used(address);
            }
            Some(_) => (),
        }
        self.record_lookup(lookup);
    }

    /// Tells the eviction policies of a lookup. Returns whether keys were evicted.
    #[inline]
    pub(super) fn record_lookup(&mut self, Lookup { hash, address }: Lookup) -> bool {
        self.sharing.note_access();
        self.policy.record_access(hash);
        match address {
            Some(_) => self.disk_eviction.note_read(hash),
            None => self.policy.record_miss(hash, self.arena.resident_len()),
        }
        if !self.policy.samples(hash) {
            return false;
        }

        // The sample may grow beyond the budget.
        self.record_sampled_lookup(hash, address);
        let is_over_budget = self.is_over_budget();
        if is_over_budget {
            self.evict();
        }
        is_over_budget
    }
}
