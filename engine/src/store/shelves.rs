//! Where the log has the values of keys that have no item: 39 bits a key, and a shelf for all that lie alike.
//!
//! ```text
//! place   39       1        no item's place has this bit
//!         38 … 22  shelf    ─► segment, which 64 MiB of it, operation in the batch, the largest record
//!         21 …  0  granule  the record begins in these 16 bytes
//! ```
//!
//! Invariant: a place says one value of one key for ever, as its home does; and the `live` of a shelf is its keys' part of
//! what the census has for the segment.

use std::collections::BTreeMap;

use super::census::Live;
use super::item::{Header, Home};
use crate::index::Place;
use crate::location::{GRANULE_SIZE, Vicinity};

const GRANULE_BITS: u32 = 22;
const SHELF_BITS: u32 = 17;
/// No item of a store that is backed by a log has this place, or a higher one.
pub(super) const FIRST_PLACE: u64 = 1 << (GRANULE_BITS + SHELF_BITS);
/// A shelf, and its entry in a tree that is half full.
const SHELF_BYTES: u64 = (size_of::<Shelf>() + 2 * size_of::<(Label, u32)>()) as u64;
/// Records up to this size share a shelf, in bytes; larger ones, those that differ by less than a factor of four.
const SMALL_SIZE_MAX: u32 = 1024;

/// See the module's text.
#[derive(Default)]
pub(super) struct Shelves {
    shelves: Vec<Shelf>,
    numbers: BTreeMap<Label, u32>,
    /// Numbers of shelves that have no keys.
    vacant: Vec<u32>,
    /// How many keys there are.
    len: usize,
}

#[derive(Clone, Copy)]
struct Shelf {
    label: Label,
    /// No record of its keys is larger, in bytes: so much is read.
    size_max: u32,
    /// And no value: it may be compressed, or one of many.
    value_size_max: u32,
    live: Live,
}

/// What the keys of a shelf have in common.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Label {
    segment: u32,
    operation: u32,
    window: u8,
    class: u8,
}

impl Label {
    fn of(Home { location, operation }: Home) -> Label {
        let window = ((location.offset / GRANULE_SIZE) >> GRANULE_BITS) as u8;
        let class = ((location.size.max(SMALL_SIZE_MAX) - 1).ilog2() / 2) as u8;
        Label { segment: location.segment, operation, window, class }
    }
}

impl Shelves {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// How many more there may be.
    pub(super) fn left(&self) -> usize {
        (1 << SHELF_BITS) - self.numbers.len()
    }

    /// What they take of memory, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.shelves.len() as u64 * SHELF_BYTES
    }

    /// The place of a key more. `None`: it would need another shelf, and there is none.
    pub(super) fn put(&mut self, header: &Header) -> Option<Place> {
        let home = header.home;
        assert!(GRANULE_SIZE <= home.location.size, "no granule has the beginnings of two values");
        let label = Label::of(home);
        let number = self.numbers.get(&label).copied().or_else(|| self.open(label))?;
        let shelf = &mut self.shelves[number as usize];
        shelf.size_max = shelf.size_max.max(home.location.size);
        shelf.value_size_max = shelf.value_size_max.max(header.value_size);
        shelf.live.add(Live::of(header));
        self.len += 1;
        Some(Place(FIRST_PLACE | u64::from(number) << GRANULE_BITS | granule_of(home)))
    }

    fn open(&mut self, label: Label) -> Option<u32> {
        let shelf = Shelf { label, size_max: 0, value_size_max: 0, live: Live::default() };
        if self.vacant.is_empty() && self.shelves.len() < 1 << SHELF_BITS {
            self.vacant.push(self.shelves.len() as u32);
            self.shelves.push(shelf);
        }
        let number = self.vacant.pop()?;
        self.shelves[number as usize] = shelf;
        self.numbers.insert(label, number);
        Some(number)
    }

    /// A key less, which had added `live`; if nobody knows that, as much as any other. Returns its segment, and what it takes
    /// of that along: the last one takes what guesses have left.
    pub(super) fn take(&mut self, place: Place, live: Option<Live>) -> (u32, Live) {
        let (number, _) = split(place);
        let shelf = &mut self.shelves[number];
        let Live { bytes, index_bytes, count } = shelf.live;
        let taken = match live.filter(|_| 1 < count) {
            Some(live) => Live {
                bytes: live.bytes.min(bytes),
                index_bytes: live.index_bytes.min(index_bytes),
                count: 1,
            },
            None => Live { bytes: bytes / count, index_bytes: index_bytes / count, count: 1 },
        };
        shelf.live.subtract(taken);
        let label = shelf.label;
        self.len -= 1;
        if self.len == 0 {
            *self = Shelves::default();
        } else if count == 1 {
            self.numbers.remove(&label);
            self.vacant.push(number as u32);
        }
        (label.segment, taken)
    }

    /// Whether the key at this place is the one with that home.
    pub(super) fn is_home(&self, place: Place, home: Home) -> bool {
        let (number, granule) = split(place);
        granule == granule_of(home) && self.shelves[number].label == Label::of(home)
    }

    /// Where its record is, the index of its operation in that, and the most that its value has.
    pub(super) fn whereabouts(&self, place: Place) -> (Vicinity, u32, u32) {
        let (number, granule) = split(place);
        let Shelf { label, size_max, value_size_max, .. } = self.shelves[number];
        let offset = (u32::from(label.window) << GRANULE_BITS | granule as u32) * GRANULE_SIZE;
        (Vicinity { segment: label.segment, offset, size_max }, label.operation, value_size_max)
    }
}

fn granule_of(home: Home) -> u64 {
    u64::from(home.location.offset / GRANULE_SIZE) & ((1 << GRANULE_BITS) - 1)
}

fn split(place: Place) -> (usize, u64) {
    (((place.0 - FIRST_PLACE) >> GRANULE_BITS) as usize, place.0 & ((1 << GRANULE_BITS) - 1))
}
