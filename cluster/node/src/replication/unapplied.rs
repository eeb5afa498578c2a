//! Tracks the log locations of one group's unapplied entries.
//!
//! The next checkpoint must append all of them again, so `Quota` reserves space for their total
//! size.
//!
//! **Invariant.** `total`, which all groups of a node share, is the sum of the sizes of their
//! unapplied entries.

use std::collections::BTreeMap;

use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::Location;

use crate::storage::UnappliedBytes;

/// The locations of a group's unapplied entries, by log index.
#[derive(Debug, evenkeel_derive::Tables)]
pub(crate) struct Unapplied {
    locations: Ascending<Location>,
    total: UnappliedBytes,
}

impl Unapplied {
    pub(crate) fn new(locations: BTreeMap<LogIndex, Location>, total: UnappliedBytes) -> Unapplied {
        let bytes: u64 = locations.values().map(|location| u64::from(location.size)).sum();
        total.set(total.get() + bytes);
        let locations =
            locations.into_iter().map(|(index, location)| (index.0, location)).collect();
        Unapplied { locations, total }
    }

    /// Records an appended entry. It replaces any earlier entry at the same index.
    pub(crate) fn insert(&mut self, index: LogIndex, location: Location) {
        let old = self.locations.insert(index.0, location).map_or(0, |old| old.size);
        self.total.set(self.total.get() + u64::from(location.size) - u64::from(old));
    }

    /// Removes an entry that is being applied and returns its location. `None` if it was never
    /// appended.
    pub(crate) fn remove(&mut self, index: LogIndex) -> Option<Location> {
        let location = self.locations.remove(index.0)?;
        self.total.set(self.total.get() - u64::from(location.size));
        Some(location)
    }

    /// Removes the entries up to `index`, which a snapshot has replaced.
    pub(crate) fn remove_up_to(&mut self, index: LogIndex) {
        let before = self.bytes();
        self.locations.remove_below(index.next().0);
        self.total.set(self.total.get() - (before - self.bytes()));
    }

    /// Removes the entries after `index`, which Raft has truncated.
    pub(crate) fn remove_after(&mut self, index: LogIndex) {
        while let Some(last) = self.locations.last().filter(|last| index.0 < *last) {
            self.remove(LogIndex(last));
        }
    }

    /// Removes all entries, after the replica has discarded its data.
    pub(crate) fn clear(&mut self) {
        self.total.set(self.total.get() - self.bytes());
        self.locations = Ascending::default();
    }

    /// Returns the total size of this group's entries, in linear time.
    pub(crate) fn bytes(&self) -> u64 {
        self.sizes().map(u64::from).sum()
    }

    /// Returns the size of each entry in bytes, in index order.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = u32> {
        self.locations.values().map(|location| location.size)
    }

    pub(crate) fn contains(&self, index: LogIndex) -> bool {
        self.locations.get(index.0).is_some()
    }

    /// Returns the segment of each entry.
    pub(crate) fn segments(&self) -> impl Iterator<Item = u32> {
        self.locations.values().map(|location| location.segment)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    fn location(size: u32) -> Location {
        Location { segment: size, offset: 0, size }
    }

    /// Entries of two groups are inserted, replaced, applied and superseded by a snapshot.
    #[test]
    fn total_is_the_size_of_the_entries_of_all_groups() {
        let total = UnappliedBytes::default();
        let recovered = BTreeMap::from([(LogIndex(4), location(10)), (LogIndex(5), location(20))]);
        let mut one = Unapplied::new(recovered, Rc::clone(&total));
        let mut other = Unapplied::new(BTreeMap::new(), Rc::clone(&total));
        assert_eq!(total.get(), 30);
        other.insert(LogIndex(1), location(100));
        one.insert(LogIndex(5), location(25)); // Accepted again in a higher ballot.
        one.insert(LogIndex(6), location(1_000));
        assert_eq!(total.get(), 10 + 25 + 1_000 + 100);
        assert_eq!(one.segments().collect::<Vec<_>>(), [10, 25, 1_000]);
        assert_eq!(one.remove(LogIndex(4)), Some(location(10)));
        assert_eq!(one.remove(LogIndex(4)), None);
        one.remove_up_to(LogIndex(5));
        assert_eq!(total.get(), 1_000 + 100);
        one.clear();
        assert_eq!(total.get(), 100);
        one.remove_up_to(LogIndex(9));
        assert_eq!(other.remove(LogIndex(1)), Some(location(100)));
        assert_eq!(total.get(), 0);
    }
}
