//! A frequency sketch of shared 4-bit counters.
//!
//! This is a count-min sketch as in Caffeine: each key has four counters in one cache line, and its
//! estimate is their minimum. Lines are halved in turn, each once per eight uses per item. Old
//! popularity thus decays without any single access paying for a full reset (after Einziger et al.,
//! "TinyLFU", 2017).
//!
//! Invariant: an estimate is at least the number of uses since the last halving, up to 15.

use super::lines::Lines;

/// Number of words per line: one cache line of 128 counters.
const LINE_LEN: usize = 8;
/// Number of items per line, which gives eight counters per item.
const ITEMS_PER_LINE: usize = 16;
/// Average number of uses per item between two halvings of a line.
const USES_PER_ITEM: u32 = 8;
const COUNT_MAX: u64 = 15;
const LOW_THREE_BITS: u64 = 0x7777_7777_7777_7777;

/// Estimates how often keys were used recently.
pub(super) struct Sketch {
    lines: Lines<[u64; LINE_LEN]>,
    /// Number of uses since a line was last halved. `next` rotates through the lines.
    uses: u32,
    next: usize,
}

impl Sketch {
    pub(super) fn new() -> Sketch {
        Sketch { lines: Lines::new(), uses: 0, next: 0 }
    }

    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.lines.bytes()
    }

    /// Adds a line if the sketch is too small for this many items.
    pub(super) fn fit(&mut self, items: usize) {
        if self.lines.len() * ITEMS_PER_LINE < items.max(1) {
            self.lines.grow([0; LINE_LEN]);
        }
    }

    /// Removes a line if the sketch is too large for this many items. Returns whether it did.
    pub(super) fn shrink(&mut self, items: usize) -> bool {
        let Some((removed, line)) = self.lines.shrink(items.div_ceil(ITEMS_PER_LINE)) else {
            return false;
        };
        // The bitwise OR of two counters is at least as large as either.
        line.iter_mut().zip(removed).for_each(|(word, other)| *word |= other);
        true
    }

    /// Records one use of a key.
    pub(super) fn add(&mut self, hash: u64) {
        let Some(line) = self.lines.get_mut(hash) else { return };
        for (word, shift) in counters(hash) {
            if line[word] >> shift & COUNT_MAX < COUNT_MAX {
                line[word] += 1 << shift;
            }
        }
        self.uses += 1;
        if self.uses == USES_PER_ITEM * ITEMS_PER_LINE as u32 {
            self.uses = 0;
            self.next = (self.next + 1) % self.lines.len();
            for word in self.lines.line_mut(self.next) {
                *word = *word >> 1 & LOW_THREE_BITS;
            }
        }
    }

    /// Returns the estimated number of recent uses of a key, capped at 15.
    pub(super) fn estimate(&self, hash: u64) -> u8 {
        let Some(line) = self.lines.get(hash) else { return 0 };
        let counts = counters(hash).map(|(word, shift)| line[word] >> shift & COUNT_MAX);
        counts.into_iter().min().unwrap_or(0) as u8
    }
}

/// Returns the word index and bit offset of each of a key's four counters.
fn counters(hash: u64) -> [(usize, u32); 4] {
    let spread = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    [0, 1, 2, 3].map(|row| {
        let bits = spread >> (64 - 5 * (row + 1));
        (2 * row + (bits as usize & 1), (bits >> 1 & 15) as u32 * 4)
    })
}

#[cfg(test)]
mod tests;
