//! `keys`: more keys than there is memory for their names, beside the same where there is.
//!
//! Both servers are filled alike and loaded in turns. What is counted is the first node's, by `INFO`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;

use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, PaceArguments, Verb};
use crate::report::{self, Report, median};
use crate::talk::{Reply, Talk};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::workload::{Mix, WorkloadArguments};
use crate::{clock, cpu};

/// Unless `--memory-mib` says otherwise, the first server has so many bytes a key,
const TIGHT_BYTES: u64 = 10;
/// and so many MiB for the names of what was written lately.
const TIGHT_MIB: u64 = 32;
/// The second one has so many bytes a key more.
const AMPLE_BYTES: u64 = 100;

/// `keys`' part of a command line.
#[derive(Debug, Args)]
pub struct KeysArguments {
    /// `node` or `cluster`.
    #[arg(value_enum, default_value_t = Kind::Node)]
    target: Kind,
    /// How often each is loaded, with reads and with writes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    workload: WorkloadArguments,
    #[command(flatten)]
    pace: PaceArguments,
    #[command(flatten)]
    server: ServerArguments,
}

/// The numbers of `INFO`, by their names.
struct Info(BTreeMap<String, u64>);

pub(crate) fn run(arguments: &KeysArguments) -> Result<(), BenchError> {
    let KeysArguments { target: kind, rounds, workload, pace, server } = arguments;
    if !matches!(kind, Kind::Node | Kind::Cluster | Kind::ClusterEncrypted) {
        return Err(BenchError::Usage(format!("`{}` has no log: take `node`", kind.name())));
    }
    target::pin_self(server)?;
    let tight = server.memory_mib.unwrap_or(TIGHT_MIB + ((TIGHT_BYTES * workload.keys) >> 20));
    let mut targets = Vec::new();
    for (index, mib) in (0..).zip([tight, tight + ((AMPLE_BYTES * workload.keys) >> 20)]) {
        let server = ServerArguments { memory_mib: Some(mib), ..server.clone() };
        let target = Target::start(*kind, index, &server)?;
        fill(&target, workload, mib)?;
        targets.push((format!("{mib} MiB"), target));
    }
    say(&format!("{} device reads/op  strangers  stalls", *report::HEADER));
    // No warm-up: what `INFO` counts must be of what was measured.
    let pace = PaceArguments { warm_up: 0.0, ..pace.clone() };
    let mut seed = workload.seed;
    for (name, verb) in [("GET", Verb::Get), ("SET", Verb::Set)] {
        let mut turns = Vec::new();
        for _ in 0..*rounds {
            seed += 1_000; // Other keys: the last round's are in memory.
            let mix = Mix::only(verb);
            let workload = WorkloadArguments { mix, seed, ..workload.clone() };
            let turn = |(size, target): &(String, Target)| {
                turn(&format!("{name}, {size}"), target, &workload, &pace)
            };
            turns.push([turn(&targets[0])?, turn(&targets[1])?]);
        }
        let ratio = |figure: fn(&Report) -> f64| {
            median(turns.iter().map(|[tight, ample]| figure(tight) / figure(ample)))
        };
        let (rate, cpu) = (ratio(Report::rate), ratio(Report::cpu_us_per_operation));
        say(&format!("{name}, first ÷ second: {rate:.2} of the rate at {cpu:.2} of the CPU"));
    }
    Ok(())
}

fn fill(target: &Target, workload: &WorkloadArguments, mib: u64) -> Result<(), BenchError> {
    let start_ns = clock::now_ns();
    load::fill(&target.place, workload)?;
    let (seconds, keys) = ((clock::now_ns() - start_ns) as f64 / 1e9, workload.keys);
    let info = Info::of(target)?;
    say(&format!(
        "{mib} MiB: {keys} keys in {seconds:.0} s, {} of them shelved; the index has {:.2} bytes a key, the process had \
         {} MiB at most",
        info.get("shelved_keys")?,
        info.get("index_bytes")? as f64 / keys as f64,
        cpu::resident_bytes_max(target.place.processes[0])? >> 20,
    ));
    Ok(())
}

fn turn(
    name: &str,
    target: &Target,
    workload: &WorkloadArguments,
    pace: &PaceArguments,
) -> Result<Report, BenchError> {
    let before = Info::of(target)?;
    let report = load::measure(&target.place, workload, pace)?;
    let after = Info::of(target)?;
    let more = |name| Ok::<_, BenchError>(after.get(name)? - before.get(name)?);
    let reads = more("device_reads")? as f64 / report.tally.operations as f64;
    let (strangers, stalls) = (more("shelved_strangers")?, more("shelved_stalls")?);
    say(&format!("{} {reads:>15.3} {strangers:>10} {stalls:>7}", report.line(name)));
    report.complain();
    match report.tally.gets - report.tally.hits {
        0 => Ok(report),
        count => Err(BenchError::Broken(format!("{count} keys that were set are not found"))),
    }
}

impl Info {
    fn of(target: &Target) -> Result<Info, BenchError> {
        let talk = Talk::open(target.place.addresses[0], Duration::from_secs(10));
        match talk.and_then(|mut talk| talk.ask(&[b"INFO"])) {
            Ok(Reply::Bulk(text)) => {
                let text = String::from_utf8_lossy(&text);
                let fields = text.lines().filter_map(|line| line.split_once(':'));
                let number = |(name, it): (&str, &str)| Some((name.to_owned(), it.parse().ok()?));
                Ok(Info(fields.filter_map(number).collect()))
            }
            other => Err(BenchError::server(target.kind.name(), format!("{other:?} to INFO"))),
        }
    }

    fn get(&self, name: &str) -> Result<u64, BenchError> {
        self.0.get(name).copied().ok_or_else(|| BenchError::Broken(format!("INFO has no `{name}`")))
    }
}
