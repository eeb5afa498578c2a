//! Where the entries of one group lie in the log that are not applied yet.
//!
//! The next checkpoint appends every one of them again, whatever else happens, so room for that is not
//! room for anything else: see `Node::room`.

use std::collections::BTreeMap;

use evenkeel_core::ascending::Ascending;
use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::Location;

use crate::storage::UnappliedBytes;

/// See the module's text.
#[derive(Debug)]
pub(crate) struct Unapplied {
    places: Ascending<Location>,
    total: UnappliedBytes,
}

impl Unapplied {
    pub(crate) fn new(places: BTreeMap<LogIndex, Location>, total: UnappliedBytes) -> Unapplied {
        let bytes: u64 = places.values().map(|place| u64::from(place.size)).sum();
        total.set(total.get() + bytes);
        let places = places.into_iter().map(|(slot, place)| (slot.0, place)).collect();
        Unapplied { places, total }
    }

    /// An entry was appended; one that it replaces is not needed any more.
    pub(crate) fn insert(&mut self, slot: LogIndex, place: Location) {
        let old = self.places.insert(slot.0, place).map_or(0, |old| old.size);
        self.total.set(self.total.get() + u64::from(place.size) - u64::from(old));
    }

    /// An entry is being applied. `None`: it was never appended.
    pub(crate) fn remove(&mut self, slot: LogIndex) -> Option<Location> {
        let place = self.places.remove(slot.0)?;
        self.total.set(self.total.get() - u64::from(place.size));
        Some(place)
    }

    /// A snapshot has taken the place of the entries up to here.
    pub(crate) fn forget_up_to(&mut self, slot: LogIndex) {
        let before = self.bytes();
        self.places.remove_below(slot.next().0);
        self.total.set(self.total.get() - (before - self.bytes()));
    }

    /// This replica has given up all that it had.
    pub(crate) fn forget_all(&mut self) {
        self.total.set(self.total.get() - self.bytes());
        self.places = Ascending::default();
    }

    /// Bytes of this group's. Cost: a look at each.
    pub(crate) fn bytes(&self) -> u64 {
        self.sizes().map(u64::from).sum()
    }

    /// Of each, in order, in bytes.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = u32> {
        self.places.values().map(|place| place.size)
    }

    pub(crate) fn has(&self, slot: LogIndex) -> bool {
        self.places.get(slot.0).is_some()
    }

    /// The segment of each.
    pub(crate) fn segments(&self) -> impl Iterator<Item = u32> {
        self.places.values().map(|place| place.segment)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    fn place(size: u32) -> Location {
        Location { segment: size, offset: 0, size }
    }

    /// Goal: the bytes of a node are those of the entries of all its groups, whatever becomes of them.
    /// Method: two groups; entries come, are replaced, applied, and passed over by a snapshot.
    #[test]
    fn bytes_are_those_of_what_is_there() {
        let total = UnappliedBytes::default();
        let recovered = BTreeMap::from([(LogIndex(4), place(10)), (LogIndex(5), place(20))]);
        let mut one = Unapplied::new(recovered, Rc::clone(&total));
        let mut other = Unapplied::new(BTreeMap::new(), Rc::clone(&total));
        assert_eq!(total.get(), 30);
        other.insert(LogIndex(1), place(100));
        one.insert(LogIndex(5), place(25)); // In a higher ballot.
        one.insert(LogIndex(6), place(1_000));
        assert_eq!(total.get(), 10 + 25 + 1_000 + 100);
        assert_eq!(one.segments().collect::<Vec<_>>(), [10, 25, 1_000]);
        assert_eq!(one.remove(LogIndex(4)), Some(place(10)));
        assert_eq!(one.remove(LogIndex(4)), None);
        one.forget_up_to(LogIndex(5));
        assert_eq!(total.get(), 1_000 + 100);
        one.forget_all();
        assert_eq!(total.get(), 100);
        one.forget_up_to(LogIndex(9));
        assert_eq!(other.remove(LogIndex(1)), Some(place(100)));
        assert_eq!(total.get(), 0);
    }
}
