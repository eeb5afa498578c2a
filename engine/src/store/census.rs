//! What a store that is backed by a log says about the log: how much of each segment is still needed,
//! and which keys have changed since the last checkpoint.
//!
//! Invariant: `live` is the sum, over all keys and pages whose place is in a segment, of what a copy of
//! them would take. A segment that is not in it holds nothing that the index refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::item::Header;
use crate::Location;
use crate::bugs::{Bug, planted};
use crate::index::Tag;

/// Slots of one bucket at most: what is rewritten at once is a few thousand keys, not all of them.
pub(super) const BUCKET_SLOT_COUNT_MAX: u16 = 64;
/// Deltas lighter than this are never a reason to write a base anew, in bytes.
const DELTA_SIZE_MIN: u64 = 1024;
/// So many of their pages always are, unless the base has more: a restart fetches each by itself.
const DELTA_COUNT_MAX: usize = 16;
/// The same while room is short: then checkpoints come for every segment or so that is gained, and their deltas are small.
const DELTA_COUNT_SHORT_MAX: usize = 64;
/// What a record that compaction writes adds to key and value, in bytes: its fields, a deadline, a tag.
pub(super) const COPY_OVERHEAD: usize = 32;
/// What a page adds to a key, in bytes, mostly less: see `super::pages` for the fields.
const ENTRY_OVERHEAD: usize = 28;

/// What the index refers to in one segment, or in all of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Live {
    /// Bytes that a copy of it would take.
    pub bytes: u64,
    /// Bytes that the next checkpoint would take to say where the copies are, at most.
    pub index_bytes: u64,
    /// Keys and pages. Always exact, where bytes are not for a while after shelved keys were cleared.
    pub count: u64,
}

/// Buckets that would take less if they were written anew.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stale {
    /// Bytes that they would take.
    pub bytes: u64,
    /// Bytes that they take more now.
    pub gain: u64,
}

/// How much a checkpoint may write anew of what has not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    /// Bytes that there is room for.
    pub room: u64,
    /// Bytes after which the next checkpoint may go on: buckets come due all at once. One may always be
    /// written, however large.
    pub usual: u64,
    /// Room is short: even what gives little of it back is worth writing.
    pub is_short: bool,
}

#[derive(Default)]
pub(super) struct Census {
    live: BTreeMap<u32, Live>,
    /// The sum of `live`.
    total: Live,
    /// In order of slots; empty if nobody takes checkpoints.
    buckets: Vec<Bucket>,
    change_count: usize,
    /// See `Changes::bytes`.
    change_bytes: u64,
    /// The sum of `Bucket::chosen`.
    chosen_bytes: u64,
    /// So much of one of those is written.
    pub(super) draft: Option<Draft>,
    /// No bucket's `bytes` are more; the largest one's are no less than fifteen sixteenths of it.
    bucket_bytes_max: u64,
}

/// Keys that are written to pages together.
#[derive(Default)]
pub(super) struct Bucket {
    pub(super) slots: Range<u16>,
    pub(super) changes: Changes,
    /// The pages that hold the bucket's keys as of some checkpoint.
    pub(super) base: Vec<Location>,
    /// What changed from there to the last one, oldest first.
    pub(super) deltas: Vec<Location>,
    /// One of the pages cannot be read any more: all of it is to be written anew.
    pub(super) is_spoiled: bool,
    /// How many of its keys have no name in memory.
    pub(super) shelved: usize,
    /// What a base would take now, in bytes, at most.
    bytes: u64,
    /// The next checkpoint writes a base of so many bytes at most.
    pub(super) chosen: Option<u64>,
    /// So many changes were left by the last slice of them, if this checkpoint has written one.
    unsliced: Option<usize>,
}

/// The first slices of a base. It lives no longer than the checkpoint that has chosen it, so nobody empties the segments
/// of its pages.
pub(super) struct Draft {
    /// By its number.
    pub(super) bucket: usize,
    /// What the pages take in the log.
    pub(super) bytes: u64,
    pub(super) pages: Vec<Location>,
    pub(super) next: Cursor,
}

/// A place in the order of the index: a hash slot, and a tag in it.
pub(super) type Cursor = (u16, Tag);

impl Bucket {
    /// Whether the next checkpoint has anything to say of it.
    pub(super) fn is_due(&self) -> bool {
        self.chosen.is_some() || !self.changes.is_empty()
    }

    /// What that takes, in bytes, at most.
    pub(super) fn due_bytes(&self) -> u64 {
        if self.chosen.is_some() { self.bytes } else { self.changes.bytes }
    }

    /// How many changes a slice of them must tell at least: twice as many as have come since the last one, so that
    /// there is an end to it however fast they come.
    pub(super) fn slice_count_min(&self) -> usize {
        let added = self.unsliced.map_or(0, |left| self.changes.len().saturating_sub(left));
        (2 * added).max(1)
    }

    /// What writing it anew would give back, if that is worth it; `total` is all that the index refers to.
    fn gain(&self, is_short: bool, total: Live) -> Option<u64> {
        let (base, deltas) = (weigh(&self.base), weigh(&self.deltas));
        let gain = (base + deltas).saturating_sub(self.bytes);
        let is_thrifty = is_short && total.has_small_index();
        let count_max = if is_thrifty { DELTA_COUNT_SHORT_MAX } else { DELTA_COUNT_MAX };
        let are_many = count_max.max(self.base.len()) <= self.deltas.len();
        let is_due = base.max(DELTA_SIZE_MIN) < deltas || are_many;
        let gives_some = is_short && self.bytes.max(DELTA_SIZE_MIN) / 4 < gain;
        (is_due || gives_some || self.is_spoiled).then_some(gain)
    }
}

/// What pages take in the log, in bytes.
pub(super) fn weigh(pages: &[Location]) -> u64 {
    pages.iter().map(|page| u64::from(page.size)).sum()
}

/// What happened to a bucket's keys since they were written to pages.
#[derive(Default)]
pub(super) struct Changes {
    /// Where keys were put or moved. It only says where to look: which keys it was is noted with them
    /// (`Header::is_changed`), so that a key that is written again and again costs nothing here.
    pub(super) hints: Vec<(u16, Tag)>,
    /// Who left. Some may be back.
    pub(super) gone: BTreeSet<(u16, Box<[u8]>)>,
    /// What a delta of them takes, at most.
    bytes: u64,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.hints.is_empty() && self.gone.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.hints.len() + self.gone.len()
    }

    fn count(&self) -> usize {
        let gone = self.gone.iter().map(|(_, key)| gone_count(key));
        self.hints.len() + gone.sum::<usize>()
    }
}

/// What a page takes to say something of a key, in bytes.
pub(super) fn entry_size(key_size: usize) -> u64 {
    (key_size + ENTRY_OVERHEAD) as u64
}

/// A long key that is gone counts as several: it is memory that is counted here.
fn gone_count(key: &[u8]) -> usize {
    1 + key.len() / 64
}

/// What a copy of the key and its value takes in the log, about: the same for the same sizes and place.
fn weight(header: &Header) -> u64 {
    let size = header.key_size as usize + header.value_size as usize + COPY_OVERHEAD;
    // The record that has them now may have more than them, or have them compressed.
    let stored = header.home.location.size as usize;
    if planted(Bug::CompressedCountsWhole) { size as u64 } else { size.min(stored) as u64 }
}

impl Census {
    /// From now on changes are noted, by buckets that do not cross these bounds: (first slot, end) of
    /// each shard, in order.
    pub(super) fn track(&mut self, shards: &[Range<u16>]) {
        assert!(self.buckets.is_empty(), "the buckets stay what they are");
        for shard in shards {
            for start in shard.clone().step_by(usize::from(BUCKET_SLOT_COUNT_MAX)) {
                let end = start.saturating_add(BUCKET_SLOT_COUNT_MAX).min(shard.end);
                self.buckets.push(Bucket { slots: start..end, ..Bucket::default() });
            }
        }
    }

    pub(super) fn live(&self) -> &BTreeMap<u32, Live> {
        &self.live
    }

    pub(super) fn total(&self) -> Live {
        self.total
    }

    /// Whether anybody takes checkpoints.
    pub(super) fn is_tracking(&self) -> bool {
        !self.buckets.is_empty()
    }

    pub(super) fn change_count(&self) -> usize {
        self.change_count
    }

    pub(super) fn change_bytes(&self) -> u64 {
        self.change_bytes + self.chosen_bytes.saturating_sub(self.draft_bytes())
    }

    pub(super) fn bucket_bytes_max(&self) -> u64 {
        self.bucket_bytes_max
    }

    pub(super) fn stale_pages(&self, room: u64) -> Stale {
        let mut stale = Stale::default();
        for bucket in self.buckets.iter().filter(|bucket| bucket.bytes <= room) {
            if let Some(gain) = bucket.gain(true, self.total) {
                stale.bytes += bucket.bytes;
                stale.gain += gain;
            }
        }
        stale
    }

    /// Chooses the buckets that are written anew next: those first whose pages are the oldest. So they die in
    /// the order in which they were written, and leave whole segments, not a hole in each.
    pub(super) fn choose_bases(&mut self, allowance: Allowance) {
        let mut worth = Vec::new();
        (self.chosen_bytes, self.draft) = (0, None);
        for (number, bucket) in self.buckets.iter_mut().enumerate() {
            (bucket.chosen, bucket.unsliced) = (None, None);
            if bucket.gain(allowance.is_short, self.total).is_some() {
                let pages = bucket.base.iter().chain(&bucket.deltas);
                let oldest = pages.map(|page| (page.segment, page.offset)).min();
                worth.push((!bucket.is_spoiled, oldest, number));
            }
        }
        worth.sort_unstable();
        let mut taken = 0;
        for (_, _, number) in worth {
            let bucket = &mut self.buckets[number];
            let after = taken + bucket.bytes;
            if after <= allowance.room && (taken == 0 || after <= allowance.usual) {
                (bucket.chosen, taken) = (Some(bucket.bytes), after);
            }
        }
        self.chosen_bytes = taken;
    }

    /// The buckets of these slots, by number.
    pub(super) fn buckets_of(&self, slots: &Range<u16>) -> Range<usize> {
        let first = self.buckets.partition_point(|bucket| bucket.slots.start < slots.start);
        let end = self.buckets.partition_point(|bucket| bucket.slots.start < slots.end);
        first..end
    }

    pub(super) fn bucket(&self, number: usize) -> &Bucket {
        &self.buckets[number]
    }

    /// The one that a slot belongs to.
    pub(super) fn bucket_at(&self, slot: u16) -> Option<&Bucket> {
        self.bucket_of(slot).map(|number| &self.buckets[number])
    }

    pub(super) fn shelved_mut(&mut self, slot: u16) -> &mut usize {
        let number = self.bucket_of(slot).expect("keys are shelved where they have pages");
        &mut self.buckets[number].shelved
    }

    /// What is written of a bucket's base is no part of it any more.
    pub(super) fn take_draft(&mut self, number: usize) -> Option<Draft> {
        self.draft.take_if(|draft| draft.bucket == number)
    }

    fn draft_bytes(&self) -> u64 {
        self.draft.as_ref().map_or(0, |draft| draft.bytes)
    }

    pub(super) fn take_changes(&mut self, number: usize) -> Changes {
        let changes = std::mem::take(&mut self.buckets[number].changes);
        self.change_count -= changes.count();
        self.change_bytes -= changes.bytes;
        changes
    }

    /// A slice has told of the first so many keys that are gone and of the last so many hints. The keys that it has
    /// found by those were counted with `bytes`.
    pub(super) fn sliced(&mut self, number: usize, gone: usize, hints: usize, mut bytes: u64) {
        let bucket = &mut self.buckets[number];
        let changes = &mut bucket.changes;
        for (_, key) in std::iter::from_fn(|| changes.gone.pop_first()).take(gone) {
            self.change_count -= gone_count(&key);
            bytes += entry_size(key.len());
        }
        changes.hints.truncate(changes.hints.len() - hints);
        self.change_count -= hints;
        // A hint whose key has gone was counted too.
        let bytes = if changes.is_empty() { changes.bytes } else { bytes };
        assert!(bytes <= changes.bytes, "what is told was counted when it changed");
        changes.bytes -= bytes;
        self.change_bytes -= bytes;
        bucket.unsliced = Some(changes.len());
    }

    /// What was taken is not written yet after all.
    pub(super) fn put_back(&mut self, number: usize, changes: Changes) {
        assert!(self.buckets[number].changes.is_empty(), "nothing changed in between");
        self.change_count += changes.count();
        self.change_bytes += changes.bytes;
        self.buckets[number].changes = changes;
    }

    /// A key of so many bytes is marked as changed that was not.
    pub(super) fn changed(&mut self, slot: u16, tag: Tag, key_size: usize) {
        if let Some(number) = self.bucket_of(slot) {
            let changes = &mut self.buckets[number].changes;
            changes.hints.push((slot, tag));
            changes.bytes += entry_size(key_size);
            self.change_count += 1;
            self.change_bytes += entry_size(key_size);
        }
    }

    /// A key is gone, and a checkpoint must tell.
    pub(super) fn gone(&mut self, slot: u16, key: &[u8]) {
        if let Some(number) = self.bucket_of(slot)
            && self.buckets[number].changes.gone.insert((slot, key.into()))
        {
            self.buckets[number].changes.bytes += entry_size(key.len());
            self.change_count += gone_count(key);
            self.change_bytes += entry_size(key.len());
        }
    }

    /// A key of so many bytes is there that was not.
    pub(super) fn appeared(&mut self, slot: u16, key_size: usize) {
        if let Some(number) = self.bucket_of(slot) {
            let bucket = &mut self.buckets[number];
            bucket.bytes += entry_size(key_size);
            self.bucket_bytes_max = self.bucket_bytes_max.max(bucket.bytes);
        }
    }

    /// A key of so many bytes is there no more.
    pub(super) fn vanished(&mut self, slot: u16, key_size: usize) {
        if let Some(number) = self.bucket_of(slot) {
            self.shrink(number, entry_size(key_size));
        }
    }

    fn shrink(&mut self, number: usize, bytes: u64) {
        let before = self.buckets[number].bytes;
        let after = before - bytes;
        self.buckets[number].bytes = after;
        let low = self.bucket_bytes_max / 16 * 15;
        if after < low && low <= before {
            let sizes = self.buckets.iter().map(|bucket| bucket.bytes);
            self.bucket_bytes_max = sizes.max().unwrap_or(0);
        }
    }

    /// Whether the bucket of this slot lies whole in `slots`, or there is none.
    pub(super) fn goes_whole(&self, slot: u16, slots: &Range<u16>) -> bool {
        let bucket = self.bucket_of(slot).map(|number| &self.buckets[number].slots);
        bucket.is_none_or(|bucket| slots.start <= bucket.start && bucket.end <= slots.end)
    }

    fn bucket_of(&self, slot: u16) -> Option<usize> {
        let end = self.buckets.partition_point(|bucket| bucket.slots.start <= slot);
        let number = end.checked_sub(1)?;
        self.buckets[number].slots.contains(&slot).then_some(number)
    }

    /// All keys of these slots are gone, and so are the pages of buckets that lie in them whole.
    pub(super) fn cleared(&mut self, slots: &Range<u16>) {
        for number in self.buckets_of(slots) {
            if self.buckets[number].slots.end <= slots.end {
                drop(self.take_changes(number));
                self.set_pages(number, Vec::new(), Vec::new());
                self.shrink(number, self.buckets[number].bytes); // Of shelved keys nobody knew the size.
                self.buckets[number].is_spoiled = false;
                self.take_draft(number);
            }
        }
    }

    /// A key's value is at its home now.
    pub(super) fn came(&mut self, header: &Header) {
        self.add(header.home.location.segment, Live::of(header));
    }

    /// A key's value is needed at this home no more.
    pub(super) fn went(&mut self, header: &Header) {
        self.subtract(header.home.location.segment, Live::of(header));
    }

    pub(super) fn set_pages(&mut self, number: usize, base: Vec<Location>, deltas: Vec<Location>) {
        let bucket = &mut self.buckets[number];
        let before = [
            std::mem::replace(&mut bucket.base, base.clone()),
            std::mem::replace(&mut bucket.deltas, deltas.clone()),
        ];
        for page in before.iter().flatten() {
            self.subtract(page.segment, Live::of_page(page));
        }
        for page in base.iter().chain(&deltas) {
            self.add(page.segment, Live::of_page(page));
        }
    }

    pub(super) fn add_deltas(&mut self, number: usize, pages: &[Location]) {
        self.buckets[number].deltas.extend(pages);
        pages.iter().for_each(|page| self.add(page.segment, Live::of_page(page)));
    }

    /// The page of these slots that lies here lies there now. False if it is none of theirs.
    pub(super) fn move_page(&mut self, slots: &Range<u16>, from: Location, to: Location) -> bool {
        for number in self.buckets_of(slots) {
            let bucket = &self.buckets[number];
            let (mut base, mut deltas) = (bucket.base.clone(), bucket.deltas.clone());
            let mut pages = base.iter_mut().chain(&mut deltas);
            if let Some(page) = pages.find(|page| **page == from) {
                *page = to;
                self.set_pages(number, base, deltas);
                return true;
            }
        }
        false
    }

    pub(super) fn has_page(&self, slots: &Range<u16>, page: Location) -> bool {
        let mut buckets = self.buckets[self.buckets_of(slots)].iter();
        buckets.any(|bucket| bucket.base.contains(&page) || bucket.deltas.contains(&page))
    }

    /// Marks the buckets with a page in this segment that is not `sound`. How many such pages there are.
    pub(super) fn spoil(&mut self, segment: u32, sound: impl Fn(Location) -> bool) -> usize {
        let is_lost = |page: &Location| page.segment == segment && !sound(*page);
        self.draft.take_if(|draft| draft.pages.iter().any(is_lost)); // It begins anew.
        let mut count = 0;
        for bucket in &mut self.buckets {
            let pages = bucket.base.iter().chain(&bucket.deltas);
            let lost = pages.filter(|page| is_lost(page)).count();
            bucket.is_spoiled |= lost != 0;
            count += lost;
        }
        count
    }

    pub(super) fn has_spoiled(&self) -> bool {
        self.buckets.iter().any(|bucket| bucket.is_spoiled)
    }

    /// The bucket was written anew.
    pub(super) fn renewed(&mut self, number: usize) {
        self.take_draft(number);
        let bucket = &mut self.buckets[number];
        bucket.is_spoiled = false;
        self.chosen_bytes -= bucket.chosen.take().unwrap_or(0);
    }

    fn add(&mut self, segment: u32, live: Live) {
        self.live.entry(segment).or_default().add(live);
        self.total.add(live);
    }

    pub(super) fn subtract(&mut self, segment: u32, live: Live) {
        let left = self.live.get_mut(&segment).expect("what went came before");
        left.subtract(live);
        if *left == Live::default() {
            self.live.remove(&segment);
        }
        self.total.subtract(live);
    }
}

impl Live {
    /// Whether pages are a small part of it. Where they are not, what is done about them to save writes would make a full
    /// log exceed its limit by more than it may.
    pub(crate) fn has_small_index(&self) -> bool {
        8 * self.index_bytes <= self.bytes
    }

    pub(super) fn of(header: &Header) -> Live {
        Live { bytes: weight(header), index_bytes: entry_size(header.key_size as usize), count: 1 }
    }

    fn of_page(page: &Location) -> Live {
        Live { bytes: u64::from(page.size), index_bytes: 0, count: 1 }
    }

    pub(super) fn add(&mut self, other: Live) {
        self.bytes += other.bytes;
        self.index_bytes += other.index_bytes;
        self.count += other.count;
    }

    pub(super) fn subtract(&mut self, other: Live) {
        let is_less = other.bytes <= self.bytes && other.index_bytes <= self.index_bytes;
        assert!(is_less, "what went came before");
        self.bytes -= other.bytes;
        self.index_bytes -= other.index_bytes;
        self.count -= other.count;
    }
}
