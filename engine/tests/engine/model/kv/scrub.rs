//! Checks of scrubbing, on a log whose disk is corrupted while it runs.

use evenkeel_engine::disk::memory::{MemoryDisk, SECTOR_SIZE};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::scrub::{Lost, Pass, SegmentCheck};
use evenkeel_engine::store::Rank;
use evenkeel_engine::{Event, Piece, compaction};

use super::{Coverage, Journal, KvModel, SEGMENT_SIZE, SHARDS, expected, shard_of, slot_of};
use crate::model::{Encoding, Random};

const RUNS: u64 = 6;

/// Checks that after one scrub pass with repair, a restart finds all data. Durable data of a
/// constantly compacted log is corrupted, a pass repairs it from the journal, and a power loss
/// drops all unflushed writes. Returns the number of repaired values.
pub(crate) fn check_scrub(encoding: Encoding, seed: u64) -> Result<u64, String> {
    let mut random = Random::new(seed);
    let mut disk = MemoryDisk::new();
    let mut journal = Journal::default();
    let mut lost = 0;
    for run in 0..RUNS {
        let fail = |error: String| format!("{encoding:?}, seed {seed}, run {run}: {error}");
        let mut kv = KvModel::open(encoding, &disk, journal).map_err(fail)?.ok_or("no power")?;
        for _ in 0..random.below(12) {
            kv.step(&mut random, 20).map_err(fail)?;
        }
        kv.write_anyway(&mut random).map_err(fail)?;
        kv.settle().map_err(fail)?;
        let mut faults = Vec::new();
        for _ in 0..random.below(4) {
            faults.extend(corrupt(&disk, &kv, &mut random));
        }
        lost += kv.scrub(&mut random).map_err(fail)?;
        let fail = |error: String| fail(format!("{faults:?}: {error}"));
        let again = kv.scrub(&mut random).map_err(fail)?;
        if again != 0 {
            return Err(fail(format!("{again} values are lost in the second pass")));
        }
        journal = kv.journal;
        disk = disk.power_cut(|_, _| false);
    }
    let fail = |error: String| format!("{encoding:?}, seed {seed}, final open: {error}");
    KvModel::open(encoding, &disk, journal).map_err(fail)?;
    Ok(lost)
}

/// Checks that an intact log triggers no index walk, and that torn tails are not reported as lost
/// data. Counts the checked segments in `Coverage::points`.
pub(crate) fn check_intact(encoding: Encoding, seed: u64) -> Result<Coverage, String> {
    let mut random = Random::new(seed);
    let mut disk = MemoryDisk::new();
    let mut journal = Journal::default();
    let mut work = Coverage::default();
    for run in 0..8 {
        let fail = |error: String| format!("{encoding:?}, seed {seed}, run {run}: {error}");
        let mut kv = KvModel::open(encoding, &disk, journal).map_err(fail)?.ok_or("no power")?;
        for _ in 0..4 {
            kv.step(&mut random, 20).map_err(fail)?;
            let mut pass = Pass::begin(&kv.engine, &kv.store);
            while let Some(mut check) = pass.next(&kv.engine, &kv.store) {
                kv.check_segment(&mut check).map_err(fail)?;
                let is_gap = pass.finish_segment(&kv.engine, &check);
                let lost = kv.find_lost(&check);
                let is_torn = run != 0; // Earlier runs may have left a torn chunk.
                if is_gap || !lost.is_empty() || (check.is_suspect(&kv.store) && !is_torn) {
                    return Err(fail(format!("{check:?} is suspect, {lost:?}")));
                }
                work.points += 1;
            }
        }
        kv.write_anyway(&mut random).map_err(fail)?;
        work.add(&kv.engine);
        journal = kv.journal;
        disk = disk.power_cut(|_, _| random.one_in(2));
    }
    Ok(work)
}

/// Checks that a checkpoint taken after a pass has started does not make earlier records look
/// missing.
pub(crate) fn check_overtaken(encoding: Encoding, seed: u64) -> Result<(), String> {
    let mut random = Random::new(seed);
    let opened = KvModel::open(encoding, &MemoryDisk::new(), Journal::default())?;
    let mut kv = opened.ok_or("no power")?;
    kv.step(&mut random, 60)?;
    let mut pass = Pass::begin(&kv.engine, &kv.store);
    kv.checkpoint(Vec::new(), &mut random)?;
    kv.settle()?;
    while let Some(mut check) = pass.next(&kv.engine, &kv.store) {
        kv.check_segment(&mut check)?;
        if pass.finish_segment(&kv.engine, &check) {
            return Err(format!("seed {seed}: a gap was reported before {check:?}"));
        }
    }
    Ok(())
}

/// Corrupts one durable sector, or every header of a segment.
fn corrupt(disk: &MemoryDisk, kv: &KvModel, random: &mut Random) -> Option<String> {
    let segments: Vec<u32> = kv.engine.segments().map(|(segment, _)| segment).collect();
    let segment = *segments.get(random.below(segments.len().max(1) as u64) as usize)?;
    let sectors = kv.engine.durable_end(segment) / SECTOR_SIZE as u64;
    let at = random.below(sectors.max(1)) as usize * SECTOR_SIZE;
    let area = Area::Segment(segment);
    let sector = disk.bytes(area).get(at..at + SECTOR_SIZE)?.to_vec();
    // Skip blank sectors, which hold nothing to lose.
    let is_blank = sectors == 0 || sector.iter().all(|&byte| byte == 0);
    if is_blank {
        return None;
    }
    match random.below(4) {
        0 => disk.overwrite(area, at + 17, &[sector[17] ^ 4]),
        1 => disk.overwrite(area, at, &[0; SECTOR_SIZE]),
        2 => {
            let garbage: Vec<u8> = (0..SECTOR_SIZE).map(|_| random.next() as u8).collect();
            disk.overwrite(area, at, &garbage);
        }
        _ => {
            // Without any header, a restart cannot identify the segment.
            for block in (0..kv.engine.durable_end(segment) as usize).step_by(BLOCK_SIZE) {
                disk.overwrite(area, block, &[0x55; SECTOR_SIZE]);
            }
        }
    }
    Some(format!("segment {segment} at {at}"))
}

impl KvModel {
    /// Runs one pass and repairs lost values from the journal. Returns their number.
    fn scrub(&mut self, random: &mut Random) -> Result<u64, String> {
        let mut count = 0;
        let mut pages = 0;
        let mut breaks_replay = false;
        let mut pass = Pass::begin(&self.engine, &self.store);
        while let Some(mut check) = pass.next(&self.engine, &self.store) {
            self.check_segment(&mut check)?;
            breaks_replay |=
                pass.finish_segment(&self.engine, &check) || check.breaks_replay(&self.engine);
            if check.is_suspect(&self.store) {
                self.engine.exclude_from_replay(check.segment());
                pages += self.store.replace_pages(check.segment(), |page| check.has(page));
                for lost in self.find_lost(&check) {
                    self.repair(&lost)?;
                    count += 1;
                }
            }
        }
        if breaks_replay || pass.is_tail_missing(&self.engine) || pages != 0 || count != 0 {
            // A checkpoint's allowance is limited, so several may be needed.
            self.checkpoint(Vec::new(), random)?;
            self.settle()?;
            while self.store.has_corrupt_pages() {
                self.checkpoint(Vec::new(), random)?;
                self.settle()?;
            }
        }
        Ok(count)
    }

    fn check_segment(&mut self, check: &mut SegmentCheck) -> Result<(), String> {
        while let Some(offset) = check.next() {
            let piece = self.piece(check.segment(), offset)?;
            check.add_piece(&piece, &self.store, |stream| SHARDS[stream as usize].clone(), slot_of);
        }
        Ok(())
    }

    fn piece(&mut self, segment: u32, offset: u64) -> Result<Piece, String> {
        self.engine.scan(segment, offset);
        let scanned = self.settle()?.into_iter().find_map(|event| match event {
            Event::Scanned { piece, .. } => Some(piece),
            _ => None,
        });
        scanned.ok_or_else(|| "no power".to_owned())
    }

    fn find_lost(&self, check: &SegmentCheck) -> Vec<Lost> {
        let mut lost = Vec::new();
        for slot in 0..100 {
            let mut next = Some(Rank::default());
            while let Some(first) = next {
                let (batch, rest) =
                    check.lost_in(&self.store, (slot, first), 1).expect("no key is spilled");
                lost.extend(batch);
                next = rest;
            }
        }
        lost
    }

    /// Restores a lost value from the journal.
    fn repair(&mut self, lost: &Lost) -> Result<(), String> {
        let number = shard_of(&lost.key);
        let applied = &self.journal.writes[number][..lost.version as usize];
        let (version, value, _) =
            expected(applied).remove(&lost.key[..]).ok_or("the journal has no such value")?;
        assert_eq!(version, lost.version, "{lost:?}");
        if self.engine.free_space() < compaction::HEADROOM_MOVE_SEGMENTS * SEGMENT_SIZE {
            return Err("no headroom for the repair".to_owned());
        }
        let engine = &mut self.engine;
        let store = &mut self.store;
        let entry = (&lost.key[..], &value[..]);
        compaction::copy_to_cold(engine, store, number as u32, lost.slot, entry, lost.pointer)
            .map(drop)
            .map_err(|error| error.to_string())
    }
}
