//! Runs a range of seeds in parallel.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Options;
use super::simulator::{Error, Outcome, Run, Simulator};

/// The seeds to run and the conditions for stopping.
pub(crate) struct Campaign<'a> {
    options: &'a Options,
    first: u64,
    pub(crate) seeds_max: u64,
    pub(crate) time_max: Duration,
    /// Whether to stop at the first failure.
    pub(crate) stops_at_failure: bool,
}

/// The outcomes of a campaign.
#[derive(Debug, Default)]
pub(crate) struct Result {
    pub(crate) count: u64,
    /// Sorted by seed.
    pub(crate) failed: Vec<Outcome>,
    pub(crate) passed: Vec<Outcome>,
}

impl<'a> Campaign<'a> {
    pub(crate) fn new(options: &'a Options, first: u64) -> Campaign<'a> {
        Campaign {
            options,
            first,
            seeds_max: 1,
            time_max: Duration::from_secs(86_400),
            stops_at_failure: true,
        }
    }

    /// Returns the arguments that save a repro file on failure. Planted bugs get none.
    fn repro_arguments(&self, simulator: &Simulator, run: &Run) -> Vec<String> {
        if run.planted.is_some() {
            return Vec::new();
        }
        let path = simulator.repro_path(run);
        vec!["--for-replay".to_owned(), "--capsule".to_owned(), path.to_string_lossy().into_owned()]
    }

    /// Runs the campaign and calls `on_outcome` as each seed finishes.
    pub(crate) fn run(
        &self,
        simulator: &Simulator,
        on_outcome: impl Fn(&Outcome) + Sync,
    ) -> std::result::Result<Result, Error> {
        let next = AtomicU64::new(0);
        let stop = AtomicBool::new(false);
        let result = Mutex::new(Ok(Result::default()));
        let deadline = deadline(self.time_max);
        std::thread::scope(|scope| {
            for _ in 0..self.options.jobs {
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) && !deadline() {
                        let index = next.fetch_add(1, Ordering::Relaxed);
                        if index >= self.seeds_max {
                            break;
                        }
                        let run = self.options.run(self.first + index);
                        let outcome =
                            simulator.run_with(&run, &self.repro_arguments(simulator, &run), &[]);
                        let failed = outcome.as_ref().map_or(true, |outcome| !outcome.is_ok);
                        if failed && self.stops_at_failure {
                            stop.store(true, Ordering::Relaxed);
                        }
                        outcome.iter().for_each(&on_outcome);
                        record(&mut result.lock().expect("a worker thread panicked"), outcome);
                    }
                });
            }
        });
        let mut result = result.into_inner().expect("a worker thread panicked")?;
        result.failed.sort_by_key(|outcome| outcome.seed);
        Ok(result)
    }
}

fn record(
    result: &mut std::result::Result<Result, Error>,
    outcome: std::result::Result<Outcome, Error>,
) {
    match (result.as_mut(), outcome) {
        (Ok(result), Ok(outcome)) => {
            result.count += 1;
            let list = if outcome.is_ok { &mut result.passed } else { &mut result.failed };
            list.push(outcome);
        }
        (Ok(_), Err(error)) => *result = Err(error),
        (Err(_), _) => (),
    }
}

#[expect(clippy::disallowed_methods, reason = "the time limit is in real time")]
fn deadline(time_max: Duration) -> impl Fn() -> bool {
    let begun = Instant::now();
    move || begun.elapsed() >= time_max
}
