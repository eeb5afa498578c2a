//! Checks under power loss: at every completion, torn at every sector, and over many runs.

use super::{
    Encoding, History, Random, Run, check_prefix, check_reads, drive, identity, open, options,
};
use evenkeel_engine::Engine;
use evenkeel_engine::disk::memory::MemoryDisk;

/// Selects which unflushed sectors survive a power loss.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pattern {
    Prefix(usize),
    Suffix(usize),
    AllBut(usize),
    Only(usize),
    Random(u64),
}

impl Pattern {
    pub(crate) fn all(unsynced: usize) -> impl Iterator<Item = Pattern> {
        let each = (0..unsynced).flat_map(|at| {
            [Pattern::Prefix(at), Pattern::Suffix(at), Pattern::AllBut(at), Pattern::Only(at)]
        });
        each.chain([Pattern::Prefix(unsynced)]).chain((0..8).map(Pattern::Random))
    }

    pub(crate) fn power_loss(self, disk: &MemoryDisk) -> MemoryDisk {
        let mut index = 0;
        let mut random = Random::new(if let Pattern::Random(seed) = self { seed } else { 0 });
        disk.power_cut(|_, _| {
            let at = index;
            index += 1;
            match self {
                Pattern::Prefix(end) => at < end,
                Pattern::Suffix(start) => start < at,
                Pattern::AllBut(lost) => at != lost,
                Pattern::Only(kept) => at == kept,
                Pattern::Random(_) => random.one_in(2),
            }
        })
    }
}

/// Runs a workload until the power fails after `completions`. Returns `None` if the workload ends
/// first.
fn run_until_power_loss(
    encoding: Encoding,
    seed: u64,
    completions: u64,
) -> Result<Option<(MemoryDisk, History)>, String> {
    let disk = MemoryDisk::new();
    disk.fail_power_after(completions);
    if seed.is_multiple_of(2) {
        disk.shuffle(seed);
    }
    let created = drive(Engine::create(Box::new(disk.clone()), options(encoding), identity()));
    let Some(engine) = created else {
        return Ok(Some((disk, History::default())));
    };
    let mut run = Run::new(engine.expect("an empty disk"), History::default());
    run.work(&mut Random::new(seed), 14)?;
    Ok(disk.has_lost_power().then(|| (disk, run.history.clone())))
}

fn check_after_loss(
    encoding: Encoding,
    disk: &MemoryDisk,
    mut history: History,
    random: &mut Random,
) -> Result<(), String> {
    let opened = open(disk, options(encoding)).expect("the power is back");
    let (mut engine, opened, replayed) = opened.map_err(|error| format!("open: {error}"))?;
    check_prefix(&mut history, &replayed)?;
    check_reads(&mut engine, &replayed, false)?;
    if opened.is_some_and(|opened| !opened.damaged.is_empty()) {
        return Err("a power loss was reported as corruption".to_owned());
    }
    // New records must not be confused with the truncated tail.
    let mut run = Run::new(engine, history);
    run.work(random, 2)?;
    let mut history = run.history.clone();
    drop(run);
    let disk = disk.power_cut(|_, _| random.one_in(2));
    let opened = open(&disk, options(encoding)).expect("the power is back");
    let (_, _, replayed) = opened.map_err(|error| format!("open again: {error}"))?;
    check_prefix(&mut history, &replayed)?;
    match disk.rewrites() {
        0 => Ok(()),
        count => Err(format!("{count} sectors were written twice")),
    }
}

/// Checks that no power loss drops an acknowledged record, tears a record, or is reported as
/// corruption. Power fails after each completion of a small workload, with every `Pattern` of
/// surviving sectors. Returns the number of power losses.
pub(crate) fn check_every_power_loss(encoding: Encoding, seed: u64) -> Result<u64, String> {
    let mut losses = 0;
    for completions in 0.. {
        let Some((disk, history)) = run_until_power_loss(encoding, seed, completions)? else {
            break;
        };
        for pattern in Pattern::all(disk.unsynced()) {
            let after_loss = pattern.power_loss(&disk);
            check_after_loss(encoding, &after_loss, history.clone(), &mut Random::new(completions)).map_err(|error| {
                format!("{encoding:?}, seed {seed}, power loss after {completions} completions, {pattern:?}: {error}")
            })?;
            losses += 1;
        }
    }
    Ok(losses)
}

/// Checks the same over many consecutive runs, including power loss during recovery.
pub(crate) fn check_runs(encoding: Encoding, seed: u64) -> Result<(), String> {
    let mut random = Random::new(seed);
    let mut history = History::default();
    let mut disk = MemoryDisk::new();
    for run in 0..12 {
        let fail = |error: String| format!("{encoding:?}, seed {seed}, run {run}: {error}");
        disk.fail_power_after(random.below(60));
        disk.shuffle(random.next());
        if let Some(opened) = open(&disk, options(encoding)) {
            let (engine, _, replayed) = opened.map_err(|error| fail(error.to_string()))?;
            check_prefix(&mut history, &replayed).map_err(fail)?;
            let mut run = Run::new(engine, history);
            run.work(&mut random, 12).map_err(fail)?;
            history = run.history;
        }
        let survive = random.below(4);
        disk = disk.power_cut(|_, _| random.below(4) < survive);
        if disk.rewrites() != 0 {
            return Err(fail("an offset was written twice".to_owned()));
        }
    }
    Ok(())
}
