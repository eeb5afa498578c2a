//! The index on disk: pages of keys with their versions, deadlines and places, as of a checkpoint.
//!
//! ```text
//! a page: one entry after another, each
//!      0     1  tag            0 gone, 1 there, 2 there with a deadline
//!      1     …  slot           varint
//!      …     …  key_size       varint, then the key; tags 1 and 2 go on:
//!      …     …  version        varint
//!      …     …  expires_at_ms  tag 2 only: varint
//!      …     …  segment, offset, size, operation, value_size   five varints
//!
//! a list of pages, for the buckets of a shard, each:
//!      …     …  base_count     varint, then so many places: segment, offset, size (varints)
//!      …     …  delta_count    varint, then so many places
//! ```
//!
//! A bucket's keys are its base, then its deltas, oldest first: a later entry of a key replaces an
//! earlier one. When the deltas outweigh the base, the base is written anew and says nothing of keys
//! that are gone: no older page is left in which they could be found. So a tombstone goes by proof.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::census::{self, Allowance, Changes, Cursor, Draft, Live, Stale};
use super::item::{self, Header, Home};
use super::{Store, Value};
use crate::bugs::{Bug, planted};
use crate::error::EngineError;
use crate::format::varint;
use crate::index::Tag;
use crate::whims::{Whim, whim};
use crate::{Location, batch};

/// A page is closed when it holds this much, in bytes.
const PAGE_SIZE: usize = 32 * 1024;

/// A slice looks at so many changes, though they fill no pages: of keys that came and went.
const SLICE_COUNT_MAX: usize = 16_384;

const TAG_GONE: u8 = 0;
const TAG_THERE: u8 = 1;
const TAG_EXPIRING: u8 = 2;

/// Puts a page into the log.
pub type Append<'a> = dyn FnMut(&[u8]) -> Result<Location, EngineError> + 'a;

/// What a page says of a key.
pub(super) struct Entry<'a> {
    pub(super) slot: u16,
    pub(super) key: &'a [u8],
    /// `None`: it is gone.
    pub(super) header: Option<Header>,
}

impl Store {
    /// From now on the store notes what changes, for `write_pages`; `shards` are the ranges of slots
    /// that checkpoints are taken of.
    pub fn track_changes(&mut self, shards: &[Range<u16>]) {
        self.census.track(shards);
    }

    /// How much has changed since pages were written: keys, about.
    pub fn change_count(&self) -> usize {
        self.census.change_count()
    }

    /// What the next checkpoint takes to say what has changed, and what it writes anew, in bytes, at most.
    pub fn change_bytes(&self) -> u64 {
        self.census.change_bytes()
    }

    /// What the index refers to, by segment; segments that are not in it are not needed.
    pub fn live(&self) -> &BTreeMap<u32, Live> {
        self.census.live()
    }

    /// The sum of `live`.
    pub fn live_total(&self) -> Live {
        self.census.total()
    }

    /// What the largest part of the index that is written in one piece takes, in bytes, at most: a few dozen
    /// hash slots, or one that has most of the keys.
    pub fn bucket_bytes_max(&self) -> u64 {
        self.census.bucket_bytes_max()
    }

    /// The buckets that are worth writing anew while room is short, as far as each takes at most `room` bytes.
    pub fn stale_pages(&self, room: u64) -> Stale {
        self.census.stale_pages(room)
    }

    /// Chooses what the next checkpoint writes anew although it has not changed. To be called before the
    /// first `write_pages` of each.
    pub fn choose_bases(&mut self, allowance: Allowance) {
        self.census.choose_bases(allowance);
    }

    /// Writes what has changed in the buckets of these slots, or all of a bucket that was chosen, as far as that
    /// may take `size_min` bytes or more. Returns the bytes of pages.
    ///
    /// # Errors
    /// Those of `append`; nothing has changed for the bucket whose page could not be written.
    pub fn write_pages(
        &mut self,
        slots: &Range<u16>,
        size_min: u64,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let mut bytes = 0;
        for number in self.census.buckets_of(slots) {
            let bucket = self.census.bucket(number);
            let is_base = bucket.chosen.is_some();
            if !bucket.is_due() || bucket.due_bytes() < size_min {
                continue;
            }
            let pages = self.write_bucket(number, is_base, append)?;
            bytes += census::weigh(&pages);
            if is_base {
                self.census.set_pages(number, pages, Vec::new());
                self.census.renewed(number);
            } else {
                self.census.add_deltas(number, &pages);
            }
        }
        Ok(bytes)
    }

    /// Writes some `page_count` pages of what is due in these slots and larger than that, a base or a delta: one hash tag
    /// may have millions of keys. Anything may change between two slices. Returns the bytes of pages; `None` if what is
    /// left is for `write_pages`.
    ///
    /// # Errors
    /// Those of `append`; the same slice is next.
    pub fn write_slice(
        &mut self,
        slots: &Range<u16>,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<Option<u64>, EngineError> {
        for number in self.census.buckets_of(slots) {
            let bucket = self.census.bucket(number);
            if bucket.due_bytes() <= (page_count * PAGE_SIZE) as u64 {
                continue;
            }
            // No delta before its base is whole: that takes the place of all older pages.
            if bucket.chosen.is_some() {
                return self.slice_base(number, page_count, append).map(Some);
            }
            if bucket.slice_count_min() < bucket.changes.len() {
                return self.slice_delta(number, page_count, append).map(Some);
            }
        }
        Ok(None)
    }

    /// What changes meanwhile is told behind the base.
    fn slice_base(
        &mut self,
        number: usize,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let draft = self.census.draft.as_ref().filter(|draft| draft.bucket == number);
        let (slice, next) =
            self.write_base(number, draft.map(|draft| draft.next), page_count, append)?;
        let bytes = census::weigh(&slice);
        let mut pages = self.census.take_draft(number).map_or(Vec::new(), |draft| draft.pages);
        pages.extend(slice);
        match next {
            Some(next) => {
                let bytes = census::weigh(&pages);
                self.census.draft = Some(Draft { bucket: number, bytes, pages, next });
            }
            None => {
                self.census.set_pages(number, pages, Vec::new());
                self.census.renewed(number);
            }
        }
        Ok(bytes)
    }

    /// Any part of the changes is a delta: an entry says what its key is now, and of two the later one counts.
    fn slice_delta(
        &mut self,
        number: usize,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<u64, EngineError> {
        let bucket = self.census.bucket(number);
        let (changes, count_min) = (&bucket.changes, bucket.slice_count_min());
        let takes_more = |writer: &Writer<'_, '_>, count: usize| {
            count < count_min || writer.pages.len() < page_count && count < SLICE_COUNT_MAX
        };
        let (mut writer, mut gone_count, mut hint_count) = (Writer::new(append), 0, 0);
        for (slot, key) in &changes.gone {
            if !takes_more(&writer, gone_count) {
                break;
            }
            self.tell_gone(&mut writer, *slot, key)?;
            gone_count += 1;
        }
        let mut told = BTreeSet::new();
        for &hint in changes.hints.iter().rev() {
            if !takes_more(&writer, gone_count + hint_count) {
                break;
            }
            if told.insert(hint) {
                self.tell_changed(&mut writer, hint)?;
            }
            hint_count += 1;
        }
        let pages = writer.finish()?;
        let bytes = self.settle(&told);
        self.census.sliced(number, gone_count, hint_count, bytes);
        self.census.add_deltas(number, &pages);
        Ok(census::weigh(&pages))
    }

    fn write_bucket(
        &mut self,
        number: usize,
        is_base: bool,
        append: &mut Append<'_>,
    ) -> Result<Vec<Location>, EngineError> {
        let mut changes = self.census.take_changes(number);
        changes.hints.sort_unstable();
        changes.hints.dedup();
        let written = if is_base {
            self.write_base(number, None, usize::MAX, append).map(|(pages, _)| pages)
        } else {
            self.write_delta(&changes, append)
        };
        match written {
            Ok(_) => _ = self.settle(&changes.hints),
            Err(_) => self.census.put_back(number, changes),
        }
        written
    }

    /// Pages have these keys as they are. Returns what those were counted with that had changed, in bytes.
    fn settle<'a>(&mut self, hints: impl IntoIterator<Item = &'a (u16, Tag)>) -> u64 {
        let mut bytes = 0;
        for &(slot, tag) in hints {
            for place in self.index.candidates(slot, tag) {
                if !self.arena.has(place) {
                    continue;
                }
                let header = self.header(place);
                if header.is_changed {
                    bytes += census::entry_size(header.key_size as usize);
                    item::clear_changed(self.arena.item_mut(place));
                }
            }
        }
        bytes
    }

    /// A bucket's keys from a place on, or from its beginning, until so many pages are full; and where the rest begins.
    fn write_base(
        &self,
        number: usize,
        first: Option<Cursor>,
        page_count: usize,
        append: &mut Append<'_>,
    ) -> Result<(Vec<Location>, Option<Cursor>), EngineError> {
        assert!(self.census.bucket(number).shelved == 0, "a base is made of names");
        let (slots, lowest) = (&self.census.bucket(number).slots, Tag::from_number(0));
        let (first_slot, first_tag) = first.unwrap_or((slots.start, lowest));
        let (mut writer, mut last) = (Writer::new(append), None);
        for slot in first_slot..slots.end {
            let from = if slot == first_slot { first_tag } else { lowest };
            for (tag, place) in self.index.words_from(slot, from) {
                // Keys with one tag have no order that lasts: they stay together.
                let is_next = last.replace((slot, tag)).is_some_and(|last| last != (slot, tag));
                if is_next && page_count <= writer.pages.len() {
                    return Ok((writer.finish()?, Some((slot, tag))));
                }
                writer.there(slot, self.key(place), &self.header(place))?;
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
        for (slot, key) in &changes.gone {
            self.tell_gone(&mut writer, *slot, key)?;
        }
        for &hint in &changes.hints {
            self.tell_changed(&mut writer, hint)?;
        }
        writer.finish()
    }

    /// Unless it is back: then it is marked as changed, and so it is not shelved.
    fn tell_gone(
        &self,
        writer: &mut Writer<'_, '_>,
        slot: u16,
        key: &[u8],
    ) -> Result<(), EngineError> {
        if self.peek_named(slot, key).is_none() && !planted(Bug::TombstoneForgotten) {
            writer.gone(slot, key)?;
        }
        Ok(())
    }

    fn tell_changed(
        &self,
        writer: &mut Writer<'_, '_>,
        (slot, tag): (u16, Tag),
    ) -> Result<(), EngineError> {
        for place in self.items(slot, tag) {
            let header = self.header(place);
            if header.is_changed {
                writer.there(slot, self.key(place), &header)?;
            }
        }
        Ok(())
    }

    /// The list of pages of these slots' buckets, for a checkpoint to keep.
    pub fn page_list(&self, slots: &Range<u16>) -> Vec<u8> {
        let mut target = Vec::new();
        for number in self.census.buckets_of(slots) {
            let bucket = self.census.bucket(number);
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

    /// Forgets the keys of these slots and takes over a list of pages: returns them all, in the order
    /// in which `restore_page` wants them. `None` if it is no such list.
    pub fn adopt_pages(&mut self, slots: &Range<u16>, mut list: &[u8]) -> Option<Vec<Location>> {
        self.clear_slots(slots.clone());
        let mut wanted = Vec::new();
        for number in self.census.buckets_of(slots) {
            let (base, deltas) = (locations(&mut list)?, locations(&mut list)?);
            wanted.extend(base.iter().chain(&deltas));
            self.census.set_pages(number, base, deltas);
        }
        list.is_empty().then_some(wanted)
    }

    /// Takes the keys of a page over. `None` if it is not a page.
    pub fn restore_page(&mut self, mut page: &[u8]) -> Option<()> {
        while !page.is_empty() {
            let Entry { slot, key, header } = entry(&mut page, self.slot_of)?;
            let hash = self.hash(key);
            if let Some(place) = self.find_surely(slot, Tag::of(hash), key) {
                self.drop_key(slot, Tag::of(hash), place);
            }
            if let Some(header) = header {
                self.insert(slot, hash, header, key, None);
            }
        }
        self.evict(); // Shards that woke earlier may have filled the budget with values.
        while self.tidy() {}
        Some(())
    }

    /// A page of these slots was moved. False if it is none of theirs.
    pub fn move_page(&mut self, slots: &Range<u16>, from: Location, to: Location) -> bool {
        self.census.move_page(slots, from, to)
    }

    /// The segment of each page of these slots that a checkpoint needs.
    pub fn page_segments(&self, slots: &Range<u16>) -> impl Iterator<Item = u32> {
        let buckets = self.census.buckets_of(slots).map(|number| self.census.bucket(number));
        let pages = buckets.flat_map(|bucket| bucket.base.iter().chain(&bucket.deltas));
        pages.map(|page| page.segment)
    }

    /// Whether this is a page of these slots that a checkpoint needs.
    pub fn has_page(&self, slots: &Range<u16>, page: Location) -> bool {
        self.census.has_page(slots, page)
    }

    /// The pages of a base that is not whole yet: they will be needed, and are not in `live`.
    pub fn drafted(&self) -> &[Location] {
        self.census.draft.as_ref().map_or(&[], |draft| &draft.pages)
    }

    /// Pages in this segment that are not `sound` are superfluous once what they say was written anew,
    /// which the next checkpoints do as far as they are allowed to. How many there are.
    pub fn replace_pages(&mut self, segment: u32, sound: impl Fn(Location) -> bool) -> usize {
        self.census.spoil(segment, sound)
    }

    /// Whether pages are left that a checkpoint is to write anew.
    pub fn has_spoiled_pages(&self) -> bool {
        self.census.has_spoiled()
    }

    /// A key's value was copied: if its place is still `from`, it is `to` now. False if not.
    pub fn move_home(
        &mut self,
        slot: u16,
        key: &[u8],
        from: (Location, u32),
        to: (Location, u32),
    ) -> bool {
        let hash = self.hash(key);
        let Some(place) = self.find(slot, Tag::of(hash), key) else { return false };
        let mut header = self.header(place);
        if (header.home.location, header.home.operation) != from {
            return false;
        }
        header.home = Home { location: to.0, operation: to.1 };
        header.is_changed = self.census.is_tracking();
        let value = match self.found(place).value {
            Value::Memory(bytes) => Some(bytes.to_vec()),
            Value::Log(..) => None,
        };
        self.replace(slot, hash, place, header, key, value.as_deref());
        self.evict();
        self.tidy();
        true
    }
}

/// Takes the first entry off a page. `None` if there is none.
pub(super) fn entry<'a>(page: &mut &'a [u8], slot_of: fn(&[u8]) -> u16) -> Option<Entry<'a>> {
    let tag = *page.split_off_first()?;
    let slot = u16::try_from(varint::read(page)?).ok()?;
    let key_size = usize::try_from(varint::read(page)?).ok()?;
    let key = page.split_off(..key_size)?;
    if batch::KEY_SIZE_MAX < key_size || slot != slot_of(key) {
        return None; // Nobody would ever find it.
    }
    match tag {
        TAG_GONE => return Some(Entry { slot, key, header: None }),
        TAG_THERE | TAG_EXPIRING => (),
        _ => return None,
    }
    let version = varint::read(page)?;
    let expires_at_ms = if tag == TAG_EXPIRING { varint::read(page)? } else { 0 };
    let mut field = || u32::try_from(varint::read(page)?).ok();
    let location = Location { segment: field()?, offset: field()?, size: field()? };
    let home = Home { location, operation: field()? };
    let header = Header::new(key, field()? as usize, version, expires_at_ms, home);
    Some(Entry { slot, key, header: Some(header) })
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

    fn there(&mut self, slot: u16, key: &[u8], header: &Header) -> Result<(), EngineError> {
        let expires = header.expires_at_ms != 0;
        self.start(if expires { TAG_EXPIRING } else { TAG_THERE }, slot, key);
        varint::write(header.version, &mut self.page);
        if expires {
            varint::write(header.expires_at_ms, &mut self.page);
        }
        let Location { segment, offset, size } = header.home.location;
        for field in [segment, offset, size, header.home.operation, header.value_size] {
            varint::write(u64::from(field), &mut self.page);
        }
        self.close_at(PAGE_SIZE)
    }

    fn gone(&mut self, slot: u16, key: &[u8]) -> Result<(), EngineError> {
        self.start(TAG_GONE, slot, key);
        self.close_at(PAGE_SIZE)
    }

    fn start(&mut self, tag: u8, slot: u16, key: &[u8]) {
        self.page.push(tag);
        varint::write(u64::from(slot), &mut self.page);
        varint::write(key.len() as u64, &mut self.page);
        self.page.extend_from_slice(key);
    }

    fn close_at(&mut self, size: usize) -> Result<(), EngineError> {
        let size = if whim(Whim::SmallPages) { size.min(256) } else { size };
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
