//! A few kilobytes of a collection's cells in their encoded form, with a summary of them.
//!
//! ```text
//! item     v size, name, v size, cell      The name starts with the number of its kind.
//! summary  8 digest, v size, v highest position, 1 flags, and for each kind: v length, v latest time
//! page     summary, items in the order of their names
//! heading  v size, start, summary          What the index of a root has of a page
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::cell::Cell;
use super::codec::{put_number, put_sized, take_number, take_sized};
use super::typed::{Kind, stable_hash};

/// Only a page with a single cell has more bytes of items.
pub const PAGE_SIZE_MAX: usize = 8 * 1024;

const HAS_INCREMENTS: u8 = 1;
const HAS_UNUSED_RESETS: u8 = 2;

/// An immutable part of a collection. It is never empty.
#[derive(Debug, Clone)]
pub struct Page {
    pub(super) summary: Summary,
    /// The names of earlier pages are less than this, and those of this page are not.
    pub(super) start: Bytes,
    /// Empty until the page has been read.
    items: Bytes,
}

/// A name and its encoded cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Item<'a> {
    pub(super) name: &'a [u8],
    pub(super) cell: &'a [u8],
}

/// What is known of some cells without reading them. It does not depend on their division into pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Summary {
    pub(super) digest: u64,
    /// The size of the items, in bytes.
    pub(super) size: u64,
    pub(super) position_max: u64,
    flags: u8,
    /// The number of elements of each kind, and when the latest was written.
    pub(super) lengths: [u64; Kind::COLLECTIONS.len()],
    pub(super) latest_ms: [u64; Kind::COLLECTIONS.len()],
}

impl Page {
    /// Returns a number that identifies the page's contents.
    pub fn id(&self) -> u64 {
        self.summary.digest
    }

    /// Encodes the page for storage.
    pub fn encode(&self) -> Vec<u8> {
        let mut target = Vec::with_capacity(size_of::<Summary>() + self.items.len());
        self.summary.encode(&mut target);
        target.extend_from_slice(self.encoded_items());
        target
    }

    /// Reverses `encode`. The items are not checked, so `source` must come from storage with checksums.
    pub fn decode(mut source: Bytes) -> Option<Page> {
        let summary = Summary::decode(&mut source)?;
        let is_whole = summary.size == source.len() as u64 && !source.is_empty();
        let start = source.slice_ref(Item::take(&mut &source[..])?.name);
        is_whole.then_some(Page { summary, start, items: source })
    }

    /// Returns the page as it is before it has been read.
    pub(super) fn heading(&self) -> Page {
        Page { items: Bytes::new(), ..self.clone() }
    }

    pub(super) fn encode_heading(&self, target: &mut Vec<u8>) {
        put_sized(&self.start, target);
        self.summary.encode(target);
    }

    pub(super) fn decode_heading(source: &mut Bytes) -> Option<Page> {
        let start = take_sized(source)?;
        Some(Page { summary: Summary::decode(source)?, start, items: Bytes::new() })
    }

    pub(super) fn is_read(&self) -> bool {
        !self.items.is_empty()
    }

    /// Takes the items of the page that was read for this heading.
    pub(super) fn fill(&mut self, read: &Page) {
        assert_eq!(self.id(), read.id());
        self.items = read.items.clone();
    }

    /// Divides encoded items into pages of similar sizes. Returns `None` if they are malformed.
    pub(super) fn split(items: &Bytes) -> Option<Vec<Page>> {
        let wanted_size = items.len().div_ceil(items.len().div_ceil(PAGE_SIZE_MAX).max(1));
        let mut pages = Vec::new();
        let mut summary = Summary::default();
        let mut previous = None;
        let mut start = 0;
        let mut rest = &items[..];
        let mut start_name = Bytes::new();
        while !rest.is_empty() {
            let offset = items.len() - rest.len();
            let item = Item::take(&mut rest).filter(|item| previous < Some(item.name))?;
            let previous_name = previous.replace(item.name).unwrap_or_default();
            let end = items.len() - rest.len();
            if start != offset && (wanted_size <= offset - start || PAGE_SIZE_MAX < end - start) {
                pages.push(Page { summary, start: start_name, items: items.slice(start..offset) });
                start_name = items.slice_ref(shortest_after(previous_name, item.name));
                (start, summary) = (offset, Summary::default());
            }
            let cell = Cell::decode(items.slice_ref(item.cell)).filter(|cell| !cell.is_empty())?;
            summary.add(&Summary::of(Kind::of_name(item.name)?, &cell, &items[offset..end]));
        }
        if !items.is_empty() {
            pages.push(Page { summary, start: start_name, items: items.slice(start..) });
        }
        Some(pages)
    }

    pub(super) fn encoded_items(&self) -> &Bytes {
        assert!(self.is_read(), "a page is read before its items are used");
        &self.items
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Item<'_>> {
        let mut rest = &self.encoded_items()[..];
        std::iter::from_fn(move || Item::take(&mut rest))
    }

    /// Decodes the cell of one of this page's items.
    pub(super) fn cell_of(&self, item: Item<'_>) -> Cell {
        Cell::decode(self.items.slice_ref(item.cell)).expect("a page was checked when it was built")
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = (Bytes, Cell)> {
        self.items().map(|item| (self.items.slice_ref(item.name), self.cell_of(item)))
    }
}

/// Returns the shortest prefix of `name` that is greater than `previous`.
fn shortest_after<'a>(previous: &[u8], name: &'a [u8]) -> &'a [u8] {
    let shared_size = previous.iter().zip(name).take_while(|(one, other)| one == other).count();
    &name[..=shared_size]
}

impl<'a> Item<'a> {
    pub(super) fn put(self, target: &mut Vec<u8>) {
        put_sized(self.name, target);
        put_sized(self.cell, target);
    }

    pub(super) fn take(source: &mut &'a [u8]) -> Option<Item<'a>> {
        let mut take_part = || {
            let size = usize::try_from(take_number(source)?).ok()?;
            source.split_off(..size)
        };
        Some(Item { name: take_part()?, cell: take_part()? })
    }
}

impl Summary {
    fn of(kind: Kind, cell: &Cell, item: &[u8]) -> Summary {
        let digest = stable_hash(item.iter().copied());
        let mut summary = Summary { digest, size: item.len() as u64, ..Summary::default() };
        summary.flags |= if cell.has_increments() { HAS_INCREMENTS } else { 0 };
        summary.flags |= if cell.has_unused_resets() { HAS_UNUSED_RESETS } else { 0 };
        for entry in cell.live() {
            summary.position_max = summary.position_max.max(entry.position);
            summary.lengths[kind as usize] = 1;
            summary.latest_ms[kind as usize] = entry.time_ms;
        }
        summary
    }

    pub(super) fn add(&mut self, other: &Summary) {
        self.digest ^= other.digest;
        self.size = self.size.saturating_add(other.size);
        self.position_max = self.position_max.max(other.position_max);
        self.flags |= other.flags;
        for index in 0..Kind::COLLECTIONS.len() {
            self.lengths[index] = self.lengths[index].saturating_add(other.lengths[index]);
            self.latest_ms[index] = self.latest_ms[index].max(other.latest_ms[index]);
        }
    }

    pub(super) fn has_increments(&self) -> bool {
        self.flags & HAS_INCREMENTS != 0
    }

    pub(super) fn has_unused_resets(&self) -> bool {
        self.flags & HAS_UNUSED_RESETS != 0
    }

    pub(super) fn encode(&self, target: &mut Vec<u8>) {
        target.put_u64_le(self.digest);
        put_number(self.size, target);
        put_number(self.position_max, target);
        target.push(self.flags);
        for (length, latest_ms) in self.lengths.into_iter().zip(self.latest_ms) {
            put_number(length, target);
            put_number(latest_ms, target);
        }
    }

    pub(super) fn decode(source: &mut Bytes) -> Option<Summary> {
        let mut summary = Summary {
            digest: source.try_get_u64_le().ok()?,
            size: take_number(source)?,
            position_max: take_number(source)?,
            flags: source.try_get_u8().ok()?,
            ..Summary::default()
        };
        for index in 0..Kind::COLLECTIONS.len() {
            summary.lengths[index] = take_number(source)?;
            summary.latest_ms[index] = take_number(source)?;
        }
        Some(summary)
    }
}
