//! Key → place, at 8 bytes a key and a little: one sorted run of words per hash slot.
//!
//! ```text
//! word   63 … 40  tag     24 bits of the key's hash
//!        39 …  0  place   where the item lies
//!
//! runs[slot] ─► [word, word, word, …]            up to RUN_LEN_MAX words, in order of their tags
//!            or  starts[…], runs[…]              of a slot with more: runs that share the tags out
//! ```
//!
//! Tags are evenly spread, so a tag says about where its word is, and how many words each eighth of the tags
//! has says it within a few: a lookup looks at one or two cache lines. A run grows by a sixteenth, and is cut
//! in two when it is full: no insertion ever moves more than `RUN_LEN_MAX` words twice, however large the
//! index is. The tag decides nothing but where to look: whoever asks compares keys.
//!
//! Invariant: the words of a slot are in order of their tags, each place once.

use std::hash::{BuildHasher, Hasher};
use std::ops::Range;

use foldhash::quality::FixedState;

/// Any number does, as long as it is the same in every run.
const HASH_SEED: u64 = 0x6576_656e_6b65_656c;

/// Where an item lies; at most 40 bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place(pub(crate) u64);

/// A key's hash. It must never change, with another version of the library either: cursors of scans are made of it.
pub(crate) fn hash(key: &[u8]) -> u64 {
    const STATE: FixedState = FixedState::with_seed(HASH_SEED);
    let mut hasher = STATE.build_hasher();
    hasher.write(key);
    hasher.finish()
}

/// The part of a key's hash that the index keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tag(u32);

pub(crate) const TAG_BITS: u32 = 24;
const PLACE_BITS: u32 = 40;
const PLACE_MASK: u64 = (1 << PLACE_BITS) - 1;
/// Of hashes with these bits only there are two tags.
pub(crate) const TWO_TAGS_MASK: u64 = 1 << (u64::BITS - 1) | u64::MAX >> TAG_BITS;
/// A run with more words than this is cut in two: 4 KiB.
const RUN_LEN_MAX: usize = 512;
/// A run knows how many words it has in each of so many equal parts of its tags.
const PART_COUNT: usize = 8;
/// Words that are looked at together, around where a tag's should be: they lie in two cache lines at most.
const WINDOW_LEN: usize = 8;
/// What an allocator adds to a run: its header.
const ALLOCATION_BYTES: u64 = 8;
/// What a slot's second and every further run takes beside its words.
const RUN_BYTES: u64 = (size_of::<Run>() + size_of::<u32>()) as u64;

const _: () = assert!(TAG_BITS + PLACE_BITS == u64::BITS);

impl Tag {
    /// The highest bits of a hash.
    pub(crate) fn of(hash: u64) -> Tag {
        Tag((hash >> (u64::BITS - TAG_BITS)) as u32)
    }

    /// As a number below 2^24.
    pub(crate) fn number(self) -> u32 {
        self.0
    }

    /// From such a number.
    pub(crate) fn from_number(number: u32) -> Tag {
        Tag(number)
    }
}

/// See the module's text.
pub(crate) struct Index {
    /// None until the first word comes: many a keyspace stays empty.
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

/// Words in order of their tags.
#[derive(Default)]
struct Run {
    words: Vec<u64>,
    /// How many there are in each part of its tags. Only hints hang on it: of more words in one part than a
    /// `u8` counts, it says nonsense.
    parts: [u8; PART_COUNT],
}

/// Where a tag lies among those that its run may have: of 2^32 equal steps, this one.
#[derive(Clone, Copy)]
struct Share(u32);

/// More words than one run may have.
struct Runs {
    /// The lowest tag that each run may have; the first is 0.
    starts: Vec<u32>,
    runs: Vec<Run>,
}

/// What an empty index of so many slots takes, in bytes.
pub(crate) const fn base_bytes(slot_count: usize) -> usize {
    slot_count * size_of::<Words>()
}

impl Index {
    pub(crate) fn new(slot_count: usize) -> Index {
        Index { slots: Vec::new(), slot_count, len: 0, bytes: 0 }
    }

    fn slot(&self, slot: u16) -> &Words {
        static NONE: Words = Words::One(Run { words: Vec::new(), parts: [0; PART_COUNT] });
        self.slots.get(usize::from(slot)).unwrap_or_else(|| {
            assert!(usize::from(slot) < self.slot_count, "there is such a slot");
            &NONE
        })
    }

    /// How many words there are.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// What the words take, room for more included, in bytes; `base_bytes` comes on top.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The places that keys with this tag may have.
    pub(crate) fn candidates(&self, slot: u16, tag: Tag) -> impl Iterator<Item = Place> {
        let (run, share) = self.run(slot, tag);
        let words = run.words[run.lower_bound(tag, share)..].iter();
        words.take_while(move |word| tag_of(**word) == tag).map(|word| place(*word))
    }

    /// Something of the memory that `window` will look at.
    pub(crate) fn approach(&self, slot: u16) -> u64 {
        match self.slot(slot) {
            Words::One(run) => run.words.len() as u64,
            Words::Many(many) => many.runs.len() as u64,
        }
    }

    /// The words that `candidates` will look at first.
    pub(crate) fn window(&self, slot: u16, tag: Tag) -> &[u64] {
        let (run, share) = self.run(slot, tag);
        &run.words[run.window(share)]
    }

    /// Adds a word. Returns how many words had to move for it.
    pub(crate) fn insert(&mut self, slot: u16, tag: Tag, place: Place) -> usize {
        assert!(place.0 <= PLACE_MASK, "a place has 40 bits");
        if self.slots.is_empty() {
            self.slots.resize_with(self.slot_count, || Words::One(Run::default()));
        }
        let words = &mut self.slots[usize::from(slot)];
        let (run, share) = words.run_mut(tag);
        let before = run.bytes();
        let at = run.lower_bound(tag, share);
        let mut moved = run.grow() + run.words.len() - at;
        run.words.insert(at, u64::from(tag.0) << PLACE_BITS | place.0);
        let part = run.part_mut(share);
        *part = part.wrapping_add(1);
        self.len += 1;
        self.bytes = self.bytes + run.bytes() - before;
        if RUN_LEN_MAX < run.words.len() {
            moved += words.cut(tag, &mut self.bytes);
        }
        moved
    }

    /// Takes a word out. False if it is not there.
    pub(crate) fn remove(&mut self, slot: u16, tag: Tag, place: Place) -> bool {
        let Some(at) = self.position(slot, tag, place) else { return false };
        let words = &mut self.slots[usize::from(slot)];
        let (run, share) = words.run_mut(tag);
        let before = run.bytes();
        run.words.remove(at);
        let part = run.part_mut(share);
        *part = part.wrapping_sub(1);
        run.shrink();
        self.len -= 1;
        self.bytes = self.bytes + run.bytes() - before;
        words.join(tag, &mut self.bytes);
        true
    }

    /// Points a word at another place. False if it is not there.
    pub(crate) fn replace(&mut self, slot: u16, tag: Tag, old: Place, new: Place) -> bool {
        assert!(new.0 <= PLACE_MASK, "a place has 40 bits");
        let Some(at) = self.position(slot, tag, old) else { return false };
        let (run, _) = self.slots[usize::from(slot)].run_mut(tag);
        run.words[at] = u64::from(tag.0) << PLACE_BITS | new.0;
        true
    }

    /// All places of a slot, in order of their tags.
    pub(crate) fn places(&self, slot: u16) -> impl Iterator<Item = Place> {
        self.words(slot).map(|(_, place)| place)
    }

    /// The same, each with its tag.
    pub(crate) fn words(&self, slot: u16) -> impl Iterator<Item = (Tag, Place)> {
        self.words_from(slot, Tag(0))
    }

    /// The same, from a tag on.
    pub(crate) fn words_from(&self, slot: u16, first: Tag) -> impl Iterator<Item = (Tag, Place)> {
        let runs = match self.slot(slot) {
            Words::One(run) => std::slice::from_ref(run),
            Words::Many(many) => &many.runs[many.of(first)..],
        };
        let words = runs.iter().flat_map(|run| &run.words);
        let words = words.map(|word| (tag_of(*word), place(*word)));
        words.skip_while(move |(tag, _)| *tag < first)
    }

    /// How many words a slot has.
    pub(crate) fn len_in(&self, slot: u16) -> usize {
        match self.slot(slot) {
            Words::One(run) => run.words.len(),
            Words::Many(many) => many.runs.iter().map(|run| run.words.len()).sum(),
        }
    }

    /// The run that a tag belongs to, and where in it.
    fn run(&self, slot: u16, tag: Tag) -> (&Run, Share) {
        match self.slot(slot) {
            Words::One(run) => (run, Share::of_all(tag)),
            Words::Many(many) => {
                let index = many.of(tag);
                (&many.runs[index], many.share(index, tag))
            }
        }
    }

    fn position(&self, slot: u16, tag: Tag, place: Place) -> Option<usize> {
        let (run, share) = self.run(slot, tag);
        let first = run.lower_bound(tag, share);
        let wanted = u64::from(tag.0) << PLACE_BITS | place.0;
        let same = run.words[first..].iter().take_while(|word| tag_of(**word) == tag);
        same.enumerate().find(|(_, word)| **word == wanted).map(|(index, _)| first + index)
    }
}

impl Share {
    /// In a run that may have any tag.
    fn of_all(tag: Tag) -> Share {
        Share(tag.0 << (u32::BITS - TAG_BITS))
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

    fn run_mut(&mut self, tag: Tag) -> (&mut Run, Share) {
        match self {
            Words::One(run) => (run, Share::of_all(tag)),
            Words::Many(many) => {
                let index = many.of(tag);
                let share = many.share(index, tag);
                (&mut many.runs[index], share)
            }
        }
    }

    /// Cuts the run that a tag belongs to in two, if it is too long. Returns how many words that moved.
    fn cut(&mut self, tag: Tag, bytes: &mut u64) -> usize {
        let (lower, _) = self.run_mut(tag);
        let before = lower.bytes();
        let Some((start, upper)) = lower.cut() else { return 0 };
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

    /// Gives up the run that a tag belongs to, if it is empty.
    fn join(&mut self, tag: Tag, bytes: &mut u64) {
        let Words::Many(many) = self else { return };
        let index = many.of(tag);
        if many.runs[index].words.is_empty() {
            many.runs.remove(index);
            many.starts.remove(index);
            *bytes -= RUN_BYTES;
            many.starts[0] = 0;
            // Its tags are its neighbour's now.
            many.count_parts(index.saturating_sub(1));
            if many.runs.len() == 1 {
                let run = many.runs.pop().expect("there is one");
                *self = Words::One(run);
            }
        }
    }
}

impl Runs {
    /// The run that a tag belongs to.
    fn of(&self, tag: Tag) -> usize {
        self.starts.partition_point(|start| *start <= tag.0) - 1
    }

    /// Where a tag lies in the run that it belongs to.
    fn share(&self, index: usize, tag: Tag) -> Share {
        let start = self.starts[index];
        let end = self.starts.get(index + 1).copied().unwrap_or(1 << TAG_BITS);
        Share(((u64::from(tag.0 - start) << u32::BITS) / u64::from(end - start)) as u32)
    }

    /// Counts anew, after a run has got other tags.
    fn count_parts(&mut self, index: usize) {
        let mut parts = [0_u8; PART_COUNT];
        for word in &self.runs[index].words {
            let part = &mut parts[self.share(index, tag_of(*word)).part()];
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

    fn part_mut(&mut self, share: Share) -> &mut u8 {
        &mut self.parts[share.part()]
    }

    /// Around the place where words with a tag should be.
    fn window(&self, share: Share) -> Range<usize> {
        let part = share.part();
        // Added up without a branch, which nobody could foretell.
        let counts = (0..).zip(self.parts);
        let before = counts.map(|(index, count)| if index < part { u16::from(count) } else { 0 });
        let before = usize::from(before.sum::<u16>());
        let within = share.0.wrapping_mul(PART_COUNT as u32);
        let within = (u64::from(within) * u64::from(self.parts[part])) >> u32::BITS;
        let len = self.words.len();
        let start = (before + within as usize).saturating_sub(WINDOW_LEN / 2);
        let start = start.min(len.saturating_sub(WINDOW_LEN));
        start..len.min(start + WINDOW_LEN)
    }

    /// The first word with this tag or a higher one.
    fn lower_bound(&self, tag: Tag, share: Share) -> usize {
        let wanted = u64::from(tag.0) << PLACE_BITS;
        let Range { start, end } = self.window(share);
        let lower = self.words[start..end].iter().map(|word| usize::from(*word < wanted));
        let found = start + lower.sum::<usize>();
        let is_there = (start == 0 || start < found) && (found < end || end == self.words.len());
        if is_there { found } else { lower_bound(&self.words, wanted, found) }
    }

    /// Makes room for one word more. Returns how many words that moved.
    fn grow(&mut self) -> usize {
        let len = self.words.len();
        if len < self.words.capacity() {
            return 0;
        }
        // An odd number of words, and the allocator's own, fill whole units of 16 bytes.
        self.words.reserve_exact(((len + 1 + len / 16) | 1) - len);
        len
    }

    /// Gives room back that is not needed any more.
    fn shrink(&mut self) {
        let len = self.words.len();
        if len == 0 {
            self.words = Vec::new();
        } else if len + len / 4 + 4 < self.words.capacity() {
            self.words.shrink_to(len | 1);
        }
    }

    /// The upper half, and the lowest tag of it, if there are too many words. Words with the same tag
    /// stay together.
    fn cut(&mut self) -> Option<(u32, Run)> {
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

/// The first word that is not lower than this one, looked for ever farther from where it should be.
fn lower_bound(words: &[u64], wanted: u64, guess: usize) -> usize {
    let mut step = 4;
    let (mut low, mut high) = (guess, guess);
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
    Tag((word >> PLACE_BITS) as u32)
}

fn place(word: u64) -> Place {
    Place(word & PLACE_MASK)
}

#[cfg(test)]
mod tests;
