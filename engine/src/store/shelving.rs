//! Keys whose names leave memory, after their values have: all that stays of one is its word in the index.
//!
//! ```text
//! name and value ──evicted──► name ──`shelve`──► word: tag, and where the record is
//!                ◄───`fill`───     ◄─`unshelve`─      one read of the device, or a bucket's pages
//! ```
//!
//! Nothing is guessed from a tag. Whoever wants to know of a key that `may_be_shelved`, or to change it, first gets the
//! names back of all that have its tag; whoever walks through keys, those of the bucket. The rest of the store knows named
//! keys only, and asserts that.
//!
//! Invariant: a shelved key is as a page has it. So the log has its name twice, there and with its value; and a checkpoint
//! has nothing to say of it.

use std::ops::Range;

use super::arena::Queue;
use super::census::Live;
use super::item::{Header, Home};
use super::pages::{self, Entry};
use super::{Rank, Store};
use crate::Location;
use crate::bugs::{Bug, planted};
use crate::index::{Place, Tag};
use crate::location::Vicinity;

/// So many bytes of names are never too many.
const NAMES_BYTES_MIN: u64 = 1024 * 1024;
/// All names of a bucket come back at once. So it has no more shelved keys than this, or than one part in
/// `BUCKET_PARTS` of all keys: four times its share, for hash tags.
const BUCKET_COUNT_MIN: usize = 64 * 1024;
const BUCKET_PARTS: usize = 64;

/// What is known of a key that has no name in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shelved {
    /// Where its record is, for `Engine::locate`.
    pub vicinity: Vicinity,
    /// The index of its operation in that record's batch.
    pub operation: u32,
    /// Its value is no larger, in bytes.
    pub value_size_max: u32,
    /// Its hash slot.
    pub slot: u16,
    /// Where it is in that.
    pub rank: Rank,
}

impl Store {
    /// Whether names take room that values could use: the budget is nearly full, and they have more than half of what the
    /// index and keys with deadlines leave of it. Never where keys are kept in order, or nobody takes checkpoints.
    pub fn wants_shelving(&self) -> bool {
        let names = self.arena.bytes(Queue::Keys);
        NAMES_BYTES_MIN.max(self.spare_bytes() / 2) < names
            && self.memory_bytes_max / 8 * 7 <= self.bytes_used()
            && self.may_shelve()
    }

    /// Whether much of that waits for a checkpoint.
    pub fn wants_pages(&self) -> bool {
        NAMES_BYTES_MIN.max(self.spare_bytes() / 4) < self.change_bytes() && self.wants_shelving()
    }

    fn spare_bytes(&self) -> u64 {
        let volatile = self.deadlines.bytes() + self.arena.bytes(Queue::Volatile);
        self.memory_bytes_max.saturating_sub(self.index_bytes() + volatile)
    }

    fn may_shelve(&self) -> bool {
        self.census.is_tracking() && !self.is_ordered()
    }

    /// Looks at so many of the keys whose values have left memory, those first that have been so for longest, and shelves
    /// them; not one that has a deadline, has changed since the last checkpoint, or whose slot `is_held`. Returns how many.
    pub fn shelve(&mut self, count_max: usize, is_held: impl Fn(u16) -> bool) -> usize {
        let before = self.shelves.len();
        let count = if self.may_shelve() { count_max.min(self.names_len()) } else { 0 };
        for _ in 0..count {
            let place = self.arena.oldest(Queue::Keys).expect("there are so many");
            let (key, header) = (self.key(place), self.header(place));
            let (slot, tag) = ((self.slot_of)(key), Tag::of(self.hash(key)));
            let shelved = if is_held(slot) { None } else { self.put_on_shelf(slot, &header) };
            let new = match shelved {
                Some(shelved) => {
                    self.arena.kill(place);
                    shelved
                }
                None => self.arena.renew(place, Queue::Keys, 0),
            };
            let found = self.index.replace(slot, tag, place, new);
            assert!(found, "every item is in the index");
        }
        self.evict(); // A shelf for one key takes more than its name did.
        self.shelves.len() - before
    }

    fn put_on_shelf(&mut self, slot: u16, header: &Header) -> Option<Place> {
        assert!(header.expires_at_ms == 0, "whoever deletes a key that is over needs its name");
        let count_max = BUCKET_COUNT_MIN.max(self.len() / BUCKET_PARTS);
        let bucket = self.census.bucket_at(slot)?;
        // A base is made of names, and pages that are spoiled may not have this one.
        let needs_names = bucket.chosen.is_some() || bucket.is_spoiled;
        let is_in_page = !header.is_changed || planted(Bug::ChangedKeyShelved);
        if needs_names || count_max <= bucket.shelved || !is_in_page {
            return None;
        }
        let place = self.shelves.put(header)?;
        *self.census.shelved_mut(slot) += 1;
        Some(place)
    }

    /// Gives a shelved key its name back, if the index refers to this `home` for it; `version` and `value_size` are what
    /// the record there says. False if not.
    pub fn unshelve(
        &mut self,
        slot: u16,
        key: &[u8],
        value_size: usize,
        version: u64,
        (location, operation): (Location, u32),
    ) -> bool {
        let header = Header::new(key, value_size, version, 0, Home { location, operation });
        let is_named = self.name(slot, key, &header);
        if is_named {
            self.evict();
        }
        is_named
    }

    /// The same for all shelved keys that a page has, whichever page of theirs it is: a home says one value for ever.
    /// `None` if it is not a page.
    pub fn unshelve_page(&mut self, mut page: &[u8]) -> Option<()> {
        while !page.is_empty() {
            if let Entry { slot, key, header: Some(header) } =
                pages::entry(&mut page, self.slot_of)?
            {
                self.name(slot, key, &header);
            }
        }
        self.evict();
        Some(())
    }

    fn name(&mut self, slot: u16, key: &[u8], header: &Header) -> bool {
        if self.shelves.len() == 0 {
            return false;
        }
        let tag = Tag::of(self.hash(key));
        let is_it = |place: &Place| {
            self.shelves.is_home(*place, header.home) || planted(Bug::StaleNameUnshelved)
        };
        let Some(place) = self.shelved_places(slot, tag).find(is_it) else { return false };
        self.take_off_shelf(slot, place, Some(Live::of(header)));
        self.census.came(header);
        let new = self.push(Queue::Keys, header, key, None);
        let found = self.index.replace(slot, tag, place, new);
        assert!(found, "found just now");
        true
    }

    /// Its word is about to go, or to say something else.
    pub(super) fn take_off_shelf(&mut self, slot: u16, place: Place, live: Option<Live>) {
        let (segment, taken) = self.shelves.take(place, live);
        self.census.subtract(segment, taken);
        *self.census.shelved_mut(slot) -= 1;
    }

    /// How many keys without a deadline have their names in memory, and not their values.
    pub fn names_len(&self) -> usize {
        self.arena.len(Queue::Keys)
    }

    /// How many keys are shelved.
    pub fn shelved_len(&self) -> usize {
        self.shelves.len()
    }

    /// How many shelves more there may be. Each is for records of about one size in 64 MiB of the log, and for one place in
    /// their batches; keys that find none keep their names.
    pub fn shelves_left(&self) -> usize {
        self.shelves.left()
    }

    /// Whether a shelved key has this one's tag. It is another one in one case of 2^24 for each key of the slot.
    #[inline]
    pub fn may_be_shelved(&self, slot: u16, key: &[u8]) -> bool {
        self.shelves.len() != 0 && self.shelved_at(slot, self.rank(key)).next().is_some()
    }

    /// The shelved keys with a rank.
    pub fn shelved_at(&self, slot: u16, rank: Rank) -> impl Iterator<Item = Shelved> {
        self.shelved_places(slot, rank.tag()).map(move |place| self.shelved(slot, rank, place))
    }

    /// How many keys are shelved in the bucket that a slot belongs to. Unless none are, nobody walks through its keys.
    pub fn shelved_around(&self, slot: u16) -> usize {
        let bucket = (self.shelves.len() != 0).then(|| self.census.bucket_at(slot));
        bucket.flatten().map_or(0, |bucket| bucket.shelved)
    }

    /// The slots of the bucket that one belongs to: their keys share pages.
    pub fn slots_around(&self, slot: u16) -> Range<u16> {
        self.census.bucket_at(slot).map_or(slot..slot + 1, |bucket| bucket.slots.clone())
    }

    /// Those pages, for `unshelve_page`.
    pub fn pages_around(&self, slot: u16) -> Vec<Location> {
        let bucket = self.census.bucket_at(slot);
        bucket.map_or(Vec::new(), |bucket| [&bucket.base[..], &bucket.deltas].concat())
    }

    /// One of these slots whose bucket the next checkpoint writes anew, and cannot before its keys are unshelved.
    pub fn nameless_base(&self, slots: &Range<u16>) -> Option<u16> {
        let mut buckets = self.census.buckets_of(slots).map(|number| self.census.bucket(number));
        let bucket = buckets.find(|bucket| bucket.chosen.is_some() && bucket.shelved != 0)?;
        Some(bucket.slots.start)
    }

    /// Whether the index refers to this place for a key, named or not.
    pub fn refers_to(&self, slot: u16, key: &[u8], (location, operation): (Location, u32)) -> bool {
        let is_home = |place| self.shelves.is_home(place, Home { location, operation });
        match self.home(slot, key) {
            Some(home) => home == (location, operation),
            None => self.shelved_places(slot, Tag::of(self.hash(key))).any(is_home),
        }
    }

    /// No item has the key: then it must be absent.
    pub(super) fn assert_absent(&self, slot: u16, tag: Tag) {
        let is_sure = self.shelves.len() == 0 || self.shelved_places(slot, tag).next().is_none();
        assert!(is_sure, "who may be shelved is unshelved first");
    }

    pub(super) fn shelved(&self, slot: u16, rank: Rank, place: Place) -> Shelved {
        let (vicinity, operation, value_size_max) = self.shelves.whereabouts(place);
        Shelved { vicinity, operation, value_size_max, slot, rank }
    }

    fn shelved_places(&self, slot: u16, tag: Tag) -> impl Iterator<Item = Place> {
        self.index.candidates(slot, tag).filter(|place| !self.arena.has(*place))
    }
}

#[cfg(test)]
mod tests;
