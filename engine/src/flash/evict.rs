//! The oldest segment goes as a whole, so that it can be filled again; what was read since it was written
//! goes round once more, as far as that costs little.
//!
//! It is read from front to back. Then the notes say that nothing in it counts any more, and only when
//! that is on record its keys leave the index: until then, whoever changes one of them must have it noted.

use super::known::{Mark, Spot};
use super::page::{Address, PAYLOAD_SIZE};
use super::position::Position;
use super::stream::{ITEM_PAGES_MAX, Stream};
use super::work::Purpose;
use super::{Flash, State, Status};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Operation};

/// What is read at a time, in pages.
const PIECE_PAGES: u32 = 64;
/// Of a segment, between one part in so many and one in so many may go round again: it is written once more.
const AGAIN_PARTS: (u64, u64) = (160, 24);
/// The lower bound is not below so many bytes, unless the upper one is.
const AGAIN_SIZE_MIN: u64 = 4 * PAYLOAD_SIZE as u64;
/// Within that, as much as keeps what is written below so many bytes for a thousand that were admitted.
const WRITTEN_PER_MILLE: u64 = 1_095;

/// The keys of a segment leave the index in so many steps: it may have a million, and others have work meanwhile.
const STEP_COUNT: usize = 64;
/// Where all of the index has to be looked through, so many words are one step: a millisecond or so.
const SWEPT_COUNT_MAX: usize = 1 << 19;

/// A segment on its way out.
pub(super) struct Eviction {
    segment: u16,
    generation: u32,
    /// Behind its last page with items.
    end: u32,
    /// What is read next: first page and how many.
    next: (u32, u32),
    is_reading: bool,
    /// What lies there and stays there.
    marks: Vec<Mark>,
    /// How many bytes may still go round again.
    again: usize,
    /// The notes say that nothing in it counts: so many keys leave the index at a time. 0: it has not come to that.
    step: usize,
    /// Up to this part the index has been looked through for them.
    swept: u16,
}

/// How many of a segment's bytes may go round again. Small items leave less: more is written beside them.
fn again(size: u64, status: &Status) -> usize {
    let allowed = status.admitted_bytes / 1_000 * WRITTEN_PER_MILLE;
    let left = allowed.saturating_sub(status.written_bytes);
    let least = (size / AGAIN_PARTS.0).max(AGAIN_SIZE_MIN);
    left.max(least).min(size / AGAIN_PARTS.1) as usize
}

impl Flash {
    /// The oldest segment that is whole.
    pub(super) fn begin_eviction(&mut self) {
        let is_filling = |segment: u16| self.filling.iter().any(|other| other.segment == segment);
        let used = self.slots.iter().filter(|(_, slot)| slot.generation != 0);
        let whole = used.filter(|(segment, _)| !is_filling(**segment));
        let Some((&segment, slot)) = whole.min_by_key(|(_, slot)| slot.generation) else { return };
        let (generation, end) = (slot.generation, slot.end);
        self.eviction = Some(Eviction {
            segment,
            generation,
            end,
            next: (1, PIECE_PAGES),
            is_reading: false,
            marks: Vec::new(),
            again: again(u64::from(end) * PAYLOAD_SIZE as u64, &self.status),
            step: 0,
            swept: 0,
        });
    }

    pub(super) fn start_eviction(&mut self) {
        let Some(eviction) = &mut self.eviction else { return };
        if 0 < eviction.step {
            return self.end_eviction();
        }
        if eviction.is_reading {
            return;
        }
        let (segment, (page, count)) = (eviction.segment, eviction.next);
        if page < eviction.end && 0 < self.slots[&segment].keys {
            eviction.is_reading = true;
            let count = count.min(eviction.end - page);
            let operation = Operation::Read {
                area: Area::Segment(segment.into()),
                offset: u64::from(page) * BLOCK_SIZE as u64,
                buffer: Buffer::zeroed(count as usize * BLOCK_SIZE),
            };
            return self.submit(operation, Purpose::Walk);
        }
        let floor = Position::end_of(eviction.generation);
        self.notes.raise_floor(floor);
        if self.state == State::Unclaimed || floor <= self.notes.floor() {
            self.end_eviction();
        }
    }

    pub(super) fn end_walk(&mut self, completion: &Completion) {
        let Some(mut eviction) = self.eviction.take() else { return };
        eviction.is_reading = false;
        let (page, count) = eviction.next;
        let (ring, generation) = (self.author.ring, eviction.generation);
        let key = self.slots[&eviction.segment].key.clone();
        let address = Address { ring, generation, page };
        let stream = match (&completion.result, &completion.buffer) {
            (Ok(()), Some(pages)) => Stream::read(pages, address, key.as_deref()),
            _ => Stream::at(page),
        };
        let goes_on = stream.walk(|page, _, item| {
            let mark = self.mark(item.key);
            let spot = self.known.get(mark);
            let here = spot
                .filter(|spot| spot.segment == eviction.segment && u32::from(spot.page) == page);
            let Some(spot) = here else { return };
            let size = item.key.len() + item.value.len();
            // An older value of the key may lie before it, in the same page.
            let mask = self.options.hash_mask;
            let meant = || stream.meant(page, spot.span, |other| Mark::of(other.key, mask) == mark);
            let goes_again =
                spot.used && size <= eviction.again && self.takes() && meant().is_at(item);
            if goes_again && self.rate.take(size) && self.append(mark, item) {
                eviction.again -= size;
                self.status.reinserted += 1;
            } else {
                eviction.marks.push(mark);
            }
        });
        eviction.next = match goes_on == page {
            false => (goes_on, PIECE_PAGES),
            // An item that is larger than a piece, or a page that cannot be read.
            true if count < ITEM_PAGES_MAX as u32 => (page, ITEM_PAGES_MAX as u32),
            true => (page + 1, PIECE_PAGES),
        };
        self.eviction = Some(eviction);
    }

    /// Whether keys of a segment that is gone are left in the index: `poll` wants to be called again.
    pub(super) fn has_more_to_forget(&self) -> bool {
        self.eviction.as_ref().is_some_and(|eviction| 0 < eviction.step)
    }

    /// Nothing in it counts any more, and the notes say so.
    fn end_eviction(&mut self) {
        let mut eviction = self.eviction.take().expect("it has come to its end");
        let segment = eviction.segment;
        if !planted(Bug::EvictedStaysKnown) {
            if eviction.step == 0 {
                eviction.step = eviction.marks.len().div_ceil(STEP_COUNT).max(1);
            }
            let left = eviction.marks.len().saturating_sub(eviction.step);
            for mark in eviction.marks.drain(left..) {
                if self.known.get(mark).is_some_and(|spot| spot.segment == segment) {
                    self.unlink(mark);
                }
            }
            if 0 < left {
                self.eviction = Some(eviction);
                return;
            }
            if 0 < self.slots[&segment].keys {
                // Of damaged pages nobody knows what was in them.
                let is_here = |spot: Spot| spot.segment == segment;
                if let Some(swept) = self.known.sweep_from(eviction.swept, SWEPT_COUNT_MAX, is_here)
                {
                    self.eviction = Some(Eviction { swept, ..eviction });
                    return;
                }
            }
        }
        let slot = self.slots.get_mut(&segment).expect("its files are there");
        (slot.generation, slot.keys) = (0, 0);
        self.status.evicted_segments += 1;
        self.free.push_back(segment);
        self.moves = true;
    }
}
