//! Checks of the superblock's high-water mark.

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, BLOCK_SIZE};

use super::damage::lenient;
use super::{Encoding, History, Random, Run, open, options};

/// Checks that recovery finds the same with the high-water mark as without it. Power fails at a
/// random time, the last superblock write may be lost, and every range of blocks in every segment
/// is zeroed in turn.
pub(crate) fn check_zeroed_ranges(encoding: Encoding, seed: u64) -> Result<(), String> {
    let random = &mut Random::new(seed);
    let mut disk = MemoryDisk::new();
    for _ in 0..=random.below(2) {
        let opened = open(&disk, options(encoding)).expect("the disk has power");
        let (engine, ..) = opened.map_err(|error| error.to_string())?;
        disk.shuffle(random.next());
        disk.fail_power_after(random.below(50));
        Run::new(engine, History::default()).work(random, 10)?;
        disk = disk.power_cut(|area, _| area != Area::Super);
    }
    if random.one_in(2) {
        lose_last_write(&disk);
    }
    for (area, _) in disk.sizes().into_iter().filter(|(area, _)| *area != Area::Super) {
        let bytes = disk.bytes(area);
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let blocks = || (0..end).step_by(BLOCK_SIZE);
        for (from, to) in blocks().flat_map(|from| blocks().map(move |to| (from, to))) {
            let found = |has_mark: bool| {
                let disk = disk.power_cut(|_, _| true);
                disk.overwrite(area, from, &vec![0; to - from]);
                if !has_mark {
                    remove_mark(&disk);
                }
                let opened = open(&disk, lenient(encoding)).expect("the disk has power");
                opened.map(|(_, opened, _)| opened).map_err(|error| error.to_string())
            };
            if from <= to && found(true)? != found(false)? {
                let with = found(true);
                let without = found(false);
                return Err(format!(
                    "seed {seed}, {area:?} {from}..{to}: {with:?}, not {without:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Replaces both copies of the superblock with the older one.
fn lose_last_write(disk: &MemoryDisk) {
    let file = disk.bytes(Area::Super);
    let generation = |copy: &&[u8]| copy[16..].first_chunk().copied().map(u64::from_le_bytes);
    let older = file.chunks(BLOCK_SIZE).min_by_key(generation).expect("there are two copies");
    disk.overwrite(Area::Super, 0, &older.repeat(2));
}

/// Removes the high-water mark, as an older release would.
fn remove_mark(disk: &MemoryDisk) {
    let mut file = disk.bytes(Area::Super);
    for copy in file.chunks_mut(BLOCK_SIZE) {
        copy[244..260].fill(0);
        let checksum = crc32fast::hash(&copy[4..]);
        copy[..4].copy_from_slice(&checksum.to_le_bytes());
    }
    disk.overwrite(Area::Super, 0, &file);
}
