//! Tracks the log locations of one group's recently applied entries.
//!
//! The core keeps few entries in memory, but the log has each one until compaction releases its
//! segment. A location takes only twelve bytes, so a follower that was away for minutes can catch
//! up from the log instead of a snapshot.

use std::collections::VecDeque;

use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::Location;

/// Maximum number of locations that a node retains for lagging followers, in all groups together
/// (192 MiB). If more entries are written while a follower receives a snapshot, it needs another
/// snapshot.
pub(crate) const RETAINED_LOCATIONS_MAX: usize = 16 << 20;

/// The locations of consecutive entries, starting at index `first`.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct EntryLocations {
    first: LogIndex,
    locations: VecDeque<Location>,
    /// The first index of each Raft term among them, with that term.
    terms: VecDeque<(LogIndex, u64)>,
}

impl EntryLocations {
    /// Records the location of an applied entry. Keeps the last `count_max` locations and, up to
    /// `RETAINED_LOCATIONS_MAX`, all from `retain_from` on.
    pub(crate) fn push(
        &mut self,
        index: LogIndex,
        location: Location,
        count_max: usize,
        retain_from: Option<LogIndex>,
    ) {
        if index.0 != self.first.0 + self.locations.len() as u64 {
            self.locations.clear(); // A snapshot skipped the entries in between.
        }
        let is_retained = |count: usize| {
            count < RETAINED_LOCATIONS_MAX
                && retain_from.is_some_and(|retain_from| retain_from.0 + count as u64 <= index.0)
        };
        while count_max <= self.locations.len() && !is_retained(self.locations.len()) {
            if self.locations.pop_front().is_none() {
                return;
            }
        }
        self.locations.push_back(location);
        self.first = LogIndex(index.0 + 1 - self.locations.len() as u64);
    }

    /// Records the Raft term of the entry that was just pushed.
    pub(crate) fn record_term(&mut self, index: LogIndex, term: u64) {
        if self.locations.len() <= 1 {
            self.terms.clear();
        }
        if self.terms.back().map_or(0, |(_, last)| *last) != term {
            self.terms.push_back((index, term));
            while self.terms.get(1).is_some_and(|(next, _)| *next <= self.first) {
                self.terms.pop_front();
            }
        }
    }

    /// Returns the Raft term of an entry, and the number of entries from it to the next term.
    pub(crate) fn term_from(&self, index: LogIndex) -> (u64, usize) {
        let next = self.terms.partition_point(|(first, _)| *first <= index);
        let count = self.terms.get(next).map_or(usize::MAX, |(end, _)| (end.0 - index.0) as usize);
        (next.checked_sub(1).map_or(0, |own| self.terms[own].1), count)
    }

    pub(crate) fn len(&self) -> usize {
        self.locations.len()
    }

    /// Drops all but the last `count_max` locations and frees their memory.
    pub(crate) fn release(&mut self, count_max: usize) {
        let surplus = self.locations.len().saturating_sub(count_max);
        self.locations.drain(..surplus);
        self.locations.shrink_to(count_max);
        self.first.0 += surplus as u64;
    }

    /// Returns the locations of the entries from `index` on, or none if that of `index` is unknown.
    pub(crate) fn locations_from(&self, index: LogIndex) -> impl Iterator<Item = Location> {
        let count = self.locations.len();
        let skipped = index.0.checked_sub(self.first.0).map_or(count, |skipped| skipped as usize);
        self.locations.range(skipped.min(count)..).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(index: u64) -> Location {
        Location { segment: 1, offset: index as u32, size: 64 }
    }

    fn offsets(entry_locations: &EntryLocations, index: u64) -> Vec<u32> {
        entry_locations.locations_from(LogIndex(index)).map(|location| location.offset).collect()
    }

    #[test]
    fn terms_are_known_for_the_retained_entries() {
        let mut all = EntryLocations::default();
        for (index, term) in (1..).zip([1, 2, 2, 2, 5, 7]) {
            all.push(LogIndex(index), location(index), 4, None);
            all.record_term(LogIndex(index), term);
        }
        assert_eq!(
            [3, 5, 6].map(|it| all.term_from(LogIndex(it))),
            [(2, 2), (5, 1), (7, usize::MAX)]
        );
        assert_eq!(all.terms.len(), 3);
    }

    /// Covers eviction at a capacity of three, and a gap that a snapshot leaves.
    #[test]
    fn locations_match_their_indexes_after_eviction() {
        let mut entry_locations = EntryLocations::default();
        assert_eq!(offsets(&entry_locations, 0), []);
        for index in 1..=5 {
            entry_locations.push(LogIndex(index), location(index), 3, None);
        }
        assert_eq!(offsets(&entry_locations, 2), [], "evicted");
        assert_eq!(offsets(&entry_locations, 3), [3, 4, 5]);
        assert_eq!(offsets(&entry_locations, 5), [5]);
        assert_eq!(offsets(&entry_locations, 6), [], "not applied yet");
        entry_locations.push(LogIndex(9), location(9), 3, None);
        assert_eq!(offsets(&entry_locations, 5), []);
        assert_eq!(offsets(&entry_locations, 9), [9]);
        entry_locations.push(LogIndex(10), location(10), 0, None);
        assert_eq!(offsets(&entry_locations, 9), [], "the capacity is zero");
    }

    /// A follower receives a snapshot at index 3. It has entry 5 by the time entry 7 is applied,
    /// and then its catch-up ends.
    #[test]
    fn locations_are_retained_for_a_lagging_follower() {
        for count_max in [2, 0] {
            let mut entry_locations = EntryLocations::default();
            for index in 1..=3 {
                entry_locations.push(LogIndex(index), location(index), count_max, None);
            }
            for index in 4..=6 {
                entry_locations.push(
                    LogIndex(index),
                    location(index),
                    count_max,
                    Some(LogIndex(4)),
                );
            }
            assert_eq!(offsets(&entry_locations, 4), [4, 5, 6]);
            entry_locations.push(LogIndex(7), location(7), count_max, Some(LogIndex(6)));
            assert_eq!(offsets(&entry_locations, 5), [], "the follower has entry 5");
            assert_eq!(offsets(&entry_locations, 6), [6, 7]);
            entry_locations.release(count_max);
            assert_eq!(offsets(&entry_locations, 6).len(), count_max);
        }
    }
}
