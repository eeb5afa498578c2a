//! Write positions, which order the items and tombstones of the disk tier.

use super::key_index::PAGE_COUNT_MAX;

/// A segment generation and a page number. Later writes have larger positions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position(u64);

impl Position {
    pub(super) fn new(generation: u32, page: u32) -> Position {
        assert!(u64::from(page) < PAGE_COUNT_MAX, "the page is within a segment");
        Position(u64::from(generation) * PAGE_COUNT_MAX + u64::from(page))
    }

    /// Returns a position at or after every item of this generation.
    pub(super) fn end_of(generation: u32) -> Position {
        Position::new(generation, PAGE_COUNT_MAX as u32 - 1)
    }

    /// Returns the position as a number below 2^46.
    pub(super) fn number(self) -> u64 {
        self.0
    }

    pub(super) fn from_number(number: u64) -> Position {
        Position(number)
    }
}
