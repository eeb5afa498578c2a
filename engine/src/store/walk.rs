//! Questions about many keys, and about the store itself.

use std::ops::{ControlFlow, Range};

use super::arena::Arena;
use super::census::BUCKET_SLOT_COUNT_MAX;
use super::deadlines::{Deadlines, Due};
use super::item::Home;
use super::order::{KeyRange, Order};
use super::{
    Eviction, Found, QUEUES, SLOT_COUNT, SLOTS_PER_GROUP, Shelved, Stats, Store, Tier, item,
};
use crate::Location;
use crate::histogram::Histogram;
use crate::index::{self, Index, Place, Tag};

/// So many keys go in one step of `clear_some`: some milliseconds.
const CLEARED_COUNT_MAX: usize = 8_192;

/// Where a key is among those of its hash slot: the same in every store, for ever. A few keys may share one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Rank(u32);

/// A key whose name is in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Named<'a> {
    /// The name.
    pub key: &'a [u8],
    /// What is known of it.
    pub found: Found<'a>,
    /// Where the log has its value, if the store is backed by one.
    pub home: (Location, u32),
}

impl Rank {
    pub(super) fn tag(self) -> Tag {
        Tag::from_number(self.0)
    }

    /// As a number below 2^24.
    pub fn number(self) -> u32 {
        self.0
    }

    /// `None`: no key has it.
    pub fn from_number(number: u64) -> Option<Rank> {
        u32::try_from(number).ok().filter(|number| number >> index::TAG_BITS == 0).map(Rank)
    }
}

impl Store {
    /// The keys of a slot, each once; the order depends only on the keys.
    ///
    /// # Panics
    /// Keys are `shelved_around` it.
    pub fn keys_in(&self, slot: u16) -> impl Iterator<Item = (&[u8], Found<'_>)> {
        self.keys_from(slot, Rank::default()).map(|(_, key, found)| (key, found))
    }

    /// The same from a rank on, in order of their ranks: for whoever cannot look at all of a slot in one go.
    pub fn keys_from(
        &self,
        slot: u16,
        first: Rank,
    ) -> impl Iterator<Item = (Rank, &[u8], Found<'_>)> {
        assert!(self.shelved_around(slot) == 0, "a bucket is unshelved before it is walked");
        let words = self.index.words_from(slot, first.tag());
        words.map(|(tag, place)| (Rank(tag.number()), self.key(place), self.found(place)))
    }

    /// The rank that a key has, or would have.
    pub fn rank(&self, key: &[u8]) -> Rank {
        Rank(Tag::of(self.hash(key)).number())
    }

    /// As `keys_from`, of keys that are named or not.
    pub fn all_from(
        &self,
        slot: u16,
        first: Rank,
    ) -> impl Iterator<Item = (Rank, Result<Named<'_>, Shelved>)> {
        self.index.words_from(slot, first.tag()).map(move |(tag, place)| {
            let rank = Rank(tag.number());
            if !self.arena.has(place) {
                return (rank, Err(self.shelved(slot, rank, place)));
            }
            let Home { location, operation } = self.header(place).home;
            let (key, found) = (self.key(place), self.found(place));
            (rank, Ok(Named { key, found, home: (location, operation) }))
        })
    }

    /// How many keys a slot has.
    pub fn len_in(&self, slot: u16) -> usize {
        self.index.len_in(slot)
    }

    /// How many keys there are, those past their deadline and not yet removed included.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    /// Another number whenever a key of this slot has vanished, for whatever reason, from a `MemoryOnly` store.
    pub fn vanished(&self, slot: u16) -> u64 {
        const EMPTIED_MAX: u32 = 0xff_ffff; // The highest bits are whoever's who asks.
        u64::from(self.emptied & EMPTIED_MAX) << 32 | u64::from(self.vanished[usize::from(slot)])
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys have a deadline.
    pub fn volatile_len(&self) -> usize {
        self.volatile
    }

    /// Bytes counted against the budget: keys, values in memory, dead bytes between them, and all that
    /// is kept about them.
    pub fn bytes_used(&self) -> u64 {
        let items: u64 = QUEUES.map(|queue| self.arena.bytes(queue)).into_iter().sum();
        let index = self.index_bytes() + self.order_bytes();
        items + index + self.deadlines.bytes() + self.policy.bytes()
    }

    /// What the index takes of that: all that a shelved key does.
    pub fn index_bytes(&self) -> u64 {
        self.index.bytes() + self.shelves.bytes()
    }

    /// Whether keys alone are in memory, which nothing evicts: then the budget may be too small for them.
    pub fn has_keys_only(&self) -> bool {
        self.tier == Tier::BackedByLog && self.arena.resident_len() == 0
    }

    /// What the order of the keys takes of that.
    pub fn order_bytes(&self) -> u64 {
        self.order.as_ref().map_or(0, Order::bytes)
    }

    /// What the system was asked for to hold items, in bytes: at most `BASE_BYTES` more than is counted.
    pub fn allocated_bytes(&self) -> u64 {
        self.arena.allocated()
    }

    /// The budget, in bytes.
    pub fn memory_bytes_max(&self) -> u64 {
        self.memory_bytes_max
    }

    /// Another budget, in bytes, kept from now on.
    pub fn set_memory_bytes_max(&mut self, memory_bytes_max: u64) {
        self.memory_bytes_max = memory_bytes_max;
        self.evict();
    }

    /// Who has to go when the budget is full.
    pub fn eviction(&self) -> Eviction {
        self.eviction
    }

    /// The same, or what `auto` has chosen for now.
    pub fn eviction_now(&self) -> Eviction {
        if self.eviction == Eviction::Auto { self.policy.rule().kind() } else { self.eviction }
    }

    /// What happened so far.
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// How long after their deadlines keys were removed.
    pub fn expiry_lag(&self) -> &Histogram {
        &self.lag
    }

    /// A key, each as likely as any other if `random` is. A few hundred steps. None may be shelved.
    pub fn random_key(&self, random: u64) -> Option<(u16, &[u8])> {
        if self.is_empty() {
            return None;
        }
        let mut left = (random % self.len() as u64) as usize;
        let mut group = 0;
        while self.group_lens[group] <= left {
            left -= self.group_lens[group];
            group += 1;
        }
        let mut slot = (group * SLOTS_PER_GROUP) as u16;
        while self.index.len_in(slot) <= left {
            left -= self.index.len_in(slot);
            slot += 1;
        }
        self.index.places(slot).nth(left).map(|place| (slot, self.key(place)))
    }

    /// Whether keys are kept in order; see `keep_order`.
    pub fn is_ordered(&self) -> bool {
        self.order.is_some()
    }

    /// Hands the keys of a range, with their slots, to `visit`: in byte order, or against it if
    /// `is_reverse`, until that says that it is enough. Costs some nanoseconds a key.
    ///
    /// # Panics
    /// Keys are not kept in order.
    pub fn walk_range(
        &self,
        range: KeyRange<'_>,
        is_reverse: bool,
        mut visit: impl FnMut(u16, &[u8]) -> ControlFlow<()>,
    ) {
        let order = self.order.as_ref().expect("whoever asks for ranges has had an order kept");
        order.walk(range, is_reverse, &mut |key| visit((self.slot_of)(key), key));
    }

    /// Forgets all keys of these slots. All of a `MemoryOnly` store's at once; else it takes a moment for each.
    pub fn clear_slots(&mut self, slots: Range<u16>) {
        // Nobody takes an order apart, key by key, of which nothing is left.
        let is_all = slots == (0..SLOT_COUNT);
        if is_all && self.tier == Tier::MemoryOnly {
            return self.begin_anew();
        }
        let order = self.order.take_if(|_| is_all);
        self.drop_keys(&slots, usize::MAX);
        if order.is_some() {
            self.keep_order();
        }
        self.census.cleared(&slots);
        while self.tidy() {}
    }

    /// Forgets some thousand keys of the first of these slots, for whoever has others to attend to in between. As many
    /// slots as a checkpoint keeps together leave the range when they are empty; no checkpoint of them may be taken before.
    pub fn clear_some(&mut self, slots: &mut Range<u16>) {
        let first = slots.start..slots.end.min(slots.start.saturating_add(BUCKET_SLOT_COUNT_MAX));
        if first.clone().map(|slot| self.len_in(slot)).sum::<usize>() <= CLEARED_COUNT_MAX {
            slots.start = first.end;
            return self.clear_slots(first);
        }
        self.drop_keys(&first, CLEARED_COUNT_MAX);
        while self.tidy() {}
    }

    /// So many of slots that are being cleared.
    fn drop_keys(&mut self, slots: &Range<u16>, mut count_max: usize) {
        for slot in slots.clone() {
            if self.index.len_in(slot) == 0 {
                continue;
            }
            let is_told = !self.census.goes_whole(slot, slots);
            let words: Vec<(Tag, Place)> = self.index.words(slot).take(count_max).collect();
            count_max -= words.len();
            // From the last one, so that no word has to move.
            for (tag, place) in words.into_iter().rev() {
                if !self.arena.has(place) {
                    assert!(!is_told, "shelved keys are cleared with all of their bucket");
                    self.take_off_shelf(slot, place, None);
                    self.drop_word(slot, tag, place);
                    continue;
                }
                if is_told {
                    self.census.gone(slot, item::key(self.tier, self.arena.item(place)));
                }
                self.drop_key(slot, tag, place);
            }
        }
    }

    fn begin_anew(&mut self) {
        self.index = Index::new(usize::from(SLOT_COUNT));
        self.arena = Arena::new(self.tier);
        self.deadlines = Deadlines::default();
        self.volatile = 0;
        self.group_lens.fill(0);
        self.emptied = self.emptied.wrapping_add(1);
        self.order = self.order.take().map(|_| Order::default());
    }

    /// When keys were over whose deadline is at or before `now_ms`, the longest overdue first, from behind a
    /// place on. Looks at no key: `keys_due` tells whose time it is.
    pub fn due(&self, behind: Due, now_ms: u64) -> impl Iterator<Item = Due> {
        self.deadlines.until(behind, now_ms)
    }

    /// Whether a key in these slots is over at `now_ms`, and was not at `then_ms`.
    pub fn has_ends_between(&self, slots: &Range<u16>, then_ms: u64, now_ms: u64) -> bool {
        self.deadlines.between(then_ms, now_ms).any(|due| slots.contains(&due.slot()))
    }

    /// The keys that are over then: one, but for a rare chance.
    pub fn keys_due(&self, due: Due) -> impl Iterator<Item = &[u8]> {
        self.places_due(due).map(|place| self.key(place))
    }

    pub(super) fn overdue(&self, now_ms: u64) -> impl Iterator<Item = (u16, Tag, Place)> {
        self.due(Due::default(), now_ms).flat_map(move |due| {
            self.places_due(due).map(move |place| (due.slot(), due.tag(), place))
        })
    }

    fn places_due(&self, due: Due) -> impl Iterator<Item = Place> {
        self.items(due.slot(), due.tag()).filter(move |place| {
            let expires_at_ms = self.header(*place).expires_at_ms;
            expires_at_ms != 0 && Deadlines::is_same_time(expires_at_ms, due.time_ms())
        })
    }
}
