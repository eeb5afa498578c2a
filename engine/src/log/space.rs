//! Space management: free space, segment allocation, pins, and the release of compacted segments.

use std::collections::BTreeSet;

use super::{Engine, Event, StreamKind};
use crate::disk::BLOCK_SIZE;
use crate::error::EngineError;
use crate::limits::{CHUNK_HEADER_SIZE, COLD_PENDING_SIZE_MAX};
use crate::record::Sequence;
use crate::store::StoreSet;

/// A position between two records of the main stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Segment number.
    pub segment: u32,
    /// A multiple of 4096. The records after the mark start here or in a later segment.
    pub offset: u32,
    /// Sequence of the first record after the mark.
    pub sequence: Sequence,
    /// The amount that a checkpoint at this mark subtracts from `Engine::replay_weight`. The
    /// checkpoint's writer adds the weight of its own records, so that they do not trigger another
    /// checkpoint.
    pub weight: u64,
}

/// While a pin is held, no segment that was in use when it was taken is released.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pin(u64);

/// An unreferenced segment that is kept only for earlier pins and reads.
#[derive(Debug)]
pub(super) struct Retired {
    segment: u32,
    /// Pins with a lower number hold this segment.
    pin: u64,
}

impl Engine {
    /// Closes the open chunk and returns the position after it. If space allows, the position is
    /// after every segment passed to `exclude_from_replay`.
    pub fn mark(&mut self) -> Mark {
        if self.log.write_buffer.cursor().segment <= self.skip_segment
            && let Ok(segment) = self.allocate(StreamKind::Main)
        {
            self.log.write_buffer.begin_segment(segment);
            self.skip_segment = 0;
        }
        let write_buffer = &mut self.log.write_buffer;
        write_buffer.close_chunk();
        let cursor = write_buffer.cursor();
        let offset = u32::try_from(cursor.offset).expect("segment offsets fit into 32 bits");
        assert!((offset as usize).is_multiple_of(BLOCK_SIZE), "chunks end at blocks");
        let sequence = Sequence(cursor.sequence + 1);
        let weight = self.replay_weight;
        Mark { segment: cursor.segment, offset, sequence, weight }
    }

    /// Makes the next `mark` start after this segment, so that replay no longer reads it. A
    /// segment that lost its headers cannot be distinguished from a part of the main stream.
    pub fn exclude_from_replay(&mut self, segment: u32) {
        self.skip_segment = self.skip_segment.max(segment);
    }

    /// Returns the number of bytes that can still be appended, including headers and padding, or
    /// `u64::MAX` if no limit is known.
    pub fn free_space(&self) -> u64 {
        self.segments.free_space().saturating_add(self.main_free_space())
    }

    /// Returns how many bytes of segments the size limit and the device allow, without the withheld part of the
    /// reserve. Returns `None` if no limit is known.
    pub fn capacity(&self) -> Option<u64> {
        self.segments.capacity(self.disk_io.disk.available_bytes())
    }

    /// Returns whether the device leaves the log fewer segments than the smallest size limit would.
    pub fn is_device_too_small(&self) -> bool {
        self.segments.is_device_too_small(self.disk_io.disk.available_bytes())
    }

    /// Returns the size limit in bytes, or 0 if there is none.
    pub fn size_max(&self) -> u64 {
        self.segments.size_max()
    }

    /// Changes the size limit of a log that was opened with one.
    pub fn set_size_max(&mut self, bytes: u64) {
        if bytes != self.size_max() {
            self.segments.set_size_max(bytes);
            self.wake();
        }
    }

    /// Returns the most that `free_space` can be after `grant_space`.
    pub(crate) fn free_space_max(&self) -> u64 {
        match self.segments.has_reserve() {
            true => self.segments.usable_space().saturating_add(self.main_free_space()),
            false => u64::MAX,
        }
    }

    /// Returns the size in bytes up to which the log may grow without compaction, because free space
    /// is ample.
    pub(crate) fn uncompacted_size(&self) -> u64 {
        self.segments.uncompacted_size()
    }

    fn main_free_space(&self) -> u64 {
        let cursor = self.log.write_buffer.cursor();
        self.segments.size(cursor.segment).saturating_sub(cursor.offset)
    }

    /// Returns whether the device is full and the log writes to its reserve. Only a log with
    /// `SEGMENT_SIZE_AUTO` has one.
    pub fn is_using_reserve(&self) -> bool {
        self.segments.has_reserve() && self.segments.is_full()
    }

    /// Returns whether writes have outrun the creation of files. Optional appends must then wait,
    /// or the reserve would be gone when the device turns out to be full.
    pub fn is_reserve_short(&self) -> bool {
        self.segments.is_reserve_short()
    }

    /// Sizes the reserve so that, on a full device, compaction can rewrite the index of `store` and
    /// a restart can append `restart_bytes`.
    pub fn size_reserve(&mut self, store: &dyn StoreSet, restart_bytes: u64) {
        let live = store.live_total();
        self.segments.size_reserve(live.index_bytes.min(live.bytes), restart_bytes);
    }

    /// Returns the unused bytes of the cold stream's current segment. `free_space` excludes them,
    /// because only copied values and index pages go there.
    pub fn cold_free_space(&self) -> u64 {
        let cursor = self.cold.write_buffer.cursor();
        if cursor.segment == 0 {
            0
        } else {
            self.segments.size(cursor.segment).saturating_sub(cursor.offset)
        }
    }

    /// Returns whether the device is known to be full and the existing files may be too small for
    /// consecutive records of these sizes in bytes. The configured limit is ignored, because it can
    /// be raised.
    pub fn device_lacks_space_for(&self, mut sizes: impl Iterator<Item = u32>) -> bool {
        if !self.segments.is_disk_full() {
            return false;
        }
        let segment = self.segments.size_min();
        let take = |free_space: u64, size: u32| {
            // Add the record's share of the chunk overhead. A record cannot span segments.
            let added = (size as usize).min(BLOCK_SIZE + CHUNK_HEADER_SIZE) as u64;
            let size = (u64::from(size) + added).min(segment);
            let rest = free_space % segment;
            free_space.checked_sub(if size <= rest { size } else { rest + size })
        };
        sizes
            .try_fold(self.segments.usable_space().saturating_add(self.main_free_space()), take)
            .is_none()
    }

    /// Reserves `reserved` bytes for the next checkpoint, raising the size limit if necessary until
    /// the checkpoint takes effect and frees space. Call it after replay, and when a `compaction`
    /// plan asks for it.
    pub fn grant_space(&mut self, reserved: u64) {
        self.segments.exceed_limit(reserved);
    }

    /// Grants the part of the reserve that deletes may use.
    pub fn grant_space_for_deletes(&mut self) {
        self.segments.grant_for_deletes();
    }

    /// Returns whether space can be granted: from the reserve, or beyond the size limit unless the
    /// disk is full.
    pub fn may_exceed_limit(&self) -> bool {
        self.segments.may_exceed_limit()
    }

    /// Returns the bytes of free space that are granted beyond the size limit for compaction.
    pub fn granted_space(&self) -> u64 {
        self.segments.excess()
    }

    /// Returns the segments that hold records, in order, with their sizes in bytes. This includes
    /// the segments that both streams are still writing.
    pub fn segments(&self) -> impl Iterator<Item = (u32, u64)> {
        self.segments_from(0)
    }

    fn segments_from(&self, first: u32) -> impl Iterator<Item = (u32, u64)> {
        let retired: BTreeSet<u32> = self.retired.iter().map(|retired| retired.segment).collect();
        self.segments.allocated(first).filter(move |(segment, _)| !retired.contains(segment))
    }

    /// Returns the total size of `segments()` without the given ones, in bytes. The cost is
    /// independent of the size of the log.
    pub(crate) fn bytes_without(&self, segments: &BTreeSet<u32>) -> u64 {
        let retired = self.retired.iter().map(|retired| retired.segment);
        let others = retired.filter(|segment| !segments.contains(segment));
        let left_out = others.chain(segments.iter().copied());
        self.segments.allocated_bytes()
            - left_out.map(|segment| self.segments.allocated_size(segment)).sum::<u64>()
    }

    /// Returns the total size of the segments that a restart would replay, in bytes.
    pub(crate) fn replay_bytes(&self) -> u64 {
        let replayed = self.segments_from(self.start_segment());
        replayed.filter(|(segment, _)| !self.is_cold(*segment)).map(|(_, size)| size).sum()
    }

    /// Returns the segment in which replay would start. Earlier records are found only by location.
    pub fn start_segment(&self) -> u32 {
        self.superblock.start.map_or(1, |start| start.segment)
    }

    /// Returns the sequence of the first record that a restart would replay.
    pub(crate) fn start_sequence(&self) -> Sequence {
        Sequence(self.superblock.start.map_or(1, |start| start.sequence))
    }

    /// Returns the cost of replay since the last checkpoint, in bytes: uncompressed payloads, plus
    /// `RECORD_WEIGHT` per record and one block per chunk. The cold stream is not counted.
    pub fn replay_weight(&self) -> u64 {
        self.replay_weight
    }

    /// Returns the bytes appended but not yet durable. `append` fails rather than exceed
    /// `PENDING_SIZE_MAX`.
    pub fn pending_bytes(&self) -> usize {
        self.log.write_buffer.pending()
    }

    /// Returns whether the segment exists and has not been released.
    pub fn has_segment(&self, segment: u32) -> bool {
        self.segments.exists(segment)
    }

    /// Returns the current segment of the main stream.
    pub fn log_segment(&self) -> u32 {
        self.log.write_buffer.cursor().segment
    }

    /// Returns the current segment of the cold stream, or 0 if there is none.
    pub fn cold_segment(&self) -> u32 {
        self.cold.write_buffer.cursor().segment
    }

    /// Returns whether the segment belongs to the cold stream, which a restart does not replay.
    pub fn is_cold(&self, segment: u32) -> bool {
        self.segments.is_cold(segment)
    }

    /// Returns whether writing index pages should pause until more of the cold stream is durable.
    pub fn is_cold_stream_busy(&self) -> bool {
        COLD_PENDING_SIZE_MAX < self.cold.write_buffer.pending()
    }

    /// Returns the size of a new segment, in bytes.
    pub fn segment_size(&self) -> u64 {
        self.segments.size_new()
    }

    /// Releases the segments before the start of replay that are not `needed`. Call it once, after
    /// replay. `needed` must cover the recovered index and also the pages that replay fetched,
    /// because the next replay fetches them again.
    pub fn release_unneeded(&mut self, needed: impl Fn(u32) -> bool) {
        let start = self.start_segment();
        let before = self.segments.used();
        self.retire(before.filter(|&segment| segment < start && !needed(segment)).collect());
        self.release_retired();
    }

    /// Returns the number of unreferenced segments that only pins and reads keep from being
    /// released.
    pub fn retired_count(&self) -> usize {
        self.retired.len()
    }

    /// Takes a `Pin`.
    pub fn pin(&mut self) -> Pin {
        let pin = Pin(self.next_pin);
        self.next_pin += 1;
        self.pins.insert(pin, ());
        pin
    }

    /// Releases a pin.
    pub fn unpin(&mut self, pin: Pin) {
        self.pins.remove(&pin).expect("a pin is released once");
        self.wake();
    }

    /// Allocates a segment for one stream. The two streams never share a segment.
    pub(super) fn allocate(&mut self, kind: StreamKind) -> Result<u32, EngineError> {
        let incarnation = self.log.write_buffer.writer().incarnation;
        let main_segment = self.log.write_buffer.cursor().segment;
        let mut allocated = self.segments.allocate(incarnation);
        if kind == StreamKind::Cold
            && allocated.as_ref().is_ok_and(|segment| *segment == main_segment)
        {
            // The main stream of an empty log starts in that segment.
            allocated = self.segments.allocate(incarnation);
        }
        if kind == StreamKind::Cold
            && let Ok(segment) = allocated
        {
            self.segments.mark_cold(segment);
        }
        if allocated.is_err() {
            self.wake(); // A failed allocation may need to trigger the search for space.
        }
        allocated
    }

    /// Schedules segments for release. Neither recovery nor any new read may refer to them.
    pub(super) fn retire(&mut self, victims: Vec<u32>) {
        let pin = self.next_pin;
        let known = victims.into_iter().filter(|&victim| self.segments.exists(victim));
        self.retired.extend(known.map(|segment| Retired { segment, pin }));
    }

    pub(super) fn release_retired(&mut self) {
        if self.retired.is_empty() {
            return;
        }
        let oldest = self.pins.keys().next().map_or(u64::MAX, |pin| pin.0);
        let mut index = 0;
        // The list is sorted by pin, so stop at the first pinned segment. This runs on every poll,
        // and thousands of segments may wait for one pin.
        while let Some(&Retired { segment, pin }) = self.retired.get(index)
            && pin <= oldest
        {
            if self.reads.touches(segment) || self.scans.touches(segment) {
                index += 1;
                continue;
            }
            self.retired.remove(index);
            self.segments.release(segment);
            self.keyring.forget(segment);
            self.status.segments_released += 1;
            self.events.push(Event::Housekeeping);
        }
    }
}
