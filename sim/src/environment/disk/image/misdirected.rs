//! The wrong blocks that misdirected and stale reads return.

use evenkeel_engine::disk::{Area, BLOCK_SIZE};

use super::{DiskImage, FLUSHES_BEHIND_MIN};
use crate::random::Random;

impl DiskImage {
    /// Returns a written block of the area other than the one at `offset`, for a misdirected read.
    /// The block at `offset` is excluded because its durable contents may be older than the last
    /// write, which no reader could detect.
    pub(crate) fn another_block(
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

    /// Returns the block at `offset` as it was before its last write, provided that later writes
    /// make the missing write detectable.
    pub(crate) fn earlier_block(&self, area: Area, offset: u64) -> Option<[u8; BLOCK_SIZE]> {
        let area_image = self.areas.get(&area)?;
        let block = offset / BLOCK_SIZE as u64;
        let is_detectable =
            area_image.flushed_by.get(block)? + FLUSHES_BEHIND_MIN < self.flush_count;
        let earlier = || area_image.previous.get(block).cloned().unwrap_or_default().whole();
        (is_detectable && area != Area::Super).then(earlier)
    }
}
