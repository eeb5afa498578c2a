//! Segment eviction: frees the oldest segment for reuse, and reinserts a limited amount of items
//! that were read.
//!
//! The segment is scanned from start to end, and then the tombstone floor is raised past it. Its
//! keys leave the index only once that floor is written, because until then a change to one of them
//! still needs a tombstone.

use super::key_index::{Fingerprint, ItemLocation};
use super::page::{Address, PAYLOAD_SIZE};
use super::position::Position;
use super::stream::{ITEM_PAGES_MAX, Stream};
use super::work::Purpose;
use super::{Flash, State, Status};
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Operation};

/// Number of pages per read.
const PIECE_PAGES: u32 = 64;
/// Lower and upper bound on the reinserted part of a segment, each as one part in this many.
const REINSERT_PARTS: (u64, u64) = (160, 24);
/// Minimum of the lower bound, in bytes. The upper bound takes precedence.
const REINSERT_SIZE_MIN: u64 = 4 * PAYLOAD_SIZE as u64;
/// Within those bounds, reinsertion keeps the bytes written per 1,000 admitted bytes below this.
const WRITTEN_PER_MILLE: u64 = 1_095;

/// Number of steps in which a segment's keys leave the index. There may be a million keys, and
/// other tasks must run in between.
const STEP_COUNT: usize = 64;
/// Number of words per step when the whole index must be swept, which takes about a millisecond.
const SWEPT_COUNT_MAX: usize = 1 << 19;

/// The state of a segment's eviction.
pub(super) struct Eviction {
    segment: u16,
    generation: u32,
    /// The page after the segment's last item.
    end: u32,
    /// The first page and page count of the next read.
    next: (u32, u32),
    is_reading: bool,
    /// Fingerprints of the items that are not reinserted.
    fingerprints: Vec<Fingerprint>,
    /// Remaining reinsertion budget, in bytes.
    reinsert_bytes: usize,
    /// Number of keys removed from the index per step, or 0 until the floor is written.
    step: usize,
    /// The next part of the index to sweep for the segment's keys.
    swept: u16,
}

/// Returns the reinsertion budget for a segment of `size` bytes. It is lower for small items, which
/// have more write overhead.
fn reinsertion_budget(size: u64, status: &Status) -> usize {
    let allowed = status.admitted_bytes / 1_000 * WRITTEN_PER_MILLE;
    let left = allowed.saturating_sub(status.written_bytes);
    let least = (size / REINSERT_PARTS.0).max(REINSERT_SIZE_MIN);
    left.max(least).min(size / REINSERT_PARTS.1) as usize
}

impl Flash {
    /// Starts evicting the oldest completely written segment.
    pub(super) fn begin_eviction(&mut self) {
        let is_filling = |segment: u16| self.filling.iter().any(|other| other.segment == segment);
        let used = self.segment_states.iter().filter(|(_, state)| state.generation != 0);
        let closed = used.filter(|(segment, _)| !is_filling(**segment));
        let Some((&segment, state)) = closed.min_by_key(|(_, state)| state.generation) else {
            return;
        };
        let generation = state.generation;
        let end = state.end;
        self.eviction = Some(Eviction {
            segment,
            generation,
            end,
            next: (1, PIECE_PAGES),
            is_reading: false,
            fingerprints: Vec::new(),
            reinsert_bytes: reinsertion_budget(u64::from(end) * PAYLOAD_SIZE as u64, &self.status),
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
        let segment = eviction.segment;
        let (page, count) = eviction.next;
        if page < eviction.end && 0 < self.segment_states[&segment].keys {
            eviction.is_reading = true;
            let count = count.min(eviction.end - page);
            let operation = Operation::Read {
                area: Area::Segment(segment.into()),
                offset: u64::from(page) * BLOCK_SIZE as u64,
                buffer: Buffer::zeroed(count as usize * BLOCK_SIZE),
            };
            return self.submit(operation, Purpose::EvictionRead);
        }
        let floor = Position::end_of(eviction.generation);
        self.tombstones.raise_floor(floor);
        if self.state == State::NotYetValid || floor <= self.tombstones.floor() {
            self.end_eviction();
        }
    }

    pub(super) fn end_eviction_read(&mut self, completion: &Completion) {
        let Some(mut eviction) = self.eviction.take() else { return };
        eviction.is_reading = false;

        let (page, count) = eviction.next;
        let tier_id = self.writer.tier_id;
        let generation = eviction.generation;
        let key = self.segment_states[&eviction.segment].key.clone();
        let address = Address { tier_id, generation, page };
        let stream = match (&completion.result, &completion.buffer) {
            (Ok(()), Some(pages)) => Stream::read(pages, address, key.as_deref()),
            _ => Stream::at(page),
        };

        let next_page = stream.walk(|page, _, item| {
            let fingerprint = self.fingerprint(item.key);
            let location = self.key_index.get(fingerprint);
            let here = location.filter(|location| {
                location.segment == eviction.segment && u32::from(location.page) == page
            });
            let Some(location) = here else { return };

            let size = item.key.len() + item.value.len();
            // An older value of the key may precede it in the same page.
            let mask = self.options.hash_mask;
            let find_last = || {
                stream.find_last(page, location.span, |other| {
                    Fingerprint::of(other.key, mask) == fingerprint
                })
            };
            let should_reinsert = location.used
                && size <= eviction.reinsert_bytes
                && self.admits()
                && find_last().is_at(item);
            if should_reinsert && self.rate.take(size) && self.append(fingerprint, item) {
                eviction.reinsert_bytes -= size;
                self.status.reinserted += 1;
            } else {
                eviction.fingerprints.push(fingerprint);
            }
        });

        eviction.next = match next_page == page {
            false => (next_page, PIECE_PAGES),
            // The item is larger than one read, or the page is unreadable.
            true if count < ITEM_PAGES_MAX as u32 => (page, ITEM_PAGES_MAX as u32),
            true => (page + 1, PIECE_PAGES),
        };
        self.eviction = Some(eviction);
    }

    /// Returns whether keys of an evicted segment remain in the index, so that `poll` must be
    /// called again.
    pub(super) fn has_keys_to_remove(&self) -> bool {
        self.eviction.as_ref().is_some_and(|eviction| 0 < eviction.step)
    }

    /// Removes one batch of the segment's keys from the index, and frees the segment after the last
    /// batch. The floor already covers the segment.
    fn end_eviction(&mut self) {
        let mut eviction = self.eviction.take().expect("an eviction is in progress");
        let segment = eviction.segment;

        if !planted(Bug::EvictedStaysIndexed) {
            if eviction.step == 0 {
                eviction.step = eviction.fingerprints.len().div_ceil(STEP_COUNT).max(1);
            }
            let left = eviction.fingerprints.len().saturating_sub(eviction.step);
            for fingerprint in eviction.fingerprints.drain(left..) {
                if self
                    .key_index
                    .get(fingerprint)
                    .is_some_and(|location| location.segment == segment)
                {
                    self.unlink(fingerprint);
                }
            }
            if 0 < left {
                self.eviction = Some(eviction);
                return;
            }

            if 0 < self.segment_states[&segment].keys {
                // The keys in corrupt pages are unknown, so sweep the index for them.
                let is_here = |location: ItemLocation| location.segment == segment;
                if let Some(swept) =
                    self.key_index.sweep_from(eviction.swept, SWEPT_COUNT_MAX, is_here)
                {
                    self.eviction = Some(Eviction { swept, ..eviction });
                    return;
                }
                self.forget_swept_keys();
            }
        }

        let state = self.segment_states.get_mut(&segment).expect("the segment exists");
        (state.generation, state.keys) = (0, 0);
        self.status.evicted_segments += 1;
        self.free.push_back(segment);
        self.made_progress = true;
    }
}
