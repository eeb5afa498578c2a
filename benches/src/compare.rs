//! `compare`: runs the same load against several servers in turn and reports ratios.
//!
//! Performance on a shared machine varies over time, but the servers of one round see similar
//! conditions. Ratios are therefore computed per round and summarized by their median.

use std::path::PathBuf;

use clap::Args;

use crate::console::say;
use crate::error::BenchError;
use crate::load::{self, PaceArguments, Protocol};
use crate::report::{self, Report};
use crate::target::variant::{self, Variant};
use crate::target::{self, Kind, ServerArguments, Target};
use crate::workload::WorkloadArguments;

/// Arguments of `compare`.
#[derive(Debug, Args)]
pub struct CompareArguments {
    #[arg(required = true, num_args = 1..=4)]
    #[arg(help = variant::help("Servers to measure, in order. Ratios are relative to the first."))]
    pub(crate) targets: Vec<Variant>,
    /// Number of rounds.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Write the latencies of all rounds to FILE-TARGET.hgrm, FILE-TARGET.hlog and FILE.svg.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) workload: WorkloadArguments,
    #[command(flatten)]
    pub(crate) pace: PaceArguments,
    #[command(flatten)]
    pub(crate) server: ServerArguments,
}

/// Extracts one metric from a report.
type Metric = fn(&Report) -> f64;

/// One server and its report for each round.
struct Row {
    name: String,
    target: Target,
    reports: Vec<Report>,
}

pub(crate) fn run(arguments: &CompareArguments) -> Result<(), BenchError> {
    if arguments.targets.iter().any(|it| it.grpc || it.kind == Kind::Etcd) {
        load::check(Protocol::Grpc, &arguments.workload, &arguments.pace)?;
    }
    target::pin_self(&arguments.server)?;
    let mut rows = Vec::new();
    for (index, &variant) in (0..).zip(&arguments.targets) {
        let target = Target::start_variant(variant, index, &arguments.server)?;
        load::fill(&target.place, &arguments.workload)?;
        rows.push(Row { name: variant.to_string(), target, reports: Vec::new() });
    }
    say(&report::HEADER);
    for _ in 0..arguments.rounds {
        for row in &mut rows {
            let report = load::measure(&row.target.place, &arguments.workload, &arguments.pace)?;
            say(&report.line(&row.name));
            report.print_first_error();
            row.reports.push(report);
        }
    }
    say("\ntotal over all rounds");
    let totals: Vec<(String, Report)> =
        rows.iter().map(|row| (row.name.clone(), report::total(&row.reports))).collect();
    totals.iter().for_each(|(name, total)| say(&total.line(name)));
    say("\nCPU µs/op by thread");
    for (name, total) in &totals {
        let all = total.cpu_us_per_operation();
        let main = total.main_cpu_us_per_operation();
        say(&format!("  main {main:>7.2}, others {:>7.2}: {name}", (all - main).max(0.0)));
    }
    for row in &rows[1..] {
        compare(&rows[0], row);
    }
    if let Some(path) = &arguments.report {
        let named: Vec<_> = totals.iter().map(|(name, total)| (name.as_str(), total)).collect();
        report::write(path, &named)?;
    }
    Ok(())
}

/// Prints the minimum, median and maximum of the per-round ratios of `other` to `base`.
fn compare(base: &Row, other: &Row) {
    say(&format!(
        "\n{} / {}, min  median  max of {} rounds",
        other.name,
        base.name,
        base.reports.len()
    ));
    let metrics: [(&str, Metric); 5] = [
        ("ops/s", Report::rate),
        ("CPU µs/op", Report::cpu_us_per_operation),
        ("main thread", Report::main_cpu_us_per_operation),
        ("p50", |report| report.latency_ms(0.5)),
        ("p99", |report| report.latency_ms(0.99)),
    ];
    for (name, metric) in metrics {
        let reports = base.reports.iter().zip(&other.reports);
        let mut ratios: Vec<f64> =
            reports.map(|(base, other)| metric(other) / metric(base)).collect();
        ratios.sort_by(f64::total_cmp);
        let min = ratios[0];
        let max = ratios[ratios.len() - 1];
        let median = ratios[ratios.len() / 2];
        say(&format!("  {name:<12} {min:>7.2} {median:>7.2} {max:>7.2}"));
    }
}
