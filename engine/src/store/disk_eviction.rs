//! What a caller needs to evict keys from a store that a log backs: which keys were read recently, how much memory
//! the keys need, and counters. The store itself never removes such a key.
//!
//! Reads are kept in two Bloom filters. The caller has the newer one replace the older one after each half of a pass
//! over the log, which it measures by the bytes that were inserted or spared.
//!
//! Invariant: `was_read_recently` is true for a key that was read since the last replacement but one.

use super::Store;
use super::arena::Queue;

/// Each filter has one 64-bit word for this many keys, which errs for 4% of the keys if all are read.
const KEYS_PER_WORD: usize = 8;
const WORD_COUNT_MIN: usize = 64;
/// The index memory of a key with its usual spare capacity, in bytes. The index returns memory only in steps.
const INDEX_BYTES_PER_KEY: u64 = 10;

/// The keys that were evicted from the log since the store was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EvictedKeys {
    /// Their number.
    pub count: u64,
    /// The time from their last write to their eviction, in milliseconds, for the latest ones of which it is known.
    pub age_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct DiskEviction {
    /// `None` unless reads are tracked.
    reads: Option<RecentReads>,
    /// The bytes of the log that were inserted or spared since the reads last aged.
    passed_bytes: u64,
    evicted: EvictedKeys,
}

struct RecentReads {
    newer: Vec<u64>,
    older: Vec<u64>,
}

impl Store {
    /// Starts or stops remembering which keys are read. That takes up to two bytes per key.
    pub fn track_reads(&mut self, is_wanted: bool) {
        if is_wanted != self.disk_eviction.reads.is_some() {
            let new = || RecentReads { newer: empty_filter(self.len()), older: empty_filter(0) };
            self.disk_eviction.reads = is_wanted.then(new);
        }
    }

    #[inline]
    pub fn tracks_reads(&self) -> bool {
        self.disk_eviction.reads.is_some()
    }

    /// Records a read of an existing key. `get` and `touch` do that themselves.
    pub fn note_read(&mut self, key: &[u8]) {
        self.disk_eviction.note_read(self.hash(key));
    }

    /// Returns `false` if the key was certainly not read recently, or reads are not tracked.
    pub fn was_read_recently(&self, key: &[u8]) -> bool {
        let hash = self.hash(key);
        let is_in = |filter: &Vec<u64>| {
            let (word, bits) = position(filter, hash);
            filter[word] & bits == bits
        };
        let reads = self.disk_eviction.reads.as_ref();
        reads.is_some_and(|reads| is_in(&reads.newer) || is_in(&reads.older))
    }

    /// Records that eviction has passed over a key with this many bytes in the log.
    pub fn note_spared(&mut self, bytes: u64) {
        self.disk_eviction.pass(bytes);
    }

    /// Returns the bytes that were inserted or spared since `age_reads`.
    pub fn passed_bytes(&self) -> u64 {
        self.disk_eviction.passed_bytes
    }

    /// Forgets the reads from before the previous call.
    pub fn age_reads(&mut self) {
        let key_count = self.len();
        if let Some(reads) = &mut self.disk_eviction.reads {
            reads.older = std::mem::replace(&mut reads.newer, empty_filter(key_count));
        }
        self.disk_eviction.passed_bytes = 0;
    }

    /// Returns the memory that only the removal of keys can free, in bytes.
    pub fn bytes_of_keys(&self) -> u64 {
        let spillable_bytes = if self.may_spill() { self.arena.bytes(Queue::Keys) } else { 0 };
        let value_bytes = self.arena.bytes(Queue::Young) + self.arena.bytes(Queue::Main);
        self.bytes_used() - value_bytes - spillable_bytes - self.index.bytes()
            + INDEX_BYTES_PER_KEY * self.len() as u64
    }

    pub fn evicted_keys(&self) -> EvictedKeys {
        self.disk_eviction.evicted
    }

    pub fn count_evicted_keys(&mut self, more: EvictedKeys) {
        let evicted = &mut self.disk_eviction.evicted;
        evicted.count += more.count;
        evicted.age_ms = more.age_ms.or(evicted.age_ms);
    }
}

impl DiskEviction {
    pub(super) fn bytes(&self) -> u64 {
        let words = self.reads.as_ref().map_or(0, |reads| reads.newer.len() + reads.older.len());
        (words * size_of::<u64>()) as u64
    }

    #[inline]
    pub(super) fn note_read(&mut self, hash: u64) {
        if let Some(reads) = &mut self.reads {
            let (word, bits) = position(&reads.newer, hash);
            reads.newer[word] |= bits;
        }
    }

    /// Counts a key that is inserted or spared.
    #[inline]
    pub(super) fn pass(&mut self, bytes: u64) {
        self.passed_bytes += bytes;
    }
}

fn empty_filter(key_count: usize) -> Vec<u64> {
    vec![0; WORD_COUNT_MIN.max(key_count / KEYS_PER_WORD)]
}

/// Returns the word of a key and its three bits there.
fn position(filter: &[u64], hash: u64) -> (usize, u64) {
    let word = ((hash >> 32) * filter.len() as u64) >> 32;
    (word as usize, 1 << (hash & 63) | 1 << ((hash >> 6) & 63) | 1 << ((hash >> 12) & 63))
}

#[cfg(test)]
mod tests {
    use crate::Location;
    use crate::store::{Eviction, Store, StoreOptions, Tier};

    fn insert(store: &mut Store, numbers: std::ops::Range<u32>) {
        for number in numbers {
            let location = Location { segment: 1, offset: number * 64, size: 64 };
            store.put(0, &number.to_le_bytes(), b"value", 1, 0, Some((location, 0)));
        }
    }

    #[test]
    fn a_read_counts_until_the_reads_have_aged_twice() {
        let tier = Tier::BackedByLog;
        let eviction = Eviction::Lru;
        let options = StoreOptions { tier, memory_bytes_max: 1 << 20, eviction, slot_of: |_| 0 };
        let mut store = Store::new(options);
        insert(&mut store, 0..4_000);
        store.track_reads(true);
        let recent_count = |store: &Store, numbers: std::ops::Range<u32>| {
            numbers.filter(|number| store.was_read_recently(&number.to_le_bytes())).count()
        };
        (0..1_000_u32).for_each(|number| assert!(store.touch(0, &number.to_le_bytes())));
        store.age_reads();
        assert_eq!(recent_count(&store, 0..1_000), 1_000);
        assert!(recent_count(&store, 1_000..4_000) < 30);
        store.age_reads();
        assert_eq!(recent_count(&store, 0..4_000), 0);
    }
}
