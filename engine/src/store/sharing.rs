//! What a caller needs to keep several stores within one memory limit. No store knows another.

use super::arena::Queue;
use super::budget::STEP_WORK_MAX;
use super::{CHANCES_MAX, Eviction, Store, Tier};

/// How a store uses its memory.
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
    /// Whether an evicted value remains readable.
    pub is_durable: bool,
    /// The time of the latest lookup or write.
    pub accessed_us: u64,
    /// For each `Order`, the time of its first item.
    pub first_times: [Option<u64>; 3],
    /// The size of the queue Young.
    pub young_bytes: u64,
    /// The size that the policy gives it. It is 0 if new items enter Main.
    pub young_bytes_max: u64,
    /// The number of items that misses of evicted keys want examined in Main.
    pub open_miss_count: usize,
}

/// An order in which a store can offer its items for eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// By the time at which they entered Young.
    Young,
    /// By the time at which they entered Main.
    Main,
    /// By expiry time in milliseconds, if the policy evicts so.
    Expiry,
}

/// The items that a store examines before it is the turn of another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Turn {
    pub order: Order,
    /// The time of the last item.
    pub last_time: u64,
    /// A turn of Young also ends when that has shrunk to this size.
    pub young_bytes_min: u64,
    /// If the turn is for the open misses of all stores, their number. It then ends after that many items.
    pub miss_count: Option<usize>,
}

#[derive(Default)]
pub(super) struct Sharing {
    /// Whether the store has evicted while it was within its budget.
    pub(super) has_evicted_early: bool,
    /// Overrides the policy's choice during a turn.
    pub(super) turn_queue: Option<Queue>,
    is_accessed: bool,
    accessed_us: u64,
}

impl Sharing {
    #[inline]
    pub(super) fn note_access(&mut self) {
        self.is_accessed = true;
    }
}

impl Store {
    /// Sets the time by which items and accesses are dated. It must not decrease.
    pub fn set_time(&mut self, now_us: u64) {
        self.arena.set_time(now_us);
        if std::mem::take(&mut self.sharing.is_accessed) {
            self.sharing.accessed_us = now_us;
        }
    }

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
            is_durable: self.tier == Tier::BackedByLog,
            accessed_us: self.sharing.accessed_us,
            first_times: [Order::Young, Order::Main, Order::Expiry].map(|it| self.first_time(it)),
            young_bytes: self.queue_bytes(Queue::Young),
            young_bytes_max: self.policy.young_bytes_max(evictable_bytes),
            open_miss_count: self.policy.open_miss_count(),
        }
    }

    /// Evicts about `bytes` bytes, or as much as one `shrink_step`, although the store is within its
    /// budget. Returns `false` if it can evict no more.
    pub fn evict_some(&mut self, bytes: u64) -> bool {
        self.sharing.has_evicted_early = true;
        // The policy sizes its queues by the budget.
        let target = self.bytes_used().saturating_sub(bytes);
        let budget = std::mem::replace(&mut self.memory_bytes_max, target);
        let has_more = self.evict_step();
        self.memory_bytes_max = budget;
        has_more
    }

    /// Like `evict_some`, within a turn. An item that is in use is evicted only if `is_urgent`, after many in a row.
    pub fn evict_in_turn(&mut self, bytes: u64, turn: Turn, is_urgent: bool) -> bool {
        self.sharing.has_evicted_early = true;
        self.sharing.turn_queue =
            Some(if turn.order == Order::Young { Queue::Young } else { Queue::Main });
        if let Some(count) = turn.miss_count {
            self.policy.set_open_miss_count(count);
        }

        let target = self.bytes_used().saturating_sub(bytes);
        let mut chances = CHANCES_MAX;
        let mut work = 0;
        let has_more = loop {
            let Some(done) = self.shrink_once(&mut chances) else { break false };
            work += done;
            if !is_urgent {
                chances = CHANCES_MAX;
            }
            if STEP_WORK_MAX <= work || self.bytes_used() <= target || self.has_ended(turn) {
                break true;
            }
        };

        self.sharing.turn_queue = None;
        has_more
    }

    /// Leaves the open misses to the turn of another store.
    pub fn forget_open_misses(&mut self) {
        self.policy.set_open_miss_count(0);
    }

    /// Makes `wants_spill` independent of the budget, because other stores need the memory.
    pub fn set_must_spill(&mut self, must_spill: bool) {
        self.must_spill = must_spill;
    }

    fn has_ended(&self, turn: Turn) -> bool {
        self.first_time(turn.order).is_none_or(|time| turn.last_time < time)
            || turn.order == Order::Young && self.queue_bytes(Queue::Young) <= turn.young_bytes_min
            || turn.miss_count.is_some() && self.policy.open_miss_count() == 0
    }

    fn first_time(&self, order: Order) -> Option<u64> {
        match (order, self.expiring_first()) {
            (Order::Young, None) => self.arena.oldest_entered_us(Queue::Young),
            (Order::Main, None) => self.arena.oldest_entered_us(Queue::Main),
            (Order::Main, Some((_, _, address))) => Some(self.arena.entered_us(address)),
            (Order::Expiry, Some((_, _, address))) => Some(self.header(address).expires_at_ms),
            (Order::Young, Some(_)) | (Order::Expiry, None) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreOptions;

    #[test]
    fn a_turn_ends_at_its_last_time_and_keeps_the_keys_in_use() {
        let mut store = Store::new(StoreOptions {
            tier: Tier::MemoryOnly,
            memory_bytes_max: 1 << 30,
            eviction: Eviction::Lru,
            slot_of: |_| 0,
        });
        for number in 0..1_000_u32 {
            store.set_time(1 + u64::from(number / 100));
            store.put(0, &number.to_le_bytes(), &[0; 9_000], 1, 0, None);
        }
        (0..300_u32).for_each(|number| assert!(store.touch(0, &number.to_le_bytes())));
        store.set_time(20);
        assert_eq!(store.usage().first_times, [None, Some(1), None]);

        let turn = Turn { order: Order::Main, last_time: 5, young_bytes_min: 0, miss_count: None };
        while store.usage().first_times[Order::Main as usize] <= Some(5) {
            assert!(store.evict_in_turn(u64::MAX, turn, false));
        }
        let is_kept = |number: &u32| store.peek(0, &number.to_le_bytes()).is_some();
        assert!((0..1_000).filter(is_kept).eq((0..300).chain(500..1_000)));
        assert_eq!(store.usage().accessed_us, 20);
    }
}
