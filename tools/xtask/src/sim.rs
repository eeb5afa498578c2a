//! `cargo sim`: builds the simulator and runs seeds, one process per seed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use self::campaign::Campaign;
use self::coverage::Coverage;
use self::simulator::{Error, Outcome, Run, Simulator};

mod audit;
mod bench;
mod bugs;
mod campaign;
mod coverage;
mod lines;
mod llvm;
mod probes;
mod real;
mod rotation;
mod simulator;
mod soak;
mod tuned;

const USAGE: &str = "\
cargo sim                        run new seeds until one fails or the time limit is reached
cargo sim SEED                   run one seed and print its report
cargo sim shrink SEED            minimize the faults and requests of a failure; write a repro file
cargo sim timeline SEED          write an HTML timeline of the run
cargo sim replay FILE            replay a repro file and print its report
cargo sim soak                   run all scenarios for hours; save a repro file for each failure
cargo sim check FILE..           check client histories for linearizability
cargo sim audit                  check determinism: run each seed twice and compare the events
cargo sim bugs [NAME]            plant each known bug and count the seeds needed to find it
cargo sim coverage               report which fault kinds were injected and which took effect
cargo sim lines                  report which lines of each module a campaign executes (needs
                                 llvm-cov and llvm-profdata)
cargo sim bench [checker|costs]  measure simulation speed, checker speed, or the round trips and
                                 disk flushes per operation
cargo sim bench scale            measure background traffic and failure detection at 10 to 128 nodes
cargo sim --real                 run scenario files with real processes, networks and disks
cargo sim scenarios              list the built-in scenarios and the files in sim/scenarios
cargo sim probes                 list the probes, at which a fault can be injected

options:
  --seeds N        number of seeds; after 768 of the swarm, every fault kind must have taken effect
                   (defaults: audit 200, bench 20, bugs at most 200 per bug, coverage 768,
                   lines 400)
  --from SEED      first seed (default: from the clock; 1 for audit, bench, bugs and coverage)
  --minutes M      time limit (default: 10)
  --scenario NAME  run only this built-in scenario or file in sim/scenarios
                   (default: small, with one seed in 29 from swarm; swarm for coverage; all files
                   with --real)
  --mode MODE      run one mode: multi-master, primary-replica, raft, paxos (all requests go to the leader),
                   replica (Paxos, and every node serves reads) or cache (the disk tier of `cache`)
  --faults A,B     inject only these fault classes: crash, network, clock, disk, operator, script
  --planted BUG    enable this planted bug
  --without-rules  continue past a broken internal rule, to see what clients suffer
  --shrink         bugs: also shrink each failure
  --older BINARY   --real: start the nodes with this binary and upgrade each when it restarts
  --hours H        soak: time limit (default: 8)
  --out FILE       output file (default: under target/sim, or sim/testdata/shrunk for shrink;
                   bugs and coverage write their table to a file only with this option)
  --jobs N         number of parallel runs (default: one per core)
  --optimized      use a build of the simulator that takes longer to compile and runs twice as fast
  --tuned          use a profile-guided build of the simulator (two more builds; needs llvm-profdata)
  --keep-going     continue after a failure

exit status: 0 success, 1 a seed failed or a bug was not found, 2 invalid usage";

const HOURS: u64 = 8;
const TIME_MAX: Duration = Duration::from_secs(600);

/// Parsed command line.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Options {
    /// The subcommand or seed. `None` runs a campaign over many seeds.
    subcommand: Option<String>,
    /// The subcommand's operand, such as a bug name, a seed or a file.
    operand: Option<String>,
    /// Further operands of `check`.
    files: Vec<String>,
    hours: u64,
    out: Option<String>,
    shrinks: bool,
    seeds: Option<u64>,
    from: Option<u64>,
    time_max: Duration,
    scenario: Option<String>,
    planted: Option<String>,
    mode: Option<String>,
    faults: Option<String>,
    without_rules: bool,
    jobs: usize,
    keep_going: bool,
    is_tuned: bool,
    is_optimized: bool,
    is_real: bool,
    older: Option<PathBuf>,
}

/// Runs `cargo sim` with these arguments.
pub(crate) fn main(arguments: Vec<String>) -> ExitCode {
    let options = match parse(arguments) {
        Ok(options) => options,
        Err(reason) => {
            eprintln!("{reason}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    if options.subcommand.as_deref() == Some("help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    let result = if options.is_real {
        real::real(&options)
    } else if options.subcommand.as_deref() == Some("lines") {
        lines::lines(&options)
    } else {
        let built = if options.is_tuned {
            tuned::build()
        } else if options.is_optimized {
            Simulator::build_optimized()
        } else {
            Simulator::build()
        };
        built.and_then(|simulator| dispatch(&simulator, &options))
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    match options.subcommand.as_deref() {
        None => campaign(simulator, options),
        Some("audit") => audit::audit(simulator, options),
        Some("bugs") => bugs::bugs(simulator, options),
        Some("bench") if options.operand.as_deref() == Some("checker") => {
            simulator.run_inherited(&["bench-checker".to_owned()])
        }
        Some("bench") if options.operand.as_deref() == Some("scale") => {
            ["10", "32", "100", "128"].into_iter().try_fold(true, |is_ok, count| {
                Ok(is_ok && simulator.run_inherited(&["scale", count].map(str::to_owned))?)
            })
        }
        Some("bench") if options.operand.as_deref() == Some("costs") => {
            simulator.run_inherited(&["costs".to_owned()])
        }
        Some("bench") => bench::bench(simulator, options),
        Some("coverage") => campaign(simulator, &coverage_options(options)),
        Some("soak") => soak::soak(simulator, options),
        Some(word @ ("check" | "replay" | "shrink" | "timeline")) => {
            run_with_operand(simulator, options, word)
        }
        Some("probes") => simulator.run_inherited(&["probes".to_owned()]),
        Some("scenarios") => {
            simulator.list("scenarios")?.iter().for_each(|line| println!("{line}"));
            println!("\nscenario files:");
            simulator.run_inherited(&["written".to_owned()])
        }
        Some(seed) => {
            let seed =
                seed.parse().map_err(|_| Error::new(format!("`{seed}` is not a valid seed")))?;
            simulator.run_with_report(&options.run(seed))
        }
    }
}

/// Runs a subcommand that takes a seed or files: `check`, `replay`, `shrink` or `timeline`.
fn run_with_operand(simulator: &Simulator, options: &Options, word: &str) -> Result<bool, Error> {
    let operand = options.operand.clone();
    let operand = operand
        .ok_or_else(|| Error::new(format!("cargo sim {word}: missing seed or file argument")))?;
    match word {
        "check" => {
            let files = [operand].into_iter().chain(options.files.clone());
            simulator
                .run_inherited(&["check".to_owned()].into_iter().chain(files).collect::<Vec<_>>())
        }
        "replay" => simulator.run_inherited(&["replay".to_owned(), operand, "--story".to_owned()]),
        "shrink" => {
            let name = options.planted.as_deref().map_or(operand.clone(), file_name);
            let default = || simulator.root().join(format!("sim/testdata/shrunk/{name}.json"));
            let out = options.out.clone().map_or_else(default, PathBuf::from);
            let mut arguments = match operand.parse() {
                Ok(seed) => options.run(seed).arguments(),
                Err(_) => vec!["run".to_owned(), operand],
            };
            arguments[0] = word.to_owned();
            arguments.extend(["--out".to_owned(), out.to_string_lossy().into_owned()]);
            arguments.extend(["--jobs".to_owned(), options.jobs.to_string()]);
            simulator.run_inherited(&arguments)
        }
        _ => {
            let default = || simulator.dir("timelines").join(format!("{operand}.html"));
            let out = options.out.clone().map_or_else(default, PathBuf::from);
            let mut arguments = match operand.parse() {
                Ok(seed) => options.run(seed).arguments(),
                Err(_) => vec!["replay".to_owned(), operand],
            };
            arguments.extend(["--timeline".to_owned(), out.to_string_lossy().into_owned()]);
            // Remove an old timeline, so that it is not mistaken for this run's.
            if out.exists() {
                let removed = std::fs::remove_file(&out);
                removed.map_err(|error| Error::new(format!("{}: {error}", out.display())))?;
            }
            // Ignore the run's result: a timeline is usually made for a failing seed.
            simulator.run_inherited(&arguments)?;
            let exists = out.exists();
            let label = if exists { "timeline" } else { "no timeline was written" };
            println!("\n{label}: {}", out.display());
            Ok(exists)
        }
    }
}

/// Converts a bug name such as `core/vote-twice` to a file name.
fn file_name(name: &str) -> String {
    name.replace('/', "_")
}

/// Returns the options for `coverage`: a fixed seed range large enough to trigger every fault kind,
/// without stopping at failures.
fn coverage_options(options: &Options) -> Options {
    Options {
        seeds: options.seeds.or(Some(coverage::SEEDS_ENOUGH)),
        from: options.from.or(Some(1)),
        scenario: options.scenario.clone().or(Some(coverage::SWARM.to_owned())),
        time_max: Duration::from_secs(86_400),
        keep_going: true,
        ..options.clone()
    }
}

fn campaign(simulator: &Simulator, options: &Options) -> Result<bool, Error> {
    let first = options.from.unwrap_or_else(seed_from_clock);
    println!("starting at seed {first}");
    let mut campaign = Campaign::new(options, first);
    campaign.seeds_max = options.seeds.unwrap_or(u64::MAX);
    campaign.time_max = options.time_max;
    campaign.stops_at_failure = !options.keep_going;
    let coverage = Mutex::new(Coverage::new(simulator)?);
    let result = campaign.run(simulator, |outcome| {
        println!("{}", outcome.line);
        coverage.lock().expect("a worker thread panicked").add(outcome);
    })?;
    let coverage = coverage.into_inner().expect("a worker thread panicked");
    for outcome in &result.failed {
        println!("\n{}", outcome.text);
        println!("  repro file {}", simulator.repro_path(&options.run(outcome.seed)).display());
    }
    let probes = probes::Probes::count(
        &simulator.list("probes")?,
        simulator.list("paired-faults")?.len(),
        result.passed.iter().chain(&result.failed),
    );
    let checks_coverage = options.has_all_faults() && coverage.is_due();
    if checks_coverage || options.subcommand.as_deref() == Some("coverage") {
        println!("\n{coverage}\n\n{}", probes.table());
        if let Some(out) = &options.out {
            std::fs::write(out, format!("{coverage}\n"))
                .map_err(|error| Error::new(format!("cannot write {out}: {error}")))?;
        }
    }
    if result.failed.is_empty() || options.keep_going {
        print_features(result.passed.iter().chain(&result.failed));
        println!("{}", probes.summary());
    }
    println!("{} seeds, {} failed", result.count, result.failed.len());
    let is_complete = options.seeds.is_none_or(|wanted| wanted <= result.count);
    if !is_complete && result.failed.is_empty() {
        println!("the time limit was reached before all seeds ran; raise it with `--minutes`");
    }
    Ok(result.failed.is_empty() && is_complete && (!checks_coverage || coverage.is_good()))
}

/// Prints how many of the runs each feature has had.
fn print_features<'a>(runs: impl Iterator<Item = &'a Outcome>) {
    let mut counts = BTreeMap::<&str, u64>::new();
    for feature in
        runs.filter_map(|run| run.text.lines().find_map(|it| it.strip_prefix("feature: ")))
    {
        *counts.entry(feature).or_default() += 1;
    }

    let counts = Vec::from_iter(counts.iter().map(|(name, count)| format!("{name} {count}")));
    if !counts.is_empty() {
        println!("Seeds by feature: {}.", counts.join(", "));
    }
}

#[expect(clippy::disallowed_methods, reason = "picks a new seed, which is printed")]
fn seed_from_clock() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    // Keep seeds short enough to type: Unix seconds modulo 10^9, with 1,000 seeds per second.
    now.map_or(1, |now| now.as_secs() % 1_000_000_000 * 1_000)
}

impl Options {
    /// Returns whether any option is set that applies only to simulated runs.
    fn needs_simulator(&self) -> bool {
        let defaults = (self.hours, self.time_max) == (HOURS, TIME_MAX);
        let narrows = self.mode.is_some() || self.faults.is_some();
        !defaults
            || narrows
            || self.planted.is_some()
            || self.out.is_some()
            || self.shrinks
            || self.keep_going
            || self.is_tuned
            || self.is_optimized
    }

    /// Returns whether all fault kinds can occur. A restricted run is not required to cover them
    /// all.
    fn has_all_faults(&self) -> bool {
        let has_swarm = self.scenario.as_deref().is_none_or(|name| name == coverage::SWARM);
        has_swarm && self.mode.is_none() && self.faults.is_none()
    }

    fn run(&self, seed: u64) -> Run {
        Run {
            seed,
            scenario: self.scenario.clone(),
            planted: self.planted.clone(),
            mode: self.mode.clone(),
            faults: self.faults.clone(),
            without_rules: self.without_rules,
        }
    }
}

fn parse(arguments: Vec<String>) -> Result<Options, String> {
    let mut options = Options {
        subcommand: None,
        operand: None,
        files: Vec::new(),
        hours: HOURS,
        out: None,
        shrinks: false,
        seeds: None,
        from: None,
        time_max: TIME_MAX,
        scenario: None,
        planted: None,
        mode: None,
        faults: None,
        without_rules: false,
        jobs: std::thread::available_parallelism().map_or(1, usize::from),
        keep_going: false,
        is_tuned: false,
        is_optimized: false,
        is_real: false,
        older: None,
    };
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} requires a value"));
        match argument.as_str() {
            "--seeds" => options.seeds = Some(at_least_one("--seeds", &value()?)?),
            "--from" => options.from = Some(number(&value()?)?),
            "--minutes" => {
                let minutes = at_least_one("--minutes", &value()?)?;
                options.time_max = Duration::from_secs(minutes.saturating_mul(60));
            }
            "--jobs" => options.jobs = number(&value()?)?.max(1) as usize,
            "--scenario" => options.scenario = Some(value()?),
            "--planted" => options.planted = Some(value()?),
            "--mode" => options.mode = Some(value()?),
            "--faults" => options.faults = Some(value()?),
            "--without-rules" => options.without_rules = true,
            "--keep-going" => options.keep_going = true,
            "--hours" => options.hours = at_least_one("--hours", &value()?)?,
            "--out" => options.out = Some(value()?),
            "--shrink" => options.shrinks = true,
            "--optimized" => options.is_optimized = true,
            "--tuned" => options.is_tuned = true,
            "--real" => options.is_real = true,
            "--older" => options.older = Some(binary(&value()?)?),
            "--help" | "-h" => options.subcommand = Some("help".to_owned()),
            _ if argument.starts_with('-') => return Err(format!("unknown option `{argument}`")),
            _ if options.subcommand.is_none() => options.subcommand = Some(argument),
            _ if options.operand.is_none() => options.operand = Some(argument),
            _ if options.subcommand.as_deref() == Some("check") => options.files.push(argument),
            _ => return Err(format!("unexpected argument `{argument}`")),
        }
    }
    validate(options)
}

/// Checks that the subcommand exists and that the options are compatible.
fn validate(options: Options) -> Result<Options, String> {
    let subcommands = [
        "audit",
        "bench",
        "bugs",
        "check",
        "coverage",
        "help",
        "lines",
        "probes",
        "replay",
        "scenarios",
        "shrink",
        "soak",
        "timeline",
    ];
    match options.subcommand.as_deref() {
        _ if options.older.is_some() && !options.is_real => {
            Err("--older needs --real: a simulation runs a single binary".to_owned())
        }
        None if options.is_real && options.needs_simulator() => {
            Err("--real supports only --scenario, --from, --seeds and --older".to_owned())
        }
        Some(word) if options.is_real => {
            Err(format!("`{word}` cannot be used with --real; to choose a seed, see --from"))
        }
        Some(word) if !subcommands.contains(&word) && word.parse::<u64>().is_err() => {
            Err(format!("`{word}` is neither a seed nor one of {subcommands:?}"))
        }
        _ => Ok(options),
    }
}

/// Resolves `path` to an absolute path. Fails if the file does not exist.
fn binary(path: &str) -> Result<PathBuf, String> {
    std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}"))
}

/// Parses a positive count. A count of zero would report success without testing anything.
fn at_least_one(option: &str, text: &str) -> Result<u64, String> {
    let count = number(text)?;
    if count == 0 { Err(format!("{option} must be 1 or more")) } else { Ok(count) }
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("`{text}` is not a number"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Options, String> {
        parse(line.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn options_are_parsed_and_errors_are_reported() {
        let options = parsed("4711 --scenario partition").unwrap();
        assert_eq!(options.subcommand.as_deref(), Some("4711"));
        assert_eq!(options.run(7).scenario.as_deref(), Some("partition"));
        let options = parsed("--seeds 20 --from 5 --minutes 3 --jobs 2").unwrap();
        assert_eq!((options.seeds, options.from, options.jobs), (Some(20), Some(5), 2));
        assert_eq!(options.time_max, Duration::from_secs(180));
        assert_eq!(parsed("bugs stale-read").unwrap().operand.as_deref(), Some("stale-read"));
        let options = parsed("shrink 17 --planted core/x --out a.json").unwrap();
        assert_eq!(options.operand.as_deref(), Some("17"));
        assert_eq!(options.out.as_deref(), Some("a.json"));
        assert_eq!(parsed("check a b c").unwrap().files, ["b", "c"]);
        assert_eq!(parsed("soak --hours 3").unwrap().hours, 3);
        assert!(parsed("soak --tuned").unwrap().is_tuned);
        assert!(parsed("--real --tuned").unwrap_err().contains("--real supports only"));
        assert!(parsed("bugs --shrink").unwrap().shrinks);
        assert!(parsed("--real --scenario ring").unwrap().is_real);
        assert!(parsed("--real --planted x").unwrap_err().contains("--real supports only"));
        assert!(parsed("--real --minutes 3").unwrap_err().contains("--real supports only"));
        assert!(parsed("audit --older /bin/sh").unwrap_err().contains("needs --real"));
        assert!(parsed("--older /bin/sh").unwrap_err().contains("needs --real"));
        assert!(parsed("--real --older /bin/sh").unwrap().older.is_some());
        assert!(parsed("--real --older /no/such").unwrap_err().contains("/no/such: "));
        assert!(parsed("7 --real").unwrap_err().contains("see --from"));
        assert!(parsed("adit").unwrap_err().contains("`adit` is neither"));
        assert!(parsed("--seed 3").unwrap_err().contains("unknown option `--seed`"));
        assert!(parsed("--seeds many").unwrap_err().contains("`many` is not a number"));
        assert!(parsed("--seeds").unwrap_err().contains("requires a value"));
        for zero in ["--seeds 0", "--minutes 0", "soak --hours 0"] {
            assert!(parsed(zero).unwrap_err().contains("must be 1 or more"));
        }
        let checks_coverage = |line| parsed(line).unwrap().has_all_faults();
        assert!(
            checks_coverage("")
                && !checks_coverage("--faults crash")
                && !checks_coverage("--mode cache")
        );
    }
}
