//! Changes of the memory budget and of the eviction policy.
//!
//! Evicting down to a much lower budget takes seconds. A store can therefore shrink in steps, and
//! between two steps a request evicts only as much as it adds.
//!
//! Invariant: `enforced_bytes_max` is at least the budget, and equals it unless steps remain.

use super::{CHANCES_MAX, DEAD_PARTS_MIN, Eviction, Policy, Store, USUAL};

/// The work of one `shrink_step`, a few milliseconds. The unit is one small item examined.
pub(super) const STEP_WORK_MAX: usize = 4_096;
/// An item counts once more per this many bytes, because it may be copied.
const BYTES_PER_WORK: usize = 1_024;
/// The work of compacting one arena segment.
const COMPACTION_WORK: usize = 1_024;

impl Store {
    /// Returns the memory budget in bytes.
    pub fn memory_bytes_max(&self) -> u64 {
        self.memory_bytes_max
    }

    /// Returns the limit down to which a request evicts, in bytes. It exceeds the budget until
    /// `shrink_step` has finished.
    pub fn enforced_bytes_max(&self) -> u64 {
        self.enforced_bytes_max
    }

    /// Sets the memory budget in bytes and evicts down to it.
    pub fn set_memory_bytes_max(&mut self, memory_bytes_max: u64) {
        self.memory_bytes_max = memory_bytes_max;
        self.enforced_bytes_max = memory_bytes_max;
        self.evict();
    }

    /// Counts memory of the caller against the budget, if the next write can evict for it.
    pub fn set_reserved(&mut self, bytes: u64) {
        let can_evict = self.eviction() != Eviction::None || self.tier == super::Tier::BackedByLog;
        self.reserved_bytes = if can_evict { bytes } else { 0 };
    }

    /// Sets the memory budget in bytes and evicts nothing. The caller then calls `shrink_step`
    /// until it returns `false`.
    pub fn resize(&mut self, memory_bytes_max: u64) {
        self.memory_bytes_max = memory_bytes_max;
        self.enforced_bytes_max =
            self.enforced_bytes_max.min(self.bytes_used()).max(memory_bytes_max);
    }

    /// Changes the policy. The items stay in their queues, with their usage. If `Eviction::None` has left
    /// the store above its budget, `shrink_step` evicts the excess.
    pub(crate) fn set_eviction(&mut self, eviction: Eviction) {
        if eviction != self.eviction {
            self.eviction = eviction;
            self.policy = Policy::of(eviction);
            self.set_reserved(self.reserved_bytes);
            self.enforced_bytes_max = self.enforced_bytes_max.max(self.bytes_used());
        }
    }

    /// Frees some flushed keys, or evicts at most a few thousand items if `resize` left the store
    /// above its budget. Returns whether another step is needed.
    pub fn shrink_step(&mut self) -> bool {
        if self.free_flushed_step() {
            return true;
        } else if !self.is_shrinking() {
            return false;
        }
        // The samples of `auto` could fill a much lower budget.
        if self.memory_bytes_max < self.bytes_used() / 8 * 7 {
            self.policy.drop_samples();
        }
        if !self.evict_step() {
            self.enforced_bytes_max = self.memory_bytes_max;
            return false;
        }
        // This can raise the limit, because the first evictions build the ghost queue.
        self.enforced_bytes_max = self.bytes_used().max(self.memory_bytes_max);
        self.is_shrinking()
    }

    pub(super) fn is_shrinking(&self) -> bool {
        self.memory_bytes_max < self.enforced_bytes_max
    }

    /// Does one step of work towards the budget. Returns `false` if nothing more can be freed.
    pub(super) fn evict_step(&mut self) -> bool {
        let mut work = 0;
        let mut chances = CHANCES_MAX;
        while work < STEP_WORK_MAX && self.memory_bytes_max < self.bytes_used() {
            let Some(done) = self.shrink_once(&mut chances) else { return false };
            work += done;
        }
        true
    }

    /// Frees some memory or gives one item a second chance. Returns the work done, or `None` if
    /// nothing can be freed.
    pub(super) fn shrink_once(&mut self, chances: &mut usize) -> Option<usize> {
        let len = self.arena.resident_len();
        let evicted = self.stats.evicted;
        if self.policy.shrink(self.value_count()) {
            return Some(1);
        }
        if self.is_fragmented(DEAD_PARTS_MIN) && self.compact(USUAL) {
            return Some(COMPACTION_WORK);
        }
        let size = self.evict_one(chances, len)?;
        if evicted < self.stats.evicted {
            *chances = CHANCES_MAX;
        }
        Some(1 + size / BYTES_PER_WORK)
    }
}

#[cfg(test)]
mod tests;
