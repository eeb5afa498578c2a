//! Measures how much this node must evict.
//!
//! The caches may fill three quarters of the disk space and of the memory that the other keyspaces leave. The rest of
//! the disk holds garbage until whole segments are empty. Nearer to the limit, compaction would copy keys that are
//! about to be evicted.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_engine::compaction::HEADROOM_LOW_SEGMENTS;
use evenkeel_engine::store::Store;
use evenkeel_runtime::clock::monotonic_us;

use super::Caches;
use super::requests::Freed;
use crate::context::NodeContext;
use crate::storage::{Quota, Storage};

/// How full the caches may be, and how full they are at `Level::Urgent` and `Level::Critical`.
const TARGET_PERCENT: u64 = 75;
const URGENT_PERCENT: u64 = 84;
const CRITICAL_PERCENT: u64 = 88;
/// A replica whose log is out of order leaves eviction to the others, until it is this full.
const UNORDERED_TARGET_PERCENT: u64 = 78;
/// A round frees one part in this many of the capacity beyond the excess, so that entries are not tiny.
const SLACK_PARTS: u64 = 128;
/// The segments that hold no values: the headroom of compaction, and the ends of the two open ones.
const RESERVED_SEGMENTS: u64 = HEADROOM_LOW_SEGMENTS + 2;
/// Compaction and spilling get this long to make room, before keys are evicted below the target.
const PATIENCE_US: u64 = 1_000_000;
/// One part in this many of the keys is then evicted for lack of memory.
const FULL_MEMORY_PARTS: u64 = 32;

/// What must be freed.
#[derive(Debug, Default)]
pub(super) struct Shortage {
    /// Bytes of the log, from any cache.
    disk_bytes: u64,
    /// Bytes of the memory pool, from any cache in `pooled_key_sizes`.
    pool_bytes: u64,
    /// The mean memory of a key, for each cache that the pool limits.
    pooled_key_sizes: BTreeMap<KeyspaceId, u64>,
    /// The number of keys, in each keyspace that lacks memory of its own.
    key_counts: BTreeMap<KeyspaceId, u64>,
    pub(super) level: Level,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Usual,
    /// No key is spared for its recent use, once that slows eviction down.
    Urgent,
    /// Puts also wait.
    Critical,
}

/// What is short. The caches that use it evict in one order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Disk,
    Pool,
    MemoryOf(KeyspaceId),
}

pub(super) struct Gauge<'a> {
    context: &'a NodeContext,
    storage: &'a Storage,
    quota: &'a Quota,
    caches: &'a Caches,
    target_percent: u64,
    /// The disk asks for no eviction.
    ignores_disk: bool,
    no_space: Persistence,
    no_space_to_follow: Persistence,
    no_memory: BTreeMap<KeyspaceId, Persistence>,
}

/// Notices that a condition lasts.
#[derive(Default)]
struct Persistence {
    since_us: Option<u64>,
}

/// The use of the disk or of the memory by caches, in bytes.
#[derive(Debug, Clone, Copy)]
struct Fill {
    used: u64,
    capacity: u64,
}

impl Shortage {
    pub(super) fn is_empty(&self) -> bool {
        self.disk_bytes == 0 && self.pool_bytes == 0 && self.key_counts.is_empty()
    }

    /// Returns whether evicting from a keyspace helps.
    pub(super) fn concerns(&self, keyspace: KeyspaceId) -> bool {
        self.disk_bytes != 0 || self.lacking_memory(keyspace).is_some()
    }

    /// Returns the memory that a keyspace must evict for.
    pub(super) fn lacking_memory(&self, keyspace: KeyspaceId) -> Option<Resource> {
        if self.key_counts.contains_key(&keyspace) {
            return Some(Resource::MemoryOf(keyspace));
        }
        let is_pooled = self.pooled_key_sizes.contains_key(&keyspace);
        (is_pooled && self.pool_bytes != 0).then_some(Resource::Pool)
    }

    /// Counts a key as evicted.
    pub(super) fn subtract(&mut self, keyspace: KeyspaceId, freed: Freed) {
        self.disk_bytes = self.disk_bytes.saturating_sub(freed.bytes);

        let key_size = self.pooled_key_sizes.get(&keyspace).copied().unwrap_or(0);
        self.pool_bytes = self.pool_bytes.saturating_sub(freed.key_count * key_size);

        if let Some(count) = self.key_counts.remove(&keyspace)
            && freed.key_count < count
        {
            self.key_counts.insert(keyspace, count - freed.key_count);
        }
    }
}

impl<'a> Gauge<'a> {
    pub(super) fn new(
        context: &'a NodeContext,
        storage: &'a Storage,
        quota: &'a Quota,
        caches: &'a Caches,
    ) -> Gauge<'a> {
        Gauge {
            context,
            storage,
            quota,
            caches,
            target_percent: TARGET_PERCENT,
            ignores_disk: false,
            no_space: Persistence::default(),
            no_space_to_follow: Persistence::default(),
            no_memory: BTreeMap::new(),
        }
    }

    pub(super) fn set_log_unordered(&mut self, is_unordered: bool) {
        self.target_percent = if is_unordered { UNORDERED_TARGET_PERCENT } else { TARGET_PERCENT };
    }

    pub(super) fn set_ignores_disk(&mut self, ignores_disk: bool) {
        self.ignores_disk = ignores_disk;
    }

    /// `freed` is what each keyspace is about to lose. `shard_count` returns the number of this node's replicas.
    pub(super) fn measure(
        &mut self,
        freed: BTreeMap<KeyspaceId, Freed>,
        shard_count: impl FnOnce() -> usize,
    ) -> Shortage {
        let mut shortage = Shortage::default();
        let disk = self.disk();
        let mut disk_bytes = disk.excess(self.target_percent);
        shortage.level = disk.level();
        if let Some(shard_bytes_max) = self.quota.eviction().shard_bytes_max() {
            let bytes_max = shard_bytes_max.saturating_mul(shard_count() as u64);
            disk_bytes = disk_bytes.max(disk.used.saturating_sub(bytes_max));
        }
        // The ends of segments are unused with large values, and the index takes space with small ones.
        let is_stuck = !self.ignores_disk
            && self.quota.is_exhausted()
            && self.storage.engine().retired_count() == 0;
        if self.no_space.has_lasted(is_stuck && self.quota.is_low_on_space()) {
            disk_bytes = disk_bytes.max(2 * self.storage.engine().segment_size());
            shortage.level = shortage.level.max(Level::Urgent);
        }
        shortage.disk_bytes = disk_bytes;

        self.measure_memory(&mut shortage);
        freed.into_iter().for_each(|(keyspace, freed)| shortage.subtract(keyspace, freed));
        shortage
    }

    fn measure_memory(&mut self, shortage: &mut Shortage) {
        let pooled_bytes = self.pooled_key_bytes();
        for &keyspace in self.caches.keys() {
            let key_count = self.sum(keyspace, |store| store.len() as u64);
            let is_full = self.quota.is_memory_full(keyspace);
            let stays_full = self.no_memory.entry(keyspace).or_default().has_lasted(is_full);
            if key_count == 0 {
                continue;
            }

            let memory = self.memory(keyspace, pooled_bytes);
            let key_size = self.sum(keyspace, Store::bytes_of_keys).div_ceil(key_count).max(1);
            shortage.level = shortage.level.max(memory.level());
            let mut count = 0;
            if self.is_pooled(keyspace) {
                shortage.pool_bytes = shortage.pool_bytes.max(memory.excess(self.target_percent));
                shortage.pooled_key_sizes.insert(keyspace, key_size);
            } else {
                count = memory.excess(self.target_percent).div_ceil(key_size);
            }

            // Keys cannot be spilled before a checkpoint, or if too many of them have one hash tag.
            if stays_full {
                count = count.max(key_count.div_ceil(FULL_MEMORY_PARTS));
                shortage.level = shortage.level.max(Level::Urgent);
            }
            shortage.key_counts.extend((count != 0).then_some((keyspace, count)));
        }
    }

    /// Returns whether puts are at their limit, even if the caches are below their target.
    pub(super) fn lacks_room(&self) -> bool {
        self.quota.is_low_on_space()
            || self.caches.keys().any(|keyspace| self.quota.is_memory_full(*keyspace))
    }

    /// Returns the bytes that the caches may have on this node, about once a second while it lacks the space to
    /// follow its leaders.
    pub(super) fn capacity_to_report(&mut self) -> Option<u64> {
        let is_blocked = !self.ignores_disk && !self.quota.has_space_for_put();
        self.no_space_to_follow.has_lasted(is_blocked).then(|| self.disk().part(TARGET_PERCENT))
    }

    fn disk(&self) -> Fill {
        let used = self.storage.cached_bytes();
        let engine = self.storage.engine();
        let kept = self.storage.all_stores().live_total().bytes - used
            + RESERVED_SEGMENTS * engine.segment_size();
        let capacity = engine.capacity().filter(|_| !self.ignores_disk);
        Fill { used, capacity: capacity.unwrap_or(u64::MAX).saturating_sub(kept) }
    }

    /// Caches that share the memory pool count together, or each would take most of what the others leave.
    fn memory(&self, keyspace: KeyspaceId, pooled_bytes: u64) -> Fill {
        let own_bytes = self.sum(keyspace, Store::bytes_of_keys);
        let limit = self.quota.keys_bytes_max(self.storage.memory_use(keyspace).1);
        let other_bytes = if self.is_pooled(keyspace) { pooled_bytes - own_bytes } else { 0 };
        Fill { used: own_bytes + other_bytes, capacity: limit + other_bytes }
    }

    fn pooled_key_bytes(&self) -> u64 {
        let pooled = self.caches.keys().filter(|keyspace| self.is_pooled(**keyspace));
        pooled.map(|keyspace| self.sum(*keyspace, Store::bytes_of_keys)).sum()
    }

    fn is_pooled(&self, keyspace: KeyspaceId) -> bool {
        let table = self.context.settings();
        table.is_limited_by_pool(&table.of(keyspace), self.storage.memory_use(keyspace).1)
    }

    fn sum(&self, keyspace: KeyspaceId, value: impl Fn(&Store) -> u64) -> u64 {
        let by_store = self.context.shards(keyspace).by_store();
        by_store.map(|shards| value(&self.storage.stores().get(shards.store()))).sum()
    }
}

impl Persistence {
    /// Returns `true` once for each `PATIENCE_US` through which the condition has held.
    fn has_lasted(&mut self, holds: bool) -> bool {
        self.has_lasted_at(monotonic_us(), holds)
    }

    fn has_lasted_at(&mut self, now_us: u64, holds: bool) -> bool {
        if !holds {
            self.since_us = None;
            return false;
        }
        let has_lasted = *self.since_us.get_or_insert(now_us) + PATIENCE_US <= now_us;
        if has_lasted {
            self.since_us = Some(now_us);
        }
        has_lasted
    }
}

impl Fill {
    fn part(self, percent: u64) -> u64 {
        self.capacity / 100 * percent
    }

    fn excess(self, target_percent: u64) -> u64 {
        match self.used.saturating_sub(self.part(target_percent)) {
            0 => 0,
            excess => self.used.min(excess + self.capacity / SLACK_PARTS),
        }
    }

    fn level(self) -> Level {
        if self.part(CRITICAL_PERCENT) < self.used {
            Level::Critical
        } else if self.part(URGENT_PERCENT) < self.used {
            Level::Urgent
        } else {
            Level::Usual
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_counts_only_while_it_holds_without_a_break() {
        let mut persistence = Persistence::default();
        let holds = [true, true, false, true, true, true, true, true];
        let lasted = (0..)
            .zip(holds)
            .filter(|(step, holds)| persistence.has_lasted_at(step * PATIENCE_US / 2, *holds));
        assert_eq!(Vec::from_iter(lasted.map(|(step, _)| step)), [5, 7]);
    }
}
