//! The layout of a disk tier segment, and the writer that fills one.
//!
//! ```text
//! page   0     label    identifies the tier and the generation
//!        1 …   items    see `stream`
//!        …     footers  see `footers`
//!        last  label    like the first, plus the location of the footers; written last
//! ```
//!
//! **Invariant.** No page is written twice in one generation, except by a process that finds a
//! segment without its last label. That process writes new footers under its own key.

use std::rc::Rc;

use super::footers::{Footer, Footers};
use super::key_index::{Fingerprint, ItemLocation, Span};
use super::page::{self, Address, FOOTERS, NONE, PAYLOAD_SIZE};
use super::position::Position;
use super::stream::{ITEM_OVERHEAD_MAX, Item, Stream};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::format::{array_at, put, u32_at};
use crate::keys::{DataKey, SALT_SIZE, Salt};

const MAGIC: [u8; 8] = *b"EKFLSEG2";
/// The magic of the legacy format; see `Label::is_legacy`. Older releases ignore segments with the
/// current magic.
const MAGIC_LEGACY: [u8; 8] = *b"EKFLSEGM";
/// Number of full pages that justifies a background write. Small segments use fewer.
const WRITE_PAGES_USUAL: u32 = 32;
const WRITE_PARTS_MIN: u32 = 8;
/// Maximum number of pages per write.
const WRITE_PAGES_MAX: usize = 256;

/// The content of a segment's first and last page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) generation: u32,
    /// If encrypted, the salt from which the key of the pages is derived.
    pub(super) salt: Salt,
    /// In the last page: the first page of the footers and their size in bytes.
    pub(super) footers: (u32, u32),
    /// The segment has the legacy format: footers are 64-bit words, in pages that look like those
    /// of a long item.
    pub(super) is_legacy: bool,
}

impl Label {
    fn new(generation: u32, footers: (u32, u32), writer: &WriterInfo) -> Label {
        Label { generation, salt: writer.salt, footers, is_legacy: false }
    }

    pub(super) fn write(&self, target: &mut [u8], tier_id: u64, page: u32) {
        let mut payload = [0; 48];
        put(&mut payload, 0, &MAGIC);
        put(&mut payload, 8, &self.generation.to_le_bytes());
        put(&mut payload, 12, &self.footers.0.to_le_bytes());
        put(&mut payload, 16, &self.footers.1.to_le_bytes());
        put(&mut payload, 24, &self.salt);
        page::seal(target, Address { tier_id, generation: 0, page }, NONE, &payload, None);
    }

    /// Decodes a label. Returns `None` if the page holds no label of this tier.
    pub(super) fn read(bytes: &[u8], tier_id: u64, page: u32) -> Option<Label> {
        let mut payload = Vec::new();
        page::open(bytes, Address { tier_id, generation: 0, page }, None, &mut payload)?;
        let is_legacy = payload[..8] == MAGIC_LEGACY;
        let unit = if is_legacy { size_of::<u64>() as u32 } else { 1 };
        (is_legacy || payload[..8] == MAGIC).then(|| Label {
            is_legacy,
            generation: u32_at(&payload, 8),
            footers: (u32_at(&payload, 12), u32_at(&payload, 16).saturating_mul(unit)),
            salt: array_at::<SALT_SIZE>(&payload, 24),
        })
    }
}

/// The parameters with which this process writes segments.
#[derive(Clone)]
pub(super) struct WriterInfo {
    pub(super) tier_id: u64,
    pub(super) salt: Salt,
    pub(super) key: Option<Rc<DataKey>>,
    /// Number of pages per segment.
    pub(super) page_count: u32,
}

/// A segment that is not yet completely written.
pub(super) struct Filling {
    pub(super) segment: u16,
    pub(super) generation: u32,
    /// The unwritten pages, preceded by any written pages of an item that continues in them.
    stream: Stream,
    /// Number of pages in `stream` that are written.
    written: usize,
    footers: Footers,
    /// The segment accepts no more items.
    ended: bool,
    /// Number of pages in `stream` that are being written.
    in_flight: usize,
    /// Minimum number of full pages for a write.
    write_pages_min: usize,
    stage: Stage,
}

/// The progress of writing a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The first label and the first items are next.
    Beginning,
    Items,
    Footers,
    LastLabel,
    Done,
}

impl Filling {
    pub(super) fn new(segment: u16, generation: u32, page_count: u32) -> Filling {
        let write_pages_min = (page_count / WRITE_PARTS_MIN).clamp(1, WRITE_PAGES_USUAL) as usize;
        Filling {
            segment,
            generation,
            stream: Stream::at(1),
            written: 0,
            footers: Footers::default(),
            ended: false,
            in_flight: 0,
            write_pages_min,
            stage: Stage::Beginning,
        }
    }

    /// Returns the position of the next item.
    pub(super) fn position(&self) -> Position {
        Position::new(self.generation, self.stream.next_page())
    }

    /// Returns the page after the last item.
    pub(super) fn end(&self) -> u32 {
        self.stream.first_page() + self.stream.page_count() as u32
    }

    /// Returns the number of unwritten pages.
    pub(super) fn waiting(&self) -> usize {
        self.stream.page_count() - self.written
    }

    /// Returns whether an item of `size` bytes fits, leaving space for the footers and the last
    /// label.
    pub(super) fn has_space(&self, size: usize, page_count: u32) -> bool {
        let size = size + ITEM_OVERHEAD_MAX;
        let end = self.stream.next_page() as usize + self.stream.span(size);
        let footers = self.footers.page_count_with_one_more();
        !self.ended && end + footers < page_count as usize
    }

    pub(super) fn push(&mut self, fingerprint: Fingerprint, item: &Item<'_>) -> ItemLocation {
        assert!(!self.ended, "the segment is still open");
        let (page, pages) = self.stream.push(item);
        let span = Span::of(pages);
        self.footers.push(Footer { fingerprint, page, span });
        ItemLocation { segment: self.segment, page: page as u16, span, used: false }
    }

    /// Closes the segment, so that its remaining items are written.
    pub(super) fn finish(&mut self) {
        self.stream.end();
        self.ended = true;
    }

    /// Returns whether the segment is completely written.
    pub(super) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Returns the buffered stream if it still holds `page`.
    pub(super) fn pending(&self, page: u32) -> Option<&Stream> {
        (self.stream.first_page() <= page).then_some(&self.stream)
    }

    /// Returns whether enough pages are full for a write.
    pub(super) fn is_due(&self) -> bool {
        let least = if self.ended { 1 } else { self.write_pages_min };
        least <= self.stream.full_count() - self.written
    }

    /// Returns the next write. Only one may be in flight.
    pub(super) fn next(&mut self, writer: &WriterInfo) -> Option<Operation> {
        let (page, buffer) = match self.stage {
            Stage::Beginning | Stage::Items if self.is_due() => self.items(writer),
            // An empty segment needs no label; it is simply reused.
            Stage::Beginning if self.ended => {
                self.stage = Stage::Done;
                return None;
            }
            Stage::Items if self.ended => {
                self.stage = Stage::Footers;
                (self.end(), footer_pages(&self.footers, self.address(self.end(), writer), writer))
            }
            Stage::Footers => {
                self.stage = Stage::LastLabel;
                let footers = (self.end(), self.footers.bytes().len() as u32);
                last_label(self.generation, footers, writer)
            }
            _ => return None,
        };
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        Some(Operation::Write { area: Area::Segment(self.segment.into()), offset, buffer })
    }

    /// Records the completion of the write returned by `next`.
    pub(super) fn written(&mut self) {
        match self.stage {
            Stage::LastLabel => self.stage = Stage::Done,
            _ => {
                let written = self.written + std::mem::take(&mut self.in_flight);
                let closed = self.stream.closed_count(written);
                self.stream.drop_front(closed);
                self.written = written - closed;
            }
        }
    }

    fn address(&self, page: u32, writer: &WriterInfo) -> Address {
        Address { tier_id: writer.tier_id, generation: self.generation, page }
    }

    fn items(&mut self, writer: &WriterInfo) -> (u32, Buffer) {
        self.in_flight = (self.stream.full_count() - self.written).min(WRITE_PAGES_MAX);
        let first_page = self.stream.first_page() + self.written as u32;
        let labels = usize::from(self.stage == Stage::Beginning);
        let mut buffer = Buffer::zeroed((labels + self.in_flight) * BLOCK_SIZE);
        if self.stage == Stage::Beginning {
            let label = Label::new(self.generation, (0, 0), writer);
            label.write(&mut buffer[..BLOCK_SIZE], writer.tier_id, 0);
        }
        self.stage = Stage::Items;
        let mut address = self.address(first_page, writer);
        let pages = buffer.as_chunks_mut::<BLOCK_SIZE>().0.iter_mut().skip(labels);
        for (page, (first, payload)) in pages.zip(self.stream.pages().skip(self.written)) {
            page::seal(page, address, first, payload, writer.key.as_deref());
            address = address.plus(1);
        }
        (first_page - labels as u32, buffer)
    }
}

/// Encodes the footers into one or more pages.
pub(super) fn footer_pages(footers: &Footers, address: Address, writer: &WriterInfo) -> Buffer {
    let mut payloads = footers.bytes().chunks(PAYLOAD_SIZE);
    let mut buffer = Buffer::zeroed(payloads.len().max(1) * BLOCK_SIZE);
    for (index, page) in buffer.as_chunks_mut::<BLOCK_SIZE>().0.iter_mut().enumerate() {
        let payload = payloads.next().unwrap_or_default();
        page::seal(page, address.plus(index), FOOTERS, payload, writer.key.as_deref());
    }
    buffer
}

/// Returns the page number and content of a segment's last label.
pub(super) fn last_label(
    generation: u32,
    footers: (u32, u32),
    writer: &WriterInfo,
) -> (u32, Buffer) {
    let page = writer.page_count - 1;
    let mut buffer = Buffer::zeroed(BLOCK_SIZE);
    Label::new(generation, footers, writer).write(&mut buffer, writer.tier_id, page);
    (page, buffer)
}
