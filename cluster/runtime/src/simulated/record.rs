//! The event recorder. Every event is added to a rolling hash, and the most recent ones are kept
//! for failure reports.
//!
//! Two runs are identical exactly if their hashes are equal, barring collisions. Recording does not
//! depend on the log level and draws no random numbers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::ptr;

use super::world::world;
use super::{NodeId, now_ns};
use crate::digest;

/// The minimum number of events kept for a failure report. Older events remain only in the hash and
/// the counts.
pub(crate) const EVENT_COUNT_MIN: usize = 1024;

/// A recorded event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The true time, in nanoseconds since the start of the run.
    pub at_ns: u64,
    /// The node concerned, or the supervisor if there is none.
    pub node: NodeId,
    /// The event kind, a single word.
    pub kind: &'static str,
    /// The event's details.
    pub detail: String,
}

impl fmt::Display for Event {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.at_ns / 1_000_000_000;
        let nanos = self.at_ns % 1_000_000_000;
        write!(formatter, "{seconds:>5}.{nanos:09} node {} {:<12} ", self.node, self.kind)?;
        formatter.write_str(&self.detail)
    }
}

/// Records an event of `kind` for `node`. `detail` is hashed, so it must not contain memory
/// addresses, host time or anything else that the seed does not determine.
pub fn record<D: fmt::Display>(kind: &'static str, node: NodeId, detail: impl FnOnce() -> D) {
    let detail = detail();
    world().record(kind, node, &detail);
}

/// Like `record`, but `write` appends the detail to an empty string. `write` must not record events
/// itself.
pub fn record_text(kind: &'static str, node: NodeId, write: impl FnOnce(&mut String)) {
    world().recorder.borrow_mut().add_text(Origin { at_ns: now_ns(), node }, kind, write);
}

/// Like `record`, but cheaper. Use it for frequent events.
#[inline]
pub fn record_compact(kind: &'static str, node: NodeId, compact: CompactDetail) {
    world().record_compact(kind, node, compact);
}

/// An event detail that is cheap to record. Most events are discarded unread, so it is formatted
/// only on demand.
#[derive(Clone, Copy)]
pub struct CompactDetail {
    /// A label. It is hashed along with `numbers`.
    pub word: &'static str,
    /// The values, which only the format function interprets.
    pub numbers: [u64; 6],
    /// The format function. It must be the same for all events with the same kind and label.
    pub tell: FormatFn,
}

/// The function that formats a `CompactDetail`.
pub(crate) type FormatFn = fn(&CompactDetail, &mut fmt::Formatter<'_>) -> fmt::Result;

impl fmt::Display for CompactDetail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.tell)(self, formatter)
    }
}

/// A 256-bit hash of all events. It is equal for identical runs and differs otherwise, barring
/// collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EventHash([u64; 4]);

impl fmt::Display for EventHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|lane| write!(formatter, "{lane:016x}"))
    }
}

/// Returns the hash of all events so far.
pub fn hash() -> EventHash {
    world().recorder.borrow().hash.value()
}

/// Returns the number of events so far.
pub fn event_count() -> u64 {
    world().recorder.borrow().event_count
}

/// Returns the number of events of each kind so far.
pub fn counts() -> BTreeMap<&'static str, u64> {
    let world = world();
    let recorder = world.recorder.borrow();
    let mut counts = BTreeMap::new();
    for kind in &recorder.kinds {
        *counts.entry(kind.name).or_default() += kind.count;
    }
    counts
}

/// Sets the number of recent events to keep, with a minimum of `EVENT_COUNT_MIN`. Must be called
/// before the first event.
pub(crate) fn set_capacity(event_count: usize) {
    world().recorder.borrow_mut().event_count_max = event_count.max(EVENT_COUNT_MIN);
}

/// Returns the most recent events, oldest first: 1,024 of them, unless the run was configured to
/// keep more.
pub fn recent() -> Vec<Event> {
    world().recorder.borrow().recent()
}

/// The time and node of an event.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) at_ns: u64,
    pub(crate) node: NodeId,
}

/// The stored form of an event. It fits in one cache line.
#[repr(align(64))]
struct StoredEvent {
    at_ns: u64,
    node: u32,
    /// The index into `Recorder::kinds`.
    kind: u32,
    /// The values of a `CompactDetail`. Text is stored separately, so an event can be overwritten
    /// without being read.
    numbers: [u64; 6],
}

/// The size of the kind lookup cache: several times the number of frequent kinds.
const KIND_CACHE_SIZE: usize = 128;

pub(crate) struct Recorder {
    hash: RollingHash,
    /// The recent events. It becomes a ring buffer once it is full.
    recent: Vec<StoredEvent>,
    oldest: usize,
    /// The text details of the recent events and of some older ones, each with its event's sequence
    /// number.
    texts: VecDeque<(u64, String)>,
    event_count_max: usize,
    event_count: u64,
    /// One entry per distinct pair of string addresses, so a literal that occurs twice in the code
    /// may have two entries.
    kinds: Vec<Kind>,
    /// A cache of indexes into `kinds`, keyed by the addresses of name and label. It affects only
    /// speed.
    kind_cache: [u32; KIND_CACHE_SIZE],
}

/// The events that share a name and a label.
struct Kind {
    name: &'static str,
    label: &'static str,
    /// The digest of the name and the label.
    digest: u64,
    count: u64,
    /// The format function, or `None` for events with a text detail.
    format: Option<FormatFn>,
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
            kind_cache: [0; KIND_CACHE_SIZE],
        }
    }
}

impl Recorder {
    pub(crate) fn add(&mut self, origin: Origin, kind: &'static str, detail: &dyn fmt::Display) {
        self.add_text(origin, kind, |text| {
            write!(text, "{detail}").expect("writing to a string cannot fail");
        });
    }

    fn add_text(&mut self, origin: Origin, kind: &'static str, write: impl FnOnce(&mut String)) {
        let evicted = self.event_count - self.recent.len() as u64;
        let spare = self.texts.pop_front_if(|(count, _)| *count <= evicted);
        let (_, mut text) = spare.unwrap_or_default();
        text.clear();
        write(&mut text);
        self.store(origin, kind, "", None, [digest(0, text.as_bytes()), 0, 0, 0, 0, 0]);
        self.texts.push_back((self.event_count, text));
    }

    #[inline]
    pub(crate) fn add_compact(
        &mut self,
        origin: Origin,
        kind: &'static str,
        compact: CompactDetail,
    ) {
        self.store(origin, kind, compact.word, Some(compact.tell), compact.numbers);
    }

    fn recent(&self) -> Vec<Event> {
        let (newer, older) = self.recent.split_at(self.oldest);
        let has_text = |stored: &&StoredEvent| self.kinds[stored.kind as usize].format.is_none();
        let text_count = self.recent.iter().filter(has_text).count();
        let mut texts = self.texts.range(self.texts.len() - text_count..);
        let to_event = |&StoredEvent { at_ns, node, kind, numbers }| {
            let Kind { name, label, format, .. } = self.kinds[kind as usize];
            let detail = match format {
                Some(format) => CompactDetail { word: label, numbers, tell: format }.to_string(),
                None => texts.next().expect("every text event has a text").1.clone(),
            };
            Event { at_ns, node: NodeId(node.into()), kind: name, detail }
        };
        older.iter().chain(newer).map(to_event).collect()
    }

    #[inline(never)]
    fn store(
        &mut self,
        Origin { at_ns, node }: Origin,
        name: &'static str,
        label: &'static str,
        format: Option<FormatFn>,
        numbers: [u64; 6],
    ) {
        let at = self.kind(name, label, format);
        let kind = &mut self.kinds[at as usize];
        kind.count += 1;
        self.event_count += 1;
        let [a, b, c, d, e, f] = numbers;
        self.hash.add([at_ns, node.0 ^ kind.digest, a, b]);
        self.hash.add([c, d, e, f]);
        let event = StoredEvent { at_ns, node: node.0 as u32, kind: at, numbers };
        if self.recent.len() < self.event_count_max {
            self.recent.push(event);
        } else {
            self.recent[self.oldest] = event;
            self.oldest = if self.oldest + 1 == self.recent.len() { 0 } else { self.oldest + 1 };
        }
    }

    /// Returns the index of the kind in `kinds`, adding it if it is new.
    #[inline]
    fn kind(&mut self, name: &'static str, label: &'static str, format: Option<FormatFn>) -> u32 {
        let is_match = |kind: &Kind| {
            ptr::eq(kind.label, label)
                & ptr::eq(kind.name, name)
                & (kind.format.is_some() == format.is_some())
        };
        let addresses = (name.as_ptr().addr() ^ label.as_ptr().addr().rotate_left(17)) as u64;
        let mixed = addresses.wrapping_mul(MULTIPLIER) >> (u64::BITS - KIND_CACHE_SIZE.ilog2());
        let cached = &mut self.kind_cache[mixed as usize];
        if !self.kinds.get(*cached as usize).is_some_and(is_match) {
            std::hint::cold_path();
            *cached = self.kinds.iter().position(is_match).unwrap_or_else(|| {
                let digest = digest(digest(0, name.as_bytes()), label.as_bytes());
                self.kinds.push(Kind { name, label, digest, count: 0, format });
                self.kinds.len() - 1
            }) as u32;
        }
        *cached
    }
}

/// An odd multiplier derived from the golden ratio.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A non-cryptographic hash that absorbs four words at a time into four lanes. Each step is a
/// permutation of the state, so the same input never maps two different states to the same one.
#[derive(Clone, Default)]
struct RollingHash {
    lanes: [u64; 4],
}

impl RollingHash {
    #[inline]
    fn add(&mut self, words: [u64; 4]) {
        let [a, b, c, d] = std::array::from_fn(|lane| {
            let mixed = (self.lanes[lane] ^ !words[lane]).wrapping_mul(MULTIPLIER);
            mixed ^ (mixed >> 29)
        });
        let a = a.wrapping_add(b);
        let c = c.wrapping_add(d);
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

    /// Records thousands of numbered events with a decreasing share of text details. Each recent
    /// event must keep its own detail, and older texts must be freed.
    #[test]
    fn recent_events_keep_their_details() {
        let mut recorder = Recorder::default();
        for at_ns in 0..9_000 {
            let origin = Origin { at_ns, node: NodeId(1) };
            let format = |compact: &CompactDetail, to: &mut fmt::Formatter<'_>| {
                write!(to, "{}", compact.numbers[0])
            };
            match at_ns % (1 + at_ns / 2_000) {
                0 => recorder.add(origin, "text", &at_ns),
                _ => recorder.add_compact(
                    origin,
                    "brief",
                    CompactDetail { word: "", numbers: [at_ns; 6], tell: format },
                ),
            }
        }
        let details = recorder.recent().into_iter().map(|event| event.detail);
        assert!(details.eq((9_000 - EVENT_COUNT_MIN..9_000).map(|number| number.to_string())));
        assert!(recorder.texts.len() <= EVENT_COUNT_MIN + 1);
    }

    /// Flips each bit of an event that is followed by another event.
    #[test]
    fn every_bit_of_an_event_reaches_every_lane() {
        const BIT_COUNT: usize = 8 * 64;
        let mut lanes = BTreeSet::new();
        for bit in 0..BIT_COUNT {
            let mut words = [0; 8];
            words[bit / 64] = 1 << (bit % 64);
            let [at_ns, node, numbers @ ..] = words;
            let compact = CompactDetail { word: "word", numbers, tell: |_, _| Ok(()) };
            let mut recorder = Recorder::default();
            recorder.add_compact(Origin { at_ns, node: NodeId(node) }, "kind", compact);
            recorder.add(Origin { at_ns: 1, node: NodeId(1) }, "other", &"text");
            lanes.extend(recorder.hash.value().0);
        }
        assert_eq!(lanes.len(), 4 * BIT_COUNT);
    }
}
