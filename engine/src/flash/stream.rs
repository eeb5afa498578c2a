//! The encoding of items in a segment: consecutive items that may span pages.
//!
//! ```text
//! size   field
//!    …   key_size     varint, the size plus one; 0 ends the segment's items
//!    …   value_size   varint, twice the size, plus one if there is a deadline; bits 33–40 are
//!                     the value type
//! –, 8   deadline     Unix milliseconds
//!    …   key
//!    …   value
//! ```
//!
//! Each page records where its first item starts, so reading can start at any page.

use super::key_index::Span;
use super::page::{self, Address, FOOTERS, NONE, PAYLOAD_SIZE};
use crate::ValueType;
use crate::bugs::{Bug, planted};
use crate::disk::BLOCK_SIZE;
use crate::format::{u64_at, varint};
use crate::keys::DataKey;
use crate::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};

/// Maximum overhead of an item beyond its key and value, in bytes.
pub(super) const ITEM_OVERHEAD_MAX: usize = 3 + 6 + 8;
/// Maximum number of pages that an item spans.
pub(super) const ITEM_PAGES_MAX: usize =
    (KEY_SIZE_MAX + VALUE_SIZE_MAX + ITEM_OVERHEAD_MAX) / PAYLOAD_SIZE + 2;

/// Maximum number of pages that an item spans up to the end of its key.
pub(super) const KEY_PAGES_MAX: usize = (KEY_SIZE_MAX + ITEM_OVERHEAD_MAX) / PAYLOAD_SIZE + 2;

/// A key with its value and expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Item<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) value_type: ValueType,
    /// Expiry time in Unix milliseconds, or 0 for none.
    pub(super) expires_at_ms: u64,
}

impl Item<'_> {
    fn write(&self, target: &mut Vec<u8>) {
        let has_deadline = self.expires_at_ms != 0;
        varint::write(self.key.len() as u64 + 1, target);
        varint::write(
            self.value_type.join(self.value.len() as u32) << 1 | u64::from(has_deadline),
            target,
        );
        if has_deadline {
            target.extend_from_slice(&self.expires_at_ms.to_le_bytes());
        }
        target.extend_from_slice(self.key);
        target.extend_from_slice(self.value);
    }
}

/// The result of decoding at an offset.
enum Next<'a> {
    /// An item and the offset of the next one.
    Item(Item<'a>, usize),
    /// The end of the segment's items.
    End,
    /// The item continues beyond the available pages.
    Short,
}

/// The result of a search for an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search<'a> {
    Found(Item<'a>),
    /// No item that starts in the page matches.
    Absent,
    /// Required pages are missing or unreadable.
    Broken,
}

impl Search<'_> {
    /// Returns whether the search found this very item, compared by address.
    pub(super) fn is_at(&self, item: &Item<'_>) -> bool {
        matches!(self, Search::Found(found) if std::ptr::eq(found.key.as_ptr(), item.key.as_ptr()))
    }
}

/// The payloads of consecutive pages.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The number of the first page.
    page: u32,
    /// The offset of the first item in each page.
    firsts: Vec<u16>,
    bytes: Vec<u8>,
}

impl Stream {
    /// Creates an empty stream that starts at this page.
    pub(super) fn at(page: u32) -> Stream {
        Stream { page, ..Stream::default() }
    }

    /// Decodes `pages`, which start at `address`, up to the first page that is invalid or holds
    /// footers.
    pub(super) fn read(pages: &[u8], address: Address, key: Option<&DataKey>) -> Stream {
        let mut stream = Stream::at(address.page);
        for (index, page) in pages.chunks(BLOCK_SIZE).enumerate() {
            match page::open(page, address.plus(index), key, &mut stream.bytes) {
                Some(FOOTERS) if planted(Bug::FootersTakenForItems) => stream.firsts.push(NONE),
                Some(FOOTERS) | None => break,
                Some(first) => stream.firsts.push(first),
            }
        }
        stream.bytes.truncate(stream.firsts.len() * PAYLOAD_SIZE);
        stream
    }

    /// Returns the number of the first page.
    pub(super) fn first_page(&self) -> u32 {
        self.page
    }

    /// Returns the number of the page in which the next item starts.
    pub(super) fn next_page(&self) -> u32 {
        self.page + (self.bytes.len() / PAYLOAD_SIZE) as u32
    }

    /// Returns the number of pages, including a partly filled one.
    pub(super) fn page_count(&self) -> usize {
        self.firsts.len()
    }

    /// Returns the number of full pages.
    pub(super) fn full_count(&self) -> usize {
        self.bytes.len() / PAYLOAD_SIZE
    }

    /// Returns the number of pages that a next item of `size` bytes would span.
    pub(super) fn span(&self, size: usize) -> usize {
        (self.bytes.len() % PAYLOAD_SIZE + size).div_ceil(PAYLOAD_SIZE)
    }

    /// Adds an item. Returns its first page and the number of pages that it spans.
    pub(super) fn push(&mut self, item: &Item<'_>) -> (u32, usize) {
        let page = self.next_page();
        let start = self.bytes.len();
        item.write(&mut self.bytes);
        self.firsts.resize(self.bytes.len().div_ceil(PAYLOAD_SIZE), NONE);
        let first = &mut self.firsts[start / PAYLOAD_SIZE];
        if *first == NONE {
            *first = (start % PAYLOAD_SIZE) as u16;
        }
        (page, (self.bytes.len() - 1) / PAYLOAD_SIZE + 1 - start / PAYLOAD_SIZE)
    }

    /// Pads the last page with zeros.
    pub(super) fn end(&mut self) {
        self.bytes.resize(self.firsts.len() * PAYLOAD_SIZE, 0);
    }

    /// Returns each page's first-item offset and payload.
    pub(super) fn pages(&self) -> impl Iterator<Item = (u16, &[u8])> {
        self.firsts.iter().copied().zip(self.bytes.chunks(PAYLOAD_SIZE))
    }

    /// Returns how many of the first `count` pages can be dropped without truncating an item that
    /// continues after them.
    pub(super) fn closed_count(&self, count: usize) -> usize {
        match self.firsts.get(count) {
            None | Some(0) => count,
            Some(_) => self.firsts[..count].iter().rposition(|first| *first != NONE).unwrap_or(0),
        }
    }

    /// Drops all pages after the first `count`.
    #[cfg(test)]
    pub(super) fn truncate(&mut self, count: usize) {
        self.firsts.truncate(count);
        self.bytes.truncate(count * PAYLOAD_SIZE);
    }

    /// Drops the first `count` pages.
    pub(super) fn drop_front(&mut self, count: usize) {
        self.page += count as u32;
        self.firsts.drain(..count);
        self.bytes.drain(..count * PAYLOAD_SIZE);
    }

    /// Returns the last matching item that starts in `page`, because an older value may precede it.
    /// The item must have the indexed `span`, so that an older value is not returned when the end
    /// of the newer one is missing. Only the last item in a page can continue in the next.
    pub(super) fn find_last(
        &self,
        page: u32,
        span: Span,
        is_match: impl Fn(&Item<'_>) -> bool,
    ) -> Search<'_> {
        let index = page.wrapping_sub(self.page) as usize;
        let Some(&first) = self.firsts.get(index) else { return Search::Broken };
        let mut at = index * PAYLOAD_SIZE + usize::from(first);
        let end = (index + 1) * PAYLOAD_SIZE;
        let mut last = Search::Absent;
        while first != NONE && at < end {
            match self.next(at) {
                Next::Item(item, next) => {
                    if is_match(&item) {
                        let pages = (next - 1) / PAYLOAD_SIZE + 1 - index;
                        let is_complete = Span::of(pages) == span;
                        last = if is_complete { Search::Found(item) } else { Search::Broken };
                    }
                    at = next;
                }
                Next::Short if last == Search::Absent => return Search::Broken,
                Next::End | Next::Short => break,
            }
        }
        last
    }

    /// Like `find_last`, but needs only the pages up to the end of the key, and returns no value.
    pub(super) fn find_last_key(
        &self,
        page: u32,
        is_match: impl Fn(&Item<'_>) -> bool,
    ) -> Search<'_> {
        let index = page.wrapping_sub(self.page) as usize;
        let Some(&first) = self.firsts.get(index) else { return Search::Broken };
        let mut at = index * PAYLOAD_SIZE + usize::from(first);
        let end = (index + 1) * PAYLOAD_SIZE;
        let mut last = Search::Absent;
        while at < end
            && let Some(mut rest @ [1..=u8::MAX, ..]) = self.bytes.get(at..)
        {
            let Some((item, value_size)) = item_without_value(&mut rest) else {
                return if last == Search::Absent { Search::Broken } else { last };
            };
            if is_match(&item) {
                last = Search::Found(item);
            }
            at = self.bytes.len() - rest.len() + value_size;
        }
        last
    }

    /// Calls `take` with the first page, page count and content of every complete item. Returns the
    /// page at which to continue: that of an incomplete item, or the page after the last.
    pub(super) fn walk(&self, mut take: impl FnMut(u32, usize, &Item<'_>)) -> u32 {
        for (index, &first) in self.firsts.iter().enumerate().filter(|(_, first)| **first != NONE) {
            let page = self.page + index as u32;
            let mut at = index * PAYLOAD_SIZE + usize::from(first);
            let end = (index + 1) * PAYLOAD_SIZE;
            while at < end {
                match self.next(at) {
                    Next::Item(item, next) => {
                        take(page, (next - 1) / PAYLOAD_SIZE + 1 - index, &item);
                        at = next;
                    }
                    Next::End => break,
                    Next::Short => return page,
                }
            }
        }
        self.page + self.firsts.len() as u32
    }

    fn next(&self, at: usize) -> Next<'_> {
        let Some(mut rest) = self.bytes.get(at..) else { return Next::Short };
        match rest.first() {
            Some(0) | None => return Next::End,
            Some(_) => (),
        }
        let item = item(&mut rest);
        item.map_or(Next::Short, |item| Next::Item(item, self.bytes.len() - rest.len()))
    }
}

/// Decodes and removes the first item. Returns `None` if it is truncated.
fn item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    let (item, value_size) = item_without_value(rest)?;
    Some(Item { value: rest.split_off(..value_size)?, ..item })
}

/// Like `item`, up to the end of the key. Also returns the size of the value.
fn item_without_value<'a>(rest: &mut &'a [u8]) -> Option<(Item<'a>, usize)> {
    let key_size = usize::try_from(varint::read(rest)?).ok()?.checked_sub(1)?;
    let sizes = varint::read(rest)?;
    let (value_type, value_size) = ValueType::split(sizes >> 1);
    let expires_at_ms = if sizes & 1 == 0 { 0 } else { u64_at(rest.split_off(..8)?, 0) };
    let key = rest.split_off(..key_size)?;
    Some((Item { key, value: &[], value_type, expires_at_ms }, value_size as usize))
}
