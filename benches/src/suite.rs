//! `suite`: runs the standard comparisons, and writes their table and latency reports.
//!
//! Each case starts its own servers, and loads them in alternating rounds.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::builder::PossibleValuesParser;
use clap::{Args, Parser};

use self::cases::{Baseline, Case};
use self::table::{Column, Table};
use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, PaceArguments, Verb};
use crate::report::{self, Report};
use crate::target::{self, ServerArguments, Target};
use crate::workload::{Mix, WorkloadArguments};

mod cases;
mod client;
mod commands;
mod memory;
mod table;

/// The warm-up before each measurement, as a share of the measurement.
const WARM_UP_SHARE: f64 = 0.2;

/// Arguments of `suite`.
#[derive(Debug, Args)]
pub struct SuiteArguments {
    /// Run only these cases.
    #[arg(long = "case", value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(all_cases().map(|case| case.name)))]
    cases: Vec<String>,
    /// An older `evenkeel` binary to measure too.
    #[arg(long, value_name = "FILE")]
    older: Option<PathBuf>,
    /// Directory for table.md and the HdrHistogram reports.
    #[arg(long, value_name = "DIR", default_value = "./evenkeel-bench-report")]
    report: PathBuf,
    /// Number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Measurement time of one server in one round, in seconds.
    #[arg(long, default_value_t = 1.5, value_parser = load::parse_seconds)]
    seconds: f64,
    /// Number of keys.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    #[command(flatten)]
    server: ServerArguments,
}

/// The parsed load of a case.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct Load {
    #[command(flatten)]
    workload: WorkloadArguments,
    #[command(flatten)]
    pace: PaceArguments,
}

/// It holds about a tenth of the values of `disk-get`.
const SMALL_BUDGET_MIB: u64 = 16;

/// Cases that share a table, in which each has columns.
struct Group {
    /// Each case has the name and the number of its keyspace.
    cases: &'static [(Case, (&'static str, u8))],
    run: RunCase,
    table: fn(&[Column]) -> String,
}

type RunCase = fn(&Case, (&str, u8), &[Peer], &SuiteArguments) -> Result<Vec<Column>, BenchError>;

const GROUPS: &[Group] = &[
    Group { cases: commands::ALL, run: commands::run, table: commands::table },
    Group { cases: memory::ALL, run: memory::run, table: memory::table },
];

/// An installed server of another system.
struct Peer {
    program: &'static str,
    /// The product and its version.
    name: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Own,
    Baseline,
    Older,
}

/// A running target of a case, and its report for each round.
struct Subject {
    role: Role,
    name: String,
    target: Target,
    workload: WorkloadArguments,
    reports: Vec<Report>,
}

pub(crate) fn run(arguments: &SuiteArguments) -> Result<(), BenchError> {
    if let Some(older) = &arguments.older {
        version_text(Command::new(older.canonicalize().map_err(BenchError::file(older))?))
            .filter(|text| text.starts_with("evenkeel"))
            .ok_or_else(|| {
                BenchError::Usage(format!("`{}` is not an `evenkeel` binary", older.display()))
            })?;
    }
    std::fs::create_dir_all(&arguments.report).map_err(BenchError::file(&arguments.report))?;
    target::pin_self(&arguments.server)?;
    let mut peers: Vec<Peer> =
        ["valkey-server", "redis-server", "etcd"].into_iter().filter_map(Peer::find).collect();
    peers.dedup_by(|one, other| one.name == other.name); // Valkey may be installed under both names.
    let mut table = Table::new(arguments.older.is_some());
    let file = arguments.report.join("table.md");
    let is_selected = |case: &Case| {
        arguments.cases.is_empty() || arguments.cases.iter().any(|name| name == case.name)
    };
    let mut text = String::new();
    for case in cases::ALL.iter().filter(|case| is_selected(case)) {
        say(&format!("\n{}: {}", case.name, case.title));
        run_case(case, &peers, arguments, &mut table)?;
        table.text().clone_into(&mut text);
        std::fs::write(&file, &text).map_err(BenchError::file(&file))?;
    }
    for group in GROUPS {
        let preceding = if text.is_empty() { String::new() } else { format!("{text}\n") };
        let mut columns = Vec::new();
        for (case, keyspace) in group.cases.iter().filter(|(case, _)| is_selected(case)) {
            say(&format!("\n{}: {}", case.name, case.title));
            columns.extend((group.run)(case, *keyspace, &peers, arguments)?);
            text = format!("{preceding}{}", (group.table)(&columns));
            std::fs::write(&file, &text).map_err(BenchError::file(&file))?;
        }
    }
    say(&format!("\n{text}\nThe reports are in {}.", arguments.report.display()));
    Ok(())
}

fn all_cases() -> impl Iterator<Item = &'static Case> {
    cases::ALL.iter().chain(GROUPS.iter().flat_map(|group| group.cases).map(|(case, _)| case))
}

fn run_case(
    case: &Case,
    peers: &[Peer],
    arguments: &SuiteArguments,
    table: &mut Table,
) -> Result<(), BenchError> {
    let Load { mut workload, mut pace } = Load::parse_from(case.load.split(' '));
    workload.keys = arguments.keys;
    (pace.seconds, pace.warm_up) = (arguments.seconds, arguments.seconds * WARM_UP_SHARE);
    let mut subjects = start_subjects(case, &workload, peers, arguments)?;
    for round in 0..arguments.rounds {
        for subject in in_turn(&mut subjects, round) {
            subject.workload.seed = round.into();
            subject.measure(&pace)?;
        }
    }
    let totals: Vec<Report> = subjects.iter().map(|it| report::total(&it.reports)).collect();
    let named: Vec<_> = subjects.iter().map(|it| it.name.as_str()).zip(&totals).collect();
    say(&report::HEADER);
    named.iter().for_each(|(name, total)| say(&total.line(name)));
    report::write(&arguments.report.join(case.name), &named)?;
    let [own, baselines, older] = [Role::Own, Role::Baseline, Role::Older].map(|role| {
        let figures = |it: &Subject| it.reports.iter().map(|it| case.measure.of(it)).collect();
        let subjects = subjects.iter().filter(|it| it.role == role);
        subjects.map(|it| (it.name.as_str(), figures(it))).collect::<Vec<table::Series<'_>>>()
    });
    table.add(case, &own[0].1, &baselines, older.first().map(|(_, figures)| &figures[..]));
    Ok(())
}

/// Reverses the cycle in every other round. A server still flushes and compacts after its turn, which
/// would otherwise always slow the same one.
fn in_turn<T>(subjects: &mut [T], round: u16) -> Vec<&mut T> {
    let mut order = Vec::from_iter(subjects);
    if round % 2 == 1 {
        order[1..].reverse();
    }
    order
}

fn start_subjects(
    case: &Case,
    workload: &WorkloadArguments,
    peers: &[Peer],
    arguments: &SuiteArguments,
) -> Result<Vec<Subject>, BenchError> {
    let mut subjects: Vec<Subject> = Vec::new();
    let mut start = |role, name: &str, variant: &str, server: &ServerArguments| {
        let variant = variant.parse().expect("the cases name valid targets");
        let target = Target::start_variant(variant, subjects.len() as u16, server)?;
        let mut workload = workload.clone();
        if role == Role::Baseline && matches!(case.baseline, Baseline::OnlySets) {
            workload.mix = Mix::only(Verb::Set);
        }
        if workload.mix.has(Verb::Get) {
            load::fill(&target.place, &workload)?;
        }
        subjects.push(Subject {
            role,
            name: name.to_owned(),
            target,
            workload,
            reports: Vec::new(),
        });
        Ok::<(), BenchError>(())
    };
    let mut own = arguments.server.clone();
    own.settings.extend(case.setting.map(str::to_owned));
    if let Baseline::InMemory = case.baseline {
        own.memory_mib = Some(SMALL_BUDGET_MIB);
    }
    start(Role::Own, "Evenkeel", case.target, &own)?;
    match case.baseline {
        Baseline::Paxos => start(Role::Baseline, "Paxos", "cluster", &own)?,
        Baseline::OnlySets => start(Role::Baseline, "SET+SET", case.target, &own)?,
        Baseline::InMemory => start(Role::Baseline, "From memory", case.target, &arguments.server)?,
        Baseline::Etcd => {
            if let Some(etcd) = peers.iter().find(|peer| peer.program == "etcd") {
                start(Role::Baseline, &etcd.name, "etcd", &own)?;
            }
        }
        Baseline::Redis(variant) => {
            for peer in peers.iter().filter(|peer| peer.program != "etcd") {
                own.redis_program = Some(peer.program);
                start(Role::Baseline, &peer.name, variant, &own)?;
            }
        }
    }
    let older = ServerArguments {
        binary: arguments.older.clone(),
        memory_mib: own.memory_mib,
        ..arguments.server.clone()
    };
    // It may predate the protocol or the kind of keyspace.
    if older.binary.is_some()
        && let Err(error) = start(Role::Older, "Older build", case.target, &older)
    {
        say(&format!("the older build cannot run this case: {error}"));
    }
    Ok(subjects)
}

impl Subject {
    /// Runs one round. Error replies are fast, so a figure that includes them would mislead.
    fn measure(&mut self, pace: &PaceArguments) -> Result<(), BenchError> {
        let report = load::measure(&self.target.place, &self.workload, pace)?;
        if let Some(refusal) = &report.tally.refusal {
            return Err(BenchError::server(format!("{} refused a request", self.name), refusal));
        }
        if report.tally.operations == 0 {
            let what = format!("{} completed no operation in {} s", self.name, pace.seconds);
            return Err(BenchError::server(what, "raise --seconds"));
        }
        self.reports.push(report);
        Ok(())
    }
}

impl Peer {
    fn find(program: &'static str) -> Option<Peer> {
        let Some(text) = version_text(Command::new(program)) else {
            say(&format!("`{program}` is not installed"));
            return None;
        };
        // `Valkey server v=9.1.0 sha=…` or `etcd Version: 3.4.23`.
        let mut words = text.split([' ', '=', '\n']);
        let product = words.next().unwrap_or(program);
        let version = words.find(|word| word.starts_with(|it: char| it.is_ascii_digit()));
        Some(Peer { program, name: format!("{product} {}", version.unwrap_or_default()) })
    }
}

fn version_text(mut command: Command) -> Option<String> {
    let output = command.arg("--version").stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::variant::Variant;

    #[test]
    fn each_of_three_subjects_follows_each_other_one() {
        let order = |round| {
            String::from_iter(in_turn(&mut ['a', 'b', 'c'], round).into_iter().map(|it| *it))
        };
        assert_eq!([0, 1, 2].map(order), ["abc", "acb", "abc"]);
    }

    #[test]
    fn every_case_has_a_valid_target_and_load() {
        for case in all_cases() {
            assert!(case.target.parse::<Variant>().is_ok(), "{}", case.name);
            assert!(Load::try_parse_from(case.load.split(' ')).is_ok(), "{}", case.name);
        }
    }
}
