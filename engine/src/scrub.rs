//! Scrubbing: verifies that all data needed by the index or by a restart is intact, before it is
//! needed.
//!
//! ```text
//! each segment, in order ─► read piece by piece (`Engine::scan`) ─► `SegmentCheck`: intact records
//!   ─► fewer than the index refers to, or corrupt chunks? ─► find the lost keys (`lost_in`)
//! ```
//!
//! A segment is checked against the index, because in a recycled file a chunk with a destroyed
//! header looks like unused space. No list of expected records is needed: the number of keys and
//! pages found must match `Store::live`. The index is walked only if fewer are found or a chunk is
//! corrupt.
//!
//! A torn tail also looks corrupt for as long as its segment exists; the walk then finds nothing
//! lost. Keys that are overwritten during a check can mask an equal number of lost keys, unless a
//! chunk is visibly corrupt. The caller should therefore check each segment quickly and pause
//! between segments.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::batch::{Batch, Operation};
use crate::bugs::{Bug, planted};
use crate::location::GRANULE_SIZE;
use crate::log::Piece;
use crate::store::{Rank, Spilled, Store, StoreSet, UnspilledKey};
use crate::{Engine, Location, Record, RecordKind, Sequence};

/// One scrub pass over the log.
#[derive(Debug)]
pub struct Pass {
    left: BTreeSet<u32>,
    /// The next sequence that replay would expect.
    expected: Sequence,
    /// The last sequence that must be present.
    durable: Sequence,
}

/// The state of the check of one segment.
#[derive(Debug)]
pub struct SegmentCheck {
    segment: u32,
    /// The segment was still being written, so the index may refer to data that is not durable yet.
    is_open: bool,
    /// Offset of the next piece.
    next: Option<u64>,
    /// The durable length of the segment when the check began.
    end: u64,
    /// Offsets of the intact records that the index refers to, in order.
    intact: Vec<u32>,
    /// Number of keys and pages in those records.
    live: u64,
    /// Number of corrupt or missing chunks.
    damaged: u64,
    /// The offset at which the next chunk must start.
    chunks_end: u64,
    /// The sequences of the first and last main-stream record.
    sequences: Option<(Sequence, Sequence)>,
}

/// A value that the index refers to and that the check did not find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lost {
    /// The key's hash slot.
    pub slot: u16,
    /// The key.
    pub key: Box<[u8]>,
    /// The version of the lost value.
    pub version: u64,
    /// The value pointer: the record's location and the operation index in its batch.
    pub pointer: (Location, u32),
}

impl Pass {
    /// Starts a pass over all existing segments and all segments that the index refers to.
    pub fn begin(engine: &Engine, store: &dyn StoreSet) -> Pass {
        let known = engine.segments().map(|(segment, _)| segment);
        let left = known.chain(store.live_segments()).collect();
        let expected = engine.start_sequence();
        let durable = engine.durable();
        Pass { left, expected, durable }
    }

    /// Starts the check of the next segment, if there is one.
    pub fn next(&mut self, engine: &Engine, store: &dyn StoreSet) -> Option<SegmentCheck> {
        loop {
            let segment = self.left.pop_first()?;
            let is_needed = store.live_in(segment).is_some();
            // Skip segments that were released since the pass began.
            let exists = engine.segments().any(|(other, _)| other == segment);
            if (exists || is_needed)
                && let Some(check) = SegmentCheck::begin(engine, segment)
            {
                return Some(check);
            }
        }
    }

    /// Returns the approximate number of bytes left to read.
    pub fn bytes_left(&self, engine: &Engine) -> u64 {
        let left = self.left.iter();
        left.map(|segment| engine.durable_end(*segment)).sum()
    }

    /// Records a finished check. Returns whether a restart would find records missing before this
    /// segment. See also `is_tail_missing`.
    pub fn finish_segment(&mut self, engine: &Engine, check: &SegmentCheck) -> bool {
        if check.segment < engine.start_segment() {
            // The segment is not replayed, so the index covers all that is needed of it.
            return false;
        }
        let Some((first, last)) = check.sequences else { return false };
        // A checkpoint may have moved the start of replay past the earlier segments.
        let is_gap = self.expected.max(engine.start_sequence()) < first;
        self.expected = self.expected.max(Sequence(last.0 + 1));
        is_gap
    }

    /// Returns whether a restart would find records missing at the end of the log. Call it after
    /// the last segment. A checkpoint makes the missing records unnecessary.
    pub fn is_tail_missing(&self, engine: &Engine) -> bool {
        // A checkpoint may have moved the start of replay past them.
        self.expected <= self.durable && engine.start_sequence() <= self.durable
    }
}

impl SegmentCheck {
    /// Starts a check. Returns `None` if the segment is open and has no durable data yet. If the
    /// segment does not exist, all its data counts as lost.
    pub fn begin(engine: &Engine, segment: u32) -> Option<SegmentCheck> {
        let end = engine.durable_end(segment);
        let is_open = engine.is_open(segment);
        let is_blank = is_open && end == 0;
        (!is_blank).then(|| SegmentCheck {
            segment,
            is_open,
            next: (end != 0).then_some(0),
            end,
            intact: Vec::new(),
            live: 0,
            damaged: 0,
            chunks_end: 0,
            sequences: None,
        })
    }

    /// Returns the segment number.
    pub fn segment(&self) -> u32 {
        self.segment
    }

    /// Returns the offset of the next piece to read.
    pub fn next(&self) -> Option<u64> {
        self.next
    }

    /// Checks a piece of the segment. `slots_of` returns the hash slots of a stream.
    ///
    /// # Panics
    /// If the piece belongs to another segment.
    pub fn add_piece(
        &mut self,
        piece: &Piece,
        store: &Store,
        slots_of: impl Fn(u32) -> Range<u16>,
        slot_of: fn(&[u8]) -> u16,
    ) {
        self.add_piece_with(piece, |record, location| {
            live_in(store, record, location, &slots_of(record.stream), slot_of)
        });
    }

    /// Like `add_piece`, for a log that several stores share. `count_live` calls `live_in` with the
    /// store of the record's stream.
    pub fn add_piece_with(
        &mut self,
        piece: &Piece,
        count_live: impl Fn(&Record<'_>, Location) -> u64,
    ) {
        assert!(piece.segment == self.segment, "the piece belongs to this segment");
        // Data appended since the check began is left for the next pass.
        self.next = piece.next.filter(|next| *next < self.end);
        self.damaged += piece.damaged;
        for (start, end) in piece.chunks() {
            self.damaged += u64::from(self.chunks_end < start);
            self.chunks_end = end;
        }
        // The durable part of an open segment must consist entirely of chunks.
        self.damaged +=
            u64::from(self.is_open && self.next.is_none() && self.chunks_end < self.end);
        if let Some((first, last)) = piece.sequences {
            let first = self.sequences.map_or(Sequence(first), |(first, _)| first);
            self.sequences = Some((first, Sequence(last)));
        }
        piece.records(|record, location| {
            let live = count_live(record, location);
            if live != 0 {
                self.live += live;
                self.intact.push(location.offset);
            }
        });
    }

    /// Returns the number of corrupt or missing chunks.
    pub fn damaged(&self) -> u64 {
        self.damaged
    }

    /// Returns whether a restart would encounter corruption in this segment.
    pub fn breaks_replay(&self, engine: &Engine) -> bool {
        engine.start_segment() <= self.segment && 0 < self.damaged
    }

    /// Returns whether fewer keys and pages were found than the index refers to.
    pub fn has_missing_records(&self, store: &dyn StoreSet) -> bool {
        let live = store.live_in(self.segment).map_or(0, |live| live.count);
        let draft_pages = store.sum(|store| {
            store.draft_pages().iter().filter(|page| page.segment == self.segment).count() as u64
        });
        !self.is_open && self.live < live + draft_pages
    }

    /// Returns whether data may be lost. If so, call `lost_in` for every hash slot.
    pub fn is_suspect(&self, store: &dyn StoreSet) -> bool {
        (self.has_missing_records(store) || 0 < self.damaged) && !planted(Bug::ScrubBlind)
    }

    /// Returns whether the record at `location` was found or is outside the checked range.
    pub fn has(&self, location: Location) -> bool {
        self.has_within(location.segment, location.offset, 1)
    }

    /// Like `has`, for a record that starts within `size` bytes from `offset`.
    fn has_within(&self, segment: u32, offset: u32, size: u32) -> bool {
        let next = || self.intact.get(self.intact.partition_point(|intact| *intact < offset));
        segment != self.segment
            || self.is_open && self.end <= u64::from(offset)
            || next().is_some_and(|next| next - offset < size)
    }

    /// Returns the values in a hash slot that should have been found in this segment and were not.
    /// Such a value must be copied even if it is readable, because without its chunk header a
    /// restart may not know its incarnation. Keys written since the check may be included, which
    /// only costs a copy.
    ///
    /// One call examines about `count` keys from rank `first`, because a `{tag}` may have millions.
    /// It also returns the rank at which to continue.
    ///
    /// # Errors
    /// A possibly lost key is spilled. Reload it and call again.
    pub fn lost_in(
        &self,
        store: &Store,
        (slot, first): (u16, Rank),
        count: usize,
    ) -> Result<(Vec<Lost>, Option<Rank>), Spilled> {
        let mut lost = Vec::new();
        let mut last = None;
        for (index, (rank, known)) in store.all_from(slot, first).enumerate() {
            if last.replace(rank).is_some_and(|last| last != rank) && count <= index {
                return Ok((lost, Some(rank)));
            }
            match known {
                Ok(UnspilledKey { key, found, pointer }) if !self.has(pointer.0) => {
                    lost.push(Lost { slot, key: key.into(), version: found.version, pointer });
                }
                Err(spilled @ Spilled { vicinity, .. })
                    if !self.has_within(vicinity.segment, vicinity.offset, GRANULE_SIZE) =>
                {
                    return Err(spilled);
                }
                Ok(_) | Err(_) => (),
            }
        }
        Ok((lost, None))
    }
}

/// Returns the number of keys and pages for which the index refers to this record.
pub fn live_in(
    store: &Store,
    record: &Record<'_>,
    location: Location,
    slots: &Range<u16>,
    slot_of: fn(&[u8]) -> u16,
) -> u64 {
    match record.kind {
        RecordKind::State => return 0,
        RecordKind::Page => {
            let is_needed =
                store.has_page(slots, location) || store.draft_pages().contains(&location);
            return is_needed.into();
        }
        RecordKind::Entry | RecordKind::Item | RecordKind::Moved => (),
    }
    let Ok(batch) = Batch::decode(record.payload) else { return 0 };
    let mut live = 0;
    for (index, operation) in (0..).zip(batch.operations()) {
        if let Operation::Put { key, .. } = operation {
            let slot = slot_of(key);
            live +=
                u64::from(slots.contains(&slot) && store.refers_to(slot, key, (location, index)));
        }
    }
    live
}

#[cfg(test)]
mod tests;
