//! Where the log keeps the entries of a group that were applied last.
//!
//! The core has few of them in memory. The log has every entry until compaction gives its segment back, and
//! a place in it takes twelve bytes: so whoever was away for minutes gets what it missed, and not everything.

use std::collections::VecDeque;

use evenkeel_core::consensus::LogIndex;
use evenkeel_engine::Location;

/// For somebody who will need them, more are remembered than usual, but of all groups of a node no more than this:
/// 192 MiB. Who takes a state while more than that is written has to begin anew.
pub(crate) const HELD_COUNT_MAX: usize = 16 << 20;

/// See the module's text. The places are those of consecutive slots.
#[derive(Debug, Default)]
pub(crate) struct EntryLocations {
    first: LogIndex,
    places: VecDeque<Location>,
}

impl EntryLocations {
    /// The entry of a slot was applied; of so many it is remembered where they are, and of all from `held` on.
    pub(crate) fn push(
        &mut self,
        slot: LogIndex,
        place: Location,
        count_max: usize,
        held: Option<LogIndex>,
    ) {
        if slot.0 != self.first.0 + self.places.len() as u64 {
            self.places.clear(); // A snapshot took the place of what came between.
        }
        let is_held = |count: usize| {
            count < HELD_COUNT_MAX && held.is_some_and(|held| held.0 + count as u64 <= slot.0)
        };
        while count_max <= self.places.len() && !is_held(self.places.len()) {
            if self.places.pop_front().is_none() {
                return;
            }
        }
        self.places.push_back(place);
        self.first = LogIndex(slot.0 + 1 - self.places.len() as u64);
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    /// Nobody needs more than so many any more.
    pub(crate) fn release(&mut self, count_max: usize) {
        let surplus = self.places.len().saturating_sub(count_max);
        self.places.drain(..surplus);
        self.places.shrink_to(count_max);
        self.first.0 += surplus as u64;
    }

    /// Those of a slot and of the ones behind it; none, if it is not known where the first one is.
    pub(crate) fn locations_from(&self, slot: LogIndex) -> impl Iterator<Item = Location> {
        let count = self.places.len();
        let skipped = slot.0.checked_sub(self.first.0).map_or(count, |skipped| skipped as usize);
        self.places.range(skipped.min(count)..).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(slot: u64) -> Location {
        Location { segment: 1, offset: slot as u32, size: 64 }
    }

    fn offsets(entry_locations: &EntryLocations, slot: u64) -> Vec<u32> {
        entry_locations.locations_from(LogIndex(slot)).map(|place| place.offset).collect()
    }

    /// Goal: a place is that of its slot, whatever was forgotten. Method: room for three; then slots that
    /// a snapshot has passed over.
    #[test]
    fn places_are_those_of_their_slots() {
        let mut entry_locations = EntryLocations::default();
        assert_eq!(offsets(&entry_locations, 0), []);
        for slot in 1..=5 {
            entry_locations.push(LogIndex(slot), place(slot), 3, None);
        }
        assert_eq!(offsets(&entry_locations, 2), [], "forgotten");
        assert_eq!(offsets(&entry_locations, 3), [3, 4, 5]);
        assert_eq!(offsets(&entry_locations, 5), [5]);
        assert_eq!(offsets(&entry_locations, 6), [], "not there yet");
        entry_locations.push(LogIndex(9), place(9), 3, None);
        assert_eq!(offsets(&entry_locations, 5), []);
        assert_eq!(offsets(&entry_locations, 9), [9]);
        entry_locations.push(LogIndex(10), place(10), 0, None);
        assert_eq!(offsets(&entry_locations, 9), [], "nothing is to be remembered");
    }

    /// Goal: what is written while somebody takes a state is there when he asks for it. Method: room for two, and
    /// none; a state of slot 3; he has got it, and slot 5, when 7 is written; then he is gone.
    #[test]
    fn what_somebody_will_need_is_held() {
        for count_max in [2, 0] {
            let mut entry_locations = EntryLocations::default();
            for slot in 1..=3 {
                entry_locations.push(LogIndex(slot), place(slot), count_max, None);
            }
            for slot in 4..=6 {
                entry_locations.push(LogIndex(slot), place(slot), count_max, Some(LogIndex(4)));
            }
            assert_eq!(offsets(&entry_locations, 4), [4, 5, 6]);
            entry_locations.push(LogIndex(7), place(7), count_max, Some(LogIndex(6)));
            assert_eq!(offsets(&entry_locations, 5), [], "he has that");
            assert_eq!(offsets(&entry_locations, 6), [6, 7]);
            entry_locations.release(count_max);
            assert_eq!(offsets(&entry_locations, 6).len(), count_max);
        }
    }
}
