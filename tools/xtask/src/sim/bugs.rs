//! `cargo sim bugs`: measures how well the simulator detects bugs. Each planted bug is run with
//! successive seeds until an oracle reports a failure.
//!
//! **Invariant.** All bugs get the same seeds and scenarios in the same order, except that a bug
//! with a preferred scenario uses it for every second seed. A detection counts only if the same run
//! passes without the bug, so the bug is the only possible cause.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use self::shrunk::Shrunk;
use self::table::{Detection, Row, Table, Timing};
use super::Options;
use super::rotation::Rotation;
use super::simulator::{Error, Outcome, Run, Simulator};

mod shrunk;
mod table;

/// A bug that survives this many seeds counts as not found.
const SEEDS_MAX: u64 = 200;

/// Number of baseline runs used to estimate which bugs will take longest to find.
const SURVEYED_COUNT: u64 = 12;

/// A self-test, not a product bug: the simulator feeds its oracle false data, which must always be
/// detected.
const CANARY: &str = "canary";

/// Runs every planted bug, or only the named one, and prints which oracle found it after how many
/// seeds.
pub(super) fn bugs(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let all: Vec<Bug> = simulator.list("bugs")?.iter().map(|line| Bug::read(line)).collect();
    let selected: Vec<Bug> = match &options.operand {
        Some(name) => all.iter().filter(|bug| bug.name == *name).cloned().collect(),
        None => all.clone(),
    };
    if selected.is_empty() {
        let names: Vec<String> = all.into_iter().map(|bug| bug.name).collect();
        return Err(Error::new(format!("unknown bug; known bugs: {}", names.join(", "))));
    }
    let search = Search::new(simulator, options)?;
    let begun = now();
    let processor_begun = processor_s();
    let mut rows = search.all(&selected)?;
    let took =
        Timing { real_s: begun.elapsed().as_secs(), processor_s: processor_s() - processor_begun };
    if options.shrinks {
        // Shrink one failure at a time, because each uses all cores within its time limit.
        println!("\nthe search took {} s; shrinking each failure", took.real_s);
        selected.iter().zip(&mut rows).try_for_each(|(bug, row)| search.shrink(bug, row))?;
    }
    let table = Table {
        rows,
        took,
        cores: options.jobs,
        healthy: search.healthy(),
        is_shrunk: options.shrinks,
    };
    println!("\n{table}");
    if let Some(out) = &options.out {
        let written = std::fs::write(out, table.to_string());
        written.map_err(|error| Error::new(format!("cannot write {out}: {error}")))?;
    }
    Ok(table.is_good())
}

/// A bug that can be planted.
#[derive(Debug, Clone)]
struct Bug {
    name: String,
    /// The scenario most likely to trigger the bug.
    preferred_scenario: Option<String>,
}

impl Bug {
    fn read(line: &str) -> Bug {
        let (name, preferred_scenario) = line.split_once(' ').unwrap_or((line, ""));
        Bug {
            name: name.to_owned(),
            preferred_scenario: (!preferred_scenario.is_empty())
                .then(|| preferred_scenario.to_owned()),
        }
    }
}

struct Search<'a> {
    simulator: &'a Simulator,
    options: &'a Options,
    rotation: Rotation,
    first: u64,
    /// Cached baseline runs, by seed and scenario.
    baselines: Mutex<BTreeMap<(u64, Option<String>), Baseline>>,
}

/// The result of a run without a planted bug.
#[derive(Debug, Clone)]
struct Baseline {
    /// The summary line if the run failed. Such a run cannot be used to detect a bug.
    failed: Option<String>,
    /// The bugs whose code sites the run reaches. Planting any other bug would not change the run.
    sites: BTreeSet<String>,
}

impl Baseline {
    fn can_detect(&self, bug: &str) -> bool {
        self.failed.is_none() && (bug == CANARY || self.sites.contains(bug))
    }
}

impl<'a> Search<'a> {
    fn new(simulator: &'a Simulator, options: &'a Options) -> Result<Search<'a>, Error> {
        let first = options.from.unwrap_or(1);
        let rotation = Rotation::new(simulator, options, first)?;
        Ok(Search { simulator, options, rotation, first, baselines: Mutex::default() })
    }

    /// Searches for all `bugs` and returns one row for each.
    fn all(&self, bugs: &[Bug]) -> Result<Vec<Row>, Error> {
        let mut order: Vec<(usize, &Bug)> = bugs.iter().enumerate().collect();
        if let [_, _, ..] = bugs {
            let seeds: Vec<u64> = (self.first..self.first + SURVEYED_COUNT).collect();
            let baseline =
                |seed: &u64| self.baseline(&self.rotation.run(self.options, *seed)).map(drop);
            self.in_parallel(&seeds, baseline)?;
            // Start with the bugs that the fewest runs reach. They take longest, so this keeps all
            // cores busy until the end.
            let baselines = self.baselines.lock().expect("a worker thread panicked");
            order.sort_by_key(|(_, bug)| {
                baselines.values().filter(|baseline| baseline.can_detect(&bug.name)).count()
            });
        }
        let mut rows = self.in_parallel(&order, |(number, bug)| {
            let row = self.search_one(bug)?;
            println!("{}", row.plain());
            Ok((*number, row))
        })?;
        rows.sort_by_key(|(number, _)| *number);
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Applies `work` to all items on `--jobs` threads.
    fn in_parallel<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(&T) -> Result<R, Error> + Sync,
    ) -> Result<Vec<R>, Error> {
        let next = AtomicUsize::new(0);
        let results = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for _ in 0..self.options.jobs {
                scope.spawn(|| {
                    while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let result = work(item);
                        results.lock().expect("a worker thread panicked").push(result);
                    }
                });
            }
        });
        results.into_inner().expect("a worker thread panicked").into_iter().collect()
    }

    fn search_one(&self, bug: &Bug) -> Result<Row, Error> {
        let begun = now();
        // The canary must be found by the first seed.
        let seeds_max = if bug.name == CANARY { 1 } else { SEEDS_MAX };
        let seeds_max = seeds_max.min(self.options.seeds.unwrap_or(seeds_max));
        let mut tried = 0;
        let mut run = 0;
        let mut find = None;
        while tried < seeds_max && find.is_none() {
            let healthy = self.run_of(bug, self.first + tried);
            tried += 1;
            if self.baseline(&healthy)?.can_detect(&bug.name) {
                run += 1;
                let outcome = self.simulator.run_with(
                    &with_bug(bug, healthy),
                    &["--brief".to_owned()],
                    &[],
                )?;
                // A checker that gave up has not detected the bug.
                let is_found = !outcome.is_ok && outcome.value("oracle") != Some("undecided");
                find = is_found.then(|| self.find(&outcome));
            }
        }
        Ok(Row { bug: bug.name.clone(), tried, run, find, took: begun.elapsed(), small: None })
    }

    fn shrink(&self, bug: &Bug, row: &mut Row) -> Result<(), Error> {
        if let Some(Ok(find)) = &row.find {
            let run = with_bug(bug, self.run_of(bug, find.seed));
            row.small = Some(Shrunk::of(self.simulator, &run, self.options.jobs)?);
            println!("{}", row.plain());
        }
        Ok(())
    }

    /// Returns the baseline run for this bug and seed.
    fn run_of(&self, bug: &Bug, seed: u64) -> Run {
        let run = self.rotation.run(self.options, seed);
        match &bug.preferred_scenario {
            Some(preferred_scenario)
                if self.options.scenario.is_none() && (seed - self.first) % 2 == 1 =>
            {
                Run { scenario: Some(preferred_scenario.clone()), ..run }
            }
            _ => run,
        }
    }

    /// Returns the cached result of a run without a bug, running it if needed. Concurrent callers
    /// may both run it.
    fn baseline(&self, run: &Run) -> Result<Baseline, Error> {
        let key = (run.seed, run.scenario.clone());
        let known = self.baselines.lock().expect("a worker thread panicked").get(&key).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let repro_path = self.simulator.repro_path(run).to_string_lossy().into_owned();
        let extra = ["--sites".to_owned(), "--capsule".to_owned(), repro_path];
        let outcome = self.simulator.run_with(run, &extra, &[])?;
        let sites = outcome.text.lines().find_map(|line| line.strip_prefix("sites: "));
        let sites = sites.unwrap_or_default().split(' ').map(str::to_owned).collect();
        let baseline = Baseline { failed: (!outcome.is_ok).then_some(outcome.line), sites };
        self.baselines.lock().expect("a worker thread panicked").insert(key, baseline.clone());
        Ok(baseline)
    }

    /// Extracts the oracle that failed. A process that died without an oracle report is not a
    /// detection.
    fn find(&self, outcome: &Outcome) -> Result<Detection, String> {
        let seed = outcome.seed;
        let scenario = outcome.value("scenario").unwrap_or("?").to_owned();
        match outcome.value("oracle") {
            Some("process") | None => Err(format!(
                "seed {seed} in {scenario}: no oracle reported a failure: {}",
                outcome.line
            )),
            Some(oracle) => {
                let oracle =
                    if oracle == "panic" { failed_assertion(&outcome.text) } else { oracle.into() };
                Ok(Detection { seed, seeds: seed - self.first + 1, scenario, oracle })
            }
        }
    }

    /// Returns the number of baseline runs and the summary lines of those that failed.
    fn healthy(&self) -> (u64, Vec<String>) {
        let baselines = self.baselines.lock().expect("a worker thread panicked");
        let failed = baselines.values().filter_map(|baseline| baseline.failed.clone()).collect();
        (baselines.len() as u64, failed)
    }
}

fn with_bug(bug: &Bug, healthy: Run) -> Run {
    Run { planted: Some(bug.name.clone()), ..healthy }
}

/// Names the product assertion that failed. Assertions count as oracles.
fn failed_assertion(text: &str) -> String {
    let panic = text.lines().find_map(|line| line.strip_prefix("panic: ")).unwrap_or_default();
    let location = panic.rsplit_once(" (").and_then(|(rest, _)| rest.rsplit_once(" ("));
    let message = location.map_or(panic, |(message, _)| message);
    format!("assertion: {}", message.lines().next().unwrap_or_default())
}

#[expect(clippy::disallowed_methods, reason = "measures real elapsed time")]
fn now() -> Instant {
    Instant::now()
}

/// Returns the CPU time of all reaped child processes in seconds, or 0 outside Linux. Unlike
/// elapsed time, it is meaningful on a shared machine.
fn processor_s() -> u64 {
    /// The value of `sysconf(_SC_CLK_TCK)` on Linux.
    const TICKS_PER_SECOND: u64 = 100;
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // Skip the command name, which may contain any character. The next field is the state (field
    // 3); `cutime` and `cstime` are fields 16 and 17.
    let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let ticks = fields.split(' ').skip(13).take(2).filter_map(|field| field.parse::<u64>().ok());
    ticks.sum::<u64>() / TICKS_PER_SECOND
}
