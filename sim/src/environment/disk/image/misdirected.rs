//! What a read may show in the place of what is there.

use evenkeel_engine::disk::{Area, BLOCK_SIZE};

use super::{FLUSHES_BEHIND_MIN, Platter};
use crate::random::Random;

impl Platter {
    /// Another block of an area than that at `offset`, for reads that go astray; one that holds something. (The same
    /// one, as the disk has it, may be an older one than was written: no reader could tell.)
    pub fn another_block(
        &self,
        area: Area,
        offset: u64,
        random: &mut Random,
    ) -> Option<[u8; BLOCK_SIZE]> {
        let durable = &self.areas.get(&area)?.durable;
        let others = durable.numbers().filter(|block| *block != offset / BLOCK_SIZE as u64);
        let blocks: Vec<u64> = others.collect();
        (!blocks.is_empty()).then(|| durable[*random.pick(&blocks)].whole())
    }

    /// The block at `offset` as it was before its last write; only where later writes say that there was one.
    pub fn earlier_block(&self, area: Area, offset: u64) -> Option<[u8; BLOCK_SIZE]> {
        let (ground, block) = (self.areas.get(&area)?, offset / BLOCK_SIZE as u64);
        let is_witnessed = ground.settled.get(block)? + FLUSHES_BEHIND_MIN < self.flush_count;
        let earlier = || ground.previous.get(block).cloned().unwrap_or_default().whole();
        (is_witnessed && area != Area::Super).then(earlier)
    }
}
