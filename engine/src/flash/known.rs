//! What memory keeps of a key on SSD: one word, 8 bytes and a little.
//!
//! ```text
//! hash   63 … 52  run     which run of the index
//!        51 … 28  tag     the index's own
//!        27 … 23  more    five bits that the index takes for a part of the place
//!
//! place  39 … 35  more
//!             34  used    read since it was written
//!        33 … 28  span    how many pages hold it: see `Span`
//!        27 … 14  segment
//!        13 …  0  page    the one in which it begins
//! ```
//!
//! Run, tag and more are the key's *mark*, 41 bits: of a hundred million keys on SSD, one in 20,000
//! strangers is taken for one of them, which costs it a read. One mark stands for one key: a second key
//! with the same mark is not admitted.

use super::KeyHash;
use crate::index::{Index, Place, Tag, hash};

/// Runs of the index.
pub(super) const RUN_COUNT: usize = 1 << 12;
pub(super) const MARK_BITS: u32 = 41;
const MORE_BITS: u32 = 5;
const TAG_BITS: u32 = 24;
pub(super) const PAGE_BITS: u32 = 14;
pub(super) const SPAN_BITS: u32 = 6;
const SEGMENT_BITS: u32 = 14;
const SPAN_AT: u32 = PAGE_BITS + SEGMENT_BITS;
const USED: u64 = 1 << (SPAN_AT + SPAN_BITS);
const MORE_AT: u32 = SPAN_AT + SPAN_BITS + 1;

/// So many bits of a mark choose its word in a `Crowd`, and six more each of so many bits in there.
const WORD_BITS: u32 = 19;
const BIT_COUNT: u32 = 3;

const _: () = assert!(WORD_BITS + BIT_COUNT * u64::BITS.ilog2() <= MARK_BITS);

/// Any number of keys in 4 MiB: whoever is among them is, and of others one in 600 if there are a million, one in 30
/// if four. A Bloom filter that looks at one word for a key (Putze, Sanders, Singler, "Cache-, Hash- and Space-Efficient
/// Bloom Filters", 2007).
pub struct Crowd(Vec<u64>);

impl Crowd {
    /// Nobody.
    pub fn new() -> Crowd {
        Crowd(vec![0; 1 << WORD_BITS])
    }

    /// One more.
    pub fn add(&mut self, KeyHash(hash): KeyHash) {
        let (word, bits) = Mark::of_hash(hash, u64::MAX).in_crowd();
        self.0[word] |= bits;
    }

    pub(super) fn may_have(&self, mark: Mark) -> bool {
        let (word, bits) = mark.in_crowd();
        self.0[word] & bits == bits
    }
}

impl Default for Crowd {
    fn default() -> Crowd {
        Crowd::new()
    }
}

/// Segments are numbered from 1 to this.
pub(super) const SEGMENT_COUNT_MAX: u64 = (1 << SEGMENT_BITS) - 1;
/// Pages of one segment.
pub(super) const PAGE_COUNT_MAX: u64 = 1 << PAGE_BITS;

const _: () = assert!(RUN_COUNT == 1 << (MARK_BITS - TAG_BITS - MORE_BITS));
const _: () = assert!(MORE_AT + MORE_BITS == 40);

/// The part of a key's hash by which it is known here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark(u64);

impl Mark {
    /// `mask` says which bits of the hash count: all, but in tests that want keys with one mark.
    pub(super) fn of(key: &[u8], mask: u64) -> Mark {
        Mark::of_hash(hash(key), mask)
    }

    /// As `of`, for a key with this hash.
    pub(super) fn of_hash(hash: u64, mask: u64) -> Mark {
        Mark((hash & mask) >> (u64::BITS - MARK_BITS))
    }

    /// As a number below 2^41.
    pub(super) fn number(self) -> u64 {
        self.0
    }

    /// From such a number; higher bits are left out.
    pub(super) fn from_number(number: u64) -> Mark {
        Mark(number & ((1 << MARK_BITS) - 1))
    }

    /// Its word in a `Crowd`, and its bits there.
    fn in_crowd(self) -> (usize, u64) {
        let bit = |index: u32| 1 << ((self.0 >> (index * u64::BITS.ilog2())) % 64);
        let bits = (0..BIT_COUNT).fold(0, |bits, index| bits | bit(index));
        ((self.0 >> (MARK_BITS - WORD_BITS)) as usize, bits)
    }

    fn run(self) -> u16 {
        (self.0 >> (TAG_BITS + MORE_BITS)) as u16
    }

    fn tag(self) -> Tag {
        Tag::from_number((self.0 >> MORE_BITS) as u32 & ((1 << TAG_BITS) - 1))
    }

    fn more(self) -> u64 {
        (self.0 & ((1 << MORE_BITS) - 1)) << MORE_AT
    }
}

/// How many pages a read needs, in six bits: exactly up to 16, an eighth too many at most above that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span(u8);

impl Span {
    const EXACT: usize = 16;

    /// The smallest that is not below `pages`, which is at least 1.
    pub(super) fn of(pages: usize) -> Span {
        let first = pages.min(Span::EXACT) as u8 - 1;
        let mut spans = (first..64).map(Span);
        spans.find(|span| pages <= span.pages()).expect("an item has a bound")
    }

    /// From what `number` gave; higher bits are left out.
    pub(super) fn from_number(number: u64) -> Span {
        Span(number as u8 & 63)
    }

    pub(super) fn number(self) -> u64 {
        self.0.into()
    }

    pub(super) fn pages(self) -> usize {
        let class = usize::from(self.0);
        match class.checked_sub(Span::EXACT) {
            None => class + 1,
            Some(above) => (9 + above % 8) << (above / 8 + 1),
        }
    }
}

/// Where a value lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spot {
    pub(super) segment: u16,
    pub(super) page: u16,
    pub(super) span: Span,
    /// It was read since it was written.
    pub(super) used: bool,
}

impl Spot {
    fn place(self, mark: Mark) -> Place {
        let used = if self.used { USED } else { 0 };
        let segment = u64::from(self.segment) << PAGE_BITS;
        Place(mark.more() | used | self.span.number() << SPAN_AT | segment | u64::from(self.page))
    }

    fn of(place: Place) -> Spot {
        Spot {
            segment: (place.0 >> PAGE_BITS) as u16 & ((1 << SEGMENT_BITS) - 1),
            page: place.0 as u16 & ((1 << PAGE_BITS) - 1),
            span: Span::from_number(place.0 >> SPAN_AT),
            used: place.0 & USED != 0,
        }
    }
}

/// All marks that are known, each with its spot.
pub(super) struct Known(Index);

impl Known {
    pub(super) fn new() -> Known {
        Known(Index::new(RUN_COUNT))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// What it takes beside what it takes empty, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    pub(super) fn get(&self, mark: Mark) -> Option<Spot> {
        self.place(mark).map(Spot::of)
    }

    /// Returns what the mark had before.
    pub(super) fn put(&mut self, mark: Mark, spot: Spot) -> Option<Spot> {
        let (run, tag, new) = (mark.run(), mark.tag(), spot.place(mark));
        let old = self.place(mark);
        match old {
            Some(old) => {
                let found = self.0.replace(run, tag, old, new);
                assert!(found, "it was found just now");
            }
            None => {
                let _moved = self.0.insert(run, tag, new);
            }
        }
        old.map(Spot::of)
    }

    pub(super) fn remove(&mut self, mark: Mark) -> Option<Spot> {
        let place = self.place(mark)?;
        let found = self.0.remove(mark.run(), mark.tag(), place);
        assert!(found, "it was found just now");
        Some(Spot::of(place))
    }

    /// The marks of one part of the index, of `RUN_COUNT`.
    pub(super) fn marks(&self, part: u16) -> impl Iterator<Item = Mark> {
        let mark = move |(tag, place): (Tag, Place)| {
            let more = place.0 >> MORE_AT & ((1 << MORE_BITS) - 1);
            Mark(
                u64::from(part) << (TAG_BITS + MORE_BITS)
                    | u64::from(tag.number()) << MORE_BITS
                    | more,
            )
        };
        self.0.words(part).map(mark)
    }

    /// Looks at every word, and drops those whose spot is doomed.
    pub(super) fn sweep(&mut self, is_doomed: impl FnMut(Spot) -> bool) {
        self.sweep_from(0, usize::MAX, is_doomed);
    }

    /// The same from one part of the index on, until so many words were looked at. The part that is next, if any is.
    pub(super) fn sweep_from(
        &mut self,
        first: u16,
        count_max: usize,
        mut is_doomed: impl FnMut(Spot) -> bool,
    ) -> Option<u16> {
        let mut count = 0;
        for run in first..RUN_COUNT as u16 {
            if count_max <= count {
                return Some(run);
            }
            count += self.0.len_in(run);
            let doomed = self.0.words(run).filter(|(_, place)| is_doomed(Spot::of(*place)));
            for (tag, place) in doomed.collect::<Vec<_>>() {
                let found = self.0.remove(run, tag, place);
                assert!(found, "it was found just now");
            }
        }
        None
    }

    fn place(&self, mark: Mark) -> Option<Place> {
        let mut places = self.0.candidates(mark.run(), mark.tag());
        places.find(|place| place.0 >> MORE_AT << MORE_AT == mark.more())
    }
}
