//! Checks under corruption: flipped bits, lost and misdirected sectors, missing files and failing
//! operations.

use std::collections::BTreeSet;
use std::io;

use evenkeel_engine::disk::memory::{Kind, MemoryDisk, SECTOR_SIZE};
use evenkeel_engine::disk::{Area, BLOCK_SIZE};
use evenkeel_engine::{EngineError, Event, Opened, Options};

use super::{
    Encoding, History, Random, Replayed, Run, check_payloads, check_prefix, check_reads, drive,
    open, options, settle,
};

pub(crate) fn lenient(encoding: Encoding) -> Options {
    Options { serve_with_holes: true, ..options(encoding) }
}

/// Builds an intact log over `runs` process runs, the last of which stops cleanly.
pub(crate) fn intact_log(
    encoding: Encoding,
    random: &mut Random,
    runs: u64,
    steps: u64,
) -> (MemoryDisk, History) {
    let mut disk = MemoryDisk::new();
    let mut history = History::default();
    for run in 1..=runs {
        let opened = open(&disk, options(encoding)).expect("the disk has power");
        let (engine, _, replayed) = opened.expect("nothing is damaged");
        check_prefix(&mut history, &replayed).expect("nothing is damaged");
        let mut current = Run::new(engine, history);
        current.work(random, steps).expect("nothing fails");
        let Run { engine, history: after, .. } = current;
        history = after;
        if run == runs {
            drive(engine.close()).expect("the disk has power").expect("nothing fails");
        } else {
            drop(engine);
            disk = disk.power_cut(|_, _| random.one_in(2));
        }
    }
    (disk, history)
}

/// Checks that every acknowledged record was replayed or lies in a reported range, and that nothing
/// else was replayed.
pub(crate) fn check_recovery(
    history: &History,
    opened: &Opened,
    replayed: &Replayed,
) -> Result<(), String> {
    check_payloads(history, replayed)?;
    let found: Vec<u64> = replayed.0.iter().map(|(position, ..)| *position).collect();
    if !found.is_sorted_by(|a, b| a < b) {
        return Err(format!("out of order: {found:?}"));
    }
    let appended: BTreeSet<u64> = history.log.iter().map(|(_, position)| *position).collect();
    if let Some(unexpected) = found.iter().find(|position| !appended.contains(position)) {
        return Err(format!("record {unexpected} was truncated earlier but reappeared"));
    }
    let found: BTreeSet<u64> = found.into_iter().collect();
    for (sequence, position) in &history.log[..history.acknowledged] {
        let reported = opened.damaged.iter().any(|range| {
            range.acknowledged && range.first.0 <= *sequence && *sequence <= range.last.0
        });
        if !found.contains(position) && !reported {
            return Err(format!(
                "acknowledged sequence {sequence} is missing and not reported in {:?}",
                opened.damaged
            ));
        }
    }
    Ok(())
}

/// Opens a corrupt log with and without `serve_with_holes`, appends to it, and opens it again.
fn check_damaged(
    encoding: Encoding,
    disk: &MemoryDisk,
    mut history: History,
    random: &mut Random,
) -> Result<usize, String> {
    let strict = open(&disk.power_cut(|_, _| true), options(encoding)).expect("the disk has power");
    let (mut engine, opened, replayed) =
        match open(disk, lenient(encoding)).expect("the disk has power") {
            Ok((engine, Some(opened), replayed)) => (engine, opened, replayed),
            // An explicit error is an acceptable outcome.
            Err(EngineError::Superblock { .. }) => return Ok(1),
            Ok((_, None, _)) => return Err("the log was treated as an empty directory".to_owned()),
            Err(error) => return Err(format!("open: {error}")),
        };
    check_recovery(&history, &opened, &replayed)?;
    match (strict, opened.damaged.is_empty()) {
        (Ok(_), true) | (Err(EngineError::Damaged { .. }), false) => (),
        (strict, _) => {
            return Err(format!(
                "the strict open returned {:?}, the lenient one {opened:?}",
                strict.err()
            ));
        }
    }
    check_reads(&mut engine, &replayed, true)?;

    let mut run = Run::new(engine, history);
    run.work(random, 2)?;
    history = run.history;
    drive(run.engine.close()).expect("the disk has power").map_err(|error| error.to_string())?;
    let (_, again, replayed) = open(disk, lenient(encoding))
        .expect("the disk has power")
        .map_err(|error| format!("open again: {error}"))?;
    let again = again.ok_or("the log was treated as an empty directory")?;
    check_recovery(&history, &again, &replayed)
        .map_err(|error| format!("second open: {error} (first open: {opened:?})"))?;
    Ok(opened.damaged.len())
}

/// Checks that after random corruption of a cleanly stopped log, acknowledged data is intact or
/// reported, and never wrong or silently lost. Returns the number of reported ranges.
pub(crate) fn check_random_damage(encoding: Encoding, seed: u64) -> Result<usize, String> {
    let random = &mut Random::new(seed);
    let runs = 1 + random.below(4);
    let (disk, history) = intact_log(encoding, random, runs, 8);
    let mut faults = Vec::new();
    for _ in 0..=random.below(4) {
        faults.push(damage(&disk, random));
    }
    check_damaged(encoding, &disk, history, random)
        .map_err(|error| format!("{encoding:?}, seed {seed}, {faults:?}: {error}"))
}

fn damage(disk: &MemoryDisk, random: &mut Random) -> String {
    let sizes = disk.sizes();
    let (area, size) = sizes[random.below(sizes.len() as u64) as usize];
    let bytes = disk.bytes(area);
    let used = bytes.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
    let at = random.below(used as u64) as usize;
    let sector = at / SECTOR_SIZE * SECTOR_SIZE;
    match random.below(6) {
        0 | 1 => {
            disk.overwrite(area, at, &[bytes[at] ^ (1 << random.below(8))]);
            format!("{area:?}: bit flipped at {at}")
        }
        2 => {
            disk.overwrite(area, sector, &[0; SECTOR_SIZE]);
            format!("{area:?}: sector lost at {sector}")
        }
        3 => {
            let garbage: Vec<u8> = (0..SECTOR_SIZE).map(|_| random.next() as u8).collect();
            disk.overwrite(area, sector, &garbage);
            format!("{area:?}: garbage at {sector}")
        }
        4 => {
            let from = random.below(size / 4096) as usize * 4096;
            let to = at / 4096 * 4096;
            let length = (1 + random.below(3) as usize) * 4096;
            let end = (from + length).min(size as usize).min(size as usize - to + from);
            disk.overwrite(area, to, &bytes[from..end.max(from)]);
            format!("{area:?}: {from}..{end} misdirected to {to}")
        }
        _ if area != Area::Super && random.one_in(4) => {
            disk.remove(area);
            format!("{area:?}: gone")
        }
        _ => {
            let zeros = vec![0; size as usize - sector];
            disk.overwrite(area, sector, &zeros);
            format!("{area:?}: zeros from {sector} on")
        }
    }
}

/// Checks that a misdirected block is never returned as the requested one, by swapping two chunks
/// of equal shape under a running engine.
pub(crate) fn check_misdirected(encoding: Encoding, seed: u64) -> Result<(), String> {
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, options(encoding)).expect("the disk has power").expect("an empty disk");
    let mut run = Run::new(engine, History::default());
    let mut records = Vec::new();
    for index in 0..6_u8 {
        let payload = vec![index + 1; 100 + (seed % 7) as usize];
        let location = run.append_payload(&payload)?;
        run.settle()?;
        records.push((location, payload));
    }
    let segment = disk.bytes(Area::Segment(1));
    disk.overwrite(Area::Segment(1), 0, &segment[4096..8192]);
    disk.overwrite(Area::Segment(1), 4096, &segment[..4096]);
    for (location, payload) in &records {
        let ticket = run.engine.read(*location);
        for event in run.settle()? {
            match event {
                Event::Read { ticket: completed, result: Ok(bytes) }
                    if completed == ticket && bytes != payload =>
                {
                    return Err(format!("{location:?} was read as {:?}", &bytes[..1]));
                }
                _ => (),
            }
        }
    }
    Ok(())
}

/// Like `check_random_damage`, but copies each non-empty block over each other one. Returns the
/// number of pairs.
pub(crate) fn check_every_misdirection(encoding: Encoding, seed: u64) -> Result<u64, String> {
    let random = &mut Random::new(seed);
    let (intact, history) = intact_log(encoding, random, 2, 4);
    let mut blocks = Vec::new();
    for (area, _) in intact.sizes() {
        let bytes = intact.bytes(area);
        let all = bytes.chunks(BLOCK_SIZE).zip((0..).step_by(BLOCK_SIZE));
        let used = all.filter(|(block, _)| block.iter().any(|byte| *byte != 0));
        blocks.extend(used.map(|(block, offset)| ((area, offset), block.to_vec())));
    }
    let mut count = 0;
    for (from, bytes) in &blocks {
        for (to, _) in blocks.iter().filter(|(to, _)| to != from) {
            let disk = intact.power_cut(|_, _| true);
            disk.overwrite(to.0, to.1, bytes);
            check_damaged(encoding, &disk, history.clone(), random).map_err(|error| {
                format!("{encoding:?}, seed {seed}, {from:?} on {to:?}: {error}")
            })?;
            count += 1;
        }
    }
    Ok(count)
}

/// Fails each write and each flush of a run in turn, and checks that everything acknowledged until
/// then survives a power loss. Returns the number of failed operations.
pub(crate) fn check_every_failure(encoding: Encoding, seed: u64) -> Result<u64, String> {
    let mut count = 0;
    for kind in [Kind::Write, Kind::Flush] {
        for skip in 0.. {
            let checked = check_failure(encoding, seed, kind, skip);
            if !checked.map_err(|error| format!("seed {seed}, {kind:?} {skip}: {error}"))? {
                break;
            }
            count += 1;
        }
    }
    Ok(count)
}

/// Fails one operation. Returns whether the run reached it.
fn check_failure(encoding: Encoding, seed: u64, kind: Kind, skip: u64) -> Result<bool, String> {
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, options(encoding)).expect("the disk has power").expect("an empty disk");
    let mut run = Run::new(engine, History::default());
    disk.fail(kind, skip, io::ErrorKind::Other);
    let ended = run.work(&mut Random::new(seed), 20);
    let Run { mut engine, mut history, .. } = run;
    let has_failed = !disk.will_fail();
    if ended.is_err() && !matches!(settle(&mut engine), Err(EngineError::Failed)) {
        return Err("the engine continued after a failure".to_owned());
    }
    let disk = disk.power_cut(|_, _| false);
    let opened = open(&disk, options(encoding)).expect("the power is back");
    let (_, _, replayed) = opened.map_err(|error| format!("open: {error}"))?;
    check_prefix(&mut history, &replayed)?;
    match ended {
        Err(error) if error.contains("could not") => Ok(true),
        Ok(()) if !has_failed => Ok(false),
        other => Err(format!("the run ended with {other:?}")),
    }
}
