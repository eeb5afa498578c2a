//! A hash index from keys to item addresses at just over 8 bytes per key, with one sorted run of
//! 64-bit words per hash slot.
//!
//! ```text
//! word   63 … 40  tag      24 bits of the key's hash
//!        39 …  0  address  the item's address
//!
//! runs[slot] ─► [word, word, word, …]        up to RUN_LEN_MAX words, sorted by tag
//!            or  starts[…], runs[…]          for larger slots: runs that partition the tag range
//! ```
//!
//! Tags are uniformly distributed, so interpolation, refined by a word count per eighth of the tag
//! range, finds a word within one or two cache lines. A run grows by a sixteenth and is split when
//! full, so an insertion moves at most `RUN_LEN_MAX` words twice, whatever the size of the index. A
//! tag only selects candidates; the caller must compare keys.
//!
//! Invariant: the words of a slot are sorted by tag, and each address occurs once.

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use foldhash::quality::FixedState;

/// The value is arbitrary but must be the same in every process.
const HASH_SEED: u64 = 0x6576_656e_6b65_656c;

/// The address of an item, in at most 40 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ItemAddress(pub(crate) u64);

/// Hashes a key. The function must never change, even with a new version of the library, because
/// scan cursors are derived from it.
pub(crate) fn hash(key: &[u8]) -> u64 {
    const STATE: FixedState = FixedState::with_seed(HASH_SEED);
    let mut hasher = STATE.build_hasher();
    hasher.write(key);
    hasher.finish()
}

/// The part of a key's hash that the index stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(u32);

pub(crate) const TAG_BITS: u32 = 24;
const ADDRESS_BITS: u32 = 40;
const ADDRESS_MASK: u64 = (1 << ADDRESS_BITS) - 1;
/// A hash mask that leaves only two distinct tags.
pub(crate) const TWO_TAGS_MASK: u64 = 1 << (u64::BITS - 1) | u64::MAX >> TAG_BITS;
/// A run with more words than this (4 KiB) is split.
const RUN_LEN_MAX: usize = 512;
/// A run counts its words in this many equal parts of its tag range.
const PART_COUNT: usize = 8;
/// Number of words compared first, around the estimated position. They span at most two cache
/// lines.
const WINDOW_LEN: usize = 8;
/// Allocator overhead per run, in bytes.
const ALLOCATION_BYTES: u64 = 8;
/// Overhead of each run after a slot's first, in bytes.
const RUN_BYTES: u64 = (size_of::<Run>() + size_of::<u32>()) as u64;

const _: () = assert!(TAG_BITS + ADDRESS_BITS == u64::BITS);

impl Tag {
    /// Returns the tag of a hash: its highest bits.
    pub(crate) fn of(hash: u64) -> Tag {
        Tag((hash >> (u64::BITS - TAG_BITS)) as u32)
    }

    /// Returns the tag as a number below 2^24.
    pub(crate) fn number(self) -> u32 {
        self.0
    }

    /// The inverse of `number`.
    pub(crate) fn from_number(number: u32) -> Tag {
        Tag(number)
    }
}

/// The hash index of all slots.
pub(crate) struct Index {
    /// Allocated on the first insertion, because many keyspaces stay empty.
    slots: Vec<Words>,
    slot_count: usize,
    len: usize,
    bytes: u64,
}

/// The words of one slot.
enum Words {
    One(Run),
    Many(Box<Runs>),
}

/// Words sorted by tag.
#[derive(Default)]
struct Run {
    words: Vec<u64>,
    /// Number of words in each part of the tag range. The counts are only search hints, so overflow
    /// is harmless.
    parts: [u8; PART_COUNT],
}

/// The relative position of a tag in its run's tag range, in units of 2^-32.
#[derive(Clone, Copy)]
struct Fraction(u32);

/// The runs of a slot that has outgrown a single run.
struct Runs {
    /// The lowest tag of each run's range. The first is 0.
    starts: Vec<u32>,
    runs: Vec<Run>,
}

/// Returns the fixed size of an index with this many slots, in bytes.
pub(crate) const fn base_bytes(slot_count: usize) -> usize {
    slot_count * size_of::<Words>()
}

impl Index {
    pub(crate) fn new(slot_count: usize) -> Index {
        Index { slots: Vec::new(), slot_count, len: 0, bytes: 0 }
    }

    /// Empties the index. The result frees one slot at a time.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = ()> + use<> {
        std::mem::replace(self, Index::new(self.slot_count)).slots.into_iter().map(drop)
    }

    fn slot(&self, slot: u16) -> &Words {
        static NONE: Words = Words::One(Run { words: Vec::new(), parts: [0; PART_COUNT] });
        self.slots.get(usize::from(slot)).unwrap_or_else(|| {
            assert!(usize::from(slot) < self.slot_count, "the slot is in range");
            &NONE
        })
    }

    /// Returns the number of words.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory used by the words, including spare capacity and excluding `base_bytes`.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the addresses of all items with this tag.
    pub(crate) fn candidates(&self, slot: u16, tag: Tag) -> impl Iterator<Item = ItemAddress> {
        let (run, fraction) = self.run(slot, tag);
        let words = run.words[run.lower_bound(tag, fraction)..].iter();
        words.take_while(move |word| tag_of(**word) == tag).map(|word| address_of(*word))
    }

    /// Reads the slot's header, to bring it into the CPU cache for `window`.
    pub(crate) fn touch_slot(&self, slot: u16) -> u64 {
        match self.slot(slot) {
            Words::One(run) => run.words.len() as u64,
            Words::Many(many) => many.runs.len() as u64,
        }
    }

    /// Returns the words that `candidates` examines first.
    pub(crate) fn window(&self, slot: u16, tag: Tag) -> &[u64] {
        let (run, fraction) = self.run(slot, tag);
        &run.words[run.window(fraction)]
    }

    /// Adds a word. Returns the number of words moved.
    pub(crate) fn insert(&mut self, slot: u16, tag: Tag, address: ItemAddress) -> usize {
        assert!(address.0 <= ADDRESS_MASK, "an address has 40 bits");
        if self.slots.is_empty() {
            self.slots.resize_with(self.slot_count, || Words::One(Run::default()));
        }
        let words = &mut self.slots[usize::from(slot)];
        let (run, fraction) = words.run_mut(tag);
        let before = run.bytes();
        let at = run.lower_bound(tag, fraction);
        let mut moved = run.grow() + run.words.len() - at;
        run.words.insert(at, u64::from(tag.0) << ADDRESS_BITS | address.0);
        let part = run.part_mut(fraction);
        *part = part.wrapping_add(1);
        self.len += 1;
        self.bytes = self.bytes + run.bytes() - before;
        if RUN_LEN_MAX < run.words.len() {
            moved += words.split(tag, &mut self.bytes);
        }
        moved
    }

    /// Removes a word. Returns `false` if it does not exist.
    pub(crate) fn remove(&mut self, slot: u16, tag: Tag, address: ItemAddress) -> bool {
        let Some(at) = self.position(slot, tag, address) else { return false };
        let words = &mut self.slots[usize::from(slot)];
        let (run, fraction) = words.run_mut(tag);
        let before = run.bytes();
        run.words.remove(at);
        let part = run.part_mut(fraction);
        *part = part.wrapping_sub(1);
        run.shrink();
        self.len -= 1;
        self.bytes = self.bytes + run.bytes() - before;
        words.remove_if_empty(tag, &mut self.bytes);
        true
    }

    /// Changes the address of a word. Returns `false` if it does not exist.
    pub(crate) fn replace(
        &mut self,
        slot: u16,
        tag: Tag,
        old: ItemAddress,
        new: ItemAddress,
    ) -> bool {
        assert!(new.0 <= ADDRESS_MASK, "an address has 40 bits");
        let Some(at) = self.position(slot, tag, old) else { return false };
        let (run, _) = self.slots[usize::from(slot)].run_mut(tag);
        run.words[at] = u64::from(tag.0) << ADDRESS_BITS | new.0;
        true
    }

    /// Returns all addresses in a slot, in tag order.
    #[cfg(test)]
    pub(crate) fn addresses(&self, slot: u16) -> impl Iterator<Item = ItemAddress> {
        self.words(slot).map(|(_, address)| address)
    }

    /// Returns all tags and addresses in a slot, in tag order.
    pub(crate) fn words(&self, slot: u16) -> impl Iterator<Item = (Tag, ItemAddress)> {
        self.words_from(slot, Tag(0))
    }

    /// Like `words`, starting at tag `first`.
    pub(crate) fn words_from(
        &self,
        slot: u16,
        first: Tag,
    ) -> impl Iterator<Item = (Tag, ItemAddress)> {
        let runs = match self.slot(slot) {
            Words::One(run) => std::slice::from_ref(run),
            Words::Many(many) => &many.runs[many.of(first)..],
        };
        let words = runs.iter().flat_map(|run| &run.words);
        let words = words.map(|word| (tag_of(*word), address_of(*word)));
        words.skip_while(move |(tag, _)| *tag < first)
    }

    /// Returns the number of words in a slot.
    pub(crate) fn len_in(&self, slot: u16) -> usize {
        match self.slot(slot) {
            Words::One(run) => run.words.len(),
            Words::Many(many) => many.runs.iter().map(|run| run.words.len()).sum(),
        }
    }

    /// Returns the run that covers a tag, and the tag's relative position in it.
    fn run(&self, slot: u16, tag: Tag) -> (&Run, Fraction) {
        match self.slot(slot) {
            Words::One(run) => (run, Fraction::of_all(tag)),
            Words::Many(many) => {
                let index = many.of(tag);
                (&many.runs[index], many.fraction(index, tag))
            }
        }
    }

    fn position(&self, slot: u16, tag: Tag, address: ItemAddress) -> Option<usize> {
        let (run, fraction) = self.run(slot, tag);
        let first = run.lower_bound(tag, fraction);
        let wanted = u64::from(tag.0) << ADDRESS_BITS | address.0;
        let same = run.words[first..].iter().take_while(|word| tag_of(**word) == tag);
        same.enumerate().find(|(_, word)| **word == wanted).map(|(index, _)| first + index)
    }
}

impl Fraction {
    /// Returns the position in a run that covers all tags.
    fn of_all(tag: Tag) -> Fraction {
        Fraction(tag.0 << (u32::BITS - TAG_BITS))
    }

    fn part(self) -> usize {
        self.0 as usize / ((1 << u32::BITS) / PART_COUNT)
    }
}

impl Words {
    #[cfg(test)]
    fn bytes(&self) -> u64 {
        match self {
            Words::One(run) => run.bytes(),
            Words::Many(many) => {
                let runs: u64 = many.runs.iter().map(Run::bytes).sum();
                runs + (many.runs.len() as u64 - 1) * RUN_BYTES
            }
        }
    }

    fn run_mut(&mut self, tag: Tag) -> (&mut Run, Fraction) {
        match self {
            Words::One(run) => (run, Fraction::of_all(tag)),
            Words::Many(many) => {
                let index = many.of(tag);
                let fraction = many.fraction(index, tag);
                (&mut many.runs[index], fraction)
            }
        }
    }

    /// Splits the run that covers `tag` if it is too long. Returns the number of words moved.
    fn split(&mut self, tag: Tag, bytes: &mut u64) -> usize {
        let (lower, _) = self.run_mut(tag);
        let before = lower.bytes();
        let Some((start, upper)) = lower.split() else { return 0 };
        let moved = upper.words.len() + lower.words.len();
        *bytes = *bytes + upper.bytes() + lower.bytes() + RUN_BYTES - before;
        match self {
            Words::One(lower) => {
                let runs = vec![std::mem::take(lower), upper];
                let mut many = Runs { starts: vec![0, start], runs };
                many.count_parts(0);
                many.count_parts(1);
                *self = Words::Many(Box::new(many));
            }
            Words::Many(many) => {
                let index = many.of(tag);
                many.starts.insert(index + 1, start);
                many.runs.insert(index + 1, upper);
                many.count_parts(index);
                many.count_parts(index + 1);
            }
        }
        moved
    }

    /// Removes the run that covers `tag` if it is empty.
    fn remove_if_empty(&mut self, tag: Tag, bytes: &mut u64) {
        let Words::Many(many) = self else { return };
        let index = many.of(tag);
        if many.runs[index].words.is_empty() {
            many.runs.remove(index);
            many.starts.remove(index);
            *bytes -= RUN_BYTES;
            many.starts[0] = 0;
            // The neighbouring run now covers its tag range.
            many.count_parts(index.saturating_sub(1));
            if many.runs.len() == 1 {
                let run = many.runs.pop().expect("one run is left");
                *self = Words::One(run);
            }
        }
    }
}

impl Runs {
    /// Returns the index of the run that covers a tag.
    fn of(&self, tag: Tag) -> usize {
        self.starts.partition_point(|start| *start <= tag.0) - 1
    }

    /// Returns the relative position of a tag in run `index`.
    fn fraction(&self, index: usize, tag: Tag) -> Fraction {
        let start = self.starts[index];
        let end = self.starts.get(index + 1).copied().unwrap_or(1 << TAG_BITS);
        Fraction(((u64::from(tag.0 - start) << u32::BITS) / u64::from(end - start)) as u32)
    }

    /// Recomputes a run's `parts` after its tag range has changed.
    fn count_parts(&mut self, index: usize) {
        let mut parts = [0_u8; PART_COUNT];
        for word in &self.runs[index].words {
            let part = &mut parts[self.fraction(index, tag_of(*word)).part()];
            *part = part.wrapping_add(1);
        }
        self.runs[index].parts = parts;
    }
}

impl Run {
    fn bytes(&self) -> u64 {
        match self.words.capacity() {
            0 => 0,
            capacity => capacity as u64 * 8 + ALLOCATION_BYTES,
        }
    }

    fn part_mut(&mut self, fraction: Fraction) -> &mut u8 {
        &mut self.parts[fraction.part()]
    }

    /// Returns the word range around the estimated position of a tag.
    fn window(&self, fraction: Fraction) -> Range<usize> {
        let part = fraction.part();
        // Sum without a branch, because the branch would be unpredictable.
        let counts = (0..).zip(self.parts);
        let before = counts.map(|(index, count)| if index < part { u16::from(count) } else { 0 });
        let before = usize::from(before.sum::<u16>());
        let within = fraction.0.wrapping_mul(PART_COUNT as u32);
        let within = (u64::from(within) * u64::from(self.parts[part])) >> u32::BITS;
        let len = self.words.len();
        let start = (before + within as usize).saturating_sub(WINDOW_LEN / 2);
        let start = start.min(len.saturating_sub(WINDOW_LEN));
        start..len.min(start + WINDOW_LEN)
    }

    /// Returns the index of the first word with this tag or a higher one.
    fn lower_bound(&self, tag: Tag, fraction: Fraction) -> usize {
        let wanted = u64::from(tag.0) << ADDRESS_BITS;
        let Range { start, end } = self.window(fraction);
        let lower = self.words[start..end].iter().map(|word| usize::from(*word < wanted));
        let found = start + lower.sum::<usize>();
        let is_in_window =
            (start == 0 || start < found) && (found < end || end == self.words.len());
        if is_in_window { found } else { lower_bound(&self.words, wanted, found) }
    }

    /// Ensures capacity for one more word. Returns the number of words moved.
    fn grow(&mut self) -> usize {
        let len = self.words.len();
        if len < self.words.capacity() {
            return 0;
        }
        // An odd number of words plus the allocator's header fills whole 16-byte units.
        self.words.reserve_exact(((len + 1 + len / 16) | 1) - len);
        len
    }

    /// Releases excess capacity.
    fn shrink(&mut self) {
        let len = self.words.len();
        if len == 0 {
            self.words = Vec::new();
        } else if len + len / 4 + 4 < self.words.capacity() {
            self.words.shrink_to(len | 1);
        }
    }

    /// Splits off the upper half of an overlong run and returns it with its lowest tag. Words with
    /// the same tag stay together.
    fn split(&mut self) -> Option<(u32, Run)> {
        let words = &self.words;
        if words.len() <= RUN_LEN_MAX {
            return None;
        }
        let middle = tag_of(words[words.len() / 2]);
        let mut at = words.partition_point(|word| tag_of(*word) < middle);
        if at == 0 {
            at = words.partition_point(|word| tag_of(*word) <= middle);
        }
        let start = tag_of(*words.get(at)?).0;
        let upper = Run { words: words[at..].to_vec(), parts: [0; PART_COUNT] };
        self.words.truncate(at);
        self.shrink();
        Some((start, upper))
    }
}

/// Returns the index of the first word not below `wanted`, by exponential search from `guess`.
fn lower_bound(words: &[u64], wanted: u64, guess: usize) -> usize {
    let mut step = 4;
    let mut low = guess;
    let mut high = guess;
    while 0 < low && wanted <= words[low - 1] {
        (low, high) = (low.saturating_sub(step), low);
        step *= 2;
    }
    while high < words.len() && words[high] < wanted {
        (low, high) = (high + 1, words.len().min(high + step));
        step *= 2;
    }
    low + words[low..high].partition_point(|word| *word < wanted)
}

fn tag_of(word: u64) -> Tag {
    Tag((word >> ADDRESS_BITS) as u32)
}

fn address_of(word: u64) -> ItemAddress {
    ItemAddress(word & ADDRESS_MASK)
}

#[cfg(test)]
mod tests;
