//! From a failing run to a small one that fails the same way: edits of its capsule, each tried in a
//! process of its own.

use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{fs, io, iter};

use self::candidates::leap;
use self::edits::{
    casts, forgetful, parts, promised_only_in, request_count, seeds, send_idlers_home,
    shorter_pipelines, smaller_cluster, sooner, thinned, until, with_fair_promises,
    with_small_values, without_promises,
};
use self::mutations::nudge;
use self::trials::{Good, Scratch, Trials, now};
use super::Options;
use evenkeel_sim::environment::fault::LinkWeather;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::minimize::{Try, ending, endings, minimise, sweep};
use evenkeel_sim::reports::repro::{Asked, Capsule};
use evenkeel_sim::scenarios::plan::{Knobs, Plan, Planned};

mod candidates;
mod edits;
mod mutations;
mod trials;

/// How often the result must fail in the same way, with the same events.
const REPLAY_COUNT: usize = 10;
/// A run that breaks early need not run on for long after that moment.
const GRACE: Duration = Duration::from_millis(1_500);
/// What is small enough.
const FAULT_COUNT_AIM: usize = 10;
const REQUEST_COUNT_AIM: usize = 20;
/// A world of so many requests takes so little time that it can be nudged a thousand times.
const REQUEST_COUNT_NEAR: usize = 10 * REQUEST_COUNT_AIM;
/// Where nodes keep so few entries, few requests make a snapshot necessary.
const RETAINED_FEW: u64 = 2;
/// A world's end is looked for among so many parts of it, and once more among those of what is left.
const END_PARTS: u32 = 8;
/// A world that takes longer than this in real time has lost its way.
const REAL_TIME_MAX: Duration = Duration::from_secs(180);

/// An edited world gets twice the time of the one that was found, and this.
const PATIENCE: Duration = Duration::from_secs(2);
/// Of the time, the rest is kept for the replays.
const SEARCH_PERCENT: u32 = 94;

/// Shrinks the failure of a seed, or of a capsule, and writes what is left.
pub(super) fn shrink(options: &Options) -> Result<ExitCode, String> {
    let out = options.out.clone().ok_or("--out FILE: where to write what is left?")?;
    let begun = now();
    let Some((found, line)) = find(options)? else {
        println!("shrink: nothing fails, so there is nothing to shrink");
        return Ok(ExitCode::FAILURE);
    };
    let mut shrinker = Shrinker::new(options, (&found, &line), begun);
    let before = size(&found);
    let (found, line) = shrinker.hand_to_finale(found, line);
    let mut small = shrinker.search(with_fair_promises(found), &line);
    let (same, line) = shrinker.verify(&small).map_err(cannot_try)?;
    (small.hash, small.says) = (value(&line, "hash").map(str::to_owned), says(&line).to_owned());
    small.commit = evenkeel_sim::reports::failure::commit();
    fs::write(&out, small.print()).map_err(|error| format!("{out} cannot be written: {error}"))?;
    let after = size(&small);
    println!(
        "shrink: oracle={} faults={} of {} requests={} of {} runs={} took_s={:.1} replayed={same}/{REPLAY_COUNT}",
        small.oracle.as_deref().unwrap_or("none"),
        after.0,
        before.0,
        if small.requests.is_some() { after.1.to_string() } else { "all".to_owned() },
        before.1,
        shrinker.trials.count,
        shrinker.begun.elapsed().as_secs_f64(),
    );
    small.plan.faults.iter().for_each(|planned| {
        println!("  {:>9.3}s  {}", planned.at.as_secs_f64(), planned.fault);
    });
    small.requests.iter().flatten().for_each(|asked| {
        println!("  {:>9.3}s  {asked}", asked.at_ns as f64 / 1e9);
    });
    if small.requests.is_none() {
        println!("  clients ask all the time, as they did: that nobody answers means nothing else");
    }
    println!("  cargo sim replay {out}");
    Ok(if same == REPLAY_COUNT { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Faults and requests.
fn size(capsule: &Capsule) -> (usize, usize) {
    (capsule.plan.faults.len(), request_count(capsule.requests.iter().flatten()))
}

/// The failing run with its decision log, and its one line; `None` if nothing fails.
fn find(options: &Options) -> Result<Option<(Capsule, String)>, String> {
    let mut arguments = vec![];
    if options.subject.parse::<u64>().is_ok() {
        arguments.extend(["run", &options.subject, "--scenario", options.scenario.name()]);
        arguments.extend(options.narrowing.iter().map(String::as_str));
        arguments.extend(options.planted.iter().flat_map(|bug| ["--planted", bug]));
    } else {
        arguments.extend(["replay", &options.subject]);
    }
    let file = Scratch::new("found.json");
    let path = file.0.to_string_lossy();
    arguments.extend(["--brief", "--requests", "--capsule", &path]);
    let line = trials::line(&arguments, REAL_TIME_MAX).map_err(cannot_try)?;
    let Ok(text) = fs::read_to_string(&file.0) else { return Ok(None) };
    Capsule::parse(&text).map(|found| Some((found, line)))
}

fn cannot_try(error: io::Error) -> String {
    let folder = std::env::temp_dir();
    format!("no world can be tried in {}: {error}; TMPDIR names another folder", folder.display())
}

fn is_small(capsule: &Capsule) -> bool {
    let (faults, requests) = size(capsule);
    faults <= FAULT_COUNT_AIM && requests <= REQUEST_COUNT_AIM
}

fn is_near(capsule: &Capsule) -> bool {
    capsule.requests.is_some() && size(capsule).1 <= REQUEST_COUNT_NEAR
}

fn value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

/// What the oracle has said.
fn says(line: &str) -> &str {
    line.split_once(" says=").map_or("", |(_, says)| says)
}

/// Failures are the same if this is: who noticed, and for a panic where in the code.
fn class(line: &str) -> Option<String> {
    let oracle = value(line, "oracle")?;
    let place = says(line).rsplit(' ').next().filter(|_| oracle == "panic");
    Some(format!("{oracle}{}", place.unwrap_or_default()))
}

fn broke_at(line: &str) -> Duration {
    let at_s: f64 = value(line, "simulated_s").and_then(|text| text.parse().ok()).unwrap_or(1e9);
    Duration::from_secs_f64(at_s.min(1e6))
}

/// When clients had been told enough to notice, to the next millisecond.
fn known(line: &str) -> Option<Duration> {
    value(line, "known_ms")?.parse().ok().map(|ms: u64| Duration::from_millis(ms + 1))
}

struct Shrinker {
    /// See `class`.
    class: Option<String>,
    /// The world that has failed.
    found: Plan,
    trials: Trials,
    begun: Instant,
    time_max: Duration,
    /// See `Options`.
    is_content: bool,
    /// Nothing more is tried: what there is is enough, or no world can be.
    ended: Option<io::Result<()>>,
    /// See `known`, of the last run that failed in the same way.
    known: Option<Duration>,
}

impl Shrinker {
    fn new(options: &Options, (found, line): (&Capsule, &str), begun: Instant) -> Shrinker {
        let Options { jobs, time_max, is_content, .. } = *options;
        let (patience, end) =
            (2 * begun.elapsed() + PATIENCE, begun + time_max * SEARCH_PERCENT / 100);
        let trials = Trials { jobs, patience, last_start: begun, end, count: 0 };
        Shrinker {
            class: class(line),
            found: found.plan.clone(),
            trials,
            begun,
            time_max,
            is_content,
            ended: None,
            known: None,
        }
    }

    /// A silence, or a broken promise, means nothing unless clients ask all the time. If it lasts when all is healed, the
    /// finale notices the same, whatever they have asked.
    fn hand_to_finale(&mut self, found: Capsule, line: String) -> (Capsule, String) {
        let is_silence = matches!(found.oracle.as_deref(), Some("silence" | "promises"));
        let ended = || without_promises(until(&found, broke_at(&line)));
        let is_noticed =
            |line: &str| matches!(value(line, "oracle"), Some("service" | "convergence"));
        self.allow(10);
        match self.trials.first(is_silence.then(ended), is_noticed) {
            Ok(Some(Good { capsule, line, .. })) => {
                self.class = class(&line);
                (Capsule { oracle: self.class.clone(), ..capsule }, line)
            }
            Ok(None) | Err(_) => (found, line),
        }
    }

    /// Steps take a little away and are sure; leaps are cheap and mostly miss. Nobody knows which will do, so they
    /// take turns, and neither gets all the time.
    fn search(&mut self, found: Capsule, line: &str) -> Capsule {
        let mut random = Random::new(found.plan.seed, "leaps");
        self.tell("found", &found);
        self.allow(10);
        let mut small = self.shorten(found, line);
        self.tell("shortened", &small);
        let large = small.clone();
        self.allow(2);
        small = self.leap(small, &mut random);
        for step in [Shrinker::leave_alone, Shrinker::ask_little, Shrinker::end_early] {
            self.allow(8);
            small = step(self, small);
        }
        let mut spared = None;
        while !is_small(&small) && self.allow(12) {
            small = self.leap(small, &mut random);
            if small.plan.knobs.history == 0
                && RETAINED_FEW < small.plan.knobs.retained
                && self.allow(4)
            {
                let candidates = seeds(&forgetful(&small, RETAINED_FEW), 3);
                small = self.prefer(small, candidates);
                spared = spared.filter(|_| RETAINED_FEW < small.plan.knobs.retained);
            }
            if is_near(&small) && self.allow(20) {
                small = self.nudge(small, &large, &mut random);
            }
            // The same steps would come to the same.
            if spared != Some(size(&small)) && self.allow(15) {
                small = self.spare(small, 0);
                spared = self.goes_on().then(|| size(&small));
            } else if self.allow(15) {
                while let Some(other) =
                    self.begin_anew(&large, &mut random).filter(|_| !is_small(&small))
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
        small = self.spare(small, 0);
        small = self.simplify(small);
        self.tell("made plainer", &small);
        self.spare(small, 1)
    }

    /// Steps end where no single thing can be spared. From another seed, or other requests, they end elsewhere.
    fn begin_anew(&mut self, large: &Capsule, random: &mut Random) -> Option<Capsule> {
        let other = || {
            let mut other = large.clone();
            other.plan.seed = random.next_u64() >> 20;
            other.requests.iter_mut().for_each(|all| all.retain(|_| random.below(4) != 0));
            other
        };
        let other = self.first_good(iter::repeat_with(other))?.capsule;
        let other = self.ask_little(other);
        Some(self.spare(other, 0))
    }

    /// What comes next may take so much of all the time; whether any is left.
    fn allow(&mut self, percent: u32) -> bool {
        self.trials.last_start = self.trials.end.min(now() + self.time_max * percent / 100);
        self.goes_on()
    }

    fn goes_on(&self) -> bool {
        self.ended.is_none() && now() < self.trials.last_start
    }

    /// Whoever waits wants to see that it goes on.
    fn tell(&self, what: &str, small: &Capsule) {
        let (faults, requests) = size(small);
        let took_s = self.begun.elapsed().as_secs_f64();
        let lasts_s = small.until.unwrap_or(small.plan.duration).as_secs_f64();
        eprintln!(
            "{took_s:>6.1}s  {what}: {faults} faults, {requests} requests in {lasts_s:.3}s ({} runs)",
            self.trials.count
        );
    }

    /// The first of these that fails in the same way, several tried at a time.
    fn first_good(&mut self, candidates: impl IntoIterator<Item = Capsule>) -> Option<Good> {
        if !self.goes_on() {
            return None;
        }
        let is_good = |line: &str| class(line) == self.class;
        let fair = candidates.into_iter().map(|capsule| promised_only_in(&self.found, capsule));
        let tried = self.trials.first(fair, is_good);
        let good = tried.map_err(|error| self.ended = Some(Err(error))).ok()??;
        self.known = known(&good.line);
        if self.is_content && is_small(&good.capsule) {
            self.ended = Some(Ok(()));
        }
        Some(good)
    }

    /// The first candidate that fails in the same way; else what there was.
    fn prefer(&mut self, current: Capsule, mut candidates: Vec<Capsule>) -> Capsule {
        candidates.retain(|candidate| *candidate != current);
        self.first_good(candidates).map_or(current, |good| good.capsule)
    }

    /// Without what came after the failure.
    fn shorten(&mut self, found: Capsule, line: &str) -> Capsule {
        let at = broke_at(line) + GRACE;
        if found.plan.duration <= at {
            self.known = known(line);
            return self.cut(found);
        }
        // By the whole log, the run is the same up to then.
        let short = Capsule { until: Some(at), ..until(&found, at) };
        self.prefer(found, vec![short])
    }

    /// Without what came after clients could know of the failure.
    fn cut(&mut self, small: Capsule) -> Capsule {
        match self.known.take() {
            Some(known) if known < small.plan.duration => {
                let mut short = Capsule { until: Some(known), ..until(&small, known) };
                short.plan.duration += GRACE;
                self.prefer(small, vec![short])
            }
            _ => small,
        }
    }

    /// What shows only when a world is judged at its end may have gone wrong long before: in a world that ends just
    /// behind it, there is less to spare, and each try takes less time.
    fn end_early(&mut self, mut small: Capsule) -> Capsule {
        if small.until.is_some() || small.requests.is_none() {
            return small; // It broke earlier, and ends there; or time is what fails.
        }
        for _ in 0..2 {
            let end = |part: u32| until(&small, small.plan.duration * part / END_PARTS);
            let parts = (1..END_PARTS).flat_map(|part| seeds(&end(part), 1));
            let Some(good) = self.first_good(parts) else { break };
            small = good.capsule;
        }
        self.tell("ended early", &small);
        small
    }

    /// With the clients alone, with one kind of company alone, or with both.
    fn leave_alone(&mut self, small: Capsule) -> Capsule {
        let casts = casts(&small).into_iter().filter(|few| *few != small);
        let candidates = casts.flat_map(|few| seeds(&few, 1)).collect();
        let small = self.prefer(small, candidates);
        self.tell("left alone", &small);
        small
    }

    /// Only what was asked last, or about one object, or by one client, if that is enough: the fewest first, since
    /// they take least time.
    fn ask_little(&mut self, mut small: Capsule) -> Capsule {
        loop {
            let before = size(&small);
            small = self.edit_requests(small, 1, |requests, attempt| {
                let mut candidates = endings(&requests);
                candidates.extend([2, 4, 8, 16, 32, 64].map(|nth| thinned(&requests, nth)));
                candidates.extend(parts(&requests, Asked::topic));
                candidates.extend(parts(&requests, |asked| (asked.role(), asked.client)));
                candidates.retain(|few| few.len() < requests.len());
                candidates.sort_by_key(Vec::len);
                attempt.first_good(&candidates);
            });
            self.tell("asked little", &small);
            if size(&small) == before {
                return small;
            }
        }
    }

    /// In a world in which nothing happens for long, each try takes long.
    fn begin_sooner(&mut self, small: Capsule) -> Capsule {
        const STARTS: [Duration; 2] = [Duration::from_millis(400), Duration::from_millis(1_500)];
        const GAIN_MIN: Duration = Duration::from_millis(500);
        let requests = small.requests.iter().flatten().filter(|asked| !asked.is_turn());
        let asked = requests.map(|asked| Duration::from_nanos(asked.at_ns));
        let struck = small.plan.faults.iter().map(|planned| planned.at);
        let Some(first) = asked.chain(struck).min() else { return small };
        let starts = STARTS.iter().filter(|start| **start + GAIN_MIN < first);
        let candidates =
            starts.flat_map(|start| seeds(&sooner(&small, first - *start), 3)).collect();
        self.prefer(small, candidates)
    }

    /// Spares faults and requests; each edit is tried in so many more worlds that differ in their seeds.
    fn spare(&mut self, mut small: Capsule, more_seeds: u64) -> Capsule {
        for _ in 0..2 {
            let before = size(&small);
            let faults = small.plan.faults.clone();
            let put = |capsule: &mut Capsule, faults: &[Planned]| {
                capsule.plan.faults = faults.to_vec();
            };
            let mut attempt = Parts { shrinker: self, capsule: small, put, more_seeds };
            minimise(ending(faults, &mut attempt), &mut attempt);
            small = attempt.capsule;
            small = self.cut(small);
            self.tell("spared faults", &small);
            small = self.spare_requests(small, more_seeds);
            if size(&small) == before {
                break;
            }
        }
        small
    }

    /// As `minimise` does, and what is left early on makes the rest take less time.
    fn spare_requests(&mut self, mut small: Capsule, more_seeds: u64) -> Capsule {
        let mut length = small.requests.as_ref().map_or(0, Vec::len).div_ceil(2);
        while 1 < length && self.goes_on() {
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
            small = good.capsule;
        }
        self.tell("spared requests", &small);
        small
    }

    fn edit_requests(
        &mut self,
        small: Capsule,
        more_seeds: u64,
        edit: impl FnOnce(Vec<Asked>, &mut Parts<'_, Asked>),
    ) -> Capsule {
        let requests = small.requests.clone().unwrap_or_default();
        let put = |capsule: &mut Capsule, requests: &[Asked]| {
            capsule.requests = Some(requests.to_vec());
        };
        let mut attempt = Parts { shrinker: self, capsule: small, put, more_seeds };
        edit(requests, &mut attempt);
        let small = attempt.capsule;
        self.cut(small)
    }

    /// Far smaller worlds of the same stuff, at random: see `leaps`.
    fn leap(&mut self, mut small: Capsule, random: &mut Random) -> Capsule {
        while !is_small(&small)
            && let Some(good) = self.first_good(iter::repeat_with(|| leap(&small, random)))
        {
            let plain = with_small_values(&good.capsule);
            small = self.prefer(good.capsule, seeds(&plain, 1));
            small = self.cut(small);
            self.tell("leapt", &small);
        }
        small
    }

    /// From one neighbour that fails to the next: see `nudges`.
    fn nudge(&mut self, mut small: Capsule, large: &Capsule, random: &mut Random) -> Capsule {
        while !is_small(&small)
            && let Some(good) = self.first_good(iter::repeat_with(|| nudge(&small, large, random)))
        {
            small = self.cut(good.capsule);
        }
        self.tell("nudged", &small);
        small
    }

    /// Ordinary values instead of extreme ones, and a world that is no larger than it has to be.
    fn simplify(&mut self, mut small: Capsule) -> Capsule {
        let edits: [fn(&mut Capsule); 13] = [
            send_idlers_home,
            |capsule| capsule.plan.knobs.whims.clear(),
            |capsule| capsule.plan.clocks.iter_mut().for_each(|clock| *clock = (0, 0)),
            |capsule| {
                let latency_us = capsule.plan.knobs.link.latency_us.min(200);
                capsule.plan.knobs.link = LinkWeather { latency_us, ..LinkWeather::default() };
            },
            |capsule| capsule.plan.knobs.disk_slowness = 1,
            |capsule| (capsule.plan.knobs.shard_count, capsule.plan.knobs.padding) = (1, 0),
            |capsule| capsule.plan.knobs.memory_bytes = 16 << 20,
            |capsule| {
                let ordinary = Knobs::default();
                capsule.plan.knobs.segment_size = ordinary.segment_size;
                capsule.plan.knobs.log_size_max = ordinary.log_size_max;
                capsule.plan.knobs.chunk_size = ordinary.chunk_size;
            },
            |capsule| {
                (capsule.plan.knobs.compress, capsule.plan.knobs.encrypt) = (false, false);
            },
            |capsule| capsule.plan.knobs.retained = Knobs::default().retained,
            |capsule| capsule.plan.knobs.heartbeat_us = 50_000,
            smaller_cluster,
            |capsule| {
                let asked =
                    capsule.requests.iter().flatten().filter(|asked| asked.role().is_none());
                let few = asked.map(|asked| asked.client as usize + 1).max().unwrap_or(1);
                capsule.plan.client_count = capsule.plan.client_count.min(few);
            },
        ];
        for edit in edits {
            let mut candidate = small.clone();
            edit(&mut candidate);
            small = self.prefer(small, vec![candidate]);
        }
        // The weather ends when nothing more is to come.
        if small.until.is_none() && small.requests.is_some() {
            let asked = small.requests.iter().flatten().map(|asked| asked.at_ns).max();
            let struck = small.plan.faults.iter().map(|planned| planned.at).max();
            let last = Duration::from_nanos(asked.unwrap_or(0)).max(struck.unwrap_or_default());
            for grace in [GRACE, 4 * GRACE] {
                let mut candidate = small.clone();
                candidate.plan.duration = candidate.plan.duration.min(last + grace);
                small = self.prefer(small, vec![candidate]);
            }
        }
        small
    }

    /// How many replays of ten fail in the same way with the same events, and the line of those.
    fn verify(&mut self, small: &Capsule) -> io::Result<(usize, String)> {
        self.ended.take().transpose()?;
        let end = now() + REAL_TIME_MAX;
        self.trials = Trials { patience: REAL_TIME_MAX, last_start: end, end, ..self.trials };
        let mut lines = Vec::new();
        self.trials.first(iter::repeat_n(small.clone(), REPLAY_COUNT), |line| {
            lines.extend((class(line) == self.class).then(|| line.to_owned()));
            false
        })?;
        let first = lines.first().cloned().unwrap_or_default();
        Ok((lines.iter().filter(|line| **line == first).count(), first))
    }
}

/// A part of a capsule, to be made small.
struct Parts<'a, T> {
    shrinker: &'a mut Shrinker,
    /// The smallest so far.
    capsule: Capsule,
    put: fn(&mut Capsule, &[T]),
    more_seeds: u64,
}

impl<T: Clone> Try<T> for Parts<'_, T> {
    fn first_good(&mut self, candidates: &[Vec<T>]) -> Option<usize> {
        let edited = |items: &Vec<T>| {
            let mut capsule = self.capsule.clone();
            (self.put)(&mut capsule, items);
            seeds(&capsule, self.more_seeds)
        };
        let good = self.shrinker.first_good(candidates.iter().flat_map(edited))?;
        self.capsule = good.capsule;
        Some(good.index / (1 + self.more_seeds as usize))
    }

    fn width(&self) -> usize {
        if self.shrinker.goes_on() { 4 * self.shrinker.trials.jobs } else { 0 }
    }
}
