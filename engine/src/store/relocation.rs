//! Moves a store's values to new allocations, so that the allocator can give memory back.
//!
//! An allocator keeps blocks of one size together in a page. When values change their size, the few old ones that
//! stay in use keep all pages of the old size. New allocations fill one such page after another, so a pass over all
//! values leaves the other pages empty. No address in the index changes.

use super::Store;

/// A step copies about this many bytes, which takes about a millisecond.
const STEP_BYTES: usize = 2 << 20;
/// What a block counts as besides its bytes.
const BLOCK_COST: usize = 256;
/// A larger block has its pages to itself.
const SHARING_BLOCK_BYTES_MAX: usize = 512 << 10;

/// The position of a pass over a store. The default is its start.
#[derive(Debug, Default, Clone, Copy)]
pub struct Relocation {
    segment: usize,
    table: u64,
    chunk: u64,
}

impl Store {
    /// Continues a pass. Returns `false` if it is complete.
    pub fn relocate_some(&mut self, position: &mut Relocation) -> bool {
        let mut work = 0;
        while position.segment < self.arena.segment_count() {
            if STEP_BYTES <= work {
                return true;
            }
            work += self.arena.relocate(position.segment);
            position.segment += 1;
        }

        let next = self.tables.visit_chunks((position.table, position.chunk), |chunk| {
            work += relocate(chunk);
            work < STEP_BYTES
        });
        let Some((table, chunk)) = next else { return false };
        position.table = table;
        position.chunk = chunk;
        true
    }
}

/// Keeps the block's content and capacity. Returns the work done, in bytes.
pub(super) fn relocate(block: &mut Vec<u8>) -> usize {
    if SHARING_BLOCK_BYTES_MAX < block.capacity() {
        return BLOCK_COST;
    }

    let mut copy = Vec::with_capacity(block.capacity());
    copy.extend_from_slice(block);
    *block = copy;
    BLOCK_COST + block.len()
}

#[cfg(test)]
mod tests;
