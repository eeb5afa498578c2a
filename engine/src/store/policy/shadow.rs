//! A shadow cache: runs the real policy code on hashes and sizes only, to measure that policy's hit
//! ratio.
//!
//! Invariant: every cached hash is in exactly one queue, once.

use std::collections::VecDeque;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::{Decision, Policy, QueueSizes, Rule};
use crate::store::arena::Queue;

/// Maximum number of second chances per call. After that, the next item is evicted.
const CHANCES_MAX: usize = 64;
/// Memory per item in bytes: an entry in a table that is two thirds full, and one in a queue.
pub(super) const ITEM_BYTES: u64 = 48;

struct Item {
    hash: u64,
    size: u32,
    usage: u8,
    queue: Queue,
}

/// A simulated cache for one candidate policy.
pub(super) struct Shadow {
    policy: Policy,
    budget: u64,
    items: HashTable<Item>,
    queues: [VecDeque<u64>; 2],
    sizes: QueueSizes,
}

impl Shadow {
    pub(super) fn new(rule: Rule, budget: u64) -> Shadow {
        Shadow {
            policy: Policy::new(rule),
            budget,
            items: HashTable::new(),
            queues: [VecDeque::new(), VecDeque::new()],
            sizes: QueueSizes::default(),
        }
    }

    /// Returns the number of items.
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.items.len() as u64 * ITEM_BYTES + self.policy.bytes()
    }

    /// Simulates a lookup and returns whether it hits. `size` is set if the real cache hit, and the
    /// client would have stored the key otherwise. No `store` follows, so a miss here inserts it.
    pub(super) fn lookup(&mut self, hash: u64, size: Option<u32>) -> bool {
        self.policy.record_access(hash);
        let rule = self.policy.rule();
        if let Some(item) = self.items.find_mut(hash, |item| item.hash == hash) {
            item.usage = rule.used(item.usage);
            return true;
        }
        self.policy.record_miss(hash, self.items.len());
        if let Some(size) = size {
            self.store(hash, size);
        }
        false
    }

    /// Simulates a write. If the key is already present, its lookup was a hit in this cache.
    pub(super) fn store(&mut self, hash: u64, size: u32) {
        if let Some(item) = self.items.find_mut(hash, |item| item.hash == hash) {
            let old = std::mem::replace(&mut item.size, size);
            let queue = item.queue;
            *self.bytes_in(queue) -= u64::from(old);
            *self.bytes_in(queue) += u64::from(size);
        } else if u64::from(size) <= self.budget {
            let queue = self.policy.admit(hash, self.items.len());
            let item = Item { hash, size, usage: 0, queue };
            self.items.insert_unique(hash, item, |item| item.hash);
            self.queues[queue as usize].push_back(hash);
            *self.bytes_in(queue) += u64::from(size);
        }
        let mut chances = CHANCES_MAX;
        while self.budget < self.sizes.young + self.sizes.main {
            self.examine(&mut chances);
        }
    }

    fn examine(&mut self, chances: &mut usize) {
        let mut queue = self.policy.next(self.sizes, self.budget);
        if self.queues[queue as usize].is_empty() {
            queue = if queue == Queue::Main { Queue::Young } else { Queue::Main };
        }

        let mut rival = None;
        if matches!(self.policy.rule(), Rule::Lfu(_)) && queue == Queue::Young {
            rival = self.queues[Queue::Main as usize].front().copied();
            let is_used = |hash| {
                self.items.find(hash, |item| item.hash == hash).is_some_and(|item| 0 < item.usage)
            };
            if rival.is_some_and(is_used) {
                queue = Queue::Main;
            }
        }

        let hash = self.queues[queue as usize].pop_front().expect("a queue is not empty");
        let len = self.items.len();
        let Entry::Occupied(mut entry) =
            self.items.entry(hash, |item| item.hash == hash, |item| item.hash)
        else {
            unreachable!("a queued hash is in the table");
        };
        let item = entry.get_mut();
        let size = u64::from(item.size);

        let decision = self.policy.examine(queue, item.usage, hash, rival, len);
        match decision {
            Decision::Reinsert(to, usage) if 0 < *chances => {
                *chances -= 1;
                (item.queue, item.usage) = (to, usage);
                self.queues[to as usize].push_back(hash);
                *self.bytes_in(to) += size;
            }
            Decision::Reinsert(..) | Decision::Evict => drop(entry.remove()),
        }
        *self.bytes_in(queue) -= size;
    }

    fn bytes_in(&mut self, queue: Queue) -> &mut u64 {
        match queue {
            Queue::Young => &mut self.sizes.young,
            Queue::Main | Queue::Keys | Queue::Volatile | Queue::Spared => &mut self.sizes.main,
        }
    }
}
