//! What a disk remembers, and what a power cut leaves of it. No time, no waiting: plain state.
//!
//! ```text
//! begin(write) ──▶ in flight ──end──▶ in the drive's cache ──begin(flush)..end──▶ durable
//!                      │                        │
//!                      └──────── power_cut ─────┴──▶ of each 512-byte sector: there, or not
//! ```
//!
//! **Invariant.** What a completed flush covered survives everything but `rot`; what no flush covered
//! may survive in any part. Reads see the cache, like a page cache or a drive's own would show it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{io, mem};

use evenkeel_core::ascending::Ascending;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};

pub use self::block::Sheet;
pub use self::tearing::Tearing;
use self::tearing::surviving;
use crate::random::Random;

mod block;
mod misdirected;
mod tearing;

/// What a power cut tears apart, in bytes; a sector is written whole or not at all.
pub const SECTOR_SIZE: usize = 512;

const SECTORS_PER_BLOCK: usize = BLOCK_SIZE / SECTOR_SIZE;

/// A change on its way to the platter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// As `Operation::Create`.
    Create {
        /// The new area.
        area: Area,
        /// Bytes.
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
        /// Where to.
        area: Area,
        /// First byte.
        offset: u64,
        /// Its blocks.
        sheets: Vec<Sheet>,
    },
    /// As `Operation::Flush`.
    Flush {
        /// What to flush.
        area: Area,
    },
}

/// Names a change between `begin` and `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeId(u64);

/// What a power cut did, in counts of writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cut {
    /// Writes of which nothing is left.
    pub lost: u32,
    /// Writes of which a part is left.
    pub torn: u32,
    /// Writes that survived although nobody had promised it.
    pub kept: u32,
    /// Writes that survived although an earlier one did not.
    pub reordered: u32,
}

/// How a block goes bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rot {
    /// One bit is turned over.
    Flip,
    /// One sector reads as zeros.
    Zero,
    /// A whole block holds what belongs to another one of the same area: a write went astray.
    Misdirect,
    /// A whole block is as it was before it was written last: a write was reported, flushed, and lost.
    Stale,
}

impl Rot {
    /// All there are.
    pub const ALL: &[Rot] = &[Rot::Flip, Rot::Zero, Rot::Misdirect, Rot::Stale];
}

#[derive(Debug, Clone, Default)]
struct Ground {
    size: u64,
    /// Blocks that were written.
    durable: Ascending<Sheet>,
    /// What was there before, of those that were written more than once.
    previous: Ascending<Sheet>,
    /// The flush that made each durable, by its number.
    settled: Ascending<u64>,
    /// Those that went bad and were not written since.
    bad: BTreeMap<u64, Rot>,
}

impl Ground {
    fn new(size: u64) -> Ground {
        Ground { size, ..Ground::default() }
    }
}

/// Only what so many later flushes were built upon goes bad: the log says of its earlier parts how far
/// they reach, so that damage there is noticed. At its very end damage looks like a torn write, no log can
/// tell the two apart, and what a replica had promised there would be forgotten: an alarm, and no bug.
const FLUSHES_BEHIND_MIN: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    InFlight,
    /// Visible to reads; the number orders completions.
    Cached(u64),
    /// Visible to reads, but no flush will ever make it durable: an earlier flush has failed on it.
    Doomed(u64),
    /// Reported as failed: anything may have become of it.
    Failed,
}

#[derive(Debug, Clone)]
struct Pending {
    change: Change,
    stage: Stage,
    /// Of a flush: the writes that it will make durable.
    covers: Vec<ChangeId>,
}

/// See the module's text.
#[derive(Debug, Clone, Default)]
pub struct Platter {
    areas: BTreeMap<Area, Ground>,
    /// By the numbers of their names.
    pending: Ascending<Pending>,
    next: u64,
    /// Flushes that made something durable.
    flush_count: u64,
}

impl Platter {
    /// An empty disk.
    pub fn new() -> Platter {
        Platter::default()
    }

    /// What exists, with sizes in bytes.
    pub fn areas(&self) -> Vec<(Area, u64)> {
        self.areas.iter().map(|(&area, ground)| (area, ground.size)).collect()
    }

    /// Bytes of all areas.
    pub fn size(&self) -> u64 {
        self.areas.values().map(|ground| ground.size).sum()
    }

    /// A change leaves for the platter.
    ///
    /// # Errors
    /// It names an area that does not exist (or, to create, that does), or goes beyond its end.
    pub fn begin(&mut self, change: Change) -> io::Result<ChangeId> {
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
            Change::Write { area, offset, ref sheets } => {
                self.bounds(area, offset, sheets.len() * BLOCK_SIZE)?;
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

    /// This flush is a commit's: of writes elsewhere it says nothing.
    pub fn narrow(&mut self, flush: ChangeId, range: &Range<u64>) {
        let mut covers = mem::take(&mut self.begun(flush).covers);
        covers.retain(|id| match &self.pending[id.0].change {
            Change::Write { offset, sheets, .. } => overlaps(*offset, sheets, range),
            _ => unreachable!("a flush covers writes only"),
        });
        self.begun(flush).covers = covers;
    }

    fn begun(&mut self, id: ChangeId) -> &mut Pending {
        self.pending.get_mut(id.0).expect("it was begun, and not ended before")
    }

    fn bounds(&self, area: Area, offset: u64, size: usize) -> io::Result<()> {
        assert!(offset.is_multiple_of(BLOCK_SIZE as u64), "offsets are whole blocks");
        assert!(size.is_multiple_of(BLOCK_SIZE), "sizes are whole blocks");
        let ground = self.areas.get(&area).ok_or(io::ErrorKind::NotFound)?;
        if offset + size as u64 > ground.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    /// The change is reported as done.
    pub fn end(&mut self, id: ChangeId) {
        let completed = self.next;
        let pending = self.begun(id);
        assert_eq!(pending.stage, Stage::InFlight, "a change ends once");
        match pending.change {
            Change::Create { area, size } => {
                let previous = self.areas.insert(area, Ground::new(size));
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
                self.settle(covers);
            }
        }
        self.pending.remove(id.0);
    }

    /// Writes that no flush has covered go with the area.
    fn rename(&mut self, area: Area, to: Area) {
        let ground = self.areas.remove(&area).expect("begin refuses an area that is not there");
        let previous = self.areas.insert(to, ground);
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
        self.areas.remove(&area).expect("begin refuses an area that is not there");
        let gone = |change: &Change| matches!(change, Change::Write { area: target, .. } if *target == area);
        self.pending.retain(|pending| !gone(&pending.change));
    }

    /// The drive writes its cache out, unasked.
    pub fn settle_all(&mut self) {
        self.settle(self.pending.numbers().map(ChangeId).collect());
    }

    /// What a flush covered becomes durable, in the order in which it had completed.
    fn settle(&mut self, mut covers: Vec<ChangeId>) {
        // Another flush may have settled one, or failed on it, in the meantime.
        let completed = |id: &ChangeId| match self.pending.get(id.0)?.stage {
            Stage::Cached(completed) => Some(completed),
            Stage::InFlight | Stage::Doomed(_) | Stage::Failed => None,
        };
        covers.retain(|id| completed(id).is_some());
        covers.sort_by_key(completed);
        self.flush_count += u64::from(!covers.is_empty());
        for id in covers {
            let Pending { change, stage, .. } =
                self.pending.remove(id.0).expect("it was just there");
            let (Change::Write { area, offset, sheets }, Stage::Cached(completed)) =
                (change, stage)
            else {
                unreachable!("a flush covers writes only, which have completed");
            };
            self.replace(area, offset..end_of(offset, &sheets), completed, id);
            self.put(area, offset, sheets, |_| true);
        }
    }

    /// Of earlier writes that will never be durable, nothing is left where a later one is.
    fn replace(&mut self, area: Area, range: Range<u64>, completed: u64, by: ChangeId) {
        let is_earlier = |id: ChangeId, stage: Stage| match stage {
            Stage::Doomed(then) => then < completed,
            Stage::Failed => id < by,
            Stage::InFlight | Stage::Cached(_) => false,
        };
        let is_below = |id: &ChangeId, pending: &Pending| match &pending.change {
            Change::Write { area: other, offset, sheets } => {
                *other == area
                    && overlaps(*offset, sheets, &range)
                    && is_earlier(*id, pending.stage)
            }
            _ => false,
        };
        let below = self.pending.since(0).filter(|(id, pending)| is_below(&ChangeId(*id), pending));
        let below: Vec<ChangeId> = below.map(|(id, _)| ChangeId(*id)).collect();
        for id in below {
            let pending = self.pending.get_mut(id.0).expect("it was just there");
            let Change::Write { offset, sheets, .. } = &mut pending.change else {
                unreachable!("only writes are replaced");
            };
            let end = end_of(*offset, sheets);
            // Nobody writes into the middle of something: one end of it is left, or nothing.
            if range.start <= *offset {
                let left = end.saturating_sub(range.end);
                sheets.drain(..sheets.len() - left as usize / BLOCK_SIZE);
                *offset = end - left;
            } else {
                sheets.truncate((range.start - *offset) as usize / BLOCK_SIZE);
            }
            if sheets.is_empty() {
                self.pending.remove(id.0);
            }
        }
    }

    /// The change is reported as failed. A write may be there or not; what a flush covered is never
    /// safe again, though reads still show it: Linux marks the pages clean.
    pub fn fail(&mut self, id: ChangeId) {
        let mut pending = self.pending.remove(id.0).expect("it was begun, and not ended before");
        for covered in mem::take(&mut pending.covers) {
            if let Some(covered) = self.pending.get_mut(covered.0)
                && let Stage::Cached(completed) = covered.stage
            {
                covered.stage = Stage::Doomed(completed);
            }
        }
        if matches!(pending.change, Change::Write { .. }) {
            self.pending.insert(id.0, Pending { stage: Stage::Failed, ..pending });
        }
    }

    /// This flush promises nothing: whoever asked for it is gone, or the drive lies.
    pub fn abandon(&mut self, id: ChangeId) {
        let pending = self.pending.remove(id.0).expect("it was begun, and not ended before");
        assert!(matches!(pending.change, Change::Flush { .. }), "only a flush can be abandoned");
    }

    /// Fills `buffer` with what a read shows now.
    ///
    /// # Errors
    /// As `begin`.
    pub fn read(&self, area: Area, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.bounds(area, offset, buffer.len())?;
        let ground = &self.areas[&area];
        for (block, out) in (offset / BLOCK_SIZE as u64..).zip(buffer.chunks_mut(BLOCK_SIZE)) {
            match ground.durable.get(block) {
                Some(sheet) => sheet.show(out),
                None => out.fill(0),
            }
        }
        let mut cached: Vec<(u64, u64, &[Sheet])> = Vec::new();
        for pending in self.pending.values() {
            if let Stage::Cached(completed) | Stage::Doomed(completed) = pending.stage
                && let Change::Write { area: other, offset, sheets } = &pending.change
                && *other == area
            {
                cached.push((completed, *offset, sheets));
            }
        }
        cached.sort_unstable_by_key(|(completed, ..)| *completed);
        for (_, start, sheets) in cached {
            overlay(buffer, offset, sheets, start);
        }
        Ok(())
    }

    /// What of each area would survive any power cut, up to the last block that was written.
    pub fn flushed(&self) -> BTreeMap<Area, Vec<u8>> {
        let bytes = |ground: &Ground| {
            let block_count = ground.durable.numbers().last().map_or(0, |last| last as usize + 1);
            let mut bytes = vec![0; block_count * BLOCK_SIZE];
            for (block, sheet) in ground.durable.since(0) {
                sheet.show(&mut bytes[*block as usize * BLOCK_SIZE..][..BLOCK_SIZE]);
            }
            bytes
        };
        self.areas.iter().map(|(area, ground)| (*area, bytes(ground))).collect()
    }

    /// What is wrong with the blocks of a read, each with its kind.
    pub fn bad(&self, area: Area, offset: u64, size: usize) -> impl Iterator<Item = Rot> + '_ {
        let first = offset / BLOCK_SIZE as u64;
        let blocks = first..first + (size / BLOCK_SIZE) as u64;
        let bad = self.areas.get(&area).map(|ground| ground.bad.range(blocks));
        bad.into_iter().flatten().map(|(_, rot)| *rot)
    }

    /// The machine loses power. Everything in flight or unflushed is decided, for good.
    pub fn power_cut(&mut self, tearing: Tearing, random: &mut Random) -> Cut {
        let mut cut = Cut::default();
        for pending in mem::take(&mut self.pending).into_values() {
            match pending.change {
                Change::Create { area, size } => self.cut_create(area, size, random),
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
                Change::Write { area, offset, sheets } => {
                    let sectors = sheets.len() * SECTORS_PER_BLOCK;
                    let kept = surviving(sectors, pending.stage, tearing, random);
                    let count = kept.iter().filter(|kept| **kept).count();
                    cut.reordered += u32::from(count > 0 && cut.lost > 0);
                    *(match count {
                        0 => &mut cut.lost,
                        count if count == sectors => &mut cut.kept,
                        _ => &mut cut.torn,
                    }) += 1;
                    self.put(area, offset, sheets, |sector| kept[sector]);
                }
                Change::Flush { .. } => (),
            }
        }
        cut
    }

    /// An area that was being made: absent, complete, or too short.
    fn cut_create(&mut self, area: Area, size: u64, random: &mut Random) {
        let blocks = size / BLOCK_SIZE as u64;
        let size = match random.below(3) {
            0 => return,
            1 => size,
            _ => random.below(blocks) * BLOCK_SIZE as u64,
        };
        self.areas.insert(area, Ground::new(size));
    }

    /// One durable block goes bad that later flushes were built upon; tells where, if there is any, and
    /// if it is another one now.
    pub fn rot(&mut self, rot: Rot, random: &mut Random) -> Option<(Area, u64)> {
        let old = self.flush_count.saturating_sub(FLUSHES_BEHIND_MIN);
        let is_witnessed = |area: Area, block: &u64| {
            // Nothing says that a superblock was written again.
            let is_silent = rot == Rot::Stale && area == Area::Super;
            !is_silent && self.areas[&area].settled.get(*block).is_some_and(|flush| *flush < old)
        };
        let written: Vec<(Area, u64)> = self
            .areas
            .iter()
            .flat_map(|(area, ground)| ground.durable.numbers().map(|block| (*area, block)))
            .filter(|(area, block)| is_witnessed(*area, block))
            .collect();
        if written.is_empty() {
            return None;
        }
        let (area, block) = *random.pick(&written);
        let ground = self.areas.get_mut(&area).expect("it was just listed");
        let before = ground.durable[block].clone();
        let offset = ground.spoil(block, rot, random);
        if before == ground.durable[block] {
            return None;
        }
        ground.bad.insert(block, rot);
        Some((area, block * BLOCK_SIZE as u64 + offset))
    }

    fn put(&mut self, area: Area, offset: u64, sheets: Vec<Sheet>, keeps: impl Fn(usize) -> bool) {
        let flush = self.flush_count;
        let Some(ground) = self.areas.get_mut(&area) else { return };
        for (index, (block, sheet)) in (offset / BLOCK_SIZE as u64..).zip(sheets).enumerate() {
            let kept = |sector: &usize| keeps(index * SECTORS_PER_BLOCK + sector);
            match (0..SECTORS_PER_BLOCK).filter(kept).count() {
                0 => continue,
                SECTORS_PER_BLOCK => ground.replace(block, sheet),
                _ => ground.mix(block, &sheet.whole(), kept),
            }
            ground.settled.insert(block, flush);
            ground.bad.remove(&block);
        }
    }
}

impl Ground {
    /// All of a block is written.
    fn replace(&mut self, block: u64, sheet: Sheet) {
        if let Some(before) = self.durable.insert(block, sheet) {
            self.previous.insert(block, before);
        }
    }

    /// Some sectors of a block are written.
    fn mix(&mut self, block: u64, bytes: &[u8], kept: impl Fn(&usize) -> bool) {
        if kept(&0)
            && let Some(before) = self.durable.get(block)
        {
            self.previous.insert(block, before.clone());
        }
        let mut mixed = self.durable.or_insert(block, Sheet::default()).whole();
        for sector in (0..SECTORS_PER_BLOCK).filter(kept) {
            let within = sector * SECTOR_SIZE..(sector + 1) * SECTOR_SIZE;
            mixed[within.clone()].copy_from_slice(&bytes[within]);
        }
        self.durable.insert(block, Sheet::new(&mixed));
    }

    /// Makes a block bad; tells the first byte of it that may have changed.
    fn spoil(&mut self, block: u64, rot: Rot, random: &mut Random) -> u64 {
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
                self.durable.insert(block, Sheet::new(&bytes));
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

fn end_of(offset: u64, sheets: &[Sheet]) -> u64 {
    offset + (sheets.len() * BLOCK_SIZE) as u64
}

fn overlaps(offset: u64, sheets: &[Sheet], range: &Range<u64>) -> bool {
    offset < range.end && range.start < end_of(offset, sheets)
}

/// Copies those of the sheets (which begin at `start`) that lie within `buffer` (at `offset`).
fn overlay(buffer: &mut [u8], offset: u64, sheets: &[Sheet], start: u64) {
    let between = |from: u64, to: u64| to.saturating_sub(from) as usize / BLOCK_SIZE;
    let blocks = buffer.chunks_mut(BLOCK_SIZE).skip(between(offset, start));
    for (block, sheet) in blocks.zip(sheets.iter().skip(between(start, offset))) {
        sheet.show(block);
    }
}
