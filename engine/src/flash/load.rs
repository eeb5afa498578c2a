//! What an earlier process has left becomes the index again: footers and notes are read, not values.
//!
//! **Invariant.** The disk says of each segment exactly what the index took from it: a segment that has no
//! footers gets some, and of one that cannot be read nothing is left. Otherwise the next process could
//! find a value that this one did not know of, and did not have noted when it died.

use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;

use super::footers::{self, Footer, Footers};
use super::known::{Mark, Span, Spot};
use super::notes::{self, Noted};
use super::open::{NOTES, PAGES};
use super::page::{self, Address, PAYLOAD_SIZE};
use super::position::Position;
use super::segment::{Label, footer_pages, last_label};
use super::stream::{ITEM_PAGES_MAX, Stream};
use super::{Flash, Slot};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::keys::DirectoryKey;

/// What is read at a time, in pages: little, since the node does other things meanwhile.
const PIECE_PAGES: usize = 16;

/// So many keys become known at a time: a segment may have a million.
const LINKED_COUNT_MAX: usize = 4_096;

/// Deaths may be missing: nothing in the ring can be trusted.
pub(super) struct Damaged;

/// A segment as it was found.
struct Candidate {
    segment: u16,
    /// Its present life, as its label or its notes tell it; 0: none.
    generation: u32,
    label: Option<Label>,
}

/// Pending once: whoever runs this has other tasks.
async fn let_others_run() {
    let mut is_first = true;
    poll_fn(|context| {
        if std::mem::take(&mut is_first) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(())
    })
    .await;
}

impl Flash {
    pub(super) async fn load(&mut self, directory: Option<&DirectoryKey>) -> Result<(), Damaged> {
        let mut candidates = Vec::new();
        let mut latest = (0, 0);
        let segments: Vec<u16> = self.slots.keys().copied().collect();
        for &segment in &segments {
            let label = self.label(segment).await;
            let noted = self.noted_generation(segment, directory).await?;
            if label.as_ref().is_some_and(|label| noted < label.generation) {
                return Err(Damaged); // Its notes were written before it was.
            }
            latest = latest.max((noted, segment));
            let generation = noted.max(label.map_or(0, |label| label.generation));
            candidates.push(Candidate { segment, generation, label });
        }
        // Every block of notes says what was dead when it was written; the last one knows best.
        let mut floor = Position::default();
        if latest.0 != 0 {
            self.notes_of(latest.1, directory, |_, noted| floor = floor.max(noted.floor)).await?;
        }
        self.notes.begin_from(floor);
        candidates.sort_by_key(|candidate| candidate.generation);
        self.newest = candidates.last().map_or(0, |newest| newest.generation);
        let is_over = |candidate: &Candidate| {
            candidate.generation == 0 || Position::end_of(candidate.generation) <= floor
        };
        let is_full = segments.len() as u64 == self.options.segment_count_max();
        let mut must_give = is_full && !candidates.iter().any(is_over);
        for candidate in candidates {
            if is_over(&candidate) || std::mem::take(&mut must_give) {
                self.blank(candidate.segment).await?;
                self.free.push_back(candidate.segment);
            } else {
                self.load_segment(&candidate, floor, directory).await?;
            }
        }
        for segment in segments {
            self.notes_of(segment, directory, |flash, noted| flash.bury(&noted)).await?;
        }
        Ok(())
    }

    /// What a segment's first page says.
    async fn label(&mut self, segment: u16) -> Option<Label> {
        let page = self.conversation.read(Area::Segment(segment.into()), 0, BLOCK_SIZE).await;
        Label::read(&page, self.author.ring, 0)
    }

    /// No later process takes anything from this segment.
    async fn blank(&mut self, segment: u16) -> Result<(), Damaged> {
        self.write(segment, 0, Buffer::zeroed(BLOCK_SIZE)).await
    }

    async fn write(&mut self, segment: u16, page: u32, buffer: Buffer) -> Result<(), Damaged> {
        let area = Area::Segment(segment.into());
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        let written = self.conversation.ask(Operation::Write { area, offset, buffer }).await;
        written.result.map_err(|_| Damaged)
    }

    /// In which life of its segment the notes beside it were begun; 0: it has not had one.
    async fn noted_generation(
        &mut self,
        segment: u16,
        directory: Option<&DirectoryKey>,
    ) -> Result<u32, Damaged> {
        let block = self.conversation.read(Area::Notes(segment.into()), 0, BLOCK_SIZE).await;
        let noted = self.read_notes(&block, (segment, 0), directory)?;
        Ok(noted.generation)
    }

    fn read_notes(
        &self,
        block: &[u8],
        place: (u16, u32),
        directory: Option<&DirectoryKey>,
    ) -> Result<Noted, Damaged> {
        let key = |salt: &_| directory.map(|directory| directory.data_key(NOTES, salt));
        notes::read(block, self.author.ring, place, key).ok_or(Damaged)
    }

    /// Hands out the notes beside a segment, in order.
    async fn notes_of(
        &mut self,
        segment: u16,
        directory: Option<&DirectoryKey>,
        mut take: impl FnMut(&mut Flash, Noted),
    ) -> Result<(), Damaged> {
        let count = self.options.notes_size() as usize / BLOCK_SIZE;
        let mut first = None;
        for start in (0..count).step_by(PIECE_PAGES) {
            let size = PIECE_PAGES.min(count - start) * BLOCK_SIZE;
            let offset = (start * BLOCK_SIZE) as u64;
            let blocks = self.conversation.read(Area::Notes(segment.into()), offset, size).await;
            for (index, block) in (start as u32..).zip(blocks.chunks(BLOCK_SIZE)) {
                let noted = self.read_notes(block, (segment, index), directory)?;
                if noted.generation != *first.get_or_insert(noted.generation) {
                    return Err(Damaged); // Of an earlier life of the segment.
                }
                let goes_on = noted.is_full;
                take(self, noted);
                if !goes_on {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn bury(&mut self, noted: &Noted) {
        for &(mark, upto) in &noted.deaths {
            let spot = self.known.get(mark);
            if spot.is_some_and(|spot| self.position_of(spot) <= upto) {
                self.unlink(mark);
            }
        }
    }

    async fn load_segment(
        &mut self,
        candidate: &Candidate,
        floor: Position,
        directory: Option<&DirectoryKey>,
    ) -> Result<(), Damaged> {
        let Candidate { segment, generation, label } = *candidate;
        let label = label.filter(|label| label.generation == generation);
        let key = directory.zip(label);
        let key = key.map(|(directory, label)| directory.data_key(PAGES, &label.salt).into());
        self.slots.insert(segment, Slot { generation, key, ..Slot::default() });
        let Some(Label { is_earlier, .. }) = label else {
            return self.blank(segment).await; // Only its notes are needed.
        };
        let (end, footers) = match self.footers(segment, generation, directory).await {
            Some(found) => found,
            None if is_earlier => return self.blank(segment).await, // Nobody can tell where its items end.
            None => self.survey(segment, generation).await?,
        };
        let footers: &mut dyn Iterator<Item = Footer> = match is_earlier {
            true => &mut footers::read_earlier(&footers),
            false => &mut footers::read(&footers),
        };
        for (index, Footer { mark, page, span }) in footers.enumerate() {
            if index.is_multiple_of(LINKED_COUNT_MAX) {
                let_others_run().await;
            }
            if page < end && floor < Position::new(generation, page) {
                self.link(mark, Spot { segment, page: page as u16, span, used: false });
            }
        }
        self.slots.get_mut(&segment).expect("inserted just now").end = end;
        Ok(())
    }

    /// The end of a segment's items, and its footers; `None` if there are none, or some cannot be read.
    async fn footers(
        &mut self,
        segment: u16,
        generation: u32,
        directory: Option<&DirectoryKey>,
    ) -> Option<(u32, Vec<u8>)> {
        let (ring, page) = (self.author.ring, self.author.page_count - 1);
        let area = Area::Segment(segment.into());
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        let last = self.conversation.read(area, offset, BLOCK_SIZE).await;
        let label = Label::read(&last, ring, page).filter(|last| last.generation == generation)?;
        let (end, footers_size) = (label.footers.0, label.footers.1 as usize);
        let key = directory.map(|directory| directory.data_key(PAGES, &label.salt));
        let pages = footers_size.div_ceil(PAYLOAD_SIZE).max(1);
        if page < end.saturating_add(pages as u32) {
            return None; // A right checksum over what nobody writes.
        }
        let mut footers = Vec::with_capacity(pages * PAYLOAD_SIZE);
        for start in (0..pages).step_by(PIECE_PAGES) {
            let size = PIECE_PAGES.min(pages - start) * BLOCK_SIZE;
            let address = Address { ring, generation, page: end }.behind(start);
            let offset = u64::from(address.page) * BLOCK_SIZE as u64;
            let piece = self.conversation.read(area, offset, size).await;
            for (index, page) in piece.chunks(BLOCK_SIZE).enumerate() {
                page::open(page, address.behind(index), key.as_ref(), &mut footers)?;
            }
        }
        footers.truncate(footers_size);
        Some((end, footers))
    }

    /// Makes footers from what a segment has, up to where it breaks off, and writes them.
    async fn survey(&mut self, segment: u16, generation: u32) -> Result<(u32, Vec<u8>), Damaged> {
        let (ring, key) = (self.author.ring, self.slots[&segment].key.clone());
        let (mask, page_count) = (self.options.hash_mask, self.author.page_count);
        let mut found: Vec<Footer> = Vec::new();
        let mut next: Range<u32> = 1..page_count.min(1 + PIECE_PAGES as u32);
        let mut end = 1;
        while !next.is_empty() {
            let address = Address { ring, generation, page: next.start };
            let (offset, size) =
                (u64::from(next.start) * BLOCK_SIZE as u64, next.len() * BLOCK_SIZE);
            let pages = self.conversation.read(Area::Segment(segment.into()), offset, size).await;
            let stream = Stream::read(&pages, address, key.as_deref());
            // A page that had an item without its end is looked at once more. If it cannot be read this time, what it
            // had counts: it stays before the footers, where the next process might find it.
            if 0 < stream.page_count() {
                found.truncate(found.partition_point(|footer| footer.page < next.start));
            }
            let goes_on = stream.walk(|page, pages, item| {
                found.push(Footer { mark: Mark::of(item.key, mask), page, span: Span::of(pages) });
                end = end.max(page + pages as u32);
            });
            let pages = match goes_on == next.start {
                false => PIECE_PAGES,
                true if next.len() < ITEM_PAGES_MAX && next.end < page_count => ITEM_PAGES_MAX,
                true => break,
            };
            next = goes_on..page_count.min(goes_on + pages as u32);
        }
        let mut footers = Footers::default();
        for some in found.chunks(LINKED_COUNT_MAX) {
            some.iter().for_each(|footer| footers.push(*footer));
            let_others_run().await;
        }
        let author = self.author.clone();
        let address = Address { ring, generation, page: end };
        self.write(segment, end, footer_pages(&footers, address, &author)).await?;
        let (page, label) = last_label(generation, (end, footers.bytes().len() as u32), &author);
        self.write(segment, page, label).await?;
        Ok((end, footers.bytes().to_vec()))
    }
}
