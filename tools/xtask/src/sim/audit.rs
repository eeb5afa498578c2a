//! The same seed twice, in two processes that differ in all that must not matter.

use std::fs;
use std::path::PathBuf;

use super::Options;
use super::simulator::{Error, Outcome, Run, Simulator};

const SEEDS: u64 = 200;
/// Whoever waits hears of so many together.
const RUNS_AT_A_TIME: usize = 100;

/// Runs each seed twice, the second time with another environment, all logging on, one job more and other worlds beside
/// it; the hashes of all events must match. Says which event differs first, if one does.
pub(super) fn audit(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let first = options.from.unwrap_or(1);
    let runs = (first..first + options.seeds.unwrap_or(SEEDS)).map(|seed| options.run(seed));
    let runs: Vec<Run> = runs.collect();
    let mut mismatches = 0;
    for runs in runs.chunks(RUNS_AT_A_TIME) {
        let plain = in_jobs(runs, options.jobs, |run| simulator.run(run))?;
        let run_loud = |run: &Run| simulator.run_with(run, &["--log".to_owned()], LOUD);
        let loud = in_jobs(runs, options.jobs + 1, run_loud)?;
        for ((run, plain), loud) in runs.iter().zip(plain).zip(loud) {
            let seed = run.seed;
            match (plain.value("hash"), loud.value("hash")) {
                (Some(one), Some(other)) if one == other => {
                    println!(
                        "seed={seed} same hash={one} simulated_s={}",
                        plain.number("simulated_s")
                    );
                }
                _ => {
                    mismatches += 1;
                    println!("seed={seed} DIFFERS\n  {}\n  {}", plain.line, loud.line);
                    println!("  {}", first_difference(simulator, run)?);
                }
            }
        }
    }
    println!("{} seeds, two processes each: {mismatches} mismatches", runs.len());
    Ok(mismatches == 0)
}

/// What becomes of each, in their order, so many at a time.
fn in_jobs(
    runs: &[Run],
    jobs: usize,
    run: impl Fn(&Run) -> Result<Outcome, Error> + Sync,
) -> Result<Vec<Outcome>, Error> {
    // Without its text: the loud ones have megabytes.
    let brief = |one| run(one).map(|outcome| Outcome { text: String::new(), ..outcome });
    std::thread::scope(|scope| {
        let shares = runs.chunks(runs.len().div_ceil(jobs));
        let work = |share| scope.spawn(move || <[Run]>::iter(share).map(brief).collect::<Vec<_>>());
        let workers: Vec<_> = shares.map(work).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("no worker panics")).collect()
    })
}

/// Moves the stack, lengthens the environment, and makes everybody talk.
const LOUD: &[(&str, &str)] = &[
    ("RUST_LOG", "trace"),
    ("RUST_BACKTRACE", "1"),
    ("TZ", "Pacific/Chatham"),
    ("EVENKEEL_AUDIT", "a different environment, to move the stack by a little more than nothing"),
];

fn first_difference(simulator: &Simulator, run: &Run) -> Result<String, Error> {
    let record = |name: &str, environment: &[(&str, &str)]| -> Result<(Outcome, PathBuf), Error> {
        let process = std::process::id();
        let path = std::env::temp_dir().join(format!("evenkeel-{process}-{}-{name}", run.seed));
        let mut more = vec!["--record".to_owned(), path.to_string_lossy().into_owned()];
        if !environment.is_empty() {
            more.push("--log".to_owned());
        }
        Ok((simulator.run_with(run, &more, environment)?, path))
    };
    let (_, plain) = record("plain", &[])?;
    let (_, loud) = record("loud", LOUD)?;
    let text = |path: &PathBuf| fs::read_to_string(path).unwrap_or_default();
    Ok(match compare(&text(&plain), &text(&loud)) {
        Some(difference) => format!("{difference}\n  whole: {plain:?} and {loud:?}"),
        None => "the third and fourth run were the same: it happens now and then only".to_owned(),
    })
}

/// Where two records part, if they do.
fn compare(one: &str, other: &str) -> Option<String> {
    let events = |record| str::lines(record).chain(["(the record ends)"]);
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
        assert_eq!(compare("a", "a\nb").unwrap(), "event 2:\n    (the record ends)\n    b");
    }
}
