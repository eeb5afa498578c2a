//! Which segments there are, who wrote them, when the next one must be had, and from where.
//!
//! ```text
//! made anew ─┐
//!            ├─► spare ─► claimed: written, then only read ─► free: its file waits for a new number
//! renamed  ──┘                                                  │
//!    ▲──────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariant: numbers only grow, and a number is claimed once. So a place in the log never means two
//! things, and what is written into a file's next life has another number in its checksums. Before that
//! it begins with a block of zeros: what the file held before may have rotted, and would not be told from
//! a first chunk that has.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use crate::bugs::{Bug, planted};
use crate::compaction::{ROOM_DELETE_SEGMENTS, ROOM_LOW_SEGMENTS, SEGMENT_COUNT_MIN};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Operation};
use crate::error::EngineError;
use crate::whims::{Whim, whim};

#[cfg(test)]
mod tests;

/// Files kept for reuse where nothing limits the log, beyond the eighth part of it; more are removed.
const FREE_COUNT_MIN: usize = 4;
/// The disk may fill up without notice, and before the log's limit: segments kept in reserve, one for two that are in
/// use, until there are so many. It is with these that space is given back then.
const RESERVE_COUNT_MAX: u64 = ROOM_LOW_SEGMENTS;
/// A disk that was full is tried again at every so many calls of `look_again`: making a file on a disk
/// that is almost full is dear.
const LOOK_AGAIN_CALLS: u32 = 64;
/// The same while somebody waits for room.
const LOOK_AGAIN_CALLS_AWAITED: u32 = 8;

/// See the module's text.
#[derive(Debug)]
pub(super) struct Segments {
    /// Sizes in bytes, of those that exist and are not free.
    sizes: BTreeMap<u32, u64>,
    /// Whose records are in a segment: each one is written by a single incarnation.
    incarnations: BTreeMap<u32, u64>,
    /// Those whose files had another life.
    recycled: BTreeSet<u32>,
    /// Those with what lies aside.
    asides: BTreeSet<u32>,
    /// Files that nobody needs, with their sizes.
    free: BTreeMap<u32, u64>,
    /// Bytes of all files, free ones included.
    bytes: u64,
    /// The sum of `claimed`.
    claimed_bytes: u64,
    /// Those that are claimed and do not exist yet.
    unmade: BTreeSet<u32>,
    /// The highest number claimed.
    frontier: u32,
    size_new: u64,
    /// 0: no limit.
    size_max: u64,
    /// The limit as it is now: above `size_max` while what crashes left behind is being given back.
    size_limit: u64,
    /// Of the room, what was spoken for when the log was opened.
    owed: u64,
    making: Option<Making>,
    removing: Option<u32>,
    /// The last attempt failed for want of room.
    refused: bool,
    /// It was the disk that had none, not the limit.
    is_disk_full: bool,
    /// Try once more.
    retry: bool,
    /// The disk had not even room for another name, or for a block of zeros in a file that is there.
    is_crammed: bool,
    /// Someone found no room since it was last tried.
    awaited: bool,
    /// Calls of `look_again` since then.
    looks: u32,
    /// There is no `work` while the log is in this segment and has used no more of it. Whatever changes anything else
    /// forgets that.
    idle: Option<(u32, u64)>,
}

/// A segment on its way: made, or out of a free file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Making {
    segment: u32,
    size: u64,
    from: Option<u32>,
    step: Step,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// The file gets its name.
    Named,
    /// It has it, and is to begin with zeros.
    Renamed,
    /// The zeros are being written.
    Blanked,
    /// There was no room for them, as may be where files are copied on write.
    Refused,
}

impl Segments {
    pub(super) fn new(
        sizes: BTreeMap<u32, u64>,
        incarnations: BTreeMap<u32, u64>,
        size_new: u64,
        size_max: u64,
    ) -> Segments {
        let bytes = sizes.values().sum();
        // A free file counts as room. One of another size is removed and made anew: the limit must allow for that.
        let has_odd = size_max != 0 && sizes.values().any(|size| *size != size_new);
        Segments {
            frontier: incarnations.keys().next_back().copied().unwrap_or(0),
            bytes,
            claimed_bytes: incarnations.keys().filter_map(|segment| sizes.get(segment)).sum(),
            unmade: incarnations
                .keys()
                .filter(|segment| !sizes.contains_key(segment))
                .copied()
                .collect(),
            sizes,
            incarnations,
            recycled: BTreeSet::new(),
            asides: BTreeSet::new(),
            free: BTreeMap::new(),
            size_new,
            size_max,
            size_limit: if has_odd { size_max.max(bytes) } else { size_max },
            owed: 0,
            making: None,
            removing: None,
            refused: false,
            is_disk_full: false,
            retry: false,
            is_crammed: false,
            awaited: false,
            looks: 0,
            idle: None,
        }
    }

    pub(super) fn exists(&self, segment: u32) -> bool {
        self.sizes.contains_key(&segment)
    }

    /// The size of a segment, or the size that it will have.
    pub(super) fn size(&self, segment: u32) -> u64 {
        self.sizes.get(&segment).copied().unwrap_or(self.size_new)
    }

    /// The least that the current segment or a new one can hold, in bytes.
    pub(super) fn size_min(&self) -> u64 {
        self.size_new
    }

    /// Whose records are in it.
    pub(super) fn incarnation(&self, segment: u32) -> Option<u64> {
        self.incarnations.get(&segment).copied()
    }

    /// Whether its file may hold remains of an earlier life.
    pub(super) fn is_recycled(&self, segment: u32) -> bool {
        self.recycled.contains(&segment)
    }

    /// What was claimed is for what lies aside.
    pub(super) fn set_aside(&mut self, segment: u32) {
        self.asides.insert(segment);
    }

    pub(super) fn is_aside(&self, segment: u32) -> bool {
        self.asides.contains(&segment)
    }

    /// Those with records in them that exist, in order from `first` on, with their sizes in bytes.
    pub(super) fn claimed(&self, first: u32) -> impl Iterator<Item = (u32, u64)> {
        let sizes = self.sizes.range(first..).map(|(&segment, &size)| (segment, size));
        sizes.filter(|(segment, _)| self.incarnations.contains_key(segment))
    }

    /// What all of them take, in bytes.
    pub(super) fn claimed_bytes(&self) -> u64 {
        debug_assert_eq!(self.claimed_bytes, self.claimed(0).map(|(_, size)| size).sum::<u64>());
        self.claimed_bytes
    }

    /// What one of them takes; 0 of any other.
    pub(super) fn claimed_size(&self, segment: u32) -> u64 {
        let size = self.sizes.get(&segment).filter(|_| self.incarnations.contains_key(&segment));
        size.copied().unwrap_or(0)
    }

    /// Those that exist and may have been written to, whatever is known of them.
    pub(super) fn used(&self) -> impl Iterator<Item = u32> {
        self.sizes.range(..=self.frontier).map(|(&segment, _)| segment)
    }

    pub(super) fn count(&self) -> u64 {
        (self.sizes.len() + self.free.len()) as u64
    }

    pub(super) fn free_count(&self) -> u64 {
        self.free.len() as u64
    }

    /// Free files included.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.refused
    }

    /// Bytes in segments that nobody has claimed and in those that could still be had; `u64::MAX` if
    /// nothing is known to limit them.
    pub(super) fn room(&self) -> u64 {
        if self.size_max == 0 && !self.refused {
            return u64::MAX;
        }
        self.room_within(self.size_limit)
    }

    fn room_within(&self, limit: u64) -> u64 {
        let spare: u64 = self.spares().map(|(_, size)| size).sum();
        let free = self.free.len() as u64 * self.size_new;
        let new = if self.refused { 0 } else { limit.saturating_sub(self.bytes()) };
        let owed = self.unmade.len() as u64 * self.size_new;
        (spare + free + new / self.size_new * self.size_new).saturating_sub(owed)
    }

    /// How far the limit is exceeded for now, in bytes.
    pub(super) fn excess(&self) -> u64 {
        self.size_limit - self.size_max
    }

    /// To be called when the log has been opened, and when nothing but more room gives room back. Each crash
    /// leaves a segment behind that is hardly used: without a little more than the limit, some of them in a
    /// row would leave nothing to give space back with. `owed` bytes of that are spoken for.
    pub(super) fn exceed_limit(&mut self, owed: u64) {
        self.idle = None;
        self.owed = owed;
        let least = ROOM_DELETE_SEGMENTS * self.size_new + owed;
        let works = self.works_with_limit();
        let mut refused = std::mem::take(&mut self.refused); // Room is what the limit allows for, here.
        let room = self.room_within(self.size_limit);
        if works && room < least {
            let short = (least - room).next_multiple_of(self.size_new);
            self.size_limit = self.size_limit.max(self.bytes()) + short;
            refused &= self.is_disk_full; // Else it was the limit, and the next append must find the room.
            self.retry |= refused;
        }
        self.refused = refused;
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    pub(super) fn may_exceed_limit(&self) -> bool {
        self.works_with_limit() && !self.is_disk_full
    }

    fn works_with_limit(&self) -> bool {
        SEGMENT_COUNT_MIN * self.size_new <= self.size_max
    }

    /// What was spoken for has been written.
    pub(super) fn settle(&mut self) {
        self.idle = None;
        self.owed = 0;
    }

    /// The limit holds again as far as there is room without exceeding it.
    fn lower_limit(&mut self) {
        if self.size_limit <= self.size_max {
            return;
        }
        let lower = self.size_max.max(self.bytes());
        let enough = ROOM_LOW_SEGMENTS * self.size_new + self.owed;
        if lower < self.size_limit && enough <= self.room_within(lower) {
            self.size_limit = lower;
            // Nothing is made any more that could show that the disk has room again.
            self.is_disk_full &= self.may_grow();
        }
    }

    /// A segment for `incarnation` to write into, which exists or will be had.
    ///
    /// # Errors
    /// `Full`: there is no room for it.
    pub(super) fn claim(&mut self, incarnation: u64) -> Result<u32, EngineError> {
        self.idle = None;
        let spare = self.spares().next();
        let segment = match spare {
            Some((segment, _)) => segment,
            None if self.room() < self.size_new => {
                let limited = !self.may_grow();
                self.awaited = true;
                self.refused |= limited;
                let max = if limited { self.size_max } else { 0 };
                return Err(EngineError::Full { used: self.bytes(), max });
            }
            None => self.next_number(),
        };
        assert!(self.frontier < segment, "a number is claimed once");
        self.frontier = segment;
        self.incarnations.insert(segment, incarnation);
        self.claimed_bytes += self.claimed_size(segment);
        if !self.exists(segment) {
            self.unmade.insert(segment);
        }
        Ok(segment)
    }

    /// What to do next to have segments in time, if anything: make or rename one when it is owed, or
    /// when none is spare and `used` bytes of `current` are more than half of it.
    ///
    /// This is asked several times for each commit.
    #[inline]
    pub(super) fn work(&mut self, current: u32, used: u64) -> Option<(u32, Operation)> {
        if self.idle.is_some_and(|(segment, used_max)| segment == current && used <= used_max) {
            debug_assert!(self.find_work(current, used).is_none(), "a change was not noted");
            return None;
        }
        let work = self.find_work(current, used);
        let half = self.size(current) / 2;
        self.idle = work.is_none().then_some((current, if used <= half { half } else { u64::MAX }));
        work
    }

    fn find_work(&mut self, current: u32, used: u64) -> Option<(u32, Operation)> {
        if self.making.is_none()
            && let Some(making) = self.next_making(current, used)
        {
            self.making = Some(making);
            let Making { segment, size, from, .. } = making;
            let area = Area::Segment(segment);
            return Some(match from {
                Some(free) => {
                    self.retry &= !self.is_crammed;
                    (segment, Operation::Rename { area: Area::Segment(free), to: area })
                }
                None => {
                    self.retry = false;
                    (segment, Operation::Create { area, size })
                }
            });
        }
        if let Some(making) = &mut self.making
            && (making.step == Step::Renamed
                || making.step == Step::Refused
                    && (std::mem::take(&mut self.retry) || !self.refused))
        {
            making.step = Step::Blanked;
            let (area, offset) = (Area::Segment(making.segment), 0);
            let buffer = Buffer::zeroed(BLOCK_SIZE);
            return Some((making.segment, Operation::Commit { area, offset, buffer }));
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

    /// What `work` asked for was done, or not. Gives back errors that more room would not cure.
    pub(super) fn done(&mut self, segment: u32, result: io::Result<()>) -> io::Result<()> {
        self.idle = None;
        if self.removing == Some(segment) {
            self.removing = None;
            result?;
            self.forget_free(segment);
            return Ok(());
        }
        let making = self.making.take().expect("one segment is made at a time");
        assert!(making.segment == segment, "one segment is made at a time");
        if making.from.is_some() && making.step == Step::Named && result.is_ok() {
            self.making = Some(Making { step: Step::Renamed, ..making });
            return Ok(());
        }
        match result {
            Ok(()) => {
                self.has_come(segment, making.size);
                self.is_crammed = false;
                // That a file has another name says nothing about the room on the disk.
                if making.from.is_none() || !self.is_disk_full {
                    (self.refused, self.is_disk_full) = (false, false);
                }
                if let Some(free) = making.from {
                    self.forget_free(free);
                    self.recycled.insert(segment);
                }
                Ok(())
            }
            Err(error) if is_full(&error) => {
                (self.refused, self.is_disk_full) = (true, true);
                self.is_crammed = making.from.is_some();
                if making.step == Step::Blanked {
                    self.making = Some(Making { step: Step::Refused, ..making }); // Its old name is gone.
                }
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn has_come(&mut self, segment: u32, size: u64) {
        self.bytes += size;
        self.unmade.remove(&segment);
        self.sizes.insert(segment, size);
        self.claimed_bytes += self.claimed_size(segment);
    }

    fn forget_free(&mut self, free: u32) {
        self.bytes -= self.free.remove(&free).unwrap_or(0);
    }

    /// Nobody needs what is in it any more.
    pub(super) fn release(&mut self, segment: u32) {
        self.idle = None;
        self.claimed_bytes -= self.claimed_size(segment);
        let size = self.sizes.remove(&segment).expect("a segment is released once");
        self.incarnations.remove(&segment);
        self.recycled.remove(&segment);
        self.asides.remove(&segment);
        self.free.insert(segment, size);
    }

    /// There may be room again.
    pub(super) fn look_again(&mut self) {
        self.looks += 1;
        let is_awaited = self.awaited || !self.unmade.is_empty();
        let pause = if is_awaited { LOOK_AGAIN_CALLS_AWAITED } else { LOOK_AGAIN_CALLS };
        if self.refused && pause <= self.looks {
            (self.retry, self.awaited, self.looks) = (true, false, 0);
            self.idle = None;
        }
    }

    /// Those that hold nothing, though later ones do, can be had again.
    pub(super) fn reclaim(&mut self, blank: &[u32]) {
        blank.iter().for_each(|&segment| self.release(segment));
    }

    /// Files that hold nothing yet and are not as large as a segment should be now, because a power cut came while they
    /// were made or another size was configured: what is appended must fit into any, and room is counted in segments.
    pub(super) fn give_up_odd(&mut self) {
        let odd = self.spares().filter(|(_, size)| *size != self.size_new);
        let odd: Vec<u32> = odd.map(|(segment, _)| segment).collect();
        odd.into_iter().for_each(|segment| self.release(segment));
    }

    /// Numbers up to this one may have been claimed in an earlier life.
    pub(super) fn pass(&mut self, segment: u32) {
        self.idle = None;
        self.frontier = self.frontier.max(segment);
    }

    /// The highest number claimed.
    pub(super) fn frontier(&self) -> u32 {
        self.frontier
    }

    /// Those that are spare, and zeros throughout.
    pub(super) fn fresh(&self) -> impl Iterator<Item = u32> {
        self.spares().map(|(segment, _)| segment).filter(|segment| !self.is_recycled(*segment))
    }

    pub(super) fn has_spare(&self) -> bool {
        self.sizes.last_key_value().is_some_and(|(&last, _)| self.frontier < last)
    }

    /// Whether the limit allows for another file.
    pub(super) fn may_grow(&self) -> bool {
        self.size_max == 0 || self.bytes() + self.size_new <= self.size_limit
    }

    /// There was no room when the engine opened: on the disk itself, or by the limit.
    pub(super) fn refuse(&mut self, is_disk_full: bool) {
        self.idle = None;
        (self.refused, self.is_disk_full) = (true, is_disk_full);
    }

    pub(super) fn add(&mut self, segment: u32) {
        self.idle = None;
        self.has_come(segment, self.size_new);
    }

    /// Read when the engine opened: its file had another life.
    pub(super) fn mark_recycled(&mut self, segment: u32) {
        self.recycled.insert(segment);
    }

    /// The segments in which a crash may have left writes that were not flushed.
    pub(super) fn newest(&self) -> impl Iterator<Item = u32> {
        self.sizes.range(..=self.frontier).rev().take(4).map(|(&segment, _)| segment)
    }

    /// The number that comes next.
    pub(super) fn next_number(&self) -> u32 {
        let made = self.sizes.keys().next_back().copied().unwrap_or(0);
        let freed = self.free.keys().next_back().copied().unwrap_or(0);
        made.max(freed).max(self.frontier) + 1
    }

    fn spares(&self) -> impl Iterator<Item = (u32, u64)> {
        self.sizes.range(self.frontier + 1..).map(|(&segment, &size)| (segment, size))
    }

    fn next_making(&self, current: u32, used: u64) -> Option<Making> {
        let half = !self.has_spare() && self.size(current) < 2 * used;
        let half = half && !whim(Whim::LateSegments);
        let segment = match self.unmade.first() {
            Some(owed) => *owed,
            None if half => self.next_number(),
            // The only way to learn that a disk is full no more is to make something on it.
            None if self.wants_reserve() || self.refused && !planted(Bug::FullForGood) => {
                return self.making_anew(self.next_number());
            }
            None => return None,
        };
        let free = self
            .free
            .iter()
            .find(|(free, size)| self.size_new == **size && self.removing != Some(**free));
        if let Some((&free, &size)) = free.filter(|_| !self.is_crammed || self.retry) {
            return Some(Making { segment, size, from: Some(free), step: Step::Named });
        }
        self.making_anew(segment)
    }

    fn making_anew(&self, segment: u32) -> Option<Making> {
        let again = !self.refused || self.retry;
        let (size, step) = (self.size_new, Step::Named);
        (self.may_grow() && again).then_some(Making { segment, size, from: None, step })
    }

    /// Whether there should be more files that nobody needs yet. What is granted beyond the limit is for others.
    fn wants_reserve(&self) -> bool {
        let wanted = (self.incarnations.len() / 2).min(RESERVE_COUNT_MAX as usize);
        let is_allowed = self.size_max == 0 || self.bytes() + self.size_new <= self.size_max;
        let spares = || self.sizes.keys().rev().take_while(|&&segment| self.frontier < segment);
        is_allowed && self.free.len() < wanted && spares().count() + self.free.len() < wanted
    }

    /// A free file that is of no use: of another size, or one too many.
    fn surplus(&self) -> Option<u32> {
        if self.free.is_empty() {
            return None;
        }
        let taken = self.making.and_then(|making| making.from);
        let mut free = self.free.iter().filter(|(free, _)| Some(**free) != taken);
        let count_max = FREE_COUNT_MIN.max(self.sizes.len() / 8);
        let enough = (ROOM_LOW_SEGMENTS + 1) * self.size_new;
        let too_many = match self.size_max {
            0 => count_max < self.free.len(),
            max => max < self.bytes() && enough <= self.room_within(self.bytes()),
        };
        free.find(|(_, size)| too_many || **size != self.size_new).map(|(&free, _)| free)
    }
}

/// Whether more room would cure it.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
