//! Rebuilds the index of the disk tier at startup from footers and tombstones, without reading
//! values.
//!
//! **Invariant.** After loading, each segment on disk describes exactly the items that the index
//! took from it: a segment without footers gets new ones, and an unreadable one is blanked.
//! Otherwise the next process could find a value that this process did not know and so never
//! invalidated.

use std::future::poll_fn;
use std::ops::Range;
use std::task::Poll;

use super::footers::{self, Footer, Footers};
use super::key_index::{Fingerprint, ItemLocation, Span};
use super::open::{PAGES, TOMBSTONES};
use super::page::{self, Address, PAYLOAD_SIZE};
use super::position::Position;
use super::segment::{Label, footer_pages, last_label};
use super::stream::{ITEM_PAGES_MAX, Stream};
use super::tombstones::{self, TombstoneBlock};
use super::{Flash, SegmentState};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::keys::DirectoryKey;

/// Number of pages per read. It is small, because the node serves requests during loading.
const PIECE_PAGES: usize = 16;

/// Number of keys indexed between yields. A segment may hold a million.
const LINKED_COUNT_MAX: usize = 4_096;

/// Tombstones may be missing, so nothing in the tier can be trusted.
pub(super) struct Damaged;

/// A segment found at startup.
struct Candidate {
    segment: u16,
    /// Its current generation according to its label or tombstone file, or 0 for none.
    generation: u32,
    label: Option<Label>,
}

/// Yields once to other tasks.
async fn yield_now() {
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
        let segments: Vec<u16> = self.segment_states.keys().copied().collect();
        for &segment in &segments {
            let label = self.label(segment).await;
            let file_generation = self.tombstone_generation(segment, directory).await?;
            if label.as_ref().is_some_and(|label| file_generation < label.generation) {
                return Err(Damaged); // A segment's tombstone file is always written first.
            }
            latest = latest.max((file_generation, segment));
            let generation = file_generation.max(label.map_or(0, |label| label.generation));
            candidates.push(Candidate { segment, generation, label });
        }

        // Every tombstone block stores the floor at the time, so the newest file has the highest.
        let mut floor = Position::default();
        if latest.0 != 0 {
            self.for_each_tombstone_block(latest.1, directory, |_, decoded| {
                floor = floor.max(decoded.floor)
            })
            .await?;
        }
        self.tombstones.begin_from(floor);

        candidates.sort_by_key(|candidate| candidate.generation);
        self.newest = candidates.last().map_or(0, |newest| newest.generation);
        let is_empty = |candidate: &Candidate| {
            candidate.generation == 0 || Position::end_of(candidate.generation) <= floor
        };
        let is_full = segments.len() as u64 == self.options.segment_count_max();
        let mut must_free_one = is_full && !candidates.iter().any(is_empty);

        for candidate in candidates {
            if is_empty(&candidate) || std::mem::take(&mut must_free_one) {
                self.blank(candidate.segment).await?;
                self.free.push_back(candidate.segment);
            } else {
                self.load_segment(&candidate, floor, directory).await?;
            }
        }

        for segment in segments {
            self.for_each_tombstone_block(segment, directory, |flash, decoded| {
                flash.apply_tombstones(&decoded)
            })
            .await?;
        }
        Ok(())
    }

    /// Reads a segment's first label.
    async fn label(&mut self, segment: u16) -> Option<Label> {
        let page = self.disk_io.read(Area::Segment(segment.into()), 0, BLOCK_SIZE).await;
        Label::read(&page, self.writer.tier_id, 0)
    }

    /// Zeroes a segment's first label, so that no later process loads the segment.
    async fn blank(&mut self, segment: u16) -> Result<(), Damaged> {
        self.write(segment, 0, Buffer::zeroed(BLOCK_SIZE)).await
    }

    async fn write(&mut self, segment: u16, page: u32, buffer: Buffer) -> Result<(), Damaged> {
        let area = Area::Segment(segment.into());
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        let written = self.disk_io.run(Operation::Write { area, offset, buffer }).await;
        written.result.map_err(|_| Damaged)
    }

    /// Returns the generation of a segment's tombstone file, or 0 if the segment was never started.
    async fn tombstone_generation(
        &mut self,
        segment: u16,
        directory: Option<&DirectoryKey>,
    ) -> Result<u32, Damaged> {
        let block = self.disk_io.read(Area::Notes(segment.into()), 0, BLOCK_SIZE).await;
        let decoded = self.read_tombstones(&block, (segment, 0), directory)?;
        Ok(decoded.generation)
    }

    fn read_tombstones(
        &self,
        block: &[u8],
        block_id: (u16, u32),
        directory: Option<&DirectoryKey>,
    ) -> Result<TombstoneBlock, Damaged> {
        let key = |salt: &_| directory.map(|directory| directory.data_key(TOMBSTONES, salt));
        tombstones::read(block, self.writer.tier_id, block_id, key).ok_or(Damaged)
    }

    /// Calls `take` for each block of a segment's tombstone file, in order.
    async fn for_each_tombstone_block(
        &mut self,
        segment: u16,
        directory: Option<&DirectoryKey>,
        mut take: impl FnMut(&mut Flash, TombstoneBlock),
    ) -> Result<(), Damaged> {
        let count = self.options.tombstone_file_size() as usize / BLOCK_SIZE;
        let mut first = None;
        for start in (0..count).step_by(PIECE_PAGES) {
            let size = PIECE_PAGES.min(count - start) * BLOCK_SIZE;
            let offset = (start * BLOCK_SIZE) as u64;
            let blocks = self.disk_io.read(Area::Notes(segment.into()), offset, size).await;
            for (index, block) in (start as u32..).zip(blocks.chunks(BLOCK_SIZE)) {
                let decoded = self.read_tombstones(block, (segment, index), directory)?;
                if decoded.generation != *first.get_or_insert(decoded.generation) {
                    return Err(Damaged); // The block is from an earlier generation.
                }
                let next_page = decoded.is_full;
                take(self, decoded);
                if !next_page {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn apply_tombstones(&mut self, decoded: &TombstoneBlock) {
        for &(fingerprint, upto) in &decoded.invalidated {
            let location = self.key_index.get(fingerprint);
            if location.is_some_and(|location| self.position_of(location) <= upto) {
                self.unlink(fingerprint);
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
        self.segment_states
            .insert(segment, SegmentState { generation, key, ..SegmentState::default() });

        let Some(Label { is_legacy, .. }) = label else {
            return self.blank(segment).await; // Only its tombstones are needed.
        };

        let (end, footers) = match self.footers(segment, generation, directory).await {
            Some(found) => found,
            // The legacy format does not show where the items end.
            None if is_legacy => return self.blank(segment).await,
            None => self.rebuild_footers(segment, generation).await?,
        };
        let footers: &mut dyn Iterator<Item = Footer> = match is_legacy {
            true => &mut footers::read_legacy(&footers),
            false => &mut footers::read(&footers),
        };

        for (index, Footer { fingerprint, page, span }) in footers.enumerate() {
            if index.is_multiple_of(LINKED_COUNT_MAX) {
                yield_now().await;
            }
            if page < end && floor < Position::new(generation, page) {
                self.link(
                    fingerprint,
                    ItemLocation { segment, page: page as u16, span, used: false },
                );
            }
        }

        self.segment_states.get_mut(&segment).expect("inserted above").end = end;
        Ok(())
    }

    /// Returns the page after a segment's last item, and its footers. Returns `None` if the footers
    /// are missing or unreadable.
    async fn footers(
        &mut self,
        segment: u16,
        generation: u32,
        directory: Option<&DirectoryKey>,
    ) -> Option<(u32, Vec<u8>)> {
        let tier_id = self.writer.tier_id;
        let page = self.writer.page_count - 1;
        let area = Area::Segment(segment.into());
        let offset = u64::from(page) * BLOCK_SIZE as u64;
        let last = self.disk_io.read(area, offset, BLOCK_SIZE).await;
        let label =
            Label::read(&last, tier_id, page).filter(|last| last.generation == generation)?;
        let end = label.footers.0;
        let footers_size = label.footers.1 as usize;
        let key = directory.map(|directory| directory.data_key(PAGES, &label.salt));
        let pages = footers_size.div_ceil(PAYLOAD_SIZE).max(1);
        if page < end.saturating_add(pages as u32) {
            return None; // The checksum matches, but no release writes such a label.
        }
        let mut footers = Vec::with_capacity(pages * PAYLOAD_SIZE);
        for start in (0..pages).step_by(PIECE_PAGES) {
            let size = PIECE_PAGES.min(pages - start) * BLOCK_SIZE;
            let address = Address { tier_id, generation, page: end }.plus(start);
            let offset = u64::from(address.page) * BLOCK_SIZE as u64;
            let piece = self.disk_io.read(area, offset, size).await;
            for (index, page) in piece.chunks(BLOCK_SIZE).enumerate() {
                page::open(page, address.plus(index), key.as_ref(), &mut footers)?;
            }
        }
        footers.truncate(footers_size);
        Some((end, footers))
    }

    /// Rebuilds and writes the footers of a segment from its items, up to the first missing page.
    async fn rebuild_footers(
        &mut self,
        segment: u16,
        generation: u32,
    ) -> Result<(u32, Vec<u8>), Damaged> {
        let tier_id = self.writer.tier_id;
        let key = self.segment_states[&segment].key.clone();
        let mask = self.options.hash_mask;
        let page_count = self.writer.page_count;

        let mut found: Vec<Footer> = Vec::new();
        let mut next: Range<u32> = 1..page_count.min(1 + PIECE_PAGES as u32);
        let mut end = 1;
        while !next.is_empty() {
            let address = Address { tier_id, generation, page: next.start };
            let offset = u64::from(next.start) * BLOCK_SIZE as u64;
            let size = next.len() * BLOCK_SIZE;
            let pages = self.disk_io.read(Area::Segment(segment.into()), offset, size).await;
            let stream = Stream::read(&pages, address, key.as_deref());

            // A page with an incomplete item is read a second time. If that read fails, keep the
            // items from the first: the page stays before the footers, where the next process could
            // find them.
            if 0 < stream.page_count() {
                found.truncate(found.partition_point(|footer| footer.page < next.start));
            }
            let next_page = stream.walk(|page, pages, item| {
                found.push(Footer {
                    fingerprint: Fingerprint::of(item.key, mask),
                    page,
                    span: Span::of(pages),
                });
                end = end.max(page + pages as u32);
            });

            let pages = match next_page == next.start {
                false => PIECE_PAGES,
                true if next.len() < ITEM_PAGES_MAX && next.end < page_count => ITEM_PAGES_MAX,
                true => break,
            };
            next = next_page..page_count.min(next_page + pages as u32);
        }

        let mut footers = Footers::default();
        for batch in found.chunks(LINKED_COUNT_MAX) {
            batch.iter().for_each(|footer| footers.push(*footer));
            yield_now().await;
        }

        let writer = self.writer.clone();
        let address = Address { tier_id, generation, page: end };
        self.write(segment, end, footer_pages(&footers, address, &writer)).await?;
        let (page, label) = last_label(generation, (end, footers.bytes().len() as u32), &writer);
        self.write(segment, page, label).await?;
        Ok((end, footers.bytes().to_vec()))
    }
}
