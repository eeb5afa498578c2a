//! The on-disk index: pages of keys with their versions, expiry times and value pointers, as of a
//! checkpoint.
//!
//! ```text
//! a page: one entry after another, each
//!      0     1  tag            0 deleted, 1 present, 2 present with a deadline
//!      1     …  slot           varint
//!      …     …  key_size       varint, then the key; tags 1 and 2 continue with:
//!      …     …  version        varint
//!      …     …  expires_at_ms  tag 2 only: varint
//!      …     …  segment, offset, size, operation, value_size   five varints; bits 32–39 of the last
//!                              are the value type
//!
//! a list of pages, for the buckets of a shard, each:
//!      …     …  base_count     varint, then that many locations: segment, offset, size (varints)
//!      …     …  delta_count    varint, then that many locations
//! ```
//!
//! A bucket is stored as a base followed by deltas, oldest first. A later entry for a key replaces
//! an earlier one. When the deltas outweigh the base, the base is rewritten without tombstones.
//! That is safe because no older page remains in which a deleted key could be found.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::item::{self, Header, ValuePointer};
use super::segment_usage::{self, Allowance, Changes, Cursor, Draft, Live, Stale};
use super::{Store, Value};
use crate::buggify::{BuggifyPoint, buggify};
use crate::bugs::{Bug, planted};
use crate::error::EngineError;
use crate::format::varint;
use crate::index::Tag;
use crate::{Location, ValueType, batch};

/// A page is closed when it reaches this size, in bytes.
const PAGE_SIZE: usize = 32 * 1024;

/// Maximum number of changes examined per slice. It bounds the work for changes that produce no
/// entries, such as keys that were put and deleted again.
const SLICE_COUNT_MAX: usize = 16_384;

const TAG_DELETED: u8 = 0;
const TAG_PRESENT: u8 = 1;
const TAG_EXPIRING: u8 = 2;

/// A callback that appends a page to the log and returns its location.
pub type Append<'a> = dyn FnMut(&[u8]) -> Result<Location, EngineError> + 'a;

/// A decoded page entry.
pub(super) struct Entry<'a> {
    pub(super) slot: u16,
    pub(super) key: &'a [u8],
    /// `None` for a tombstone.
    pub(super) header: Option<Header>,
}

impl Store {
    /// Starts tracking changes for `write_pages`. `shards` holds the slot range of each shard.
    pub fn track_changes(&mut self, shards: &[Range<u16>]) {
        self.segment_usage.track(shards);
    }

    /// Returns the approximate number of keys changed since pages were last written.
    pub fn change_count(&self) -> usize {
        self.segment_usage.change_count()
    }

    /// Returns an upper bound on the bytes of pages that the next checkpoint writes, for changes
    /// and selected bases.
    pub fn change_bytes(&self) -> u64 {
        self.segment_usage.change_bytes()
    }

    /// Returns the live data per segment. Segments that are not listed are unreferenced.
    pub fn live(&self) -> &BTreeMap<u32, Live> {
        self.segment_usage.live()
    }

    /// Returns the sum of `live`.
    pub fn live_total(&self) -> Live {
        self.segment_usage.total()
    }

    /// Returns an upper bound on the size of the largest bucket's base, in bytes. A bucket is a few
    /// dozen hash slots, but one slot may hold most keys.
    pub fn bucket_bytes_max(&self) -> u64 {
        self.segment_usage.bucket_bytes_max()
    }

    /// Returns the totals of the buckets that are worth rewriting while headroom is low and take at
    /// most `headroom` bytes each.
    pub fn stale_pages(&self, headroom: u64) -> Stale {
        self.segment_usage.stale_pages(headroom)
    }

    /// Selects the buckets whose bases the next checkpoint rewrites. Call it before each
    /// checkpoint's first `write_pages`.
    pub fn choose_bases(&mut self, allowance: Allowance) {
        self.segment_usage.choose_bases(allowance);
    }

    /// Returns the size of the bases that `choose_bases` selected and that are not written yet, in
    /// bytes.
    pub fn chosen_bytes(&self) -> u64 {
        self.segment_usage.selected_bytes()
    }

    /// Writes a delta for each changed bucket in these slots and a base for each selected one.
    /// Skips buckets whose estimated size is below `size_min`. Returns the bytes written.
    ///
    /// # Errors
    /// Any error from `append`. The bucket whose page could not be written is unchanged.
    pub fn write_pages(
        &mut self,
        slots: &Range<u16>,
        size_min: u64,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let mut bytes = 0;
        for number in self.segment_usage.buckets_of(slots) {
            let bucket = self.segment_usage.bucket(number);
            let is_base = bucket.selected.is_some();
            if !bucket.is_due() || bucket.due_bytes() < size_min {
                continue;
            }
            let pages = self.write_bucket(number, is_base, append)?;
            bytes += segment_usage::total_size(&pages);
            if is_base {
                self.segment_usage.set_pages(number, pages, Vec::new());
                self.segment_usage.base_written(number);
            } else {
                self.segment_usage.add_deltas(number, &pages);
            }
        }
        Ok(bytes)
    }

    /// Writes about `page_count` pages of a base or delta in these slots that is larger than that,
    /// as when millions of keys share a hash tag. The store may change between slices. Returns the
    /// bytes written, or `None` if `write_pages` can write the rest.
    ///
    /// # Errors
    /// Any error from `append`. The next call retries the same slice.
    pub fn write_slice(
        &mut self,
        slots: &Range<u16>,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<Option<u64>, EngineError> {
        for number in self.segment_usage.buckets_of(slots) {
            let bucket = self.segment_usage.bucket(number);
            if bucket.due_bytes() <= (page_count * PAGE_SIZE) as u64 {
                continue;
            }
            // Write no delta until the base is complete, because the base replaces all older pages.
            if bucket.selected.is_some() {
                return self.slice_base(number, page_count, append).map(Some);
            }
            if bucket.slice_count_min() < bucket.changes.len() {
                return self.slice_delta(number, page_count, append).map(Some);
            }
        }
        Ok(None)
    }

    /// Writes one slice of a base. Concurrent changes are recorded in a delta after the base.
    fn slice_base(
        &mut self,
        number: usize,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let draft = self.segment_usage.draft.as_ref().filter(|draft| draft.bucket == number);
        let (slice, next) =
            self.write_base(number, draft.map(|draft| draft.next), page_count, append)?;
        let bytes = segment_usage::total_size(&slice);
        let mut pages =
            self.segment_usage.take_draft(number).map_or(Vec::new(), |draft| draft.pages);
        pages.extend(slice);
        match next {
            Some(next) => {
                let bytes = segment_usage::total_size(&pages);
                self.segment_usage.draft = Some(Draft { bucket: number, bytes, pages, next });
            }
            None => {
                self.segment_usage.set_pages(number, pages, Vec::new());
                self.segment_usage.base_written(number);
            }
        }
        Ok(bytes)
    }

    /// Writes some of the changes as a delta. Any subset is a valid delta, because each entry holds
    /// the key's current state and later entries win.
    fn slice_delta(
        &mut self,
        number: usize,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let bucket = self.segment_usage.bucket(number);
        let changes = &bucket.changes;
        let count_min = bucket.slice_count_min();
        let takes_more = |writer: &Writer<'_, '_>, count: usize| {
            count < count_min || writer.pages.len() < page_count && count < SLICE_COUNT_MAX
        };

        let mut writer = Writer::new(append);
        let mut deleted_count = 0;
        let mut hint_count = 0;
        for (slot, key) in &changes.deleted {
            if !takes_more(&writer, deleted_count) {
                break;
            }
            self.write_tombstone(&mut writer, *slot, key)?;
            deleted_count += 1;
        }

        let mut written_hints = BTreeSet::new();
        for &hint in changes.hints.iter().rev() {
            if !takes_more(&writer, deleted_count + hint_count) {
                break;
            }
            if written_hints.insert(hint) {
                self.write_changed(&mut writer, hint)?;
            }
            hint_count += 1;
        }

        let pages = writer.finish()?;
        let bytes = self.clear_changed_flags(&written_hints);
        self.segment_usage.slice_written(number, deleted_count, hint_count, bytes);
        self.segment_usage.add_deltas(number, &pages);
        Ok(segment_usage::total_size(&pages))
    }

    fn write_bucket(
        &mut self,
        number: usize,
        is_base: bool,
        append: &mut Append<'_>,
    ) -> Result<Vec<Location>, EngineError> {
        let mut changes = self.segment_usage.take_changes(number);
        changes.hints.sort_unstable();
        changes.hints.dedup();
        let written = if is_base {
            self.write_base(number, None, usize::MAX, append).map(|(pages, _)| pages)
        } else {
            self.write_delta(&changes, append)
        };
        match written {
            Ok(_) => _ = self.clear_changed_flags(&changes.hints),
            Err(_) => self.segment_usage.restore_changes(number, changes),
        }
        written
    }

    /// Clears the changed flag of the keys behind these hints, which are now in pages. Returns
    /// their accounted size in bytes.
    fn clear_changed_flags<'a>(&mut self, hints: impl IntoIterator<Item = &'a (u16, Tag)>) -> u64 {
        let mut bytes = 0;
        for &(slot, tag) in hints {
            for address in self.index.candidates(slot, tag) {
                if !self.arena.has(address) {
                    continue;
                }
                let header = self.header(address);
                if header.is_changed {
                    bytes += segment_usage::entry_size(header.key_size as usize);
                    item::clear_changed(self.arena.item_mut(address));
                }
            }
        }
        bytes
    }

    /// Writes a bucket's keys from `first`, or from the start, until `page_count` pages are full.
    /// Returns the pages and the position at which to continue.
    fn write_base(
        &self,
        number: usize,
        first: Option<Cursor>,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<(Vec<Location>, Option<Cursor>), EngineError> {
        assert!(self.segment_usage.bucket(number).spilled == 0, "a base has no spilled keys");
        let slots = &self.segment_usage.bucket(number).slots;
        let lowest = Tag::from_number(0);
        let (first_slot, first_tag) = first.unwrap_or((slots.start, lowest));
        let mut writer = Writer::new(append);
        let mut last = None;
        for slot in first_slot..slots.end {
            let from = if slot == first_slot { first_tag } else { lowest };
            for (tag, address) in self.index.words_from(slot, from) {
                // Keys with the same tag have no stable order, so they stay in one slice.
                let is_next = last.replace((slot, tag)).is_some_and(|last| last != (slot, tag));
                if is_next && page_count <= writer.pages.len() {
                    return Ok((writer.finish()?, Some((slot, tag))));
                }
                writer.put(slot, self.key(address), &self.header(address))?;
            }
        }
        Ok((writer.finish()?, None))
    }

    fn write_delta(
        &self,
        changes: &Changes,
        append: &mut Append<'_>,
    ) -> Result<Vec<Location>, EngineError> {
        let mut writer = Writer::new(append);
        for (slot, key) in &changes.deleted {
            self.write_tombstone(&mut writer, *slot, key)?;
        }
        for &hint in &changes.hints {
            self.write_changed(&mut writer, hint)?;
        }
        writer.finish()
    }

    /// Writes a tombstone, unless the key was put again. In that case the key is marked as changed
    /// and so is not spilled.
    fn write_tombstone(
        &self,
        writer: &mut Writer<'_, '_>,
        slot: u16,
        key: &[u8],
    ) -> Result<(), EngineError> {
        if self.peek_unspilled(slot, key).is_none() && !planted(Bug::TombstoneForgotten) {
            writer.tombstone(slot, key)?;
        }
        Ok(())
    }

    fn write_changed(
        &self,
        writer: &mut Writer<'_, '_>,
        (slot, tag): (u16, Tag),
    ) -> Result<(), EngineError> {
        for address in self.items(slot, tag) {
            let header = self.header(address);
            if header.is_changed {
                writer.put(slot, self.key(address), &header)?;
            }
        }
        Ok(())
    }

    /// Returns the encoded page list of the buckets in these slots, for a checkpoint.
    pub fn page_list(&self, slots: &Range<u16>) -> Vec<u8> {
        let mut target = Vec::new();
        for number in self.segment_usage.buckets_of(slots) {
            let bucket = self.segment_usage.bucket(number);
            let mut deltas = &bucket.deltas[..];
            if planted(Bug::PageListOffByOne) {
                deltas = &deltas[..deltas.len().saturating_sub(1)];
            }
            for pages in [&bucket.base[..], deltas] {
                varint::write(pages.len() as u64, &mut target);
                for page in pages {
                    for field in [page.segment, page.offset, page.size] {
                        varint::write(u64::from(field), &mut target);
                    }
                }
            }
        }
        target
    }

    /// Returns what `page_list` would if these slots had no keys.
    pub fn empty_page_list(&self, slots: &Range<u16>) -> Vec<u8> {
        vec![0; 2 * self.segment_usage.buckets_of(slots).len()]
    }

    /// Clears these slots and installs a page list. Returns the page locations in the order that
    /// `restore_page` requires, or `None` if the list is malformed.
    pub fn adopt_pages(&mut self, slots: &Range<u16>, mut list: &[u8]) -> Option<Vec<Location>> {
        self.clear_slots(slots.clone());
        let mut wanted = Vec::new();
        for number in self.segment_usage.buckets_of(slots) {
            let base = locations(&mut list)?;
            let deltas = locations(&mut list)?;
            wanted.extend(base.iter().chain(&deltas));
            self.segment_usage.set_pages(number, base, deltas);
        }
        list.is_empty().then_some(wanted)
    }

    /// Applies the entries of a page. Returns `None` if the page is malformed.
    pub fn restore_page(&mut self, mut page: &[u8]) -> Option<()> {
        while !page.is_empty() {
            let Entry { slot, key, header } = entry(&mut page, self.slot_of)?;
            let hash = self.hash(key);
            if let Some(address) = self.find_checked(slot, Tag::of(hash), key) {
                self.drop_key(slot, Tag::of(hash), address);
            }
            if let Some(header) = header {
                self.insert(slot, hash, header, key, None);
            }
        }
        self.evict(); // Shards loaded earlier may have filled the budget with values.
        while self.compact_step() {}
        Some(())
    }

    /// Changes the location of a page of these slots. Returns `false` if they have no page at
    /// `from`.
    pub(crate) fn move_page(&mut self, slots: &Range<u16>, from: Location, to: Location) -> bool {
        self.segment_usage.move_page(slots, from, to)
    }

    /// Returns the segment of each current page of these slots.
    pub fn page_segments(&self, slots: &Range<u16>) -> impl Iterator<Item = u32> {
        let buckets =
            self.segment_usage.buckets_of(slots).map(|number| self.segment_usage.bucket(number));
        let pages = buckets.flat_map(|bucket| bucket.base.iter().chain(&bucket.deltas));
        pages.map(|page| page.segment)
    }

    /// Returns whether `page` is a current page of these slots.
    pub(crate) fn has_page(&self, slots: &Range<u16>, page: Location) -> bool {
        self.segment_usage.has_page(slots, page)
    }

    /// Returns the pages of a partly written base. They will be needed but are not yet counted in
    /// `live`.
    pub(crate) fn draft_pages(&self) -> &[Location] {
        self.segment_usage.draft.as_ref().map_or(&[], |draft| &draft.pages)
    }

    /// Schedules a rewrite of every bucket that has a page in `segment` that is not `intact`. Later
    /// checkpoints rewrite them within their allowance. Returns the number of such pages.
    pub fn replace_pages(&mut self, segment: u32, intact: impl Fn(Location) -> bool) -> usize {
        self.segment_usage.mark_corrupt(segment, intact)
    }

    /// Returns whether a bucket with corrupt pages still has to be rewritten.
    pub fn has_corrupt_pages(&self) -> bool {
        self.segment_usage.has_corrupt()
    }

    /// Changes a key's value pointer from `from` to `to` after the value was copied. Returns
    /// `false` if the pointer is no longer `from`.
    pub(crate) fn move_value_pointer(
        &mut self,
        slot: u16,
        key: &[u8],
        from: (Location, u32),
        to: (Location, u32),
    ) -> bool {
        let hash = self.hash(key);
        let Some(address) = self.find(slot, Tag::of(hash), key) else { return false };
        let mut header = self.header(address);
        if (header.pointer.location, header.pointer.operation) != from {
            return false;
        }
        header.pointer = ValuePointer { location: to.0, operation: to.1 };
        header.is_changed = self.segment_usage.is_tracking();
        let value = match self.found(address).value {
            Value::Memory(bytes) => Some(bytes.to_vec()),
            Value::Log(..) => None,
        };
        self.replace(slot, hash, address, header, key, value.as_deref());
        self.evict();
        self.compact_step();
        true
    }
}

/// Decodes and removes the first entry of a page. Returns `None` if the entry is malformed.
pub(super) fn entry<'a>(page: &mut &'a [u8], slot_of: fn(&[u8]) -> u16) -> Option<Entry<'a>> {
    let tag = *page.split_off_first()?;
    let slot = u16::try_from(varint::read(page)?).ok()?;
    let key_size = usize::try_from(varint::read(page)?).ok()?;
    let key = page.split_off(..key_size)?;
    if batch::KEY_SIZE_MAX < key_size || slot != slot_of(key) {
        return None; // No lookup could find such a key.
    }
    match tag {
        TAG_DELETED => return Some(Entry { slot, key, header: None }),
        TAG_PRESENT | TAG_EXPIRING => (),
        _ => return None,
    }
    let version = varint::read(page)?;
    let expires_at_ms = if tag == TAG_EXPIRING { varint::read(page)? } else { 0 };
    let mut field = || u32::try_from(varint::read(page)?).ok();
    let location = Location { segment: field()?, offset: field()?, size: field()? };
    let pointer = ValuePointer { location, operation: field()? };
    let typed_size = varint::read(page)?;
    let (value_type, size) = ValueType::split(typed_size);
    let mut header = Header::new(key, size as usize, version, expires_at_ms, pointer);
    header.value_type = value_type;
    (header.typed_size() == typed_size).then_some(Entry { slot, key, header: Some(header) })
}

fn locations(list: &mut &[u8]) -> Option<Vec<Location>> {
    let count = usize::try_from(varint::read(list)?).ok()?;
    let mut pages = Vec::new();
    for _ in 0..count {
        let mut field = || u32::try_from(varint::read(list)?).ok();
        pages.push(Location { segment: field()?, offset: field()?, size: field()? });
    }
    Some(pages)
}

struct Writer<'a, 'b> {
    append: &'a mut Append<'b>,
    page: Vec<u8>,
    pages: Vec<Location>,
}

impl<'a, 'b> Writer<'a, 'b> {
    fn new(append: &'a mut Append<'b>) -> Writer<'a, 'b> {
        Writer { append, page: Vec::new(), pages: Vec::new() }
    }

    fn put(&mut self, slot: u16, key: &[u8], header: &Header) -> Result<(), EngineError> {
        let expires = header.expires_at_ms != 0;
        self.start(if expires { TAG_EXPIRING } else { TAG_PRESENT }, slot, key);
        varint::write(header.version, &mut self.page);
        if expires {
            varint::write(header.expires_at_ms, &mut self.page);
        }
        let Location { segment, offset, size } = header.pointer.location;
        for field in [segment, offset, size, header.pointer.operation] {
            varint::write(u64::from(field), &mut self.page);
        }
        varint::write(header.typed_size(), &mut self.page);
        self.close_at(PAGE_SIZE)
    }

    fn tombstone(&mut self, slot: u16, key: &[u8]) -> Result<(), EngineError> {
        self.start(TAG_DELETED, slot, key);
        self.close_at(PAGE_SIZE)
    }

    fn start(&mut self, tag: u8, slot: u16, key: &[u8]) {
        self.page.push(tag);
        varint::write(u64::from(slot), &mut self.page);
        varint::write(key.len() as u64, &mut self.page);
        self.page.extend_from_slice(key);
    }

    fn close_at(&mut self, size: usize) -> Result<(), EngineError> {
        let size = if buggify(BuggifyPoint::SmallPages) { size.min(256) } else { size };
        if size <= self.page.len() {
            self.pages.push((self.append)(&self.page)?);
            self.page.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<Location>, EngineError> {
        self.close_at(1)?;
        Ok(self.pages)
    }
}

#[cfg(test)]
mod tests;
