//! Shrinks a failing run to a small one that fails the same way. Each edit of the repro file is
//! tried in its own process.

use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, io, iter};

use self::candidates::sample_candidate;
use self::edits::{
    disable_idle_workloads, parts, request_count, seeds, shorter_pipelines, smaller_cluster,
    sooner, thinned, until, with_guarantees_of, with_short_log, with_small_values,
    with_valid_guarantees, without_guarantees, workload_subsets,
};
use self::mutations::mutate;
use self::trials::{Good, Scratch, Trials, now};
use super::Options;
use evenkeel_sim::environment::fault::LinkFaults;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::minimize::{Try, minimise, shortest_suffix, suffixes, sweep};
use evenkeel_sim::reports::repro::{DecisionRecord, Repro};
use evenkeel_sim::scenarios::plan::{Knobs, Plan, Planned};

mod candidates;
mod edits;
mod mutations;
mod trials;

/// Number of replays in which the result must fail the same way, with the same events.
const REPLAY_COUNT: usize = 10;
/// How long a shortened run continues after the time of the failure.
const GRACE: Duration = Duration::from_millis(1_500);
/// The target size of the result.
const FAULT_COUNT_AIM: usize = 10;
const REQUEST_COUNT_AIM: usize = 20;
/// A run with this many requests is fast enough to be mutated a thousand times.
const REQUEST_COUNT_NEAR: usize = 10 * REQUEST_COUNT_AIM;
/// If nodes retain only this many entries, a few requests are enough to require a snapshot.
const RETAINED_FEW: u64 = 2;
/// The earliest end of a run is searched among this many parts of its duration, then again within
/// the result.
const END_PARTS: u32 = 8;

/// An edited run may have twice as many events as the original, plus this.
const EXTRA_EVENTS: u64 = 200_000;
/// The search may spend this many events for each of its `--seconds`, which is about what two cores run.
const EVENTS_PER_SECOND: u64 = 200_000;
/// Delta debugging offers this many candidates at a time.
const WIDTH: usize = 8;

/// Shrinks the failure of a seed or a repro file, and writes the result.
pub(super) fn shrink(options: &Options) -> Result<ExitCode, String> {
    let out = options.out.clone().ok_or("missing --out FILE for the result")?;
    let begun = now();
    let Some((found, line)) = find(options)? else {
        println!("shrink: the run passes, so there is nothing to shrink");
        return Ok(ExitCode::FAILURE);
    };
    let mut shrinker = Shrinker::new(options, (&found, &line), begun);
    let before = size(&found);
    let (found, line) = shrinker.convert_to_check_phase_failure(found, line);
    let mut small = shrinker.search(with_valid_guarantees(found), &line);
    let (same, line) = shrinker.verify(&small).map_err(cannot_try)?;
    (small.hash, small.says) = (value(&line, "hash").map(str::to_owned), says(&line).to_owned());
    small.commit = evenkeel_sim::reports::failure::commit();
    let write = |it: &Repro| {
        fs::write(&out, it.print()).map_err(|error| format!("{out} cannot be written: {error}"))
    };
    write(&small)?;
    // A replay tells which commands the steps of the named workloads stand for.
    if small.requests.is_some()
        && let Some((replayed, _)) = run_with_log(vec!["replay", &out])?
    {
        small.requests = replayed.requests;
        write(&small)?;
    }
    let after = size(&small);
    println!(
        "shrink: oracle={} faults={} of {} requests={} of {} runs={} took_s={:.1} \
         replayed={same}/{REPLAY_COUNT}",
        small.oracle.as_deref().unwrap_or("none"),
        after.0,
        before.0,
        if small.requests.is_some() { after.1.to_string() } else { "all".to_owned() },
        before.1,
        shrinker.trials.count,
        shrinker.begun.elapsed().as_secs_f64(),
    );
    small.plan.faults.iter().for_each(|planned| {
        println!("  {:>9.3}s  {}", planned.at.as_secs_f64(), small.plan.describe(&planned.fault));
    });
    small.requests.iter().flatten().for_each(|record| {
        println!("  {:>9.3}s  {record}", record.at_ns as f64 / 1e9);
    });
    if small.requests.is_none() {
        println!("  clients keep generating requests, because this failure needs continuous load");
    }
    println!("  cargo sim replay {out}");
    Ok(if same == REPLAY_COUNT { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the number of faults and of requests.
fn size(repro: &Repro) -> (usize, usize) {
    (repro.plan.faults.len(), request_count(repro.requests.iter().flatten()))
}

/// Runs the original and returns its repro with the decision log, and its summary line. Returns
/// `None` if it passes.
fn find(options: &Options) -> Result<Option<(Repro, String)>, String> {
    let mut arguments = vec![];
    if options.subject.parse::<u64>().is_ok() {
        arguments.extend(["run", &options.subject]);
        arguments.extend(options.scenario.name().into_iter().flat_map(|it| ["--scenario", it]));
        arguments.extend(options.filter_arguments.iter().map(String::as_str));
        arguments.extend(options.planted.iter().flat_map(|bug| ["--planted", bug]));
    } else {
        arguments.extend(["replay", &options.subject]);
    }
    run_with_log(arguments)
}

fn run_with_log(arguments: Vec<&str>) -> Result<Option<(Repro, String)>, String> {
    let file = Scratch::new("found.json");
    let path = file.0.to_string_lossy();
    let arguments = [arguments, vec!["--brief", "--requests", "--capsule", &path]].concat();
    let line = trials::line(&arguments).map_err(cannot_try)?;
    let Ok(text) = fs::read_to_string(&file.0) else { return Ok(None) };
    Repro::parse(&text).map(|found| Some((found, line)))
}

fn cannot_try(error: io::Error) -> String {
    let directory = std::env::temp_dir();
    format!(
        "cannot run trials in {}: {error}; set TMPDIR to another directory",
        directory.display()
    )
}

/// Returns a stream for one list of candidates. How many of those are drawn depends on the number of jobs.
fn fork(random: &mut Random) -> Random {
    Random::new(random.next_u64(), "candidates")
}

fn is_small(repro: &Repro) -> bool {
    let (faults, requests) = size(repro);
    faults <= FAULT_COUNT_AIM && requests <= REQUEST_COUNT_AIM
}

fn is_near(repro: &Repro) -> bool {
    repro.requests.is_some() && size(repro).1 <= REQUEST_COUNT_NEAR
}

fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

/// Returns the failure message in a summary line from `trials`.
fn says(line: &str) -> &str {
    line.split_once(" says=").map_or("", |(_, says)| says)
}

/// Classifies a failure by its checker and, for a panic, its source location. Failures of one class
/// count as the same.
fn class(line: &str) -> Option<String> {
    let oracle = value(line, "oracle")?;
    let place = says(line).rsplit(' ').next().filter(|_| oracle == "panic");
    Some(format!("{oracle}{}", place.unwrap_or_default()))
}

fn broke_at(line: &str) -> Duration {
    let at_s: f64 = value(line, "simulated_s").and_then(|text| text.parse().ok()).unwrap_or(1e9);
    Duration::from_secs_f64(at_s.min(1e6))
}

/// Returns when the violation became visible to clients, rounded up to a millisecond.
fn known(line: &str) -> Option<Duration> {
    value(line, "known_ms")?.parse().ok().map(|ms: u64| Duration::from_millis(ms + 1))
}

struct Shrinker {
    /// See `class`.
    class: Option<String>,
    /// The plan of the original failure.
    found: Plan,
    trials: Trials,
    begun: Instant,
    /// The events that the search may spend.
    budget: u64,
    /// See `Options::stops_when_small`.
    stops_when_small: bool,
    /// Set when the search stops: the result is small enough, or trials cannot run.
    ended: Option<io::Result<()>>,
    /// The value of `known` for the last run that failed the same way.
    known: Option<Duration>,
}

impl Shrinker {
    fn new(options: &Options, (found, line): (&Repro, &str), begun: Instant) -> Shrinker {
        let Options { jobs, time_max, stops_when_small, .. } = *options;
        let events_max = 2 * trials::events(line).unwrap_or(0) + EXTRA_EVENTS;
        let trials = Trials { jobs, events_max, spent: 0, allowed: 0, count: 0 };
        Shrinker {
            class: class(line),
            found: found.plan.clone(),
            trials,
            begun,
            budget: time_max.as_secs().saturating_mul(EVENTS_PER_SECOND),
            stops_when_small,
            ended: None,
            known: None,
        }
    }

    /// A liveness failure is meaningful only under continuous load. If it persists after healing,
    /// the check phase detects it whatever the clients sent, so shrink that failure instead.
    fn convert_to_check_phase_failure(&mut self, found: Repro, line: String) -> (Repro, String) {
        let is_silence = matches!(found.oracle.as_deref(), Some("silence" | "promises"));
        let ended = || without_guarantees(until(&found, broke_at(&line)));
        let is_detected =
            |line: &str| matches!(value(line, "oracle"), Some("service" | "convergence"));
        self.allow(10);
        match self.trials.first(is_silence.then(ended), is_detected) {
            Ok(Some(Good { repro, line, .. })) => {
                self.class = class(&line);
                (Repro { oracle: self.class.clone(), ..repro }, line)
            }
            Ok(None) | Err(_) => (found, line),
        }
    }

    /// Alternates between incremental steps, which reliably remove a little, and random candidates,
    /// which are cheap but usually pass. Either may be the one that works, so neither gets all the
    /// time.
    fn search(&mut self, found: Repro, line: &str) -> Repro {
        let mut random = Random::new(found.plan.seed, "leaps");
        self.print_progress("found", &found);
        self.allow(10);
        let mut small = self.shorten(found, line);
        self.print_progress("shortened", &small);
        let large = small.clone();
        self.allow(2);
        small = self.sample_candidate(small, &mut random);
        for step in [Shrinker::remove_workloads, Shrinker::select_requests, Shrinker::end_early] {
            self.allow(8);
            small = step(self, small);
        }
        let mut reduced_size = None;
        while !is_small(&small) && self.allow(12) {
            small = self.sample_candidate(small, &mut random);
            if small.plan.knobs.history == 0
                && RETAINED_FEW < small.plan.knobs.retained
                && self.allow(4)
            {
                let candidates = seeds(&with_short_log(&small, RETAINED_FEW), 3);
                small = self.prefer(small, candidates);
                reduced_size = reduced_size.filter(|_| RETAINED_FEW < small.plan.knobs.retained);
            }
            if is_near(&small) && self.allow(20) {
                small = self.mutate(small, &large, &mut random);
            }
            // Repeating the same steps would give the same result.
            if reduced_size != Some(size(&small)) && self.allow(15) {
                small = self.remove_parts(small, 0);
                reduced_size = self.has_budget().then(|| size(&small));
            } else if self.allow(15) {
                while let Some(other) =
                    self.restart(&large, &mut random).filter(|_| !is_small(&small))
                {
                    small = if size(&other).1 < size(&small).1 || is_small(&other) {
                        other
                    } else {
                        small
                    };
                }
            }
        }
        self.allow(100);
        small = self.remove_parts(small, 0);
        small = self.simplify(small);
        self.print_progress("simplified", &small);
        self.remove_parts(small, 1)
    }

    /// Incremental steps stop at a local minimum. Restarts them with another seed and other
    /// requests, to reach a different one.
    fn restart(&mut self, large: &Repro, random: &mut Random) -> Option<Repro> {
        let mut random = fork(random);
        let other = || {
            let mut other = large.clone();
            other.plan.seed = random.next_u64() >> 20;
            other.requests.iter_mut().for_each(|all| all.retain(|_| random.below(4) != 0));
            other
        };
        let other = self.first_good(iter::repeat_with(other))?.repro;
        let other = self.select_requests(other);
        Some(self.remove_parts(other, 0))
    }

    /// Gives the next step `percent` of the budget. Returns true if any of it is left.
    fn allow(&mut self, percent: u32) -> bool {
        let share = self.budget / 100 * u64::from(percent);
        self.trials.allowed = self.budget.min(self.trials.spent.saturating_add(share));
        self.has_budget()
    }

    fn has_budget(&self) -> bool {
        self.ended.is_none() && self.trials.spent < self.trials.allowed
    }

    /// Prints progress.
    fn print_progress(&self, what: &str, small: &Repro) {
        let (faults, requests) = size(small);
        let took_s = self.begun.elapsed().as_secs_f64();
        let lasts_s = small.until.unwrap_or(small.plan.duration).as_secs_f64();
        eprintln!(
            "{took_s:>6.1}s  {what}: {faults} faults, {requests} requests in {lasts_s:.3}s ({} \
             runs)",
            self.trials.count
        );
    }

    /// Returns the first candidate that fails the same way. Several are tried in parallel.
    fn first_good(&mut self, candidates: impl IntoIterator<Item = Repro>) -> Option<Good> {
        if !self.has_budget() {
            return None;
        }
        let is_good = |line: &str| class(line) == self.class;
        let valid = candidates.into_iter().map(|repro| with_guarantees_of(&self.found, repro));
        let tried = self.trials.first(valid, is_good);
        let good = tried.map_err(|error| self.ended = Some(Err(error))).ok()??;
        self.known = known(&good.line);
        if self.stops_when_small && is_small(&good.repro) {
            self.ended = Some(Ok(()));
        }
        Some(good)
    }

    /// Returns the first candidate that fails the same way, or else `current`.
    fn prefer(&mut self, current: Repro, mut candidates: Vec<Repro>) -> Repro {
        candidates.retain(|candidate| *candidate != current);
        self.first_good(candidates).map_or(current, |good| good.repro)
    }

    /// Removes everything after the failure.
    fn shorten(&mut self, found: Repro, line: &str) -> Repro {
        let at = broke_at(line) + GRACE;
        if found.plan.duration <= at {
            self.known = known(line);
            return self.truncate(found);
        }
        // With the complete decision log, the run is identical up to that time.
        let short = Repro { until: Some(at), ..until(&found, at) };
        self.prefer(found, vec![short])
    }

    /// Removes everything after the violation became visible to clients.
    fn truncate(&mut self, small: Repro) -> Repro {
        match self.known.take() {
            Some(known) if known < small.plan.duration => {
                let mut short = Repro { until: Some(known), ..until(&small, known) };
                short.plan.duration += GRACE;
                self.prefer(small, vec![short])
            }
            _ => small,
        }
    }

    /// A violation that is detected only in the check phase may have happened much earlier. Ending
    /// the run soon after it leaves less to remove and makes each trial faster.
    fn end_early(&mut self, mut small: Repro) -> Repro {
        if small.until.is_some() || small.requests.is_none() {
            return small; // The run already ends early, or the failure is one of liveness.
        }
        for _ in 0..2 {
            let end = |part: u32| until(&small, small.plan.duration * part / END_PARTS);
            let parts = (1..END_PARTS).flat_map(|part| seeds(&end(part), 1));
            let Some(good) = self.first_good(parts) else { break };
            small = good.repro;
        }
        self.print_progress("ended early", &small);
        small
    }

    /// Tries the main clients alone, one auxiliary workload alone, and both together.
    fn remove_workloads(&mut self, small: Repro) -> Repro {
        let workload_subsets = workload_subsets(&small).into_iter().filter(|few| *few != small);
        let candidates = workload_subsets.flat_map(|few| seeds(&few, 1)).collect();
        let small = self.prefer(small, candidates);
        self.print_progress("removed workloads", &small);
        small
    }

    /// Tries only the last requests, or those of one object or one client. Smaller sets come first,
    /// because they run fastest.
    fn select_requests(&mut self, mut small: Repro) -> Repro {
        loop {
            let before = size(&small);
            small = self.edit_requests(small, 1, |requests, attempt| {
                let mut candidates = suffixes(&requests);
                candidates.extend([2, 4, 8, 16, 32, 64].map(|nth| thinned(&requests, nth)));
                candidates.extend(parts(&requests, DecisionRecord::key_group));
                candidates.extend(parts(&requests, |record| (record.role(), record.client)));
                candidates.retain(|few| few.len() < requests.len());
                candidates.sort_by_key(Vec::len);
                attempt.first_good(&candidates);
            });
            self.print_progress("selected requests", &small);
            if size(&small) == before {
                return small;
            }
        }
    }

    /// Removes the idle time at the start of the run, which makes trials faster.
    fn begin_sooner(&mut self, small: Repro) -> Repro {
        const STARTS: [Duration; 2] = [Duration::from_millis(400), Duration::from_millis(1_500)];
        const GAIN_MIN: Duration = Duration::from_millis(500);
        let requests = small.requests.iter().flatten().filter(|record| !record.is_connect());
        let record = requests.map(|record| Duration::from_nanos(record.at_ns));
        let fault_times = small.plan.faults.iter().map(|planned| planned.at);
        let Some(first) = record.chain(fault_times).min() else { return small };
        let starts = STARTS.iter().filter(|start| **start + GAIN_MIN < first);
        let candidates =
            starts.flat_map(|start| seeds(&sooner(&small, first - *start), 3)).collect();
        self.prefer(small, candidates)
    }

    /// Removes faults and requests by delta debugging. Each edit is also tried with `more_seeds`
    /// other seeds.
    fn remove_parts(&mut self, mut small: Repro, more_seeds: u64) -> Repro {
        for _ in 0..2 {
            let before = size(&small);
            let faults = small.plan.faults.clone();
            let put = |repro: &mut Repro, faults: &[Planned]| {
                repro.plan.faults = faults.to_vec();
            };
            let mut attempt = Parts { shrinker: self, repro: small, put, more_seeds };
            minimise(shortest_suffix(faults, &mut attempt), &mut attempt);
            small = attempt.repro;
            small = self.truncate(small);
            self.print_progress("removed faults", &small);
            small = self.remove_requests(small, more_seeds);
            if size(&small) == before {
                break;
            }
        }
        small
    }

    /// Like `minimise`, but removes idle time after each pass so that later passes are faster.
    fn remove_requests(&mut self, mut small: Repro, more_seeds: u64) -> Repro {
        let mut length = small.requests.as_ref().map_or(0, Vec::len).div_ceil(2);
        while 1 < length && self.has_budget() {
            small = self.edit_requests(small, more_seeds, |requests, attempt| {
                sweep(requests, length, attempt);
            });
            small = self.begin_sooner(small);
            length = length.div_ceil(2);
        }
        small = self.edit_requests(small, more_seeds, |requests, attempt| {
            minimise(requests, attempt);
        });
        while let Some(good) = self.first_good(shorter_pipelines(&small)) {
            small = good.repro;
        }
        self.print_progress("removed requests", &small);
        small
    }

    fn edit_requests(
        &mut self,
        small: Repro,
        more_seeds: u64,
        edit: impl FnOnce(Vec<DecisionRecord>, &mut Parts<'_, DecisionRecord>),
    ) -> Repro {
        let requests = small.requests.clone().unwrap_or_default();
        let put = |repro: &mut Repro, requests: &[DecisionRecord]| {
            repro.requests = Some(requests.to_vec());
        };
        let mut attempt = Parts { shrinker: self, repro: small, put, more_seeds };
        edit(requests, &mut attempt);
        let small = attempt.repro;
        self.truncate(small)
    }

    /// Tries random, much smaller runs built from the same parts; see `candidates`.
    fn sample_candidate(&mut self, mut small: Repro, random: &mut Random) -> Repro {
        while !is_small(&small)
            && let mut own = fork(random)
            && let Some(good) =
                self.first_good(iter::repeat_with(|| sample_candidate(&small, &mut own)))
        {
            let plain = with_small_values(&good.repro);
            small = self.prefer(good.repro, seeds(&plain, 1));
            small = self.truncate(small);
            self.print_progress("sampled candidates", &small);
        }
        small
    }

    /// Moves from one failing mutation to the next; see `mutations`.
    fn mutate(&mut self, mut small: Repro, large: &Repro, random: &mut Random) -> Repro {
        while !is_small(&small)
            && let mut own = fork(random)
            && let Some(good) =
                self.first_good(iter::repeat_with(|| mutate(&small, large, &mut own)))
        {
            small = self.truncate(good.repro);
        }
        self.print_progress("mutated", &small);
        small
    }

    /// Resets extreme knobs to ordinary values, and reduces the cluster size and duration.
    fn simplify(&mut self, mut small: Repro) -> Repro {
        let edits: [fn(&mut Repro); 13] = [
            disable_idle_workloads,
            |repro| repro.plan.knobs.buggify.clear(),
            |repro| repro.plan.clocks.iter_mut().for_each(|clock| *clock = (0, 0)),
            |repro| {
                let latency_us = repro.plan.knobs.link.latency_us.min(200);
                repro.plan.knobs.link = LinkFaults { latency_us, ..LinkFaults::default() };
            },
            |repro| repro.plan.knobs.disk_slowness = 1,
            |repro| (repro.plan.knobs.shard_count, repro.plan.knobs.padding) = (1, 0),
            |repro| repro.plan.knobs.memory_bytes = 16 << 20,
            |repro| {
                let ordinary = Knobs::default();
                repro.plan.knobs.segment_size = ordinary.segment_size;
                repro.plan.knobs.log_size_max = ordinary.log_size_max;
                repro.plan.knobs.chunk_size = ordinary.chunk_size;
            },
            |repro| {
                (repro.plan.knobs.compress, repro.plan.knobs.encrypt) = (false, false);
            },
            |repro| repro.plan.knobs.retained = Knobs::default().retained,
            |repro| repro.plan.knobs.heartbeat_us = 50_000,
            smaller_cluster,
            |repro| {
                let record =
                    repro.requests.iter().flatten().filter(|record| record.role().is_none());
                let few = record.map(|record| record.client as usize + 1).max().unwrap_or(1);
                repro.plan.client_count = repro.plan.client_count.min(few);
            },
        ];
        for edit in edits {
            let mut candidate = small.clone();
            edit(&mut candidate);
            small = self.prefer(small, vec![candidate]);
        }
        // End the fault phase soon after the last fault or request.
        if small.until.is_none() && small.requests.is_some() {
            let record = small.requests.iter().flatten().map(|record| record.at_ns).max();
            let fault_times = small.plan.faults.iter().map(|planned| planned.at).max();
            let last =
                Duration::from_nanos(record.unwrap_or(0)).max(fault_times.unwrap_or_default());
            for grace in [GRACE, 4 * GRACE] {
                let mut candidate = small.clone();
                candidate.plan.duration = candidate.plan.duration.min(last + grace);
                small = self.prefer(small, vec![candidate]);
            }
        }
        small
    }

    /// Replays the result. Returns how many replays fail the same way with the same events, and
    /// their summary line.
    fn verify(&mut self, small: &Repro) -> io::Result<(usize, String)> {
        self.ended.take().transpose()?;
        self.trials.allowed = u64::MAX;
        let mut lines = Vec::new();
        self.trials.first(iter::repeat_n(small.clone(), REPLAY_COUNT), |line| {
            lines.extend((class(line) == self.class).then(|| line.to_owned()));
            false
        })?;
        let first = lines.first().cloned().unwrap_or_default();
        Ok((lines.iter().filter(|line| **line == first).count(), first))
    }
}

/// Applies delta debugging to one list in a repro.
struct Parts<'a, T> {
    shrinker: &'a mut Shrinker,
    /// The smallest failing repro so far.
    repro: Repro,
    put: fn(&mut Repro, &[T]),
    more_seeds: u64,
}

impl<T: Clone> Try<T> for Parts<'_, T> {
    fn first_good(&mut self, candidates: &[Vec<T>]) -> Option<usize> {
        let edited = |items: &Vec<T>| {
            let mut repro = self.repro.clone();
            (self.put)(&mut repro, items);
            seeds(&repro, self.more_seeds)
        };
        let good = self.shrinker.first_good(candidates.iter().flat_map(edited))?;
        self.repro = good.repro;
        Some(good.index / (1 + self.more_seeds as usize))
    }

    fn width(&self) -> usize {
        if self.shrinker.has_budget() { WIDTH } else { 0 }
    }
}
