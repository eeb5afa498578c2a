//! The in-memory index of the disk tier: one 8-byte word per key.
//!
//! ```text
//! hash     63 … 52  run      selects a run of the index
//!          51 … 28  tag      the index tag
//!          27 … 23  extra    five more bits, stored in the address
//!
//! address  39 … 35  extra
//!               34  used     read since it was written
//!          33 … 28  span     number of pages; see `Span`
//!          27 … 14  segment
//!          13 …  0  page     the item's first page
//! ```
//!
//! Run, tag and extra bits form the key's 41-bit *fingerprint*. With 100 million keys on disk, one
//! in 20,000 lookups of absent keys is a false positive, which costs one read. A fingerprint maps
//! to one key; a second key with the same fingerprint is not admitted.

use std::ops::Range;

use super::KeyHash;
use crate::index::{Index, ItemAddress, Tag, hash};
use crate::store::Rank;

/// Number of runs in the index.
pub(super) const RUN_COUNT: usize = 1 << 12;
pub(super) const FINGERPRINT_BITS: u32 = 41;
const EXTRA_BITS: u32 = 5;
const TAG_BITS: u32 = 24;
pub(super) const PAGE_BITS: u32 = 14;
pub(super) const SPAN_BITS: u32 = 6;
const SEGMENT_BITS: u32 = 14;
/// A key's `Rank` is its fingerprint without this many low bits.
const BELOW_RANK_BITS: u32 = FINGERPRINT_BITS - crate::index::TAG_BITS;
const SPAN_AT: u32 = PAGE_BITS + SEGMENT_BITS;
const USED: u64 = 1 << (SPAN_AT + SPAN_BITS);
const EXTRA_AT: u32 = SPAN_AT + SPAN_BITS + 1;

/// `WORD_BITS` bits of a fingerprint select its word in a `KeyFilter`, and six further bits select
/// each of `BIT_COUNT` bits in that word.
const WORD_BITS: u32 = 19;
const BIT_COUNT: u32 = 3;

const _: () = assert!(WORD_BITS + BIT_COUNT * u64::BITS.ilog2() <= FINGERPRINT_BITS);

/// A 4 MiB Bloom filter of keys that accesses one word per key (Putze, Sanders, Singler, "Cache-,
/// Hash- and Space-Efficient Bloom Filters", 2007). The false positive rate is 1 in 600 with one
/// million keys and 1 in 30 with four million.
pub struct KeyFilter(Vec<u64>);

impl KeyFilter {
    /// Creates an empty filter.
    pub fn new() -> KeyFilter {
        KeyFilter(vec![0; 1 << WORD_BITS])
    }

    /// Adds a key.
    pub fn add(&mut self, KeyHash(hash): KeyHash) {
        let (word, bits) = Fingerprint::of_hash(hash, u64::MAX).filter_bits();
        self.0[word] |= bits;
    }

    pub(super) fn may_contain(&self, fingerprint: Fingerprint) -> bool {
        let (word, bits) = fingerprint.filter_bits();
        self.0[word] & bits == bits
    }
}

impl Default for KeyFilter {
    fn default() -> KeyFilter {
        KeyFilter::new()
    }
}

/// Segments are numbered from 1 to this.
pub(super) const SEGMENT_COUNT_MAX: u64 = (1 << SEGMENT_BITS) - 1;
/// Maximum number of pages per segment.
pub(super) const PAGE_COUNT_MAX: u64 = 1 << PAGE_BITS;

const _: () = assert!(RUN_COUNT == 1 << (FINGERPRINT_BITS - TAG_BITS - EXTRA_BITS));
const _: () = assert!(EXTRA_AT + EXTRA_BITS == 40);

/// The part of a key's hash that identifies it in the disk tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Returns a key's fingerprint. See `Options::hash_mask` for `mask`.
    pub(super) fn of(key: &[u8], mask: u64) -> Fingerprint {
        Fingerprint::of_hash(hash(key), mask)
    }

    /// Like `of`, for a key hash.
    pub(super) fn of_hash(hash: u64, mask: u64) -> Fingerprint {
        Fingerprint((hash & mask) >> (u64::BITS - FINGERPRINT_BITS))
    }

    /// Returns the fingerprint as a number below 2^41.
    pub(super) fn number(self) -> u64 {
        self.0
    }

    /// The inverse of `number`. Ignores higher bits.
    pub(super) fn from_number(number: u64) -> Fingerprint {
        Fingerprint(number & ((1 << FINGERPRINT_BITS) - 1))
    }

    /// Returns the word index and bit mask of the fingerprint in a `KeyFilter`.
    fn filter_bits(self) -> (usize, u64) {
        let bit = |index: u32| 1 << ((self.0 >> (index * u64::BITS.ilog2())) % 64);
        let bits = (0..BIT_COUNT).fold(0, |bits, index| bits | bit(index));
        ((self.0 >> (FINGERPRINT_BITS - WORD_BITS)) as usize, bits)
    }

    pub(super) fn rank(self) -> Rank {
        Rank::from_number(self.0 >> BELOW_RANK_BITS).expect("a rank is the start of a fingerprint")
    }

    fn of_word(run: u16, tag: Tag, address: ItemAddress) -> Fingerprint {
        let extra = address.0 >> EXTRA_AT & ((1 << EXTRA_BITS) - 1);
        Fingerprint(
            u64::from(run) << (TAG_BITS + EXTRA_BITS)
                | u64::from(tag.number()) << EXTRA_BITS
                | extra,
        )
    }

    fn run(self) -> u16 {
        (self.0 >> (TAG_BITS + EXTRA_BITS)) as u16
    }

    fn tag(self) -> Tag {
        Tag::from_number((self.0 >> EXTRA_BITS) as u32 & ((1 << TAG_BITS) - 1))
    }

    fn extra(self) -> u64 {
        (self.0 & ((1 << EXTRA_BITS) - 1)) << EXTRA_AT
    }
}

/// The number of pages to read for an item, in six bits. It is exact up to 16 and at most an eighth
/// too large above that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span(u8);

impl Span {
    const EXACT: usize = 16;

    /// Returns the smallest span of at least `pages` pages. `pages` must not be zero.
    pub(super) fn of(pages: usize) -> Span {
        let first = pages.min(Span::EXACT) as u8 - 1;
        let mut spans = (first..64).map(Span);
        spans.find(|span| pages <= span.pages()).expect("item sizes are bounded")
    }

    /// The inverse of `number`. Ignores higher bits.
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

/// The location of an item in the disk tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ItemLocation {
    pub(super) segment: u16,
    pub(super) page: u16,
    pub(super) span: Span,
    /// The item was read since it was written.
    pub(super) used: bool,
}

impl ItemLocation {
    fn address(self, fingerprint: Fingerprint) -> ItemAddress {
        let used = if self.used { USED } else { 0 };
        let segment = u64::from(self.segment) << PAGE_BITS;
        ItemAddress(
            fingerprint.extra()
                | used
                | self.span.number() << SPAN_AT
                | segment
                | u64::from(self.page),
        )
    }

    fn of(address: ItemAddress) -> ItemLocation {
        ItemLocation {
            segment: (address.0 >> PAGE_BITS) as u16 & ((1 << SEGMENT_BITS) - 1),
            page: address.0 as u16 & ((1 << PAGE_BITS) - 1),
            span: Span::from_number(address.0 >> SPAN_AT),
            used: address.0 & USED != 0,
        }
    }
}

/// Maps fingerprints to item locations.
pub(super) struct KeyIndex(Index);

impl KeyIndex {
    pub(super) fn new() -> KeyIndex {
        KeyIndex(Index::new(RUN_COUNT))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the memory used beyond that of an empty index, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    pub(super) fn get(&self, fingerprint: Fingerprint) -> Option<ItemLocation> {
        self.address(fingerprint).map(ItemLocation::of)
    }

    /// Sets the location of a fingerprint and returns the previous one.
    pub(super) fn put(
        &mut self,
        fingerprint: Fingerprint,
        location: ItemLocation,
    ) -> Option<ItemLocation> {
        let run = fingerprint.run();
        let tag = fingerprint.tag();
        let new = location.address(fingerprint);
        let old = self.address(fingerprint);
        match old {
            Some(old) => {
                let found = self.0.replace(run, tag, old, new);
                assert!(found, "checked above");
            }
            None => {
                let _moved = self.0.insert(run, tag, new);
            }
        }
        old.map(ItemLocation::of)
    }

    pub(super) fn remove(&mut self, fingerprint: Fingerprint) -> Option<ItemLocation> {
        let address = self.address(fingerprint)?;
        let found = self.0.remove(fingerprint.run(), fingerprint.tag(), address);
        assert!(found, "checked above");
        Some(ItemLocation::of(address))
    }

    /// Returns the fingerprints in one of the `RUN_COUNT` parts of the index.
    pub(super) fn fingerprints(&self, part: u16) -> impl Iterator<Item = Fingerprint> {
        self.0.words(part).map(move |(tag, address)| Fingerprint::of_word(part, tag, address))
    }

    /// Returns the entries whose rank numbers are in a range.
    pub(super) fn with_ranks(
        &self,
        ranks: Range<u32>,
    ) -> impl Iterator<Item = (Fingerprint, ItemLocation)> {
        let first = Fingerprint(u64::from(ranks.start) << BELOW_RANK_BITS);
        let end = Fingerprint(u64::from(ranks.end) << BELOW_RANK_BITS);
        let runs = (first.run()..RUN_COUNT as u16).flat_map(move |run| {
            let first_tag = if run == first.run() { first.tag() } else { Tag::from_number(0) };
            let words = self.0.words_from(run, first_tag);
            words.map(move |(tag, at)| (Fingerprint::of_word(run, tag, at), ItemLocation::of(at)))
        });
        runs.take_while(move |(fingerprint, _)| *fingerprint < end)
    }

    /// Removes every entry whose location matches `should_remove`.
    pub(super) fn sweep(&mut self, should_remove: impl FnMut(ItemLocation) -> bool) {
        self.sweep_from(0, usize::MAX, should_remove);
    }

    /// Like `sweep`, but starts at part `first` and stops after about `count_max` words. Returns
    /// the next part, if any.
    pub(super) fn sweep_from(
        &mut self,
        first: u16,
        count_max: usize,
        mut should_remove: impl FnMut(ItemLocation) -> bool,
    ) -> Option<u16> {
        let mut count = 0;
        for run in first..RUN_COUNT as u16 {
            if count_max <= count {
                return Some(run);
            }
            count += self.0.len_in(run);
            let removed =
                self.0.words(run).filter(|(_, address)| should_remove(ItemLocation::of(*address)));
            for (tag, address) in removed.collect::<Vec<_>>() {
                let found = self.0.remove(run, tag, address);
                assert!(found, "checked above");
            }
        }
        None
    }

    fn address(&self, fingerprint: Fingerprint) -> Option<ItemAddress> {
        let mut addresses = self.0.candidates(fingerprint.run(), fingerprint.tag());
        addresses.find(|address| address.0 >> EXTRA_AT << EXTRA_AT == fingerprint.extra())
    }
}
