//! Checks of a disk that fills up unexpectedly and later has space again.

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::{Checkpoint, Sequence};

use super::{Encoding, History, Random, Run, check_prefix, open, options};

/// Checks that a log notices free disk space even while it needs no new segment. A checkpoint frees
/// a few segments, too few for a node to accept writes, so no append triggers a retry.
pub(crate) fn check_full_disk(encoding: Encoding, seed: u64) -> Result<(), String> {
    let mut random = Random::new(seed);
    let disk = MemoryDisk::new();
    let (engine, ..) =
        open(&disk, options(encoding)).ok_or("no power")?.map_err(|error| error.to_string())?;
    let mut run = Run::new(engine, History::default());
    while run.engine.log_segment() < 5 {
        run.append(&mut random)?;
        run.settle()?;
    }
    disk.limit_space(Some(disk.sizes().iter().map(|(_, size)| size).sum()));
    while !run.engine.status().full {
        run.append_payload(&[1; 500])?;
        run.settle()?;
    }
    let start = run.engine.mark();
    let upto = Sequence(start.sequence.0 - 1);
    let checkpoint = Checkpoint { start, upto, cold_upto: 0, victims: vec![1, 2, 3] };
    run.engine.commit_checkpoint(checkpoint);
    run.settle()?;
    let status = run.engine.status();
    assert!(
        status.full && status.segments_free != 0,
        "the log is full but has free files: {status:?}"
    );
    disk.limit_space(None);
    check_space_is_noticed(&mut run)
}

/// Checks that a full disk refuses new records and loses no accepted one. The disk fills at each
/// step of a run in turn, records are appended until one is refused, and the power fails. Returns
/// the number of steps.
pub(crate) fn check_every_filling(encoding: Encoding, seed: u64) -> Result<u64, String> {
    const STEPS: u64 = 40;
    let check = |steps| {
        let random = &mut Random::new(seed);
        let disk = MemoryDisk::new();
        let (engine, ..) =
            open(&disk, options(encoding)).ok_or("no power")?.map_err(|error| error.to_string())?;
        let mut run = Run::new(engine, History::default());
        run.work(random, steps)?;
        disk.limit_space(Some(disk.sizes().iter().map(|(_, size)| size).sum()));
        let refusal = run.work(random, 10_000).err().ok_or("the disk never filled up")?;
        run.settle()?;
        let Run { engine, mut history, .. } = run;
        if !engine.status().full || history.acknowledged != history.log.len() {
            return Err(format!("{refusal}, with {} acknowledged", history.acknowledged));
        }
        let opened = open(&disk.power_cut(|_, _| false), options(encoding)).ok_or("no power")?;
        check_prefix(&mut history, &opened.map_err(|error| format!("open: {error}"))?.2)
    };
    for steps in 0..STEPS {
        check(steps).map_err(|error| format!("seed {seed}, full after {steps} steps: {error}"))?;
    }
    Ok(STEPS)
}

/// Ticks an idle engine and checks that it notices free disk space.
pub(crate) fn check_space_is_noticed(run: &mut Run) -> Result<(), String> {
    for _ in 0..200 {
        run.engine.tick();
        run.settle()?;
    }
    let status = run.engine.status();
    let has_headroom = !status.full && run.engine.free_space() == u64::MAX;
    if has_headroom {
        Ok(())
    } else {
        Err(format!("the engine did not notice the free space: {status:?}"))
    }
}
