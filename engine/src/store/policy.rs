//! Eviction policies. Each decides about one item at a time, based on one usage byte stored with
//! the item.
//!
//! Items are in two FIFO queues, Young and Main. A policy chooses the queue for a new item, the
//! queue whose oldest item is examined next, and whether that item is evicted or reinserted. The
//! interface is this small so that the store and the shadow caches of `auto` run the same code.
//!
//! ```text
//! fifo      ─► Main ─► evict
//! lru       ─► Main ─► reinsert if used since, else evict             (second chance: one bit)
//! lfu       ─► Young ─► Main if used more often than Main's oldest,   (W-TinyLFU; Main is `lru`)
//!                       else evict
//! s3-fifo   ─► Young ─► Main if used twice, else evict and add to the ghost queue, whose keys
//!                       go straight to Main after a miss              (Yang et al., SOSP 2023)
//! ```
//!
//! Young has all the memory that Main does not use, so keys that are never read leave in the order
//! of their arrival. The published S3-FIFO examines Main only when an item enters it. A key that is
//! written once, such as a session, does not come back after a miss, so Main would keep its old
//! items for ever. Here a miss of a key in the ghost queue has an item of Main examined either way.
//! Until the cache is full, a key that is stored after a miss also enters Main, or a loop over more
//! keys than fit would pass through Young without a hit.
//!
//! Invariant: a hit writes at most the usage byte, and nothing once that has reached its maximum.

use self::auto::Auto;
use self::frequent::FrequentKeys;
use self::history::{History, RecentMisses};
use self::sketch::Sketch;
use super::arena::Queue;

mod auto;
mod frequent;
pub(crate) mod ghost;
mod history;
mod lines;
mod shadow;
mod sketch;

/// The eviction policy of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Eviction {
    /// Evicts the oldest item.
    Fifo,
    /// Evicts items that were not used recently.
    Lru,
    /// Evicts items that are used infrequently.
    Lfu,
    /// S3-FIFO: evicts items that were used only once, then items not used recently.
    #[default]
    S3Fifo,
    /// Evicts nothing and refuses writes instead.
    None,
    /// Uses the policy with the best hit ratio, measured continuously on a sample of the keys.
    Auto,
}

impl Eviction {
    /// All policies.
    pub const ALL: &[Eviction] = &[
        Eviction::Fifo,
        Eviction::Lru,
        Eviction::Lfu,
        Eviction::S3Fifo,
        Eviction::None,
        Eviction::Auto,
    ];

    /// Returns the policy's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Eviction::Fifo => "fifo",
            Eviction::Lru => "lru",
            Eviction::Lfu => "lfu",
            Eviction::S3Fifo => "s3-fifo",
            Eviction::None => "none",
            Eviction::Auto => "auto",
        }
    }
}

/// A fixed policy with its parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    Fifo,
    Lru,
    /// Young's share of the memory, in percent.
    Lfu(u8),
    /// Young's share of the memory, in percent.
    S3Fifo(u8),
}

/// The decision about an eviction candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Evict,
    /// Reinsert the item at the end of this queue with this usage.
    Reinsert(Queue, u8),
}

/// The sizes of the queues, in the unit of the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct QueueSizes {
    pub(super) young: u64,
    pub(super) main: u64,
}

/// The maximum usage count of `s3-fifo`. An item has two bits for it.
const S3_USAGE_MAX: u8 = 3;
/// An item used this often in Young is promoted to Main.
const S3_USAGE_MIN: u8 = 2;
/// The size of Young for `s3-fifo` and `lfu`, in percent of the memory.
const S3_YOUNG_PERCENT: u8 = 10;
const LFU_YOUNG_PERCENT: u8 = 20;
/// Misses have at most this many items of Main reinserted between two evictions. A burst of misses
/// would otherwise use up the second chances, and evict an item that is in use.
const MISS_STREAK_MAX: u8 = 8;

impl Rule {
    /// Returns the rule of a policy. `auto` starts with the default.
    pub(super) fn of(eviction: Eviction) -> Rule {
        match eviction {
            Eviction::Fifo => Rule::Fifo,
            Eviction::Lru => Rule::Lru,
            Eviction::Lfu => Rule::Lfu(LFU_YOUNG_PERCENT),
            Eviction::S3Fifo | Eviction::None | Eviction::Auto => Rule::S3Fifo(S3_YOUNG_PERCENT),
        }
    }

    /// Returns the policy that this rule implements.
    pub(super) fn kind(self) -> Eviction {
        match self {
            Rule::Fifo => Eviction::Fifo,
            Rule::Lru => Eviction::Lru,
            Rule::Lfu(_) => Eviction::Lfu,
            Rule::S3Fifo(_) => Eviction::S3Fifo,
        }
    }

    /// Returns an item's usage after one more use.
    pub(super) fn used(self, usage: u8) -> u8 {
        match self {
            Rule::Fifo => usage,
            Rule::Lru | Rule::Lfu(_) => usage.max(1),
            Rule::S3Fifo(_) => usage.saturating_add(1).min(S3_USAGE_MAX),
        }
    }
}

/// A rule with its access history.
pub(super) struct Policy {
    rule: Rule,
    history: History,
    /// The misses before the first eviction.
    first_misses: RecentMisses,
    /// The misses of evicted keys for which no item has entered Main or been examined there.
    open_miss_count: usize,
    /// The items of Main that were examined for misses since the last eviction.
    miss_streak: u8,
    sketch: Sketch,
    /// Eviction has started. Until then, every item fits.
    is_full: bool,
    /// The adaptive selector, if the policy is `auto`.
    auto: Option<Box<Auto>>,
    /// Only if the policy is `lfu`. Its 2 KiB are outside the budget.
    frequent: Option<Box<FrequentKeys>>,
}

impl Policy {
    pub(super) fn new(rule: Rule) -> Policy {
        Policy {
            rule,
            history: History::new(),
            first_misses: RecentMisses::new(),
            open_miss_count: 0,
            miss_streak: 0,
            sketch: Sketch::new(),
            is_full: false,
            auto: None,
            frequent: None,
        }
    }

    /// Creates the policy for a keyspace's configuration.
    pub(super) fn of(eviction: Eviction) -> Policy {
        let auto = (eviction == Eviction::Auto).then(|| Box::new(Auto::new()));
        let frequent = (eviction == Eviction::Lfu).then(|| Box::new(FrequentKeys::new()));
        Policy { auto, frequent, ..Policy::new(Rule::of(eviction)) }
    }

    pub(super) fn rule(&self) -> Rule {
        self.rule
    }

    /// Returns the memory used by the access history, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        let auto = self.auto.as_ref().map_or(0, |auto| auto.bytes());
        self.history.bytes() + self.sketch.bytes() + auto
    }

    /// Frees a small part of the access history if it is too large for `len` items. Returns whether
    /// it did. The history of a large cache could otherwise fill a lowered budget.
    pub(super) fn shrink(&mut self, len: usize) -> bool {
        self.history.shrink(len) || self.sketch.shrink(len)
    }

    /// Makes `auto` begin its simulation again.
    pub(super) fn drop_samples(&mut self) {
        if let Some(auto) = &mut self.auto {
            auto.drop_shadows();
        }
    }

    /// Returns whether this key is in the sample of `auto`.
    pub(super) fn samples(&self, hash: u64) -> bool {
        self.auto.as_ref().is_some_and(|auto| auto.samples(hash))
    }

    /// Records a lookup of a sampled key. `size` is its item size on a hit. This may switch the
    /// rule; the items stay in their queues.
    pub(super) fn record_lookup(&mut self, hash: u64, size: Option<u32>, len: usize, budget: u64) {
        let Some(auto) = &mut self.auto else { return };
        auto.record_lookup(hash, size);
        if let Some(rule) = auto.decide(self.is_full.then_some(len), budget) {
            if !matches!(rule, Rule::Lfu(_)) {
                self.sketch = Sketch::new();
            }
            if !matches!(rule, Rule::S3Fifo(_)) {
                self.history = History::new();
                self.open_miss_count = 0;
            }
            self.rule = rule;
        }
    }

    /// Records that a sampled key was stored with this item size.
    pub(super) fn record_store(&mut self, hash: u64, size: u32) {
        if let Some(auto) = &mut self.auto {
            auto.record_store(hash, size);
        }
    }

    /// Records an access, whether a hit or a miss.
    pub(super) fn record_access(&mut self, hash: u64) {
        if let Rule::Lfu(_) = self.rule {
            self.sketch.add(hash);
            if let Some(frequent) = &mut self.frequent {
                frequent.add(hash);
            }
        }
    }

    /// Returns a number that grows with a key's recent uses, if the policy is `lfu`. It is 255 after about a
    /// million.
    pub(super) fn frequency(&self, hash: u64) -> Option<u8> {
        let bonus = (self.frequent.as_ref()?.count(hash) / 16).isqrt();
        Some(self.sketch.estimate(hash).saturating_add(bonus.try_into().unwrap_or(u8::MAX)))
    }

    /// Records that a reader did not find a key's value in memory. The cache holds `len` items.
    pub(super) fn record_miss(&mut self, hash: u64, len: usize) {
        if !self.is_full {
            self.first_misses.insert(hash);
        }
        if self.history.record_miss(hash) {
            self.open_miss_count = len.min(self.open_miss_count + 1);
        }
    }

    /// Returns whether eviction has started.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Returns the queue for a new item. The cache holds `len` items.
    pub(super) fn admit(&mut self, hash: u64, len: usize) -> Queue {
        match self.rule {
            Rule::Fifo | Rule::Lru => Queue::Main,
            Rule::Lfu(_) => {
                self.sketch.fit(len);
                Queue::Young
            }
            Rule::S3Fifo(_) if self.history.was_missed(hash) => {
                self.open_miss_count = self.open_miss_count.saturating_sub(1);
                Queue::Main
            }
            Rule::S3Fifo(_) if self.is_full => Queue::Young,
            Rule::S3Fifo(_) => match self.first_misses.take(hash) {
                true => Queue::Main,
                false => Queue::Young,
            },
        }
    }

    /// Like `admit`, for an item that is never evicted. The sketch counts its uses too.
    pub(super) fn admit_spared(&mut self, len: usize) {
        if let Rule::Lfu(_) = self.rule {
            self.sketch.fit(len);
        }
    }

    /// Returns the size that Young keeps while Main has items.
    pub(super) fn young_bytes_max(&self, budget: u64) -> u64 {
        match self.rule {
            Rule::Fifo | Rule::Lru => 0,
            Rule::Lfu(percent) | Rule::S3Fifo(percent) => share(budget, percent),
        }
    }

    pub(super) fn open_miss_count(&self) -> usize {
        self.open_miss_count
    }

    pub(super) fn set_open_miss_count(&mut self, count: usize) {
        self.open_miss_count = count;
    }

    /// Returns the non-empty queue whose oldest item is examined next.
    pub(super) fn next(&self, sizes: QueueSizes, budget: u64) -> Queue {
        let young_max = self.young_bytes_max(budget);
        let is_main_due = 0 < self.open_miss_count && self.miss_streak < MISS_STREAK_MAX;
        if sizes.main == 0 || young_max < sizes.young && !is_main_due {
            Queue::Young
        } else {
            Queue::Main
        }
    }

    /// Decides about the oldest item of a queue. `rival` is the hash of Main's oldest item, if
    /// `queue` is Young and Main is not empty. The cache holds `len` items.
    pub(super) fn examine(
        &mut self,
        queue: Queue,
        usage: u8,
        hash: u64,
        rival: Option<u64>,
        len: usize,
    ) -> Decision {
        self.is_full = true;
        if queue == Queue::Main && 0 < self.open_miss_count {
            self.open_miss_count -= 1;
            self.miss_streak = self.miss_streak.saturating_add(1);
        }
        let decision = match (self.rule, queue) {
            (Rule::Lfu(_), Queue::Young) => match rival.map(|rival| self.sketch.estimate(rival)) {
                // Of two keys that were never used, the newer one stays.
                Some(rival_count @ 1..) if self.sketch.estimate(hash) <= rival_count => {
                    Decision::Evict
                }
                _ => Decision::Reinsert(Queue::Main, 0),
            },
            (Rule::S3Fifo(_), Queue::Young) if S3_USAGE_MIN <= usage => {
                Decision::Reinsert(Queue::Main, 0)
            }
            (Rule::S3Fifo(_), Queue::Young) => {
                self.history.record_eviction(hash, len);
                Decision::Evict
            }
            (Rule::Lru | Rule::Lfu(_) | Rule::S3Fifo(_), _) if 0 < usage => {
                Decision::Reinsert(Queue::Main, usage.min(S3_USAGE_MAX) - 1)
            }
            _ => Decision::Evict,
        };
        if decision == Decision::Evict {
            self.miss_streak = 0;
        }
        decision
    }
}

fn share(budget: u64, percent: u8) -> u64 {
    budget / 100 * u64::from(percent) + budget % 100 * u64::from(percent) / 100
}

#[cfg(test)]
mod tests;
