//! What a caller needs to keep several stores within one memory limit. No store knows another.

use super::arena::Queue;
use super::{Eviction, Store, Tier};

/// How a store uses its memory.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// See `Store::bytes_used`.
    pub bytes: u64,
    /// The part of them that eviction can free.
    pub evictable_bytes: u64,
    /// The part of them that key spilling can free.
    pub spillable_bytes: u64,
    /// The number of values in memory.
    pub value_count: u64,
    /// The number of lookups and writes so far.
    pub access_count: u64,
    /// Whether an evicted value remains readable.
    pub is_durable: bool,
}

impl Store {
    #[doc(hidden)]
    pub fn usage(&self) -> Usage {
        let bytes = self.bytes_used();
        let value_count = self.arena.resident_len() as u64;
        let evictable_bytes = match self.tier {
            _ if value_count == 0 => 0,
            Tier::BackedByLog => self.arena.bytes(Queue::Young) + self.arena.bytes(Queue::Main),
            Tier::MemoryOnly if self.eviction == Eviction::None => 0,
            Tier::MemoryOnly if self.spares_keys() => bytes - self.kept_bytes(),
            Tier::MemoryOnly => bytes - self.reserved_bytes,
        };
        Usage {
            bytes,
            evictable_bytes,
            spillable_bytes: if self.may_spill() { self.arena.bytes(Queue::Keys) } else { 0 },
            value_count,
            access_count: self.access_count,
            is_durable: self.tier == Tier::BackedByLog,
        }
    }

    /// Evicts about `bytes` bytes, or as much as one `shrink_step`, although the store is within its
    /// budget. Returns `false` if it can evict no more.
    #[doc(hidden)]
    pub fn evict_some(&mut self, bytes: u64) -> bool {
        self.has_evicted_early = true;
        // The policy sizes its queues by the budget.
        let target = self.bytes_used().saturating_sub(bytes);
        let budget = std::mem::replace(&mut self.memory_bytes_max, target);
        let has_more = self.evict_step();
        self.memory_bytes_max = budget;
        has_more
    }

    /// Makes `wants_spill` independent of the budget, because other stores need the memory.
    #[doc(hidden)]
    pub fn set_must_spill(&mut self, must_spill: bool) {
        self.must_spill = must_spill;
    }
}
