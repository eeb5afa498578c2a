//! How good is the weather at finding bugs? Each planted bug, until an oracle speaks.
//!
//! **Invariant.** All bugs are hunted through the same worlds in the same order, but for those that are at home in one
//! kind of weather: every other world of theirs has that. A find counts only if the same world without the bug is
//! clean: so the one difference between found and not found is the bug.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use self::small::Small;
use self::table::{Find, Row, Table, Took};
use super::Options;
use super::rotation::Rotation;
use super::simulator::{Error, Outcome, Run, Simulator};

mod small;
mod table;

/// A bug that survives so many seeds is not found.
const SEEDS_MAX: u64 = 200;

/// So many worlds without a bug are looked at first, to see which bugs will take long.
const SURVEYED_COUNT: u64 = 12;

/// Not a bug of the product: the simulator lies to its own oracle, and must be caught every time.
const CANARY: &str = "canary";

/// Runs every planted bug (or the one named), and prints a table of what found it and when.
pub(super) fn bugs(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let all: Vec<Bug> = simulator.list("bugs")?.iter().map(|line| Bug::read(line)).collect();
    let chosen: Vec<Bug> = match &options.object {
        Some(name) => all.iter().filter(|bug| bug.name == *name).cloned().collect(),
        None => all.clone(),
    };
    if chosen.is_empty() {
        let names: Vec<String> = all.into_iter().map(|bug| bug.name).collect();
        return Err(Error::new(format!("no such bug; there are {}", names.join(", "))));
    }
    let hunt = Hunt::new(simulator, options)?;
    let (begun, processor_begun) = (now(), processor_s());
    let mut rows = hunt.all(&chosen)?;
    let took =
        Took { real_s: begun.elapsed().as_secs(), processor_s: processor_s() - processor_begun };
    if options.shrinks {
        // One after the other: each has its limit of time on all cores.
        println!("\nthe hunt took {} s; now each failure is shrunk", took.real_s);
        chosen.iter().zip(&mut rows).try_for_each(|(bug, row)| hunt.shrink(bug, row))?;
    }
    let table = Table {
        rows,
        took,
        cores: options.jobs,
        healthy: hunt.healthy(),
        is_shrunk: options.shrinks,
    };
    println!("\n{table}");
    if let Some(out) = &options.out {
        let written = std::fs::write(out, table.to_string());
        written.map_err(|error| Error::new(format!("{out} cannot be written: {error}")))?;
    }
    Ok(table.is_good())
}

/// One that can be planted.
#[derive(Debug, Clone)]
struct Bug {
    name: String,
    /// The weather that has what it takes.
    home: Option<String>,
}

impl Bug {
    fn read(line: &str) -> Bug {
        let (name, home) = line.split_once(' ').unwrap_or((line, ""));
        Bug { name: name.to_owned(), home: (!home.is_empty()).then(|| home.to_owned()) }
    }
}

struct Hunt<'a> {
    simulator: &'a Simulator,
    options: &'a Options,
    rotation: Rotation,
    first: u64,
    /// What came of the worlds without a bug, by their seeds and weather.
    worlds: Mutex<BTreeMap<(u64, Option<String>), World>>,
}

/// A world without a bug.
#[derive(Debug, Clone)]
struct World {
    /// What it says if it fails all the same: then it shows no bug.
    failed: Option<String>,
    /// The bugs whose sites it passes. With any other planted it would be the same run, event by event.
    sites: BTreeSet<String>,
}

impl World {
    fn may_show(&self, bug: &str) -> bool {
        self.failed.is_none() && (bug == CANARY || self.sites.contains(bug))
    }
}

impl<'a> Hunt<'a> {
    fn new(simulator: &'a Simulator, options: &'a Options) -> Result<Hunt<'a>, Error> {
        let first = options.from.unwrap_or(1);
        let rotation = Rotation::new(simulator, options, first)?;
        Ok(Hunt { simulator, options, rotation, first, worlds: Mutex::default() })
    }

    /// Hunts all of these, and says of each how it went.
    fn all(&self, bugs: &[Bug]) -> Result<Vec<Row>, Error> {
        let mut order: Vec<(usize, &Bug)> = bugs.iter().enumerate().collect();
        if let [_, _, ..] = bugs {
            let seeds: Vec<u64> = (self.first..self.first + SURVEYED_COUNT).collect();
            let world = |seed: &u64| self.world(&self.rotation.run(self.options, *seed)).map(drop);
            self.at_once(&seeds, world)?;
            // Those that few worlds can show take longest: whoever begins with them has company at the end.
            let worlds = self.worlds.lock().expect("no worker panics");
            order.sort_by_key(|(_, bug)| {
                worlds.values().filter(|world| world.may_show(&bug.name)).count()
            });
        }
        let mut rows = self.at_once(&order, |(number, bug)| {
            let row = self.one(bug)?;
            println!("{}", row.plain());
            Ok((*number, row))
        })?;
        rows.sort_by_key(|(number, _)| *number);
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }

    /// Does something for each of these, as many at a time as there are cores.
    fn at_once<T: Sync, R: Send>(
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
                        results.lock().expect("no worker panics").push(result);
                    }
                });
            }
        });
        results.into_inner().expect("no worker panics").into_iter().collect()
    }

    fn one(&self, bug: &Bug) -> Result<Row, Error> {
        let begun = now();
        // A canary that lives through one seed is already bad news.
        let seeds_max = if bug.name == CANARY { 1 } else { SEEDS_MAX };
        let seeds_max = seeds_max.min(self.options.seeds.unwrap_or(seeds_max));
        let (mut tried, mut run, mut find) = (0, 0, None);
        while tried < seeds_max && find.is_none() {
            let healthy = self.run_of(bug, self.first + tried);
            tried += 1;
            if self.world(&healthy)?.may_show(&bug.name) {
                run += 1;
                let outcome =
                    self.simulator.run_with(&with(bug, healthy), &["--brief".to_owned()], &[])?;
                // A checker that has given up has not seen the bug.
                let is_found = !outcome.is_ok && outcome.value("oracle") != Some("undecided");
                find = is_found.then(|| self.find(&outcome));
            }
        }
        Ok(Row { bug: bug.name.clone(), tried, run, find, took: begun.elapsed(), small: None })
    }

    fn shrink(&self, bug: &Bug, row: &mut Row) -> Result<(), Error> {
        if let Some(Ok(find)) = &row.find {
            let run = with(bug, self.run_of(bug, find.seed));
            row.small = Some(Small::of(self.simulator, &run, self.options.jobs)?);
            println!("{}", row.plain());
        }
        Ok(())
    }

    /// Where a bug is looked for with this seed.
    fn run_of(&self, bug: &Bug, seed: u64) -> Run {
        let run = self.rotation.run(self.options, seed);
        match &bug.home {
            Some(home) if self.options.scenario.is_none() && (seed - self.first) % 2 == 1 => {
                Run { scenario: Some(home.clone()), ..run }
            }
            _ => run,
        }
    }

    /// What becomes of a world without a bug. Two who want the same at the same time may both run it.
    fn world(&self, run: &Run) -> Result<World, Error> {
        let place = (run.seed, run.scenario.clone());
        let known = self.worlds.lock().expect("no worker panics").get(&place).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let capsule = self.simulator.capsule(run).to_string_lossy().into_owned();
        let more = ["--sites".to_owned(), "--capsule".to_owned(), capsule];
        let outcome = self.simulator.run_with(run, &more, &[])?;
        let sites = outcome.text.lines().find_map(|line| line.strip_prefix("sites: "));
        let sites = sites.unwrap_or_default().split(' ').map(str::to_owned).collect();
        let world = World { failed: (!outcome.is_ok).then_some(outcome.line), sites };
        self.worlds.lock().expect("no worker panics").insert(place, world.clone());
        Ok(world)
    }

    /// What an oracle said; an end without a word is no find.
    fn find(&self, outcome: &Outcome) -> Result<Find, String> {
        let seed = outcome.seed;
        let weather = outcome.value("scenario").unwrap_or("?").to_owned();
        match outcome.value("oracle") {
            Some("process") | None => {
                Err(format!("seed {seed} in {weather}: no oracle spoke: {}", outcome.line))
            }
            Some(oracle) => {
                let oracle =
                    if oracle == "panic" { panicked(&outcome.text) } else { oracle.into() };
                Ok(Find { seed, seeds: seed - self.first + 1, weather, oracle })
            }
        }
    }

    /// The same worlds with no bug in them: how many there were, and what failed.
    fn healthy(&self) -> (u64, Vec<String>) {
        let worlds = self.worlds.lock().expect("no worker panics");
        let failed = worlds.values().filter_map(|world| world.failed.clone()).collect();
        (worlds.len() as u64, failed)
    }
}

fn with(bug: &Bug, healthy: Run) -> Run {
    Run { planted: Some(bug.name.clone()), ..healthy }
}

/// An assertion of the product's own is an oracle too: which one it was.
fn panicked(text: &str) -> String {
    let claim = text.lines().find_map(|line| line.strip_prefix("panic: ")).unwrap_or_default();
    let place = claim.rsplit_once(" (").and_then(|(rest, _)| rest.rsplit_once(" ("));
    let words = place.map_or(claim, |(words, _)| words);
    format!("assertion: {}", words.lines().next().unwrap_or_default())
}

#[expect(clippy::disallowed_methods, reason = "a hunt takes real time")]
fn now() -> Instant {
    Instant::now()
}

/// Processor time of all processes that were waited for, in seconds: on a machine that is shared, the
/// one figure that means something. 0 where the system does not say (it is Linux that does).
fn processor_s() -> u64 {
    /// `sysconf(_SC_CLK_TCK)` is this on every Linux.
    const TICKS_PER_SECOND: u64 = 100;
    let text = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // After the name, which may hold anything: state is field 3, `cutime` and `cstime` are 16 and 17.
    let fields = text.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let ticks = fields.split(' ').skip(13).take(2).filter_map(|field| field.parse::<u64>().ok());
    ticks.sum::<u64>() / TICKS_PER_SECOND
}
