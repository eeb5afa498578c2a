//! What happened: every event goes into a rolling hash, the last ones are kept for people.
//!
//! Two runs of one seed are the same run if and only if their hashes are equal. Nothing here
//! depends on a logging level, and recording draws no random numbers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};

use super::NodeId;
use super::world::world;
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

/// The same for what happens often.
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
    /// Puts it in words.
    pub tell: fn(&Brief, &mut fmt::Formatter<'_>) -> fmt::Result,
}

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

/// From now on so many of the last events are kept, or as many as always if that is more.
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

/// An event as it is remembered.
struct Kept {
    place: Place,
    kind: &'static str,
    /// Else it has a text. That is kept elsewhere: so nobody has to look at an event to forget it.
    brief: Option<Brief>,
}

#[derive(Default)]
pub(crate) struct Recorder {
    hash: RollingHash,
    recent: VecDeque<Kept>,
    /// Of the recent events that have one, and of some before, each with the count of events up to it.
    texts: VecDeque<(u64, String)>,
    event_count_max: usize,
    event_count: u64,
    /// As they stand in the code: a word that stands there twice may be here twice.
    kinds: Vec<Kind>,
}

/// Events of one name, and with one word.
struct Kind {
    name: &'static str,
    word: &'static str,
    /// Of both.
    digest: u64,
    count: u64,
}

impl Recorder {
    pub(crate) fn add(&mut self, place: Place, kind: &'static str, detail: &dyn fmt::Display) {
        let forgotten = self.event_count - self.recent.len() as u64;
        let spare = self.texts.pop_front_if(|(count, _)| *count <= forgotten);
        let (_, mut text) = spare.unwrap_or_default();
        text.clear();
        write!(text, "{detail}").expect("a string takes whatever is written");
        let what = self.count(kind, "");
        self.hash.add([place.at_ns, place.node.0, what, text.len() as u64]);
        self.hash.add_bytes(text.as_bytes());
        self.texts.push_back((self.event_count, text));
        self.keep(Kept { place, kind, brief: None });
    }

    pub(crate) fn add_brief(&mut self, place: Place, kind: &'static str, brief: Brief) {
        let what = self.count(kind, brief.word);
        let [a, b, c, d, e, f] = brief.numbers;
        self.hash.add([place.at_ns, place.node.0 ^ what, a, b]);
        self.hash.add([c, d, e, f]);
        self.keep(Kept { place, kind, brief: Some(brief) });
    }

    fn recent(&self) -> Vec<Event> {
        let text_count = self.recent.iter().filter(|kept| kept.brief.is_none()).count();
        let mut texts = self.texts.range(self.texts.len() - text_count..);
        let tell = |&Kept { place: Place { at_ns, node }, kind, brief }| {
            let detail = match brief {
                Some(brief) => brief.to_string(),
                None => texts.next().expect("they were counted").1.clone(),
            };
            Event { at_ns, node, kind, detail }
        };
        self.recent.iter().map(tell).collect()
    }

    /// One more of these; returns what stands for them in the hash.
    fn count(&mut self, name: &'static str, word: &'static str) -> u64 {
        let is_it = |kind: &Kind| std::ptr::eq(kind.word, word) && std::ptr::eq(kind.name, name);
        let at = self.kinds.iter().position(is_it).unwrap_or_else(|| {
            std::hint::cold_path();
            let digest = digest(digest(0, name.as_bytes()), word.as_bytes());
            self.kinds.push(Kind { name, word, digest, count: 0 });
            self.kinds.len() - 1
        });
        self.event_count += 1;
        self.kinds[at].count += 1;
        let Kind { digest, count, .. } = self.kinds[at];
        if 0 < at && self.kinds[at - 1].count < count {
            self.kinds.swap(at, at - 1); // So those that happen often are found soon.
        }
        digest
    }

    #[inline]
    fn keep(&mut self, event: Kept) {
        if self.event_count_max.max(EVENT_COUNT_MIN) <= self.recent.len() {
            self.recent.pop_front();
        }
        self.recent.push_back(event);
    }
}

/// Four words at a time go into four lanes, which are then mixed by a permutation: of two states that differ, the
/// same words never make one. Built to notice an accident, not an attacker.
#[derive(Clone, Default)]
struct RollingHash {
    lanes: [u64; 4],
}

impl RollingHash {
    fn add(&mut self, words: [u64; 4]) {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let [a, b, c, d] = std::array::from_fn(|lane| {
            let mixed = (self.lanes[lane] ^ !words[lane]).wrapping_mul(ODD);
            mixed ^ (mixed >> 29)
        });
        let (a, c) = (a.wrapping_add(b), c.wrapping_add(d));
        self.lanes = [b.rotate_left(13) ^ c, c, d.rotate_left(41) ^ a, a];
    }

    /// Filled up with zeros: their number is to be added beside them.
    fn add_bytes(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(size_of::<[u64; 4]>()) {
            let mut words = [[0; 8]; 4];
            words.as_flattened_mut()[..piece.len()].copy_from_slice(piece);
            self.add(words.map(u64::from_le_bytes));
        }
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
