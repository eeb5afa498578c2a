//! The contents of a simulated disk and the effect of a power loss on them. This is plain state,
//! with no timing.
//!
//! ```text
//! begin(write) ──▶ in flight ──end──▶ in the drive's cache ──begin(flush)..end──▶ durable
//!                      │                        │
//!                      └──────── power_cut ─────┴──▶ each 512-byte sector is kept or lost
//! ```
//!
//! **Invariant.** Data covered by a completed flush survives everything except `rot`. Any part of
//! unflushed data may survive. Reads see cached writes, as they would with a page cache or a drive
//! cache.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{io, mem};

use evenkeel_core::ascending::Ascending;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};

pub use self::block::Block;
pub use self::tearing::Tearing;
use self::tearing::surviving;
use crate::random::Random;

mod block;
mod misdirected;
mod tearing;

/// The unit of atomic writes, in bytes: a power loss keeps or loses a whole sector.
pub const SECTOR_SIZE: usize = 512;

const SECTORS_PER_BLOCK: usize = BLOCK_SIZE / SECTOR_SIZE;

/// A pending modification of the disk image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// As `Operation::Create`.
    Create {
        /// The new area.
        area: Area,
        /// Size in bytes.
        size: u64,
    },
    /// As `Operation::Rename`.
    Rename {
        /// The area.
        area: Area,
        /// Its new name.
        to: Area,
    },
    /// As `Operation::Remove`.
    Remove {
        /// The area.
        area: Area,
    },
    /// As `Operation::Write`.
    Write {
        /// The target area.
        area: Area,
        /// Offset of the first byte.
        offset: u64,
        /// The blocks to write.
        sheets: Vec<Block>,
    },
    /// As `Operation::Flush`.
    Flush {
        /// The area to flush.
        area: Area,
    },
}

/// Identifies a change between `begin` and `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeId(u64);

/// The effect of a power loss on unflushed writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PowerLossStats {
    /// Writes that were lost entirely.
    pub lost: u32,
    /// Writes that survived in part.
    pub torn: u32,
    /// Writes that survived entirely.
    pub kept: u32,
    /// Writes that survived, at least in part, although an earlier one was lost.
    pub reordered: u32,
}

/// A kind of corruption of data at rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rot {
    /// One bit is flipped.
    Flip,
    /// One sector reads as zeros.
    Zero,
    /// Misdirected write: a block holds the data of another block of the same area.
    Misdirect,
    /// Lost write: a block reverts to its previous contents although the write was flushed.
    Stale,
}

impl Rot {
    /// All kinds of corruption.
    pub const ALL: &[Rot] = &[Rot::Flip, Rot::Zero, Rot::Misdirect, Rot::Stale];
}

#[derive(Debug, Clone, Default)]
struct AreaImage {
    size: u64,
    /// Durable contents of the blocks that were written.
    durable: Ascending<Block>,
    /// Previous contents of the blocks that were written more than once.
    previous: Ascending<Block>,
    /// For each block, the number of the flush that made it durable.
    flushed_by: Ascending<u64>,
    /// Blocks that were corrupted and not rewritten since.
    bad: BTreeMap<u64, Rot>,
}

impl AreaImage {
    fn new(size: u64) -> AreaImage {
        AreaImage { size, ..AreaImage::default() }
    }
}

/// A block is corrupted only after this many later flushes. Later chunks record how far the log was
/// durable, so the engine detects the damage. At the tail of the log, corruption is
/// indistinguishable from a torn write: the replica would lose its promises, and the checkers would
/// report a false alarm.
const FLUSHES_BEHIND_MIN: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    InFlight,
    /// Visible to reads; the number orders completions.
    Cached(u64),
    /// Visible to reads, but no flush will make it durable, because an earlier flush of it failed.
    FlushFailed(u64),
    /// Reported as failed; any part of it may have been written.
    Failed,
}

#[derive(Debug, Clone)]
struct Pending {
    change: Change,
    stage: Stage,
    /// For a flush: the writes that it will make durable.
    covers: Vec<ChangeId>,
}

/// The durable contents of a disk and its pending changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskImage {
    areas: BTreeMap<Area, AreaImage>,
    /// Indexed by `ChangeId`.
    pending: Ascending<Pending>,
    next: u64,
    /// Number of flushes that made something durable.
    flush_count: u64,
}

impl DiskImage {
    /// Creates an empty disk.
    pub(crate) fn new() -> DiskImage {
        DiskImage::default()
    }

    /// Returns all areas with their sizes in bytes.
    pub(crate) fn areas(&self) -> Vec<(Area, u64)> {
        self.areas.iter().map(|(&area, area_image)| (area, area_image.size)).collect()
    }

    /// Total size of all areas in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.areas.values().map(|area_image| area_image.size).sum()
    }

    /// Starts a change.
    ///
    /// # Errors
    /// The area does not exist, the name to create or rename to is taken, or a write exceeds the
    /// area.
    pub(crate) fn begin(&mut self, change: Change) -> io::Result<ChangeId> {
        let covers = self.admit(&change)?;
        let id = ChangeId(self.next);
        self.next += 1;
        self.pending.insert(id.0, Pending { change, stage: Stage::InFlight, covers });
        Ok(id)
    }

    fn admit(&self, change: &Change) -> io::Result<Vec<ChangeId>> {
        match *change {
            Change::Create { area, size } => {
                assert!(size.is_multiple_of(BLOCK_SIZE as u64), "areas are whole blocks");
                let is_creating = |pending: &Pending| matches!(pending.change, Change::Create { area: other, .. } if other == area);
                if self.areas.contains_key(&area) || self.pending.values().any(is_creating) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                Ok(Vec::new())
            }
            Change::Rename { area, to } => {
                self.bounds(area, 0, 0)?;
                if self.areas.contains_key(&to) {
                    return Err(io::ErrorKind::AlreadyExists.into());
                }
                Ok(Vec::new())
            }
            Change::Remove { area } => {
                self.bounds(area, 0, 0)?;
                Ok(Vec::new())
            }
            Change::Write { area, offset, sheets: ref data } => {
                self.bounds(area, offset, data.len() * BLOCK_SIZE)?;
                Ok(Vec::new())
            }
            Change::Flush { area } => {
                self.bounds(area, 0, 0)?;
                let is_covered = |pending: &Pending| {
                    matches!(pending.stage, Stage::Cached(_))
                        && matches!(pending.change, Change::Write { area: other, .. } if other == area)
                };
                let covered = self.pending.since(0).filter(|(_, pending)| is_covered(pending));
                Ok(covered.map(|(id, _)| ChangeId(*id)).collect())
            }
        }
    }

    /// Restricts a flush to the writes that overlap `range`, as for `Operation::Commit`.
    pub(crate) fn narrow(&mut self, flush: ChangeId, range: &Range<u64>) {
        let mut covers = mem::take(&mut self.pending_mut(flush).covers);
        covers.retain(|id| match &self.pending[id.0].change {
            Change::Write { offset, sheets: data, .. } => overlaps(*offset, data, range),
            _ => unreachable!("a flush covers writes only"),
        });
        self.pending_mut(flush).covers = covers;
    }

    fn pending_mut(&mut self, id: ChangeId) -> &mut Pending {
        self.pending.get_mut(id.0).expect("the change is pending")
    }

    fn bounds(&self, area: Area, offset: u64, size: usize) -> io::Result<()> {
        assert!(offset.is_multiple_of(BLOCK_SIZE as u64), "offsets are whole blocks");
        assert!(size.is_multiple_of(BLOCK_SIZE), "sizes are whole blocks");
        let area_image = self.areas.get(&area).ok_or(io::ErrorKind::NotFound)?;
        if offset + size as u64 > area_image.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    /// Completes a change successfully.
    pub(crate) fn end(&mut self, id: ChangeId) {
        let completed = self.next;
        let pending = self.pending_mut(id);
        assert_eq!(pending.stage, Stage::InFlight, "a change ends once");
        match pending.change {
            Change::Create { area, size } => {
                let previous = self.areas.insert(area, AreaImage::new(size));
                assert!(previous.is_none(), "begin refuses an area that exists");
            }
            Change::Rename { area, to } => self.rename(area, to),
            Change::Remove { area } => self.remove(area),
            Change::Write { .. } => {
                pending.stage = Stage::Cached(completed);
                self.next += 1;
                return;
            }
            Change::Flush { .. } => {
                let covers = mem::take(&mut pending.covers);
                self.persist(covers);
            }
        }
        self.pending.remove(id.0);
    }

    /// Renames an area. Its unflushed writes move with it.
    fn rename(&mut self, area: Area, to: Area) {
        let area_image = self.areas.remove(&area).expect("`begin` checked that the area exists");
        let previous = self.areas.insert(to, area_image);
        assert!(previous.is_none(), "begin refuses a name that is taken");
        for pending in self.pending.values_mut() {
            if let Change::Write { area: target, .. } = &mut pending.change
                && *target == area
            {
                *target = to;
            }
        }
    }

    fn remove(&mut self, area: Area) {
        self.areas.remove(&area).expect("`begin` checked that the area exists");
        let gone = |change: &Change| matches!(change, Change::Write { area: target, .. } if *target == area);
        self.pending.retain(|pending| !gone(&pending.change));
    }

    /// Makes all cached writes durable, as a drive may do without a flush.
    pub(crate) fn persist_all(&mut self) {
        self.persist(self.pending.numbers().map(ChangeId).collect());
    }

    /// Makes the writes covered by a flush durable, in completion order.
    fn persist(&mut self, mut covers: Vec<ChangeId>) {
        // Another flush may have persisted a write, or failed on it, in the meantime.
        let completed = |id: &ChangeId| match self.pending.get(id.0)?.stage {
            Stage::Cached(completed) => Some(completed),
            Stage::InFlight | Stage::FlushFailed(_) | Stage::Failed => None,
        };
        covers.retain(|id| completed(id).is_some());
        covers.sort_by_key(completed);
        self.flush_count += u64::from(!covers.is_empty());
        for id in covers {
            let Pending { change, stage, .. } =
                self.pending.remove(id.0).expect("the write is pending");
            let (Change::Write { area, offset, sheets: data }, Stage::Cached(completed)) =
                (change, stage)
            else {
                unreachable!("a flush covers writes only, which have completed");
            };
            self.replace(area, offset..end_of(offset, &data), completed, id);
            self.put(area, offset, data, |_| true);
        }
    }

    /// Trims earlier writes that can never become durable where a later write overlaps them.
    fn replace(&mut self, area: Area, range: Range<u64>, completed: u64, by: ChangeId) {
        let is_earlier = |id: ChangeId, stage: Stage| match stage {
            Stage::FlushFailed(then) => then < completed,
            Stage::Failed => id < by,
            Stage::InFlight | Stage::Cached(_) => false,
        };
        let is_below = |id: &ChangeId, pending: &Pending| match &pending.change {
            Change::Write { area: other, offset, sheets: data } => {
                *other == area && overlaps(*offset, data, &range) && is_earlier(*id, pending.stage)
            }
            _ => false,
        };
        let below = self.pending.since(0).filter(|(id, pending)| is_below(&ChangeId(*id), pending));
        let below: Vec<ChangeId> = below.map(|(id, _)| ChangeId(*id)).collect();
        for id in below {
            let pending = self.pending.get_mut(id.0).expect("the write is pending");
            let Change::Write { offset, sheets: data, .. } = &mut pending.change else {
                unreachable!("only writes are replaced");
            };
            let end = end_of(*offset, data);
            // No write lands strictly inside an earlier one, so at most one end of it remains.
            if range.start <= *offset {
                let left = end.saturating_sub(range.end);
                data.drain(..data.len() - left as usize / BLOCK_SIZE);
                *offset = end - left;
            } else {
                data.truncate((range.start - *offset) as usize / BLOCK_SIZE);
            }
            if data.is_empty() {
                self.pending.remove(id.0);
            }
        }
    }

    /// Fails a change. A failed write may or may not be on the disk. Writes covered by a failed
    /// flush never become durable, although reads still see them, because Linux marks the pages
    /// clean.
    pub(crate) fn fail(&mut self, id: ChangeId) {
        let mut pending = self.pending.remove(id.0).expect("the change is pending");
        for covered in mem::take(&mut pending.covers) {
            if let Some(covered) = self.pending.get_mut(covered.0)
                && let Stage::Cached(completed) = covered.stage
            {
                covered.stage = Stage::FlushFailed(completed);
            }
        }
        if matches!(pending.change, Change::Write { .. }) {
            self.pending.insert(id.0, Pending { stage: Stage::Failed, ..pending });
        }
    }

    /// Drops a flush without making anything durable: its process has exited, or the drive ignores
    /// flushes.
    pub(crate) fn abandon(&mut self, id: ChangeId) {
        let pending = self.pending.remove(id.0).expect("the change is pending");
        assert!(matches!(pending.change, Change::Flush { .. }), "only a flush can be abandoned");
    }

    /// Fills `buffer` with the data that a read sees now.
    ///
    /// # Errors
    /// The area does not exist, or the read exceeds it.
    pub(crate) fn read(&self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.bounds(area, offset, buffer.len())?;
        let area_image = &self.areas[&area];
        for (block, out) in (offset / BLOCK_SIZE as u64..).zip(buffer.chunks_mut(BLOCK_SIZE)) {
            match area_image.durable.get(block) {
                Some(contents) => contents.copy_to(out),
                None => out.fill(0),
            }
        }
        let mut cached: Vec<(u64, u64, &[Block])> = Vec::new();
        for pending in self.pending.values() {
            if let Stage::Cached(completed) | Stage::FlushFailed(completed) = pending.stage
                && let Change::Write { area: other, offset, sheets: data } = &pending.change
                && *other == area
            {
                cached.push((completed, *offset, data));
            }
        }
        cached.sort_unstable_by_key(|(completed, ..)| *completed);
        for (_, start, data) in cached {
            overlay(buffer, offset, data, start);
        }
        Ok(())
    }

    /// Returns the durable contents of each area, up to its last written block.
    pub(crate) fn flushed(&self) -> BTreeMap<Area, Vec<u8>> {
        let bytes = |area_image: &AreaImage| {
            let block_count =
                area_image.durable.numbers().last().map_or(0, |last| last as usize + 1);
            let mut bytes = vec![0; block_count * BLOCK_SIZE];
            for (block, contents) in area_image.durable.since(0) {
                contents.copy_to(&mut bytes[*block as usize * BLOCK_SIZE..][..BLOCK_SIZE]);
            }
            bytes
        };
        self.areas.iter().map(|(area, area_image)| (*area, bytes(area_image))).collect()
    }

    /// Returns the kind of corruption of each corrupt block in a range.
    pub(crate) fn bad(
        &self,
        area: Area,
        offset: u64,
        size: usize,
    ) -> impl Iterator<Item = Rot> + '_ {
        let first = offset / BLOCK_SIZE as u64;
        let blocks = first..first + (size / BLOCK_SIZE) as u64;
        let bad = self.areas.get(&area).map(|area_image| area_image.bad.range(blocks));
        bad.into_iter().flatten().map(|(_, rot)| *rot)
    }

    /// Simulates a power loss, which decides the outcome of every in-flight or unflushed change.
    pub(crate) fn power_cut(&mut self, tearing: Tearing, random: &mut Random) -> PowerLossStats {
        let mut stats = PowerLossStats::default();
        for pending in mem::take(&mut self.pending).into_values() {
            match pending.change {
                Change::Create { area, size } => self.interrupt_create(area, size, random),
                Change::Rename { area, to } => {
                    if random.coin() {
                        self.rename(area, to);
                    }
                }
                Change::Remove { area } => {
                    if random.coin() {
                        self.remove(area);
                    }
                }
                Change::Write { area, offset, sheets: data } => {
                    let sectors = data.len() * SECTORS_PER_BLOCK;
                    let kept = surviving(sectors, pending.stage, tearing, random);
                    let count = kept.iter().filter(|kept| **kept).count();
                    stats.reordered += u32::from(count > 0 && stats.lost > 0);
                    *(match count {
                        0 => &mut stats.lost,
                        count if count == sectors => &mut stats.kept,
                        _ => &mut stats.torn,
                    }) += 1;
                    self.put(area, offset, data, |sector| kept[sector]);
                }
                Change::Flush { .. } => (),
            }
        }
        stats
    }

    /// Interrupts the creation of an area, which ends up absent, complete or too short.
    fn interrupt_create(&mut self, area: Area, size: u64, random: &mut Random) {
        let blocks = size / BLOCK_SIZE as u64;
        let size = match random.below(3) {
            0 => return,
            1 => size,
            _ => random.below(blocks) * BLOCK_SIZE as u64,
        };
        self.areas.insert(area, AreaImage::new(size));
    }

    /// Corrupts one durable block that is at least `FLUSHES_BEHIND_MIN` flushes old, and returns
    /// the position. Returns `None` if there is no such block or its contents did not change.
    pub(crate) fn rot(&mut self, rot: Rot, random: &mut Random) -> Option<(Area, u64)> {
        let old = self.flush_count.saturating_sub(FLUSHES_BEHIND_MIN);
        let is_detectable = |area: Area, block: &u64| {
            // A lost superblock write is undetectable.
            let is_undetectable = rot == Rot::Stale && area == Area::Super;
            !is_undetectable
                && self.areas[&area].flushed_by.get(*block).is_some_and(|flush| *flush < old)
        };
        let written: Vec<(Area, u64)> = self
            .areas
            .iter()
            .flat_map(|(area, area_image)| area_image.durable.numbers().map(|block| (*area, block)))
            .filter(|(area, block)| is_detectable(*area, block))
            .collect();
        if written.is_empty() {
            return None;
        }
        let (area, block) = *random.pick(&written);
        let area_image = self.areas.get_mut(&area).expect("it was just listed");
        let before = area_image.durable[block].clone();
        let offset = area_image.corrupt(block, rot, random);
        if before == area_image.durable[block] {
            return None;
        }
        area_image.bad.insert(block, rot);
        Some((area, block * BLOCK_SIZE as u64 + offset))
    }

    fn put(&mut self, area: Area, offset: u64, data: Vec<Block>, keeps: impl Fn(usize) -> bool) {
        let flush = self.flush_count;
        let Some(area_image) = self.areas.get_mut(&area) else { return };
        for (index, (block, contents)) in (offset / BLOCK_SIZE as u64..).zip(data).enumerate() {
            let kept = |sector: &usize| keeps(index * SECTORS_PER_BLOCK + sector);
            match (0..SECTORS_PER_BLOCK).filter(kept).count() {
                0 => continue,
                SECTORS_PER_BLOCK => area_image.replace(block, contents),
                _ => area_image.mix(block, &contents.whole(), kept),
            }
            area_image.flushed_by.insert(block, flush);
            area_image.bad.remove(&block);
        }
    }
}

impl AreaImage {
    /// Writes a whole block.
    fn replace(&mut self, block: u64, contents: Block) {
        if let Some(before) = self.durable.insert(block, contents) {
            self.previous.insert(block, before);
        }
    }

    /// Writes some sectors of a block.
    fn mix(&mut self, block: u64, bytes: &[u8], kept: impl Fn(&usize) -> bool) {
        if kept(&0)
            && let Some(before) = self.durable.get(block)
        {
            self.previous.insert(block, before.clone());
        }
        let mut mixed = self.durable.or_insert(block, Block::default()).whole();
        for sector in (0..SECTORS_PER_BLOCK).filter(kept) {
            let within = sector * SECTOR_SIZE..(sector + 1) * SECTOR_SIZE;
            mixed[within.clone()].copy_from_slice(&bytes[within]);
        }
        self.durable.insert(block, Block::new(&mixed));
    }

    /// Corrupts a block and returns the offset of the first byte that may have changed.
    fn corrupt(&mut self, block: u64, rot: Rot, random: &mut Random) -> u64 {
        let sector = random.below((BLOCK_SIZE / SECTOR_SIZE) as u64) as usize * SECTOR_SIZE;
        let other = match rot {
            Rot::Flip | Rot::Zero => {
                let mut bytes = self.durable[block].whole();
                let target = &mut bytes[sector..][..SECTOR_SIZE];
                if rot == Rot::Zero {
                    target.fill(0);
                } else {
                    target[random.below(SECTOR_SIZE as u64) as usize] ^= 1 << random.below(8);
                }
                self.durable.insert(block, Block::new(&bytes));
                return sector as u64;
            }
            Rot::Misdirect => {
                let blocks: Vec<u64> = self.durable.numbers().collect();
                self.durable[*random.pick(&blocks)].clone()
            }
            Rot::Stale => self.previous.get(block).cloned().unwrap_or_default(),
        };
        self.durable.insert(block, other);
        0
    }
}

fn end_of(offset: u64, data: &[Block]) -> u64 {
    offset + (data.len() * BLOCK_SIZE) as u64
}

fn overlaps(offset: u64, data: &[Block], range: &Range<u64>) -> bool {
    offset < range.end && range.start < end_of(offset, data)
}

/// Copies the blocks of `data`, which begins at `start`, that overlap `buffer`, which begins at
/// `offset`.
fn overlay(buffer: &mut [u8], offset: u64, data: &[Block], start: u64) {
    let between = |from: u64, to: u64| to.saturating_sub(from) as usize / BLOCK_SIZE;
    let blocks = buffer.chunks_mut(BLOCK_SIZE).skip(between(offset, start));
    for (block, contents) in blocks.zip(data.iter().skip(between(start, offset))) {
        contents.copy_to(block);
    }
}
