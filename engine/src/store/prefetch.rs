//! Batched CPU prefetch for keys that are about to be looked up.
//!
//! A lookup is a chain of dependent memory reads: run, word, item. In a large store each is a cache
//! miss of about 100 ns. The misses of different keys are independent, so the CPU overlaps them if
//! they are issued close together. `prefetch` advances the chains of a batch in lockstep, using
//! ordinary reads in safe code. No result depends on it.

use std::hint::black_box;

use super::Store;
use super::item;
use crate::index::{Tag, hash};

/// Number of keys prefetched together. Larger batches would not overlap better, because a CPU looks
/// only a few hundred instructions ahead.
const BATCH_LEN: usize = 16;

/// Size of a CPU cache line, in bytes.
const LINE_SIZE: usize = 64;
/// Maximum number of cache lines read per item. The hardware prefetcher handles the rest.
const LINE_COUNT_MAX: usize = 4;

/// A key that is about to be looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Hint {
    slot: u16,
    hash: u64,
}

impl Hint {
    /// Creates a hint for a key in its hash slot. Passing a hint to another store is harmless.
    pub fn new(slot: u16, key: &[u8]) -> Hint {
        Hint { slot, hash: hash(key) }
    }
}

impl Store {
    /// Loads the memory that lookups of these keys will read into the CPU cache. It changes no
    /// state, so unnecessary hints only cost time.
    pub fn prefetch(&self, hints: impl Iterator<Item = Hint>) {
        let mut batch = [Hint::default(); BATCH_LEN];
        let mut count = 0;
        for hint in hints {
            batch[count] = hint;
            count += 1;
            if count == BATCH_LEN {
                self.prefetch_batch(&batch);
                count = 0;
            }
        }
        self.prefetch_batch(&batch[..count]);
    }

    /// Prefetches one batch. Each step first computes all addresses and then only reads, because
    /// computation between the reads would keep the CPU from overlapping them.
    fn prefetch_batch(&self, hints: &[Hint]) {
        let mut seen = hints.iter().fold(0, |seen, hint| seen ^ self.index.touch_slot(hint.slot));

        let mut windows = [&[][..]; BATCH_LEN];
        for (window, hint) in windows.iter_mut().zip(hints) {
            *window = self.index.window(hint.slot, Tag::of(hint.hash));
        }
        let ends = windows.iter().flat_map(|window| [window.first(), window.last()]).flatten();
        seen ^= ends.fold(0, |seen, word| seen ^ word);

        let mut items = [&[][..]; BATCH_LEN];
        for (item, hint) in items.iter_mut().zip(hints) {
            let address = self.items(hint.slot, Tag::of(hint.hash)).next();
            *item = address.map_or(&[], |address| self.arena.item(address));
        }
        let items = &mut items[..hints.len()];
        seen ^= items
            .iter()
            .flat_map(|item| item.first())
            .fold(0, |seen, byte| seen ^ u64::from(*byte));

        for item in items.iter_mut().filter(|item| !item.is_empty()) {
            *item = &item[..item::stored_size(self.tier, item, true).min(item.len())];
        }
        for item in items {
            let lines = (1..LINE_COUNT_MAX).filter_map(|line| item.get(line * LINE_SIZE));
            seen ^= u64::from(lines.chain(item.last()).fold(0, |seen, byte| seen ^ byte));
        }
        black_box(seen);
    }
}
