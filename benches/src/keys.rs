//! `keys`: compares a server that must spill keys to disk with one whose keys fit in memory.
//!
//! Both get the same data and are loaded in turn. Counters come from the first node's `INFO`.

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

/// Memory per key for the first server, in bytes, unless `--memory-mib` is given.
const TIGHT_BYTES: u64 = 10;
/// Additional memory for the first server's recently written keys, in MiB.
const TIGHT_MIB: u64 = 32;
/// Extra memory per key for the second server, in bytes.
const AMPLE_BYTES: u64 = 100;

/// Arguments of `keys`.
#[derive(Debug, Args)]
pub struct KeysArguments {
    /// Server kind: `node` or `cluster`.
    #[arg(value_enum, default_value_t = Kind::Node)]
    target: Kind,
    /// Number of rounds of reads, and of writes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    workload: WorkloadArguments,
    #[command(flatten)]
    pace: PaceArguments,
    #[command(flatten)]
    server: ServerArguments,
}

/// The numeric fields of an `INFO` reply.
struct Info(BTreeMap<String, u64>);

pub(crate) fn run(arguments: &KeysArguments) -> Result<(), BenchError> {
    let KeysArguments { target: kind, rounds, workload, pace, server } = arguments;
    if !matches!(kind, Kind::Node | Kind::Cluster | Kind::ClusterEncrypted) {
        return Err(BenchError::Usage(format!("`{}` has no log: use `node`", kind.name())));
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
    say(&format!("{} device reads/op false pos.  stalls", *report::HEADER));
    // Skip the warm-up, so that the `INFO` counters cover only the measured requests.
    let pace = PaceArguments { warm_up: 0.0, ..pace.clone() };
    let mut seed = workload.seed;
    for (name, verb) in [("GET", Verb::Get), ("SET", Verb::Set)] {
        let mut reports = Vec::new();
        for _ in 0..*rounds {
            seed += 1_000; // Use different keys, because the previous round's are in memory.
            let mix = Mix::only(verb);
            let workload = WorkloadArguments { mix, seed, ..workload.clone() };
            let measure = |(size, target): &(String, Target)| {
                measure(&format!("{name}, {size}"), target, &workload, &pace)
            };
            reports.push([measure(&targets[0])?, measure(&targets[1])?]);
        }
        let ratio = |metric: fn(&Report) -> f64| {
            median(reports.iter().map(|[tight, ample]| metric(tight) / metric(ample)))
        };
        let rate = ratio(Report::rate);
        let cpu = ratio(Report::cpu_us_per_operation);
        say(&format!("{name}, first ÷ second: {rate:.2} of the rate at {cpu:.2} of the CPU"));
    }
    Ok(())
}

fn fill(target: &Target, workload: &WorkloadArguments, mib: u64) -> Result<(), BenchError> {
    let start_ns = clock::now_ns();
    load::fill(&target.place, workload)?;
    let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
    let keys = workload.keys;
    let info = Info::of(target)?;
    say(&format!(
        "{mib} MiB: {keys} keys in {seconds:.0} s, {} spilled; index {:.2} bytes per key; peak RSS \
         {} MiB",
        info.get("shelved_keys")?,
        info.get("index_bytes")? as f64 / keys as f64,
        cpu::resident_bytes_max(target.place.processes[0])? >> 20,
    ));
    Ok(())
}

fn measure(
    name: &str,
    target: &Target,
    workload: &WorkloadArguments,
    pace: &PaceArguments,
) -> Result<Report, BenchError> {
    let before = Info::of(target)?;
    let report = load::measure(&target.place, workload, pace)?;
    let after = Info::of(target)?;
    let delta = |name| Ok::<_, BenchError>(after.get(name)? - before.get(name)?);
    let reads = delta("device_reads")? as f64 / report.tally.operations as f64;
    let false_positives = delta("shelved_strangers")?;
    let stalls = delta("shelved_stalls")?;
    say(&format!("{} {reads:>15.3} {false_positives:>10} {stalls:>7}", report.line(name)));
    report.print_first_error();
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
            other => Err(BenchError::server(
                target.kind.name(),
                format!("unexpected reply to INFO: {other:?}"),
            )),
        }
    }

    fn get(&self, name: &str) -> Result<u64, BenchError> {
        self.0.get(name).copied().ok_or_else(|| BenchError::Broken(format!("INFO has no `{name}`")))
    }
}
