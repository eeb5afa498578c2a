//! Items one behind the other, over as many pages as it takes.
//!
//! ```text
//! size   field
//!    …   key_size     varint, one more than it is; 0: nothing follows in this segment
//!    …   value_size   varint, doubled, and one more if there is a deadline
//! –, 8   deadline     Unix milliseconds
//!    …   key
//!    …   value
//! ```
//!
//! A page says where its first item begins, so reading can start at any page.

use super::known::Span;
use super::page::{self, Address, FOOTERS, NONE, PAYLOAD_SIZE};
use crate::bugs::{Bug, planted};
use crate::disk::BLOCK_SIZE;
use crate::format::{u64_at, varint};
use crate::keys::DataKey;
use crate::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};

/// What an item adds to key and value at most, in bytes.
pub(super) const ITEM_OVERHEAD_MAX: usize = 4 + 5 + 8;
/// No item lies in more pages than this.
pub(super) const ITEM_PAGES_MAX: usize =
    (KEY_SIZE_MAX + VALUE_SIZE_MAX + ITEM_OVERHEAD_MAX) / PAYLOAD_SIZE + 2;

/// One key and what it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Item<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// Unix milliseconds, 0 for never.
    pub(super) expires_at_ms: u64,
}

impl Item<'_> {
    fn write(&self, target: &mut Vec<u8>) {
        let has_deadline = self.expires_at_ms != 0;
        varint::write(self.key.len() as u64 + 1, target);
        varint::write((self.value.len() as u64) << 1 | u64::from(has_deadline), target);
        if has_deadline {
            target.extend_from_slice(&self.expires_at_ms.to_le_bytes());
        }
        target.extend_from_slice(self.key);
        target.extend_from_slice(self.value);
    }
}

/// What there is at some place.
enum Next<'a> {
    /// An item, and where the next one begins.
    Item(Item<'a>, usize),
    /// The segment has no more.
    End,
    /// Its end is not here.
    Short,
}

/// What a search for an item came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Search<'a> {
    Found(Item<'a>),
    /// All that begins in the page was looked at.
    Absent,
    /// Some of it is missing or cannot be read.
    Broken,
}

impl Search<'_> {
    /// Whether it is this very item, and not one that looks the same.
    pub(super) fn is_at(&self, item: &Item<'_>) -> bool {
        matches!(self, Search::Found(found) if std::ptr::eq(found.key.as_ptr(), item.key.as_ptr()))
    }
}

/// The payloads of some pages in a row.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The number of the first.
    page: u32,
    /// Where the first item of each page begins.
    firsts: Vec<u16>,
    bytes: Vec<u8>,
}

impl Stream {
    /// Nothing yet; the first item will lie at the beginning of this page.
    pub(super) fn at(page: u32) -> Stream {
        Stream { page, ..Stream::default() }
    }

    /// What `pages` hold, the first of which lies at `address`; up to the first that does not hold, or holds
    /// footers.
    pub(super) fn read(pages: &[u8], address: Address, key: Option<&DataKey>) -> Stream {
        let mut stream = Stream::at(address.page);
        for (index, page) in pages.chunks(BLOCK_SIZE).enumerate() {
            match page::open(page, address.behind(index), key, &mut stream.bytes) {
                Some(FOOTERS) if planted(Bug::FootersTakenForItems) => stream.firsts.push(NONE),
                Some(FOOTERS) | None => break,
                Some(first) => stream.firsts.push(first),
            }
        }
        stream.bytes.truncate(stream.firsts.len() * PAYLOAD_SIZE);
        stream
    }

    /// The number of the first page.
    pub(super) fn first_page(&self) -> u32 {
        self.page
    }

    /// The number of the page in which the next item begins.
    pub(super) fn next_page(&self) -> u32 {
        self.page + (self.bytes.len() / PAYLOAD_SIZE) as u32
    }

    /// How many pages have been begun.
    pub(super) fn page_count(&self) -> usize {
        self.firsts.len()
    }

    /// How many of them are full.
    pub(super) fn full_count(&self) -> usize {
        self.bytes.len() / PAYLOAD_SIZE
    }

    /// In how many pages an item of this size would lie, in bytes.
    pub(super) fn span(&self, size: usize) -> usize {
        (self.bytes.len() % PAYLOAD_SIZE + size).div_ceil(PAYLOAD_SIZE)
    }

    /// Adds an item. Returns the page in which it begins, and in how many it lies.
    pub(super) fn push(&mut self, item: &Item<'_>) -> (u32, usize) {
        let (page, start) = (self.next_page(), self.bytes.len());
        item.write(&mut self.bytes);
        self.firsts.resize(self.bytes.len().div_ceil(PAYLOAD_SIZE), NONE);
        let first = &mut self.firsts[start / PAYLOAD_SIZE];
        if *first == NONE {
            *first = (start % PAYLOAD_SIZE) as u16;
        }
        (page, (self.bytes.len() - 1) / PAYLOAD_SIZE + 1 - start / PAYLOAD_SIZE)
    }

    /// Nothing more comes: the last page is as full as it will be.
    pub(super) fn end(&mut self) {
        self.bytes.resize(self.firsts.len() * PAYLOAD_SIZE, 0);
    }

    /// The pages, each with where its first item begins.
    pub(super) fn pages(&self) -> impl Iterator<Item = (u16, &[u8])> {
        self.firsts.iter().copied().zip(self.bytes.chunks(PAYLOAD_SIZE))
    }

    /// Of the first `count` pages, those without which all other items are whole: the last one may go on
    /// behind them.
    pub(super) fn closed_count(&self, count: usize) -> usize {
        match self.firsts.get(count) {
            None | Some(0) => count,
            Some(_) => self.firsts[..count].iter().rposition(|first| *first != NONE).unwrap_or(0),
        }
    }

    /// The pages behind the first `count` are lost.
    #[cfg(test)]
    pub(super) fn cut(&mut self, count: usize) {
        self.firsts.truncate(count);
        self.bytes.truncate(count * PAYLOAD_SIZE);
    }

    /// The first pages are not needed any more.
    pub(super) fn drop_front(&mut self, count: usize) {
        self.page += count as u32;
        self.firsts.drain(..count);
        self.bytes.drain(..count * PAYLOAD_SIZE);
    }

    /// What is meant in this page: the last such item, since an older one may lie before it. It must have the
    /// span that the index says: if its end is missing, the older one is not taken for it. (Of the items that
    /// begin in a page, only the last goes on in the next one.)
    pub(super) fn meant(
        &self,
        page: u32,
        span: Span,
        is_meant: impl Fn(&Item<'_>) -> bool,
    ) -> Search<'_> {
        let index = page.wrapping_sub(self.page) as usize;
        let Some(&first) = self.firsts.get(index) else { return Search::Broken };
        let (mut at, end) = (index * PAYLOAD_SIZE + usize::from(first), (index + 1) * PAYLOAD_SIZE);
        let mut last = Search::Absent;
        while first != NONE && at < end {
            match self.next(at) {
                Next::Item(item, next) => {
                    if is_meant(&item) {
                        let pages = (next - 1) / PAYLOAD_SIZE + 1 - index;
                        let is_whole = Span::of(pages) == span;
                        last = if is_whole { Search::Found(item) } else { Search::Broken };
                    }
                    at = next;
                }
                Next::Short if last == Search::Absent => return Search::Broken,
                Next::End | Next::Short => break,
            }
        }
        last
    }

    /// Hands out every whole item with its page and its pages. Returns the page where it goes on: that
    /// of an item whose end is not here, or the one behind the last.
    pub(super) fn walk(&self, mut take: impl FnMut(u32, usize, &Item<'_>)) -> u32 {
        for (index, &first) in self.firsts.iter().enumerate().filter(|(_, first)| **first != NONE) {
            let page = self.page + index as u32;
            let (mut at, end) =
                (index * PAYLOAD_SIZE + usize::from(first), (index + 1) * PAYLOAD_SIZE);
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

/// Takes one item off the front; `None` if its end is missing.
fn item<'a>(rest: &mut &'a [u8]) -> Option<Item<'a>> {
    let key_size = usize::try_from(varint::read(rest)?).ok()? - 1;
    let sizes = varint::read(rest)?;
    let value_size = usize::try_from(sizes >> 1).ok()?;
    let mut take = |size: usize| {
        let (taken, left) = rest.split_at_checked(size)?;
        *rest = left;
        Some(taken)
    };
    let expires_at_ms = if sizes & 1 == 0 { 0 } else { u64_at(take(8)?, 0) };
    Some(Item { key: take(key_size)?, value: take(value_size)?, expires_at_ms })
}
