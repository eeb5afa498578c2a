//! `cargo sim soak`: runs new seeds over all scenarios for hours. It continues after a failure and
//! saves a repro file.
//!
//! **Invariant.** Disk usage is bounded: at most `REPRO_COUNT_MAX` repro files are kept per
//! oracle.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Options;
use super::coverage::Coverage;
use super::rotation::Rotation;
use super::simulator::{Error, Outcome, Run, Simulator};

/// Maximum number of repro files per oracle. With its decision log, one can be a few megabytes.
const REPRO_COUNT_MAX: u32 = 20;
/// Interval between progress reports.
const REPORT_EVERY: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
struct Totals {
    seeds: u64,
    simulated_s: f64,
    operations: f64,
    /// The commands that reproduce each failure, by oracle.
    failures: BTreeMap<String, Vec<String>>,
    error: Option<Error>,
}

/// Runs until the `--hours` or `--seeds` limit and prints a summary. Returns whether nothing
/// failed.
#[expect(clippy::disallowed_methods, reason = "the time limit is in real time")]
pub(super) fn soak(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let first = options.from.unwrap_or_else(super::seed_from_clock);
    let rotation = Rotation::new(simulator, options, first)?;
    let time_max = Duration::from_secs(options.hours.saturating_mul(3_600));
    let seeds_max = options.seeds.unwrap_or(u64::MAX);
    println!("soak: starting at seed {first}, scenarios: {}", rotation.scenarios().join(", "));
    let begun = Instant::now();
    let next = AtomicU64::new(0);
    let totals = Mutex::new(Totals::default());
    let reported = Mutex::new(Duration::ZERO);
    let coverage = Mutex::new(Coverage::new(simulator)?);
    std::thread::scope(|scope| {
        for _ in 0..options.jobs {
            scope.spawn(|| {
                while begun.elapsed() < time_max {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    if index >= seeds_max {
                        break;
                    }
                    let run = rotation.run(options, first + index);
                    let outcome = run_one(simulator, &run);
                    outcome.iter().for_each(|outcome| {
                        coverage.lock().expect("a worker thread panicked").add(outcome);
                    });
                    let mut totals = totals.lock().expect("a worker thread panicked");
                    record(&mut totals, simulator, &run, outcome);
                    if totals.error.is_some() {
                        break; // Every other seed would fail with the same error.
                    }
                    let mut reported = reported.lock().expect("a worker thread panicked");
                    if begun.elapsed() >= *reported + REPORT_EVERY {
                        *reported = begun.elapsed();
                        println!("{}", summary(&totals, begun.elapsed()));
                    }
                }
            });
        }
    });
    let totals = totals.into_inner().expect("a worker thread panicked");
    println!("\n{}", summary(&totals, begun.elapsed()));
    for (oracle, commands) in &totals.failures {
        println!("  {oracle}: {}", commands.len());
        commands.iter().take(REPRO_COUNT_MAX as usize).for_each(|line| println!("    {line}"));
    }
    let coverage = coverage.into_inner().expect("a worker thread panicked");
    println!("\n{coverage}");
    let checks_coverage = options.has_all_faults();
    match totals.error {
        Some(error) => Err(error),
        None => {
            let is_complete = options.seeds.is_none_or(|wanted| wanted <= totals.seeds);
            Ok(totals.failures.is_empty()
                && is_complete
                && (!checks_coverage || coverage.is_good()))
        }
    }
}

fn run_one(simulator: &Simulator, run: &Run) -> Result<Outcome, Error> {
    let repro_path = simulator.repro_path(run).to_string_lossy().into_owned();
    simulator.run_with(run, &["--for-replay".to_owned(), "--capsule".to_owned(), repro_path], &[])
}

fn record(totals: &mut Totals, simulator: &Simulator, run: &Run, outcome: Result<Outcome, Error>) {
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            totals.error.get_or_insert(error);
            return;
        }
    };
    totals.seeds += 1;
    totals.simulated_s += outcome.number("simulated_s");
    totals.operations += outcome.number("operations");
    if outcome.is_ok {
        return;
    }
    println!("{}", outcome.line);
    let oracle = outcome.value("oracle").unwrap_or("unknown").to_owned();
    let repro_path = simulator.repro_path(run);
    let of_oracle = totals.failures.entry(oracle).or_default();
    if of_oracle.len() >= REPRO_COUNT_MAX as usize {
        // This oracle already has enough repro files.
        let _ = std::fs::remove_file(&repro_path);
    }
    of_oracle.push(replay_command(run, &repro_path));
}

/// Returns the command that reproduces a failure: from its repro file, or from its seed if the
/// process died without writing one.
fn replay_command(run: &Run, repro_path: &Path) -> String {
    let scenario = run.scenario.iter().map(|name| format!(" --scenario {name}"));
    match repro_path.exists() {
        true => format!("cargo sim replay {}", repro_path.display()),
        false => format!("cargo sim {}{}", run.seed, String::from_iter(scenario)),
    }
}

fn summary(totals: &Totals, took: Duration) -> String {
    let failed: usize = totals.failures.values().map(Vec::len).sum();
    format!(
        "soak: {} seeds, {:.1} hours simulated, {:.0} operations, in {:.1} hours; {failed} failed",
        totals.seeds,
        totals.simulated_s / 3_600.0,
        totals.operations,
        took.as_secs_f64() / 3_600.0,
    )
}
