//! The segment usage table of a log-backed store: the live bytes in each segment, and the keys
//! changed since the last checkpoint.
//!
//! Invariant: `live` holds, for each segment, the total size of copies of the values and index
//! pages in it. The index refers to nothing in a segment that is not in `live`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::item::Header;
use crate::Location;
use crate::bugs::{Bug, planted};
use crate::index::Tag;

/// Maximum number of hash slots per bucket, so that one rewrite covers a few thousand keys rather
/// than all.
pub(super) const BUCKET_SLOT_COUNT_MAX: u16 = 64;
/// Deltas below this total size in bytes never cause a base to be rewritten.
const DELTA_SIZE_MIN: u64 = 1024;
/// This many delta pages cause a rewrite, unless the base has more pages, because a restart fetches
/// each page separately.
const DELTA_COUNT_MAX: usize = 16;
/// `DELTA_COUNT_MAX` while headroom is low. There is then about one checkpoint per reclaimed
/// segment, with small deltas.
const DELTA_COUNT_SHORT_MAX: usize = 64;
/// Overhead of a record written by compaction, in bytes: header fields, expiry time and tag.
pub(super) const COPY_OVERHEAD: usize = 32;
/// Upper estimate of the overhead of a page entry, in bytes. See `super::pages` for the fields.
const ENTRY_OVERHEAD: usize = 28;

/// The live data in one segment, or in the whole log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Live {
    /// Bytes that copying the data would take.
    pub bytes: u64,
    /// Upper bound on the bytes of index pages that would record the copies' locations.
    pub index_bytes: u64,
    /// Number of keys and pages. It is always exact, whereas the byte counts are approximate for a
    /// while after spilled keys were cleared.
    pub count: u64,
}

/// Totals over the buckets that would shrink if they were rewritten.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stale {
    /// Their size after the rewrite, in bytes.
    pub bytes: u64,
    /// Bytes that the rewrite would free.
    pub gain: u64,
}

/// Limits on how much of the index a checkpoint may rewrite.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allowance {
    /// Hard limit in bytes, given by the available headroom.
    pub room: u64,
    /// Soft limit in bytes, which spreads buckets that become due together over several
    /// checkpoints. The first bucket may exceed it.
    pub usual: u64,
    /// Headroom is low, so even rewrites with a small gain are worthwhile.
    pub is_short: bool,
}

#[derive(Default)]
pub(super) struct SegmentUsage {
    live: BTreeMap<u32, Live>,
    /// The sum of `live`.
    total: Live,
    /// Sorted by slot. Empty if changes are not tracked.
    buckets: Vec<Bucket>,
    change_count: usize,
    /// The sum of `Changes::bytes`.
    change_bytes: u64,
    /// The sum of `Bucket::selected`.
    selected_bytes: u64,
    /// The partly written base of a selected bucket.
    pub(super) draft: Option<Draft>,
    /// An upper bound on the `bytes` of every bucket. The largest bucket has at least 15/16 of it.
    bucket_bytes_max: u64,
}

/// A range of hash slots whose keys share index pages.
#[derive(Default)]
pub(super) struct Bucket {
    pub(super) slots: Range<u16>,
    pub(super) changes: Changes,
    /// The pages that hold the bucket's keys as of some checkpoint.
    pub(super) base: Vec<Location>,
    /// The pages of later changes up to the last checkpoint, oldest first.
    pub(super) deltas: Vec<Location>,
    /// A page is unreadable, so the bucket must be rewritten.
    pub(super) is_corrupt: bool,
    /// Number of spilled keys.
    pub(super) spilled: usize,
    /// Upper bound on the size of a new base, in bytes.
    bytes: u64,
    /// If set, the next checkpoint writes a base of at most this many bytes.
    pub(super) selected: Option<u64>,
    /// Number of changes left after the last delta slice, if this checkpoint has written one.
    unsliced: Option<usize>,
}

/// The slices of a base written so far. A draft does not outlive its checkpoint, so compaction
/// never releases the segments of its pages.
pub(super) struct Draft {
    /// The bucket's number.
    pub(super) bucket: usize,
    /// Total size of the pages in the log.
    pub(super) bytes: u64,
    pub(super) pages: Vec<Location>,
    pub(super) next: Cursor,
}

/// A position in the index: a hash slot and a tag.
pub(super) type Cursor = (u16, Tag);

impl Bucket {
    /// Returns whether the next checkpoint must write pages for this bucket.
    pub(super) fn is_due(&self) -> bool {
        self.selected.is_some() || !self.changes.is_empty()
    }

    /// Returns an upper bound on the size of those pages, in bytes.
    pub(super) fn due_bytes(&self) -> u64 {
        if self.selected.is_some() { self.bytes } else { self.changes.bytes }
    }

    /// Returns the minimum number of changes in the next slice: twice the number added since the
    /// previous slice, so that slicing ends at any write rate.
    pub(super) fn slice_count_min(&self) -> usize {
        let added = self.unsliced.map_or(0, |left| self.changes.len().saturating_sub(left));
        (2 * added).max(1)
    }

    /// Returns the bytes that rewriting the bucket would free, if a rewrite is due. `total` is the
    /// live data of the whole log.
    fn gain(&self, is_short: bool, total: Live) -> Option<u64> {
        let base = total_size(&self.base);
        let deltas = total_size(&self.deltas);
        let gain = (base + deltas).saturating_sub(self.bytes);
        let defers_rewrites = is_short && total.has_small_index();
        let count_max = if defers_rewrites { DELTA_COUNT_SHORT_MAX } else { DELTA_COUNT_MAX };
        let are_many = count_max.max(self.base.len()) <= self.deltas.len();
        let is_due = base.max(DELTA_SIZE_MIN) < deltas || are_many;
        let gives_some = is_short && self.bytes.max(DELTA_SIZE_MIN) / 4 < gain;
        (is_due || gives_some || self.is_corrupt).then_some(gain)
    }
}

/// Returns the total size of pages in the log, in bytes.
pub(super) fn total_size(pages: &[Location]) -> u64 {
    pages.iter().map(|page| u64::from(page.size)).sum()
}

/// The changes to a bucket's keys since its pages were written.
#[derive(Default)]
pub(super) struct Changes {
    /// Slots and tags of keys that were put or moved. The exact keys are marked by
    /// `Header::is_changed`, so repeated writes to a key add nothing here.
    pub(super) hints: Vec<(u16, Tag)>,
    /// Deleted keys. Some may have been put again since.
    pub(super) deleted: BTreeSet<(u16, Box<[u8]>)>,
    /// Upper bound on the size of a delta with these changes, in bytes.
    bytes: u64,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.hints.is_empty() && self.deleted.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.hints.len() + self.deleted.len()
    }

    fn count(&self) -> usize {
        let deleted = self.deleted.iter().map(|(_, key)| deleted_count(key));
        self.hints.len() + deleted.sum::<usize>()
    }
}

/// Returns the estimated size of a key's page entry, in bytes.
pub(super) fn entry_size(key_size: usize) -> u64 {
    (key_size + ENTRY_OVERHEAD) as u64
}

/// Returns how many changes a deleted key counts as. Long keys count as several, because the count
/// limits memory use.
fn deleted_count(key: &[u8]) -> usize {
    1 + key.len() / 64
}

/// Returns the approximate size of a copy of the key and its value. Equal sizes and pointers give
/// equal results.
fn weight(header: &Header) -> u64 {
    let size = header.key_size as usize + header.value_size as usize + COPY_OVERHEAD;
    // The current record may hold further values, or may be compressed.
    let record_store = header.pointer.location.size as usize;
    if planted(Bug::CompressedCountsWhole) { size as u64 } else { size.min(record_store) as u64 }
}

impl SegmentUsage {
    /// Starts tracking changes. `shards` holds the slot range of each shard, in order; no bucket
    /// spans two shards.
    pub(super) fn track(&mut self, shards: &[Range<u16>]) {
        assert!(self.buckets.is_empty(), "tracking is started once");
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

    /// Returns whether changes are tracked for checkpoints.
    pub(super) fn is_tracking(&self) -> bool {
        !self.buckets.is_empty()
    }

    pub(super) fn change_count(&self) -> usize {
        self.change_count
    }

    pub(super) fn change_bytes(&self) -> u64 {
        self.change_bytes + self.selected_bytes.saturating_sub(self.draft_bytes())
    }

    pub(super) fn selected_bytes(&self) -> u64 {
        self.selected_bytes
    }

    pub(super) fn bucket_bytes_max(&self) -> u64 {
        self.bucket_bytes_max
    }

    pub(super) fn stale_pages(&self, headroom: u64) -> Stale {
        let mut stale = Stale::default();
        for bucket in self.buckets.iter().filter(|bucket| bucket.bytes <= headroom) {
            if let Some(gain) = bucket.gain(true, self.total) {
                stale.bytes += bucket.bytes;
                stale.gain += gain;
            }
        }
        stale
    }

    /// Selects the buckets that the next checkpoint rewrites, oldest pages first. Pages thus become
    /// garbage in the order in which they were written, which frees whole segments instead of a
    /// part of each.
    pub(super) fn choose_bases(&mut self, allowance: Allowance) {
        let mut due = Vec::new();
        (self.selected_bytes, self.draft) = (0, None);
        for (number, bucket) in self.buckets.iter_mut().enumerate() {
            (bucket.selected, bucket.unsliced) = (None, None);
            if bucket.gain(allowance.is_short, self.total).is_some() {
                let pages = bucket.base.iter().chain(&bucket.deltas);
                let oldest = pages.map(|page| (page.segment, page.offset)).min();
                due.push((!bucket.is_corrupt, oldest, number));
            }
        }
        due.sort_unstable();
        let mut taken = 0;
        for (_, _, number) in due {
            let bucket = &mut self.buckets[number];
            let after = taken + bucket.bytes;
            if after <= allowance.room && (taken == 0 || after <= allowance.usual) {
                (bucket.selected, taken) = (Some(bucket.bytes), after);
            }
        }
        self.selected_bytes = taken;
    }

    /// Returns the numbers of the buckets that start in these slots.
    pub(super) fn buckets_of(&self, slots: &Range<u16>) -> Range<usize> {
        let first = self.buckets.partition_point(|bucket| bucket.slots.start < slots.start);
        let end = self.buckets.partition_point(|bucket| bucket.slots.start < slots.end);
        first..end
    }

    pub(super) fn bucket(&self, number: usize) -> &Bucket {
        &self.buckets[number]
    }

    /// Returns the bucket that contains a slot.
    pub(super) fn bucket_at(&self, slot: u16) -> Option<&Bucket> {
        self.bucket_of(slot).map(|number| &self.buckets[number])
    }

    pub(super) fn spilled_mut(&mut self, slot: u16) -> &mut usize {
        let number = self.bucket_of(slot).expect("spilled keys belong to a bucket");
        &mut self.buckets[number].spilled
    }

    /// Removes and returns the draft of this bucket's base.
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

    /// Removes the changes that a slice has written: the first `deleted` deletions and the last
    /// `hints` hints. `bytes` is the accounted size of the keys found through those hints.
    pub(super) fn slice_written(
        &mut self,
        number: usize,
        deleted: usize,
        hints: usize,
        mut bytes: u64,
    ) {
        let bucket = &mut self.buckets[number];
        let changes = &mut bucket.changes;
        for (_, key) in std::iter::from_fn(|| changes.deleted.pop_first()).take(deleted) {
            self.change_count -= deleted_count(&key);
            bytes += entry_size(key.len());
        }
        changes.hints.truncate(changes.hints.len() - hints);
        self.change_count -= hints;
        // Hints whose keys were deleted were also counted, so subtract everything after the last
        // slice.
        let bytes = if changes.is_empty() { changes.bytes } else { bytes };
        assert!(bytes <= changes.bytes, "written changes were accounted for");
        changes.bytes -= bytes;
        self.change_bytes -= bytes;
        bucket.unsliced = Some(changes.len());
    }

    /// Restores changes removed by `take_changes` after a failed write.
    pub(super) fn restore_changes(&mut self, number: usize, changes: Changes) {
        assert!(self.buckets[number].changes.is_empty(), "nothing changed in between");
        self.change_count += changes.count();
        self.change_bytes += changes.bytes;
        self.buckets[number].changes = changes;
    }

    /// Records that a clean key of `key_size` bytes has changed.
    pub(super) fn changed(&mut self, slot: u16, tag: Tag, key_size: usize) {
        if let Some(number) = self.bucket_of(slot) {
            let changes = &mut self.buckets[number].changes;
            changes.hints.push((slot, tag));
            changes.bytes += entry_size(key_size);
            self.change_count += 1;
            self.change_bytes += entry_size(key_size);
        }
    }

    /// Records a deletion, for which the next checkpoint writes a tombstone.
    pub(super) fn deleted(&mut self, slot: u16, key: &[u8]) {
        if let Some(number) = self.bucket_of(slot)
            && self.buckets[number].changes.deleted.insert((slot, key.into()))
        {
            self.buckets[number].changes.bytes += entry_size(key.len());
            self.change_count += deleted_count(key);
            self.change_bytes += entry_size(key.len());
        }
    }

    /// Adds a new key of `key_size` bytes to its bucket's size.
    pub(super) fn add_key(&mut self, slot: u16, key_size: usize) {
        if let Some(number) = self.bucket_of(slot) {
            let bucket = &mut self.buckets[number];
            bucket.bytes += entry_size(key_size);
            self.bucket_bytes_max = self.bucket_bytes_max.max(bucket.bytes);
        }
    }

    /// Subtracts a removed key of `key_size` bytes from its bucket's size.
    pub(super) fn remove_key(&mut self, slot: u16, key_size: usize) {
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

    /// Returns whether the bucket of `slot` lies entirely within `slots`, or does not exist.
    pub(super) fn is_bucket_within(&self, slot: u16, slots: &Range<u16>) -> bool {
        let bucket = self.bucket_of(slot).map(|number| &self.buckets[number].slots);
        bucket.is_none_or(|bucket| slots.start <= bucket.start && bucket.end <= slots.end)
    }

    fn bucket_of(&self, slot: u16) -> Option<usize> {
        let end = self.buckets.partition_point(|bucket| bucket.slots.start <= slot);
        let number = end.checked_sub(1)?;
        self.buckets[number].slots.contains(&slot).then_some(number)
    }

    /// Drops the pages and changes of the buckets that lie entirely within these slots, whose keys
    /// were cleared.
    pub(super) fn cleared(&mut self, slots: &Range<u16>) {
        for number in self.buckets_of(slots) {
            if self.buckets[number].slots.end <= slots.end {
                drop(self.take_changes(number));
                self.set_pages(number, Vec::new(), Vec::new());
                // The sizes of spilled keys were unknown, so subtract what is left.
                self.shrink(number, self.buckets[number].bytes);
                self.buckets[number].is_corrupt = false;
                self.take_draft(number);
            }
        }
    }

    /// Like `cleared` for all slots, whose keys were not removed one by one.
    pub(super) fn cleared_all(&mut self) {
        self.cleared(&(0..u16::MAX));
        self.buckets.iter_mut().for_each(|bucket| bucket.spilled = 0);
        (self.live, self.total) = Default::default();
    }

    /// Counts a value as live in the segment that its pointer refers to.
    pub(super) fn add_value(&mut self, header: &Header) {
        self.add(header.pointer.location.segment, Live::of(header));
    }

    /// Stops counting a value as live.
    pub(super) fn remove_value(&mut self, header: &Header) {
        self.subtract(header.pointer.location.segment, Live::of(header));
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

    /// Changes the location of a page of these slots. Returns `false` if they have no page at
    /// `from`.
    pub(super) fn move_page(&mut self, slots: &Range<u16>, from: Location, to: Location) -> bool {
        for number in self.buckets_of(slots) {
            let bucket = &self.buckets[number];
            let mut base = bucket.base.clone();
            let mut deltas = bucket.deltas.clone();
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

    /// Marks the buckets that have a page in `segment` that is not `intact`. Returns the number of
    /// such pages.
    pub(super) fn mark_corrupt(
        &mut self,
        segment: u32,
        intact: impl Fn(Location) -> bool,
    ) -> usize {
        let is_lost = |page: &Location| page.segment == segment && !intact(*page);
        self.draft.take_if(|draft| draft.pages.iter().any(is_lost)); // The base is restarted.
        let mut count = 0;
        for bucket in &mut self.buckets {
            let pages = bucket.base.iter().chain(&bucket.deltas);
            let lost = pages.filter(|page| is_lost(page)).count();
            bucket.is_corrupt |= lost != 0;
            count += lost;
        }
        count
    }

    pub(super) fn has_corrupt(&self) -> bool {
        self.buckets.iter().any(|bucket| bucket.is_corrupt)
    }

    /// Records that the bucket's base was rewritten.
    pub(super) fn base_written(&mut self, number: usize) {
        self.take_draft(number);
        let bucket = &mut self.buckets[number];
        bucket.is_corrupt = false;
        self.selected_bytes -= bucket.selected.take().unwrap_or(0);
    }

    fn add(&mut self, segment: u32, live: Live) {
        self.live.entry(segment).or_default().add(live);
        self.total.add(live);
    }

    pub(super) fn subtract(&mut self, segment: u32, live: Live) {
        let left = self.live.get_mut(&segment).expect("the segment has live data");
        left.subtract(live);
        if *left == Live::default() {
            self.live.remove(&segment);
        }
        self.total.subtract(live);
    }
}

impl Live {
    /// Returns whether the index is a small part of the live data. With a larger index, the
    /// optimizations that save writes would make a full log exceed its limit by more than is
    /// allowed.
    pub(crate) fn has_small_index(&self) -> bool {
        8 * self.index_bytes <= self.bytes
    }

    pub(super) fn of(header: &Header) -> Live {
        Live { bytes: weight(header), index_bytes: entry_size(header.key_size as usize), count: 1 }
    }

    fn of_page(page: &Location) -> Live {
        Live { bytes: u64::from(page.size), index_bytes: 0, count: 1 }
    }

    pub(crate) fn add(&mut self, other: Live) {
        self.bytes += other.bytes;
        self.index_bytes += other.index_bytes;
        self.count += other.count;
    }

    pub(super) fn subtract(&mut self, other: Live) {
        let is_less = other.bytes <= self.bytes && other.index_bytes <= self.index_bytes;
        assert!(is_less, "only added data is subtracted");
        self.bytes -= other.bytes;
        self.index_bytes -= other.index_bytes;
        self.count -= other.count;
    }
}
