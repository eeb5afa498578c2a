//! The commands of the simulated build, which `cargo sim` calls.

use std::fs;
use std::process::ExitCode;
use std::time::Duration;

use self::run::{Job, Outputs};
use evenkeel_core::probes::Probe;
use evenkeel_node::config::NODE_COUNT_MAX;
use evenkeel_runtime::simulated;
use evenkeel_sim::environment::buggify;
use evenkeel_sim::reports::coverage::Kind;
use evenkeel_sim::reports::repro::Repro;
use evenkeel_sim::scenarios::file::{self, ScenarioFile};
use evenkeel_sim::scenarios::filter::{self, PlanFilter};
use evenkeel_sim::scenarios::plan::{Plan, Replication, Scenario, plan, small};
use evenkeel_sim::simulation::{self, RunOptions};

mod check;
mod run;
mod shrink;

const USAGE: &str = "\
evenkeel-sim run SEED [--scenario NAME] [--mode MODE] [--faults ORIGIN,..] [--planted BUG]
                      [--story] [--log] [--without N,N..] [--until MS] [--record FILE]
                      [--timeline FILE] [--capsule FILE [--requests|--for-replay]] [--sites] [--brief]
                      [--without-rules]
evenkeel-sim replay FILE [--story] [--log] [--record FILE] [--timeline FILE] [--brief] [--healthy]
                    [--events N]
evenkeel-sim shrink SEED|FILE [--scenario NAME] [--planted BUG] [--seconds S] [--jobs N] [--enough]
                    --out FILE
evenkeel-sim plan SEED [--scenario NAME]
evenkeel-sim check FILE..
evenkeel-sim bench-checker
evenkeel-sim costs
evenkeel-sim scale NODES
evenkeel-sim idle
evenkeel-sim bugs
evenkeel-sim scenarios
evenkeel-sim written
evenkeel-sim kinds
evenkeel-sim probes
evenkeel-sim paired-faults";

/// Simulated duration of the `idle` command.
const IDLE: Duration = Duration::from_secs(600);

/// The planted bug that falsifies an answer in the history, to test the checker itself.
const CANARY: &str = "canary";

/// The source of a run's plan.
enum ScenarioSource {
    /// Mostly small seeds, and some of the swarm.
    Default,
    Small,
    /// A built-in scenario, drawn entirely from the seed.
    Kind(Scenario),
    /// A scenario file, with its open values drawn from the seed.
    File(ScenarioFile),
}

impl ScenarioSource {
    /// Looks up a built-in scenario or a scenario file by name.
    fn named(name: &str) -> Result<ScenarioSource, String> {
        match Scenario::ALL.iter().find(|scenario| scenario.name() == name) {
            Some(scenario) => Ok(ScenarioSource::Kind(*scenario)),
            None if name == small::NAME => Ok(ScenarioSource::Small),
            None => Ok(ScenarioSource::File(ScenarioFile::load(&file::default_directory(), name)?)),
        }
    }

    fn name(&self) -> Option<&str> {
        match self {
            ScenarioSource::Default => None,
            ScenarioSource::Small => Some(small::NAME),
            ScenarioSource::Kind(scenario) => Some(scenario.name()),
            ScenarioSource::File(file) => Some(file.name()),
        }
    }

    fn plan(&self, seed: u64, mode: Option<Replication>) -> Result<Plan, String> {
        let plan = match self {
            ScenarioSource::Default if !small::is_default(seed) => plan(seed, Scenario::Swarm),
            ScenarioSource::Default | ScenarioSource::Small => return Ok(small::plan(seed, mode)),
            ScenarioSource::Kind(scenario) => plan(seed, *scenario),
            ScenarioSource::File(file) => file.plan(seed)?,
        };
        Ok(mode.into_iter().fold(plan, |plan, mode| mode.apply(plan)))
    }
}

struct Options {
    /// A seed or a file.
    subject: String,
    scenario: ScenarioSource,
    replication: Option<Replication>,
    is_raft: bool,
    plan_filter: PlanFilter,
    /// The command-line arguments that produced `plan_filter`.
    filter_arguments: Vec<String>,
    planted: Option<String>,
    /// Run without the planted bug that the repro file names.
    is_healthy: bool,
    /// Faults to leave out, by their number in the plan.
    without: Vec<usize>,
    until_ms: Option<u64>,
    story: bool,
    briefly: bool,
    log: bool,
    outputs: Outputs,
    /// The output file of `shrink`.
    out: Option<String>,
    time_max: Duration,
    /// Stop shrinking as soon as the result is small enough.
    stops_when_small: bool,
    jobs: usize,
}

impl Options {
    /// Returns the filtered plan of the seed.
    fn plan(&self) -> Result<Plan, String> {
        let mut plan = self.scenario.plan(number(&self.subject)?, self.replication)?;
        self.plan_filter.narrow(&mut plan);
        if self.filter_arguments.iter().any(|it| it == "--without-rules") {
            plan.knobs.ignore_rules();
        }
        Ok(if self.is_raft { plan.on_raft() } else { plan })
    }

    /// The modes of `filter` apply to the plans for Paxos.
    fn set_mode(&mut self, name: &str) -> Result<(), String> {
        let narrowed =
            filter::MODES.iter().map(|&(name, it)| (name, (Some(Replication::Paxos), Some(it))));
        let others = Replication::ALL.iter().filter(|(_, it)| *it != Replication::Paxos);
        let others = others.chain(&[("raft", Replication::Paxos)]);
        self.is_raft = name == "raft";
        let all =
            Vec::from_iter(narrowed.chain(others.map(|&(name, it)| (name, (Some(it), None)))));
        (self.replication, self.plan_filter.mode) = filter::named(&all, name)?;
        Ok(())
    }

    fn run_options(&self) -> RunOptions {
        RunOptions { story: self.story, briefly: self.briefly, ..RunOptions::default() }
    }
}

pub(crate) fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let word = arguments.first().map_or("", String::as_str);
    match word {
        "bugs" => {
            for name in simulation::planted_names() {
                println!("{name} {}", simulation::planted_home(&name).unwrap_or_default());
            }
            println!("{CANARY}");
            ExitCode::SUCCESS
        }
        "scenarios" => {
            println!("{}", small::NAME);
            Scenario::ALL.iter().for_each(|scenario| println!("{}", scenario.name()));
            ExitCode::SUCCESS
        }
        "written" => {
            let lines = file::list(&file::default_directory());
            for line in &lines {
                match line {
                    Ok(line) => println!("{line}"),
                    Err(error) => eprintln!("{error}"),
                }
            }
            if lines.iter().all(Result::is_ok) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        "kinds" => {
            Kind::ALL.iter().for_each(|kind| println!("{} {}", kind.name(), kind.activated()));
            buggify::names()
                .iter()
                .for_each(|name| println!("{name} a node triggered this buggify point"));
            ExitCode::SUCCESS
        }
        "probes" => {
            Probe::ALL.iter().for_each(|it| println!("{} {}", it.name(), it.description()));
            ExitCode::SUCCESS
        }
        "paired-faults" => {
            println!("{}", small::paired_faults().join("\n"));
            ExitCode::SUCCESS
        }
        "check" => check::check_files(&arguments[1..]),
        "bench-checker" => check::bench(),
        "costs" => costs(),
        "scale" => match arguments.get(1).map(|it| it.parse()) {
            Some(Ok(count @ 3..=NODE_COUNT_MAX)) => scale(count),
            _ => usage(&format!("`scale` needs a number of nodes from 3 to {NODE_COUNT_MAX}")),
        },
        "idle" => {
            let run = simulated::run(1, || simulation::costs::idle(IDLE));
            println!("simulated_s={} hash={}", IDLE.as_secs(), run.hash);
            if run.outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        "run" | "plan" | "replay" | "shrink" => {
            let done = parse(&arguments[1..]).and_then(|options| match word {
                "run" => Ok(run::run(&job(&options)?)),
                "replay" => Ok(run::replay(&replayed(&options)?)),
                "shrink" => shrink::shrink(&options),
                _ => {
                    println!("{:#?}", options.plan()?);
                    Ok(ExitCode::SUCCESS)
                }
            });
            done.unwrap_or_else(|reason| usage(&reason))
        }
        _ => usage("missing or unknown command"),
    }
}

/// Prints the cost of each operation, and fails if one exceeds its limit.
fn costs() -> ExitCode {
    let outcome = simulated::run(1, simulation::costs::measure).outcome;
    let costs = match outcome.unwrap_or_else(|_| Err("a panic ended the run".to_owned())) {
        Ok(costs) => costs,
        Err(reason) => {
            eprintln!("{reason}");
            return ExitCode::FAILURE;
        }
    };
    println!("{:<50} {:>15} {:>15}", "", "round trips", "flushes");
    for cost in &costs {
        let verdict = if cost.is_within_limits() { "" } else { "  TOO MANY" };
        println!(
            "{:<50} {:>3} of at most {} {:>3} of at most {}{verdict}",
            cost.operation, cost.round_trips, cost.round_trips_max, cost.flushes, cost.flushes_max
        );
    }
    if costs.iter().all(|cost| cost.is_within_limits()) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn scale(node_count: usize) -> ExitCode {
    let outcome = simulated::run(1, move || simulation::scale::measure(node_count)).outcome;
    match outcome.unwrap_or_else(|_| Err("a panic ended the run".to_owned())) {
        Ok(figures) => {
            print!("nodes={node_count}");
            for (name, rates) in [("writes", figures.writes), ("bytes", figures.bytes)] {
                let simulation::scale::Rates { mean, median, max, .. } = rates;
                print!(" {name}_mean={mean} {name}_median={median} {name}_max={max}");
            }
            println!(" detection_ms={}", figures.detection.as_millis());
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}

fn usage(reason: &str) -> ExitCode {
    eprintln!("{reason}\n{USAGE}");
    ExitCode::from(2)
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut arguments = arguments.iter();
    let mut options = Options {
        subject: arguments.next().ok_or("missing seed or file")?.clone(),
        scenario: ScenarioSource::Default,
        replication: None,
        is_raft: false,
        plan_filter: PlanFilter::default(),
        filter_arguments: Vec::new(),
        planted: None,
        is_healthy: false,
        without: Vec::new(),
        until_ms: None,
        story: false,
        briefly: false,
        log: false,
        outputs: Outputs::default(),
        out: None,
        time_max: Duration::from_secs(60),
        stops_when_small: false,
        jobs: std::thread::available_parallelism().map_or(1, usize::from),
    };
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--scenario" => {
                options.scenario = ScenarioSource::named(value()?)?;
            }
            "--mode" => {
                let name = value()?;
                options.set_mode(name)?;
                options.filter_arguments.extend([argument.clone(), name.clone()]);
            }
            "--faults" => {
                let names = value()?;
                let origins =
                    names.split(',').map(|name| filter::named(filter::FAULT_CATEGORIES, name));
                options.plan_filter.faults = Some(origins.collect::<Result<_, _>>()?);
                options.filter_arguments.extend([argument.clone(), names.clone()]);
            }
            "--planted" => options.planted = Some(value()?.clone()),
            "--without" => {
                let numbers = value()?.split(',').map(|text| number(text).map(|at| at as usize));
                options.without = numbers.collect::<Result<_, _>>()?;
            }
            "--without-rules" => options.filter_arguments.push(argument.clone()),
            "--healthy" => options.is_healthy = true,
            "--story" => options.story = true,
            "--log" => options.log = true,
            "--brief" => options.briefly = true,
            "--sites" => options.outputs.with_sites = true,
            "--requests" => options.outputs.with_requests = true,
            "--for-replay" => options.outputs.is_for_replay = true,
            "--record" => options.outputs.record = Some(value()?.clone()),
            "--timeline" => options.outputs.timeline = Some(value()?.clone()),
            "--capsule" => options.outputs.repro = Some(value()?.clone()),
            "--until" => options.until_ms = Some(number(value()?)?),
            "--events" => simulation::limit_events(number(value()?)?),
            "--out" => options.out = Some(value()?.clone()),
            "--seconds" => options.time_max = Duration::from_secs(number(value()?)?),
            "--enough" => options.stops_when_small = true,
            "--jobs" => options.jobs = number(value()?)?.max(1) as usize,
            _ => return Err(format!("unknown option `{argument}`")),
        }
    }
    Ok(options)
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("`{text}` is not a number"))
}

/// Builds the job for a seed.
fn job(options: &Options) -> Result<Job, String> {
    let seed = number(&options.subject)?;
    let mut plan = options.plan()?;
    let mut index = 0;
    plan.faults.retain(|_| {
        index += 1;
        !options.without.contains(&(index - 1))
    });
    let mut command = format!("cargo sim {seed}");
    if let Some(name) = options.scenario.name() {
        command += &format!(" --scenario {name}");
    }
    options.filter_arguments.iter().for_each(|word| command += &format!(" {word}"));
    if let Some(bug) = &options.planted {
        command += &format!(" --planted {bug}");
    }
    let until_ms = options.until_ms;
    Ok(Job {
        repro: Repro {
            oracle: None,
            says: String::new(),
            commit: String::new(), // Filled in only on failure, because running git is slow.
            planted: options.planted.clone(),
            hash: None,
            plan,
            requests: None,
            until: until_ms.map(Duration::from_millis),
        },
        run_options: options.run_options(),
        log: options.log,
        outputs: options.outputs.clone(),
        command,
    })
}

/// Builds the job for a repro file.
fn replayed(options: &Options) -> Result<Job, String> {
    let path = &options.subject;
    let text = fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let mut repro = Repro::parse(&text).map_err(|error| format!("{path}: {error}"))?;
    repro.planted.take_if(|_| options.is_healthy);
    Ok(Job {
        repro,
        run_options: options.run_options(),
        log: options.log,
        outputs: options.outputs.clone(),
        command: format!("cargo sim replay {path}"),
    })
}
