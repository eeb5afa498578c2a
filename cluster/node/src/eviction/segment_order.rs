//! The order in which eviction reads the segments.
//!
//! The segments form a queue in the order of their numbers. One that was read goes to the end, so the keys that were
//! spared in it count as new. This is the CLOCK algorithm.
//!
//! A segment that compaction has filled takes the place of the last one that its keys came from. If its number
//! counted, old keys would stay for as long as they are copied, and new ones would be evicted instead.
//!
//! **Invariant.** Compaction moves no key towards the front of the queue.

use std::collections::BTreeMap;

/// The number of a segment, and a serial number that orders the segments behind it.
type Position = (u32, u64);

#[derive(Default)]
pub(super) struct SegmentOrder {
    /// For each segment that was read, the newest segment at that time and a serial number.
    read: BTreeMap<u32, Position>,
    /// For each segment that compaction has filled, the last position that its values came from.
    copies: BTreeMap<u32, u32>,
}

impl SegmentOrder {
    pub(super) fn position(&self, segment: u32) -> Position {
        self.read.get(&segment).copied().unwrap_or_else(|| (self.first_position(segment), 0))
    }

    /// Returns the position that a segment has until it is read.
    pub(super) fn first_position(&self, segment: u32) -> u32 {
        self.copies.get(&segment).copied().unwrap_or(segment)
    }

    /// Sends a segment to the end of the queue.
    pub(super) fn note_read(&mut self, segment: u32, newest: u32, serial: u64) {
        self.read.insert(segment, (newest, serial));
    }

    /// Records that values from this position were copied into the segment `to`.
    pub(super) fn note_copied(&mut self, position: u32, to: u32) {
        let last = self.copies.entry(to).or_default();
        *last = position.max(*last);
    }

    /// Returns all segments that were read to their former positions.
    pub(super) fn forget_reads(&mut self) {
        self.read.clear();
    }

    pub(super) fn retain(&mut self, exists: impl Fn(u32) -> bool) {
        self.read.retain(|segment, _| exists(*segment));
        self.copies.retain(|segment, _| exists(*segment));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted<const N: usize>(order: &SegmentOrder, mut segments: [u32; N]) -> [u32; N] {
        segments.sort_by_key(|segment| order.position(*segment));
        segments
    }

    #[test]
    fn keys_keep_their_place_however_often_they_are_copied() {
        let mut order = SegmentOrder::default();
        order.note_copied(12, 20);
        order.note_copied(10, 20);
        assert_eq!(sorted(&order, [11, 13, 19, 20]), [11, 20, 13, 19]);

        order.note_copied(order.position(20).0, 23);
        order.retain(|segment| segment != 20);
        assert_eq!(sorted(&order, [11, 13, 19, 23]), [11, 23, 13, 19]);
    }

    #[test]
    fn spared_keys_stay_at_the_end_when_they_are_copied() {
        let mut order = SegmentOrder::default();
        order.note_read(10, 19, 1);
        assert_eq!(sorted(&order, [10, 11, 19, 20]), [11, 19, 10, 20]);

        order.note_copied(order.position(10).0, 25);
        assert_eq!(sorted(&order, [11, 18, 20, 25]), [11, 18, 25, 20]);

        order.forget_reads();
        assert_eq!(sorted(&order, [11, 10]), [10, 11]);
    }
}
