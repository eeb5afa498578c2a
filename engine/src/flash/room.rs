//! Decides whether the tier has room for every evicted key, and whether writers must slow down for that.

use super::stream::ITEM_OVERHEAD_MAX;
use super::{Flash, ITEM_PARTS_MIN, WAITING_PAGES_MAX};

/// The open segment and the free one after it. Beginning the last unused segment starts an eviction.
const SPARE_SEGMENT_COUNT: u64 = 2;

impl Flash {
    /// Returns whether the tier has room, but would soon refuse keys because its disk is behind.
    pub fn is_congested(&self) -> bool {
        let item_size_max = (self.options.segment_size / ITEM_PARTS_MIN) as usize;
        let has_space = self.filling.back().is_some_and(|filling| {
            filling.has_space(item_size_max + ITEM_OVERHEAD_MAX, self.writer.page_count)
        });
        let can_begin = !self.free.is_empty() && !self.tombstones.needs_first_block();
        let is_behind = WAITING_PAGES_MAX / 2 < self.waiting_pages() || !has_space && !can_begin;
        is_behind && self.admits() && self.takes_unread()
    }

    /// Unread keys leave half of the rate limit's burst to those that were read.
    pub(super) fn takes_unread(&self) -> bool {
        self.has_room && self.rate.is_ample()
    }

    /// Segments are evicted in order, so those from the oldest with keys on count as used.
    pub(super) fn update_room(&mut self) {
        let with_keys = self.segment_states.values().filter(|state| state.keys != 0);
        let oldest = with_keys.map(|state| state.generation).min().unwrap_or(self.newest);
        let is_disk_full = self.full_until_us.is_some_and(|until_us| self.now_us < until_us);
        let count_max = match is_disk_full {
            true => self.segment_states.len() as u64,
            false => self.options.segment_count_max(),
        };
        self.has_room = u64::from(self.newest - oldest) + SPARE_SEGMENT_COUNT < count_max;
    }
}
