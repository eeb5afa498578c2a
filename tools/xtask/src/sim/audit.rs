//! `cargo sim audit`: checks determinism by running each seed in two processes with different
//! environments.

use std::fs;
use std::path::PathBuf;

use super::Options;
use super::simulator::{Error, Outcome, Run, Simulator};

const SEEDS: u64 = 200;
/// Number of seeds run before their results are printed.
const RUNS_AT_A_TIME: usize = 100;

/// Runs each seed twice and compares the event hashes. The second run has a different environment,
/// full logging and one more parallel job. On a mismatch, prints the first differing event.
pub(super) fn audit(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let first = options.from.unwrap_or(1);
    let runs = (first..first + options.seeds.unwrap_or(SEEDS)).map(|seed| options.run(seed));
    let runs: Vec<Run> = runs.collect();
    let mut mismatches = 0;
    for runs in runs.chunks(RUNS_AT_A_TIME) {
        let plain = run_parallel(runs, options.jobs, |run| simulator.run(run))?;
        let run_verbose = |run: &Run| simulator.run_with(run, &["--log".to_owned()], VERBOSE_ENV);
        let verbose = run_parallel(runs, options.jobs + 1, run_verbose)?;
        for ((run, plain), verbose) in runs.iter().zip(plain).zip(verbose) {
            let seed = run.seed;
            match (plain.value("hash"), verbose.value("hash")) {
                (Some(one), Some(other)) if one == other => {
                    println!(
                        "seed={seed} same hash={one} simulated_s={}",
                        plain.number("simulated_s")
                    );
                }
                _ => {
                    mismatches += 1;
                    println!("seed={seed} DIFFERS\n  {}\n  {}", plain.line, verbose.line);
                    println!("  {}", first_difference(simulator, run)?);
                }
            }
        }
    }
    println!("{} seeds, two processes each: {mismatches} mismatches", runs.len());
    Ok(mismatches == 0)
}

/// Executes `runs` on `jobs` threads and returns the outcomes in order.
fn run_parallel(
    runs: &[Run],
    jobs: usize,
    run: impl Fn(&Run) -> Result<Outcome, Error> + Sync,
) -> Result<Vec<Outcome>, Error> {
    // Drop the output, which is megabytes with full logging.
    let brief = |one| run(one).map(|outcome| Outcome { text: String::new(), ..outcome });
    std::thread::scope(|scope| {
        let shares = runs.chunks(runs.len().div_ceil(jobs));
        let work = |share| scope.spawn(move || <[Run]>::iter(share).map(brief).collect::<Vec<_>>());
        let workers: Vec<_> = shares.map(work).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("a worker thread panicked"))
            .collect()
    })
}

/// Environment of the second run. It shifts the stack address and enables all logging.
const VERBOSE_ENV: &[(&str, &str)] = &[
    ("RUST_LOG", "trace"),
    ("RUST_BACKTRACE", "1"),
    ("TZ", "Pacific/Chatham"),
    ("EVENKEEL_AUDIT", "padding that changes the size of the environment and so the stack address"),
];

fn first_difference(simulator: &Simulator, run: &Run) -> Result<String, Error> {
    let record = |name: &str, environment: &[(&str, &str)]| -> Result<(Outcome, PathBuf), Error> {
        let process = std::process::id();
        let path = std::env::temp_dir().join(format!("evenkeel-{process}-{}-{name}", run.seed));
        let mut extra = vec!["--record".to_owned(), path.to_string_lossy().into_owned()];
        if !environment.is_empty() {
            extra.push("--log".to_owned());
        }
        Ok((simulator.run_with(run, &extra, environment)?, path))
    };
    let (_, plain) = record("plain", &[])?;
    let (_, verbose) = record("verbose", VERBOSE_ENV)?;
    let text = |path: &PathBuf| fs::read_to_string(path).unwrap_or_default();
    Ok(match compare(&text(&plain), &text(&verbose)) {
        Some(difference) => format!("{difference}\n  full records: {plain:?} and {verbose:?}"),
        None => "two further runs were identical: the difference is intermittent".to_owned(),
    })
}

/// Returns the first event at which two records differ, if any.
fn compare(one: &str, other: &str) -> Option<String> {
    let events = |record| str::lines(record).chain(["(end of record)"]);
    let mut pairs = (1..).zip(events(one).zip(events(other)));
    let (number, (one, other)) = pairs.find(|(_, (one, other))| one != other)?;
    Some(format!("event {number}:\n    {one}\n    {other}"))
}

#[cfg(test)]
mod tests {
    use super::compare;

    #[test]
    fn the_first_event_that_differs_is_shown() {
        assert_eq!(compare("a\nb", "a\nb"), None);
        assert_eq!(compare("a\nb\nc", "a\nB\nC").unwrap(), "event 2:\n    b\n    B");
        assert_eq!(compare("a", "a\nb").unwrap(), "event 2:\n    (end of record)\n    b");
    }
}
