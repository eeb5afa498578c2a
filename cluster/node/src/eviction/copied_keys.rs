//! Keeps eviction in the order of age after a snapshot, which leaves its keys in the log in the order of hash slots.
//!
//! The versions of a snapshot's first keys are a sample of all. A key may go only if it is in the oldest quarter of
//! that sample, and the limit rises as the caches turn over. Later writes are above every limit.
//!
//! **Invariant.** A round that finds too few old keys raises the limit too, so a wrong sample only delays eviction.

use std::collections::BTreeMap;

use super::Caches;
use crate::storage::Storage;

/// One part in this many of the keys may go at any time. Compaction copies the others of their segments.
const OLDEST_PARTS: u64 = 4;
/// A limit ends after a number of evictions, and this many skipped keys count as one. They count little, because the
/// end allows the eviction of writes that are newer than the snapshot.
const SKIPPED_PER_EVICTION: u64 = 32;

#[derive(Default)]
pub(super) struct CopiedKeys {
    samples: BTreeMap<u32, Sample>,
    progress: Progress,
    /// The sums over all caches at the last update.
    evicted_count: u64,
    key_count: u64,
}

struct Sample {
    /// In ascending order.
    versions: Vec<u64>,
    first_progress: Progress,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// The keys that any replica has evicted.
    evicted: u64,
    /// The keys that were skipped as too new, in rounds that found too few others.
    skipped: u64,
}

impl CopiedKeys {
    /// Adds the samples of new snapshots, by group. Returns whether the last limit has just ended.
    pub(super) fn update(
        &mut self,
        storage: &Storage,
        caches: &Caches,
        new_samples: Vec<(u32, Vec<u64>)>,
    ) -> bool {
        if self.samples.is_empty() && new_samples.is_empty() {
            return false;
        }

        let stores = storage.stores();
        let mut evicted_count = 0;
        let mut key_count = 0;
        for id in stores.ids().filter(|id| caches.contains_key(&id.keyspace)) {
            let store = stores.get(id);
            evicted_count += store.evicted_keys().count;
            key_count += store.len() as u64;
        }

        self.advance(evicted_count, key_count);
        for (group, versions) in new_samples {
            self.add(group, versions);
        }
        self.samples.is_empty()
    }

    pub(super) fn has_limits(&self) -> bool {
        !self.samples.is_empty()
    }

    pub(super) fn is_too_new(&self, group: u32, version: u64) -> bool {
        let sample = self.samples.get(&group);
        let limit = sample.and_then(|sample| sample.limit(self.progress, self.key_count));
        limit.is_some_and(|limit| limit < version)
    }

    /// Records that a round has skipped this many keys, and has not found enough others.
    pub(super) fn note_skipped(&mut self, count: u64) {
        self.progress.skipped += count;
    }

    fn advance(&mut self, evicted_count: u64, key_count: u64) {
        self.progress.evicted += evicted_count.saturating_sub(self.evicted_count);
        self.evicted_count = evicted_count;
        self.key_count = key_count;
        self.samples.retain(|_, sample| sample.limit(self.progress, key_count).is_some());
    }

    fn add(&mut self, group: u32, mut versions: Vec<u64>) {
        versions.sort_unstable();
        self.samples.insert(group, Sample { versions, first_progress: self.progress });
    }
}

impl Sample {
    /// Returns the newest version that may go, or `None` once any may.
    fn limit(&self, progress: Progress, key_count: u64) -> Option<u64> {
        let skipped = progress.skipped - self.first_progress.skipped;
        let rank = progress.evicted - self.first_progress.evicted + key_count / OLDEST_PARTS;
        if key_count <= rank + skipped / SKIPPED_PER_EVICTION {
            return None;
        }

        let position = (rank + skipped / OLDEST_PARTS) * self.versions.len() as u64 / key_count;
        self.versions.get(position as usize).or(self.versions.last()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newest_that_may_go(copied: &CopiedKeys, group: u32) -> Option<u64> {
        (0..2_000).rfind(|version| !copied.is_too_new(group, *version))
    }

    #[test]
    fn the_limit_rises_with_evictions_and_futile_rounds_until_it_ends() {
        let mut copied = CopiedKeys::default();
        copied.advance(70_000, 1_000);
        copied.add(7, (0..100).rev().map(|step| 10 * step).collect());
        assert_eq!(newest_that_may_go(&copied, 7), Some(250));
        assert_eq!(newest_that_may_go(&copied, 8), Some(1_999));

        copied.advance(70_300, 1_000);
        assert_eq!(newest_that_may_go(&copied, 7), Some(550));
        copied.note_skipped(800);
        assert_eq!(newest_that_may_go(&copied, 7), Some(750));

        copied.advance(70_550, 1_000);
        assert_eq!(newest_that_may_go(&copied, 7), Some(990));
        copied.note_skipped(5_600);
        copied.advance(70_550, 1_000);
        assert!(!copied.has_limits());
    }
}
