//! The segment table: which segments exist, which incarnation wrote them, and when to create,
//! recycle or remove a file.
//!
//! ```text
//! created ──┐
//!           ├─► spare ─► allocated: written, then read-only ─► free: waits to be recycled
//! renamed ──┘                                                   │
//!    ▲──────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariant: segment numbers only grow and each is allocated once. A location is therefore never
//! ambiguous, and data in a recycled file has a different segment number in its checksums than the
//! old content. The first block of a recycled file is zeroed before use, because corrupt old
//! content would be indistinguishable from a corrupt first chunk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::reserve::Reserve;
use crate::buggify::{BuggifyPoint, buggify};
use crate::bugs::{Bug, planted};
use crate::compaction::HEADROOM_LOW_SEGMENTS;
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::error::EngineError;
use crate::limits::{SEGMENT_SIZE_AUTO, SEGMENT_SIZE_AUTO_MIN};

mod capacity;
#[cfg(test)]
mod tests;

/// Without a size limit, the log keeps this many free files or an eighth of its segment count,
/// whichever is larger. Further free files are removed.
const FREE_COUNT_MIN: usize = 4;
/// Maximum number of preallocated segments with a fixed segment size; the log keeps one per two in
/// use. The disk can fill up before the log reaches its limit, and compaction then needs them.
const RESERVE_COUNT_MAX: u64 = HEADROOM_LOW_SEGMENTS;
/// Number of `tick` calls between retries on a full disk. Creating a file on a nearly full disk is
/// expensive.
const RETRY_TICKS: u32 = 64;
/// The shorter retry interval while an append waits for space.
const RETRY_TICKS_AWAITED: u32 = 8;

/// The segment table of a log.
#[derive(Debug)]
pub(super) struct Segments {
    /// Sizes in bytes of the segments that exist and are not free.
    sizes: BTreeMap<u32, u64>,
    /// The incarnation that wrote each allocated segment.
    incarnations: BTreeMap<u32, u64>,
    /// Segments whose files were recycled.
    recycled: BTreeSet<u32>,
    /// Segments of the cold stream.
    cold_segments: BTreeSet<u32>,
    /// Released files with their sizes.
    free: BTreeMap<u32, u64>,
    /// Total size of all files in bytes, including free ones.
    bytes: u64,
    /// Total size of the segments returned by `allocated`.
    allocated_bytes: u64,
    /// Allocated segments whose files do not exist yet.
    missing_files: BTreeSet<u32>,
    /// The highest allocated segment number.
    frontier: u32,
    size_new: u64,
    /// Present with `SEGMENT_SIZE_AUTO`. It then determines `size_new`.
    reserve: Option<Reserve>,
    /// The configured size limit in bytes, or 0 for none.
    size_max: u64,
    /// The effective limit. It exceeds `size_max` while extra space is granted for compaction.
    size_limit: u64,
    /// Bytes of free space reserved for the next checkpoint.
    reserved: u64,
    /// A recent reading of the device's free space in bytes, or 0.
    device_space: u64,
    preparing: Option<Preparation>,
    removing: Option<u32>,
    /// The last attempt to get a segment failed for lack of space.
    is_exhausted: bool,
    /// That failure was caused by the disk, not by the size limit.
    is_disk_full: bool,
    /// The next call of `work` should retry.
    retry: bool,
    /// The disk is too full even to rename a file or zero its first block.
    rename_failed: bool,
    /// An allocation has failed since the last retry.
    awaited: bool,
    /// Number of `tick` calls since the last retry.
    ticks: u32,
    /// Cached result: `work` has nothing to do while the log is in this segment and at or below
    /// this offset. Every other state change resets it.
    idle: Option<(u32, u64)>,
}

/// A segment file that is being created, or recycled from a free file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Preparation {
    segment: u32,
    size: u64,
    from: Option<u32>,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The create or rename is in flight.
    Naming,
    /// The file is renamed and its first block still has to be zeroed.
    Renamed,
    /// The write of the zero block is in flight.
    Zeroing,
    /// The write of the zero block failed for lack of space, which is possible on copy-on-write
    /// file systems.
    ZeroingFailed,
}

impl Segments {
    pub(super) fn new(
        sizes: BTreeMap<u32, u64>,
        incarnations: BTreeMap<u32, u64>,
        size_new: u64,
        size_max: u64,
    ) -> Segments {
        let bytes = sizes.values().sum();
        let newest = sizes.values().next_back().copied().unwrap_or(0);
        let reserve = (size_new == SEGMENT_SIZE_AUTO).then(|| Reserve::new(bytes, newest));
        let size_new = reserve.as_ref().map_or(size_new, Reserve::segment_size);

        // A free file counts as free space. A file of another size must be removed and recreated,
        // so the limit must allow for that.
        let has_other_size = size_max != 0 && sizes.values().any(|size| *size != size_new);

        Segments {
            frontier: incarnations.keys().next_back().copied().unwrap_or(0),
            bytes,
            allocated_bytes: incarnations.keys().filter_map(|segment| sizes.get(segment)).sum(),
            missing_files: incarnations
                .keys()
                .filter(|segment| !sizes.contains_key(segment))
                .copied()
                .collect(),
            sizes,
            incarnations,
            recycled: BTreeSet::new(),
            cold_segments: BTreeSet::new(),
            free: BTreeMap::new(),
            size_new,
            reserve,
            size_max,
            size_limit: if has_other_size { size_max.max(bytes) } else { size_max },
            reserved: 0,
            device_space: 0,
            preparing: None,
            removing: None,
            is_exhausted: false,
            is_disk_full: false,
            retry: false,
            rename_failed: false,
            awaited: false,
            ticks: 0,
            idle: None,
        }
    }

    pub(super) fn exists(&self, segment: u32) -> bool {
        self.sizes.contains_key(&segment)
    }

    /// Returns the size of a segment, or a lower bound if its file does not exist yet.
    pub(super) fn size(&self, segment: u32) -> u64 {
        self.sizes.get(&segment).copied().unwrap_or(self.size_min())
    }

    /// Returns the size of new files in bytes.
    pub(super) fn size_new(&self) -> u64 {
        self.size_new
    }

    /// Returns a lower bound for the size of any segment that is written to, in bytes.
    pub(super) fn size_min(&self) -> u64 {
        if self.has_reserve() { SEGMENT_SIZE_AUTO_MIN } else { self.size_new }
    }

    /// Returns whether a file of this size may become a new segment.
    fn is_usable(&self, size: u64) -> bool {
        (self.size_min()..=self.size_new).contains(&size)
    }

    /// Returns the incarnation that wrote the segment.
    pub(super) fn incarnation(&self, segment: u32) -> Option<u64> {
        self.incarnations.get(&segment).copied()
    }

    /// Returns whether the segment's file was recycled and may hold old content.
    pub(super) fn is_recycled(&self, segment: u32) -> bool {
        self.recycled.contains(&segment)
    }

    /// Assigns an allocated segment to the cold stream.
    pub(super) fn mark_cold(&mut self, segment: u32) {
        self.cold_segments.insert(segment);
    }

    pub(super) fn is_cold(&self, segment: u32) -> bool {
        self.cold_segments.contains(&segment)
    }

    /// Returns the existing allocated segments from `first` on, in order, with their sizes in
    /// bytes.
    pub(super) fn allocated(&self, first: u32) -> impl Iterator<Item = (u32, u64)> {
        let sizes = self.sizes.range(first..).map(|(&segment, &size)| (segment, size));
        sizes.filter(|(segment, _)| self.incarnations.contains_key(segment))
    }

    /// Returns the total size of the existing allocated segments, in bytes.
    pub(super) fn allocated_bytes(&self) -> u64 {
        debug_assert_eq!(
            self.allocated_bytes,
            self.allocated(0).map(|(_, size)| size).sum::<u64>()
        );
        self.allocated_bytes
    }

    /// Returns the size of an existing allocated segment, or 0 for any other.
    pub(super) fn allocated_size(&self, segment: u32) -> u64 {
        let size = self.sizes.get(&segment).filter(|_| self.incarnations.contains_key(&segment));
        size.copied().unwrap_or(0)
    }

    /// Returns the existing segments that may have been written, even if their writer is unknown.
    pub(super) fn used(&self) -> impl Iterator<Item = u32> {
        self.sizes.range(..=self.frontier).map(|(&segment, _)| segment)
    }

    pub(super) fn count(&self) -> u64 {
        (self.sizes.len() + self.free.len()) as u64
    }

    pub(super) fn free_count(&self) -> u64 {
        self.free.len() as u64
    }

    /// Returns the total size of all files in bytes, including free ones.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_exhausted
    }

    /// Allocates a segment for `incarnation`. Its file exists or will be provided by `work`.
    ///
    /// # Errors
    /// `Full` if there is no space for it.
    pub(super) fn allocate(&mut self, incarnation: u64) -> Result<u32, EngineError> {
        self.idle = None;
        let spare = self.spares().next();
        let segment = match spare {
            Some((segment, _)) => segment,
            None if self.usable_space() < self.size_min() => {
                let limited = !self.may_grow();
                self.awaited = true;
                self.is_exhausted |= limited;
                let max = if limited { self.size_max } else { 0 };
                return Err(EngineError::Full { used: self.bytes(), max });
            }
            None => self.next_number(),
        };
        assert!(self.frontier < segment, "a segment number is allocated once");
        self.frontier = segment;
        self.incarnations.insert(segment, incarnation);
        self.allocated_bytes += self.allocated_size(segment);
        if !self.exists(segment) {
            self.missing_files.insert(segment);
        }
        Ok(segment)
    }

    /// Returns the next file operation, if any. A file is created or recycled when an allocated
    /// segment lacks one, or when there is no spare and `used` exceeds half the size of `current`.
    ///
    /// This is called several times per commit.
    #[inline]
    pub(super) fn work(&mut self, current: u32, used: u64) -> Option<(u32, Operation)> {
        if self.idle.is_some_and(|(segment, used_max)| segment == current && used <= used_max) {
            debug_assert!(
                self.find_work(current, used).is_none(),
                "a state change did not reset `idle`"
            );
            return None;
        }
        let work = self.find_work(current, used);
        let half = self.size(current) / 2;
        self.idle = work.is_none().then_some((current, if used <= half { half } else { u64::MAX }));
        work
    }

    fn find_work(&mut self, current: u32, used: u64) -> Option<(u32, Operation)> {
        if self.preparing.is_none()
            && let Some(preparing) = self.next_preparation(current, used)
        {
            self.preparing = Some(preparing);
            let Preparation { segment, size, from, .. } = preparing;
            let area = Area::Segment(segment);
            return Some(match from {
                Some(free) => {
                    self.retry &= !self.rename_failed;
                    (segment, Operation::Rename { area: Area::Segment(free), to: area })
                }
                None => {
                    self.retry = false;
                    (segment, Operation::Create { area, size })
                }
            });
        }

        if let Some(preparing) = &mut self.preparing
            && (preparing.step == Step::Renamed
                || preparing.step == Step::ZeroingFailed
                    && (std::mem::take(&mut self.retry) || !self.is_exhausted))
        {
            preparing.step = Step::Zeroing;
            let area = Area::Segment(preparing.segment);
            let offset = 0;
            let buffer = Buffer::zeroed(BLOCK_SIZE);
            return Some((preparing.segment, Operation::Commit { area, offset, buffer }));
        }

        self.lower_limit();
        if self.removing.is_none()
            && let Some(surplus) = self.surplus()
        {
            self.removing = Some(surplus);
            return Some((surplus, Operation::Remove { area: Area::Segment(surplus) }));
        }
        None
    }

    /// Processes the result of an operation from `work`. Returns any error other than lack of
    /// space.
    pub(super) fn done(&mut self, segment: u32, result: io::Result<()>) -> io::Result<()> {
        self.idle = None;
        if self.removing == Some(segment) {
            self.removing = None;
            result?;
            self.forget_free(segment);
            // The reserve may need the space, so take it before another program does.
            self.retry |= self.is_exhausted && self.has_reserve();
            return Ok(());
        }

        let preparing = self.preparing.take().expect("one segment is prepared at a time");
        assert!(preparing.segment == segment, "one segment is prepared at a time");
        if preparing.from.is_some() && preparing.step == Step::Naming && result.is_ok() {
            self.preparing = Some(Preparation { step: Step::Renamed, ..preparing });
            return Ok(());
        }

        match result {
            Ok(()) => {
                self.add_file(segment, preparing.size);
                self.rename_failed = false;
                // A successful rename does not show that the disk has space.
                if preparing.from.is_none() || !self.is_disk_full {
                    (self.is_exhausted, self.is_disk_full) = (false, false);
                }
                if let Some(free) = preparing.from {
                    self.forget_free(free);
                    self.recycled.insert(segment);
                }
                Ok(())
            }
            Err(error) if is_full(&error) => {
                (self.is_exhausted, self.is_disk_full) = (true, true);
                self.rename_failed = preparing.from.is_some();
                if preparing.step == Step::Zeroing {
                    // The rename has happened, so keep the file.
                    self.preparing = Some(Preparation { step: Step::ZeroingFailed, ..preparing });
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn add_file(&mut self, segment: u32, size: u64) {
        self.bytes += size;
        self.missing_files.remove(&segment);
        self.sizes.insert(segment, size);
        self.allocated_bytes += self.allocated_size(segment);
    }

    fn forget_free(&mut self, free: u32) {
        self.bytes -= self.free.remove(&free).unwrap_or(0);
    }

    /// Moves an unreferenced segment to the free list.
    pub(super) fn release(&mut self, segment: u32) {
        self.idle = None;
        self.allocated_bytes -= self.allocated_size(segment);
        let size = self.sizes.remove(&segment).expect("a segment is released once");
        self.incarnations.remove(&segment);
        self.recycled.remove(&segment);
        self.cold_segments.remove(&segment);
        self.free.insert(segment, size);
    }

    /// Counts one tick, and periodically schedules a retry while the log is full.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        let is_awaited = self.awaited || !self.missing_files.is_empty();
        let pause = if is_awaited { RETRY_TICKS_AWAITED } else { RETRY_TICKS };
        if self.is_exhausted && pause <= self.ticks {
            (self.retry, self.awaited, self.ticks) = (true, false, 0);
            self.idle = None;
        }
    }

    /// Releases blank segments that precede written ones.
    pub(super) fn reclaim(&mut self, blank: &[u32]) {
        blank.iter().for_each(|&segment| self.release(segment));
    }

    /// Releases spare files that do not have the configured size, after a power loss during
    /// creation or a configuration change. Any record must fit into any segment, and free space is
    /// counted in segments.
    pub(super) fn release_wrong_size(&mut self) {
        let wrong_size = self.spares().filter(|(_, size)| !self.is_usable(*size));
        let wrong_size: Vec<u32> = wrong_size.map(|(segment, _)| segment).collect();
        wrong_size.into_iter().for_each(|segment| self.release(segment));
    }

    /// Marks all numbers up to `segment` as allocated, because an earlier run may have used them.
    pub(super) fn skip_to(&mut self, segment: u32) {
        self.idle = None;
        self.frontier = self.frontier.max(segment);
    }

    /// Returns the highest allocated segment number.
    pub(super) fn frontier(&self) -> u32 {
        self.frontier
    }

    /// Returns the spare segments that are all zeros.
    pub(super) fn fresh(&self) -> impl Iterator<Item = u32> {
        self.spares().map(|(segment, _)| segment).filter(|segment| !self.is_recycled(*segment))
    }

    pub(super) fn has_spare(&self) -> bool {
        self.sizes.last_key_value().is_some_and(|(&last, _)| self.frontier < last)
    }

    /// Returns whether the limit allows another file.
    pub(super) fn may_grow(&self) -> bool {
        self.size_max == 0 || self.bytes() + self.size_new <= self.size_limit
    }

    /// Records that there was no space when the engine opened, because of the disk or the limit.
    pub(super) fn mark_exhausted(&mut self, is_disk_full: bool) {
        self.idle = None;
        (self.is_exhausted, self.is_disk_full) = (true, is_disk_full);
    }

    pub(super) fn add(&mut self, segment: u32) {
        self.idle = None;
        self.add_file(segment, self.size_new);
    }

    /// Records that recovery found the segment's file to be recycled.
    pub(super) fn mark_recycled(&mut self, segment: u32) {
        self.recycled.insert(segment);
    }

    /// Returns the segments in which a crash may have left unflushed writes.
    pub(super) fn newest(&self) -> impl Iterator<Item = u32> {
        self.sizes.range(..=self.frontier).rev().take(4).map(|(&segment, _)| segment)
    }

    /// Returns the next unused segment number.
    pub(super) fn next_number(&self) -> u32 {
        let created = self.sizes.keys().next_back().copied().unwrap_or(0);
        let freed = self.free.keys().next_back().copied().unwrap_or(0);
        created.max(freed).max(self.frontier) + 1
    }

    fn spares(&self) -> impl Iterator<Item = (u32, u64)> {
        self.sizes.range(self.frontier + 1..).map(|(&segment, &size)| (segment, size))
    }

    fn next_preparation(&self, current: u32, used: u64) -> Option<Preparation> {
        let half = !self.has_spare() && self.size(current) < 2 * used;
        let half = half && !buggify(BuggifyPoint::LateSegments);
        let segment = match self.missing_files.first() {
            Some(missing) => *missing,
            None if half => self.next_number(),
            // Creating a file is the only way to learn that the disk is no longer full.
            None if self.wants_reserve()
                || self.is_exhausted && !planted(Bug::DiskFullNeverCleared) =>
            {
                return self.new_file(self.next_number());
            }
            None => return None,
        };
        let free = self
            .free
            .iter()
            .find(|(free, size)| self.is_usable(**size) && self.removing != Some(**free));
        if let Some((&free, &size)) = free.filter(|_| !self.rename_failed || self.retry) {
            return Some(Preparation { segment, size, from: Some(free), step: Step::Naming });
        }
        self.new_file(segment)
    }

    fn new_file(&self, segment: u32) -> Option<Preparation> {
        let may_try = !self.is_exhausted || self.retry;
        let size = self.size_new;
        let step = Step::Naming;
        (self.may_grow() && may_try).then_some(Preparation { segment, size, from: None, step })
    }

    /// Returns whether another reserve file should be created. Space granted beyond the limit is
    /// not used for the reserve.
    fn wants_reserve(&self) -> bool {
        if let Some(reserve) = &self.reserve {
            return !self.is_preallocated(reserve.target());
        }
        let wanted = (self.incarnations.len() / 2).min(RESERVE_COUNT_MAX as usize);
        let is_allowed = self.size_max == 0 || self.bytes() + self.size_new <= self.size_max;
        let spares = || self.sizes.keys().rev().take_while(|&&segment| self.frontier < segment);
        is_allowed && self.free.len() < wanted && spares().count() + self.free.len() < wanted
    }

    /// Returns a free file to remove, because it has the wrong size or there are too many.
    fn surplus(&self) -> Option<u32> {
        if self.free.is_empty() {
            return None;
        }
        let taken = self.preparing.and_then(|preparing| preparing.from);
        let mut free = self.free.iter().filter(|(free, _)| Some(**free) != taken);
        let count_max = FREE_COUNT_MIN.max(self.sizes.len() / 8);
        let enough = (HEADROOM_LOW_SEGMENTS + 1) * self.size_new;
        let too_many = match self.size_max {
            // The log grows to this size again, and recycling a file is cheaper than creating one.
            0 if self.bytes() <= self.uncompacted_size() => false,
            0 => count_max < self.free.len() && self.can_spare_a_file(),
            max => max < self.bytes() && enough <= self.free_space_within(self.bytes()),
        };
        free.find(|(_, size)| too_many || !self.is_usable(**size)).map(|(&free, _)| free)
    }
}

/// Returns whether the error means that the disk or a quota is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
