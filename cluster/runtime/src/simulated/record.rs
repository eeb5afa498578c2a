//! What happened: every event goes into a rolling hash, the last ones are kept for people.
//!
//! Two runs of one seed are the same run if and only if their hashes are equal. Nothing here
//! depends on a logging level, and recording draws no random numbers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::ptr;

use super::world::world;
use super::{NodeId, now_ns};
use crate::digest;

/// Events kept for a failure report, at least. Older ones live on in the hash and the counts.
pub(crate) const EVENT_COUNT_MIN: usize = 1024;

/// One thing that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// True time in nanoseconds since the run began.
    pub at_ns: u64,
    /// The node it happened to; the supervisor if it happened to none.
    pub node: NodeId,
    /// What happened, in one word.
    pub kind: &'static str,
    /// The particulars.
    pub detail: String,
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, nanos) = (self.at_ns / 1_000_000_000, self.at_ns % 1_000_000_000);
        write!(formatter, "{seconds:>5}.{nanos:09} node {} {:<12} ", self.node, self.kind)?;
        formatter.write_str(&self.detail)
    }
}

/// Notes that `kind` happened to `node`. `detail` is part of the hash, so it must not contain
/// addresses in memory, host time or anything else the seed does not decide.
pub fn record<D: fmt::Display>(kind: &'static str, node: NodeId, detail: impl FnOnce() -> D) {
    let detail = detail();
    world().record(kind, node, &detail);
}

/// The same, of a text that `write` appends to an empty one. It must record nothing itself.
pub fn record_text(kind: &'static str, node: NodeId, write: impl FnOnce(&mut String)) {
    world().recorder.borrow_mut().add_text(Place { at_ns: now_ns(), node }, kind, write);
}

/// The same for what happens most often.
#[inline]
pub fn record_brief(kind: &'static str, node: NodeId, brief: Brief) {
    world().record_brief(kind, node, brief);
}

/// Particulars that are cheap to take down: most events are forgotten before anybody reads them, so these
/// are put in words only for whoever does.
#[derive(Clone, Copy)]
pub struct Brief {
    /// Part of the hash, like the numbers.
    pub word: &'static str,
    /// What they are, `tell` knows.
    pub numbers: [u64; 6],
    /// Puts it in words: the same for all events of one kind and word.
    pub tell: Tell,
}

/// See `Brief`.
pub type Tell = fn(&Brief, &mut fmt::Formatter<'_>) -> fmt::Result;

impl fmt::Display for Brief {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.tell)(self, formatter)
    }
}

/// 256 bits over every event: equal for two runs if and only if the runs were.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventHash([u64; 4]);

impl fmt::Display for EventHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|lane| write!(formatter, "{lane:016x}"))
    }
}

/// Of every event so far.
pub fn hash() -> EventHash {
    world().recorder.borrow().hash.value()
}

/// Events so far.
pub fn event_count() -> u64 {
    world().recorder.borrow().event_count
}

/// How often each kind of event happened so far.
pub fn counts() -> BTreeMap<&'static str, u64> {
    let world = world();
    let recorder = world.recorder.borrow();
    let mut counts = BTreeMap::new();
    for kind in &recorder.kinds {
        *counts.entry(kind.name).or_default() += kind.count;
    }
    counts
}

/// So many of the last events will be kept, or as many as always if that is more. Before the first one.
pub(crate) fn keep(event_count: usize) {
    world().recorder.borrow_mut().event_count_max = event_count.max(EVENT_COUNT_MIN);
}

/// The last events, oldest first; the last 1,024, unless the run was told to keep more.
pub fn recent() -> Vec<Event> {
    world().recorder.borrow().recent()
}

/// When and where.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    pub(crate) at_ns: u64,
    pub(crate) node: NodeId,
}

/// An event as it is remembered: one line of the processor's cache.
#[repr(align(64))]
struct Kept {
    at_ns: u64,
    node: u32,
    /// Its place among the kinds.
    kind: u32,
    /// Of a brief. A text is kept elsewhere: so nobody has to look at an event to forget it.
    numbers: [u64; 6],
}

/// So many guesses are kept at where a kind is: several times as many as there are kinds that happen often.
const GUESS_COUNT: usize = 128;

pub(crate) struct Recorder {
    hash: RollingHash,
    /// A ring, once it is full.
    recent: Vec<Kept>,
    oldest: usize,
    /// Of the recent events that have one, and of some before, each with the count of events up to it.
    texts: VecDeque<(u64, String)>,
    event_count_max: usize,
    event_count: u64,
    /// As they stand in the code: a word that stands there twice may be here twice.
    kinds: Vec<Kind>,
    /// Places among them, by the addresses of name and word. Nothing but speed depends on those.
    guesses: [u32; GUESS_COUNT],
}

/// Events of one name, and with one word.
struct Kind {
    name: &'static str,
    word: &'static str,
    /// Of both.
    digest: u64,
    count: u64,
    /// Else they have texts.
    tell: Option<Tell>,
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder {
            hash: RollingHash::default(),
            recent: Vec::new(),
            oldest: 0,
            texts: VecDeque::new(),
            event_count_max: EVENT_COUNT_MIN,
            event_count: 0,
            kinds: Vec::new(),
            guesses: [0; GUESS_COUNT],
        }
    }
}

impl Recorder {
    pub(crate) fn add(&mut self, place: Place, kind: &'static str, detail: &dyn fmt::Display) {
        self.add_text(place, kind, |text| {
            write!(text, "{detail}").expect("a string takes whatever is written");
        });
    }

    fn add_text(&mut self, place: Place, kind: &'static str, write: impl FnOnce(&mut String)) {
        let forgotten = self.event_count - self.recent.len() as u64;
        let spare = self.texts.pop_front_if(|(count, _)| *count <= forgotten);
        let (_, mut text) = spare.unwrap_or_default();
        text.clear();
        write(&mut text);
        self.keep(place, kind, "", None, [digest(0, text.as_bytes()), 0, 0, 0, 0, 0]);
        self.texts.push_back((self.event_count, text));
    }

    #[inline]
    pub(crate) fn add_brief(&mut self, place: Place, kind: &'static str, brief: Brief) {
        self.keep(place, kind, brief.word, Some(brief.tell), brief.numbers);
    }

    fn recent(&self) -> Vec<Event> {
        let (newer, older) = self.recent.split_at(self.oldest);
        let has_text = |kept: &&Kept| self.kinds[kept.kind as usize].tell.is_none();
        let text_count = self.recent.iter().filter(has_text).count();
        let mut texts = self.texts.range(self.texts.len() - text_count..);
        let tell = |&Kept { at_ns, node, kind, numbers }| {
            let Kind { name, word, tell, .. } = self.kinds[kind as usize];
            let detail = match tell {
                Some(tell) => Brief { word, numbers, tell }.to_string(),
                None => texts.next().expect("they were counted").1.clone(),
            };
            Event { at_ns, node: NodeId(node.into()), kind: name, detail }
        };
        older.iter().chain(newer).map(tell).collect()
    }

    #[inline(never)]
    fn keep(
        &mut self,
        Place { at_ns, node }: Place,
        name: &'static str,
        word: &'static str,
        tell: Option<Tell>,
        numbers: [u64; 6],
    ) {
        let at = self.kind(name, word, tell);
        let kind = &mut self.kinds[at as usize];
        kind.count += 1;
        self.event_count += 1;
        let [a, b, c, d, e, f] = numbers;
        self.hash.add([at_ns, node.0 ^ kind.digest, a, b]);
        self.hash.add([c, d, e, f]);
        let event = Kept { at_ns, node: node.0 as u32, kind: at, numbers };
        if self.recent.len() < self.event_count_max {
            self.recent.push(event);
        } else {
            self.recent[self.oldest] = event;
            self.oldest = if self.oldest + 1 == self.recent.len() { 0 } else { self.oldest + 1 };
        }
    }

    /// Its place among the kinds, from now on if it had none.
    #[inline]
    fn kind(&mut self, name: &'static str, word: &'static str, tell: Option<Tell>) -> u32 {
        let is_it = |kind: &Kind| {
            ptr::eq(kind.word, word)
                & ptr::eq(kind.name, name)
                & (kind.tell.is_some() == tell.is_some())
        };
        let addresses = (name.as_ptr().addr() ^ word.as_ptr().addr().rotate_left(17)) as u64;
        let mixed = addresses.wrapping_mul(ODD) >> (u64::BITS - GUESS_COUNT.ilog2());
        let guess = &mut self.guesses[mixed as usize];
        if !self.kinds.get(*guess as usize).is_some_and(is_it) {
            std::hint::cold_path();
            *guess = self.kinds.iter().position(is_it).unwrap_or_else(|| {
                let digest = digest(digest(0, name.as_bytes()), word.as_bytes());
                self.kinds.push(Kind { name, word, digest, count: 0, tell });
                self.kinds.len() - 1
            }) as u32;
        }
        *guess
    }
}

/// A multiplier that spreads bits: the golden ratio.
const ODD: u64 = 0x9e37_79b9_7f4a_7c15;

/// Four words at a time go into four lanes, which are then mixed by a permutation: of two states that differ, the
/// same words never make one. Built to notice an accident, not an attacker.
#[derive(Clone, Default)]
struct RollingHash {
    lanes: [u64; 4],
}

impl RollingHash {
    #[inline]
    fn add(&mut self, words: [u64; 4]) {
        let [a, b, c, d] = std::array::from_fn(|lane| {
            let mixed = (self.lanes[lane] ^ !words[lane]).wrapping_mul(ODD);
            mixed ^ (mixed >> 29)
        });
        let (a, c) = (a.wrapping_add(b), c.wrapping_add(d));
        self.lanes = [b.rotate_left(13) ^ c, c, d.rotate_left(41) ^ a, a];
    }

    fn value(&self) -> EventHash {
        let mut last = self.clone();
        (0..3).for_each(|_| last.add([0; 4]));
        EventHash(last.lanes)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: each of the last events has its own particulars, and older ones take no memory. Method: thousands
    /// that say their number, as texts at first, and then more and more rarely.
    #[test]
    fn the_last_events_are_told_as_they_were() {
        let mut recorder = Recorder::default();
        for at_ns in 0..9_000 {
            let place = Place { at_ns, node: NodeId(1) };
            let tell =
                |brief: &Brief, to: &mut fmt::Formatter<'_>| write!(to, "{}", brief.numbers[0]);
            match at_ns % (1 + at_ns / 2_000) {
                0 => recorder.add(place, "text", &at_ns),
                _ => recorder.add_brief(
                    place,
                    "brief",
                    Brief { word: "", numbers: [at_ns; 6], tell },
                ),
            }
        }
        let told = recorder.recent().into_iter().map(|event| event.detail);
        assert!(told.eq((9_000 - EVENT_COUNT_MIN..9_000).map(|number| number.to_string())));
        assert!(recorder.texts.len() <= EVENT_COUNT_MIN + 1);
    }

    /// Goal: every bit of an event counts, in every part of the hash. Method: turn each over, in an event that is
    /// followed by another.
    #[test]
    fn every_bit_of_an_event_reaches_every_lane() {
        const BIT_COUNT: usize = 8 * 64;
        let mut lanes = BTreeSet::new();
        for bit in 0..BIT_COUNT {
            let mut words = [0; 8];
            words[bit / 64] = 1 << (bit % 64);
            let [at_ns, node, numbers @ ..] = words;
            let brief = Brief { word: "word", numbers, tell: |_, _| Ok(()) };
            let mut recorder = Recorder::default();
            recorder.add_brief(Place { at_ns, node: NodeId(node) }, "kind", brief);
            recorder.add(Place { at_ns: 1, node: NodeId(1) }, "other", &"text");
            lanes.extend(recorder.hash.value().0);
        }
        assert_eq!(lanes.len(), 4 * BIT_COUNT);
    }
}
