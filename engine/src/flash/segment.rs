//! One segment while it is filled, and what it says of itself for a restart.
//!
//! ```text
//! page   0        label    whose segment it is
//!        1 …      items    see `stream`
//!        …        footers  see `footers`
//!        the last label    as the first, and where the footers are: there once the segment is full
//! ```
//!
//! **Invariant.** No page is written twice in one life of a segment, but by a process that finds a segment
//! without its last label; that one writes footers of its own, under a key of its own.

use std::rc::Rc;

use super::footers::{Footer, Footers};
use super::known::{Mark, Span, Spot};
use super::page::{self, Address, FOOTERS, NONE, PAYLOAD_SIZE};
use super::position::Position;
use super::stream::{ITEM_OVERHEAD_MAX, Item, Stream};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::format::{array_at, put, u32_at};
use crate::keys::{DataKey, SALT_SIZE, Salt};

const MAGIC: [u8; 8] = *b"EKFLSEG2";
/// See `Label::is_earlier`. Those releases take nothing from a segment that has the other one.
const MAGIC_EARLIER: [u8; 8] = *b"EKFLSEGM";
/// So many full pages are worth a write that nobody waits for; fewer in small segments.
const WRITE_PAGES_USUAL: u32 = 32;
const WRITE_PARTS_MIN: u32 = 8;
/// One write has at most so many.
const WRITE_PAGES_MAX: usize = 256;

/// What the first and the last page say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Label {
    pub(super) generation: u32,
    /// Encrypted: the key of the pages before this one follows from it.
    pub(super) salt: Salt,
    /// In the last page: where the footers begin, and their size in bytes.
    pub(super) footers: (u32, u32),
    /// An earlier release wrote it: footers are words, in pages that look like those of a long item.
    pub(super) is_earlier: bool,
}

impl Label {
    fn new(generation: u32, footers: (u32, u32), author: &Author) -> Label {
        Label { generation, salt: author.salt, footers, is_earlier: false }
    }

    pub(super) fn write(&self, target: &mut [u8], ring: u64, page: u32) {
        let mut payload = [0; 48];
        put(&mut payload, 0, &MAGIC);
        put(&mut payload, 8, &self.generation.to_le_bytes());
        put(&mut payload, 12, &self.footers.0.to_le_bytes());
        put(&mut payload, 16, &self.footers.1.to_le_bytes());
        put(&mut payload, 24, &self.salt);
        page::seal(target, Address { ring, generation: 0, page }, NONE, &payload, None);
    }

    /// `None`: there is none of this ring.
    pub(super) fn read(bytes: &[u8], ring: u64, page: u32) -> Option<Label> {
        let mut payload = Vec::new();
        page::open(bytes, Address { ring, generation: 0, page }, None, &mut payload)?;
        let is_earlier = payload[..8] == MAGIC_EARLIER;
        let unit = if is_earlier { size_of::<u64>() as u32 } else { 1 };
        (is_earlier || payload[..8] == MAGIC).then(|| Label {
            is_earlier,
            generation: u32_at(&payload, 8),
            footers: (u32_at(&payload, 12), u32_at(&payload, 16).saturating_mul(unit)),
            salt: array_at::<SALT_SIZE>(&payload, 24),
        })
    }
}

/// Who fills segments.
#[derive(Clone)]
pub(super) struct Author {
    pub(super) ring: u64,
    pub(super) salt: Salt,
    pub(super) key: Option<Rc<DataKey>>,
    /// Pages of a segment.
    pub(super) page_count: u32,
}

/// A segment that is being filled, or was, and is not yet on the disk as a whole.
pub(super) struct Filling {
    pub(super) segment: u16,
    pub(super) generation: u32,
    /// What is not written yet, and before that what an item needs which goes on there.
    stream: Stream,
    /// How many pages of the stream are on the disk.
    written: usize,
    footers: Footers,
    /// Nothing more comes.
    ended: bool,
    /// The pages of the stream that are being written.
    flying: usize,
    /// With fewer it is not worth it.
    write_pages_min: usize,
    stage: Stage,
}

/// What is written next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The label, and the first items behind it.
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
            flying: 0,
            write_pages_min,
            stage: Stage::Beginning,
        }
    }

    /// Where the next item will be.
    pub(super) fn position(&self) -> Position {
        Position::new(self.generation, self.stream.next_page())
    }

    /// Behind the last page that has items.
    pub(super) fn end(&self) -> u32 {
        self.stream.first_page() + self.stream.page_count() as u32
    }

    /// What waits to be written, in pages.
    pub(super) fn waiting(&self) -> usize {
        self.stream.page_count() - self.written
    }

    /// Whether an item of this size still goes in, in bytes; footers and a label must follow.
    pub(super) fn has_room(&self, size: usize, page_count: u32) -> bool {
        let size = size + ITEM_OVERHEAD_MAX;
        let end = self.stream.next_page() as usize + self.stream.span(size);
        let footers = self.footers.page_count_with_one_more();
        !self.ended && end + footers < page_count as usize
    }

    pub(super) fn push(&mut self, mark: Mark, item: &Item<'_>) -> Spot {
        assert!(!self.ended, "nothing comes behind the end");
        let (page, pages) = self.stream.push(item);
        let span = Span::of(pages);
        self.footers.push(Footer { mark, page, span });
        Spot { segment: self.segment, page: page as u16, span, used: false }
    }

    /// Nothing more comes: what is there is written as it is.
    pub(super) fn finish(&mut self) {
        self.stream.end();
        self.ended = true;
    }

    /// Whether it is all on the disk.
    pub(super) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// The items that begin in a page, if that is not on the disk yet.
    pub(super) fn pending(&self, page: u32) -> Option<&Stream> {
        (self.stream.first_page() <= page).then_some(&self.stream)
    }

    /// Whether there are items worth a write.
    pub(super) fn is_due(&self) -> bool {
        let least = if self.ended { 1 } else { self.write_pages_min };
        least <= self.stream.full_count() - self.written
    }

    /// The next write. One at a time.
    pub(super) fn next(&mut self, author: &Author) -> Option<Operation> {
        let (page, buffer) = match self.stage {
            Stage::Beginning | Stage::Items if self.is_due() => self.items(author),
            // A segment without items needs no label: it is written anew.
            Stage::Beginning if self.ended => {
                self.stage = Stage::Done;
                return None;
            }
            Stage::Items if self.ended => {
                self.stage = Stage::Footers;
                (self.end(), footer_pages(&self.footers, self.address(self.end(), author), author))
            }
            Stage::Footers => {
                self.stage = Stage::LastLabel;
                let footers = (self.end(), self.footers.bytes().len() as u32);
                last_label(self.generation, footers, author)
            }
            _ => return None,
        };
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        Some(Operation::Write { area: Area::Segment(self.segment.into()), offset, buffer })
    }

    /// What `next` gave is written.
    pub(super) fn written(&mut self) {
        match self.stage {
            Stage::LastLabel => self.stage = Stage::Done,
            _ => {
                let written = self.written + std::mem::take(&mut self.flying);
                let closed = self.stream.closed_count(written);
                self.stream.drop_front(closed);
                self.written = written - closed;
            }
        }
    }

    fn address(&self, page: u32, author: &Author) -> Address {
        Address { ring: author.ring, generation: self.generation, page }
    }

    fn items(&mut self, author: &Author) -> (u32, Buffer) {
        self.flying = (self.stream.full_count() - self.written).min(WRITE_PAGES_MAX);
        let first_page = self.stream.first_page() + self.written as u32;
        let labels = usize::from(self.stage == Stage::Beginning);
        let mut buffer = Buffer::zeroed((labels + self.flying) * BLOCK_SIZE);
        if self.stage == Stage::Beginning {
            let label = Label::new(self.generation, (0, 0), author);
            label.write(&mut buffer[..BLOCK_SIZE], author.ring, 0);
        }
        self.stage = Stage::Items;
        let mut address = self.address(first_page, author);
        let pages = buffer.chunks_exact_mut(BLOCK_SIZE).skip(labels);
        for (page, (first, payload)) in pages.zip(self.stream.pages().skip(self.written)) {
            page::seal(page, address, first, payload, author.key.as_deref());
            address = address.behind(1);
        }
        (first_page - labels as u32, buffer)
    }
}

/// Footers in as many pages as they take, at least one.
pub(super) fn footer_pages(footers: &Footers, address: Address, author: &Author) -> Buffer {
    let mut payloads = footers.bytes().chunks(PAYLOAD_SIZE);
    let mut buffer = Buffer::zeroed(payloads.len().max(1) * BLOCK_SIZE);
    for (index, page) in buffer.chunks_exact_mut(BLOCK_SIZE).enumerate() {
        let payload = payloads.next().unwrap_or_default();
        page::seal(page, address.behind(index), FOOTERS, payload, author.key.as_deref());
    }
    buffer
}

/// The last page of a segment, and its number.
pub(super) fn last_label(generation: u32, footers: (u32, u32), author: &Author) -> (u32, Buffer) {
    let page = author.page_count - 1;
    let mut buffer = Buffer::zeroed(BLOCK_SIZE);
    Label::new(generation, footers, author).write(&mut buffer, author.ring, page);
    (page, buffer)
}
