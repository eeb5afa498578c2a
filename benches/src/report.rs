//! Benchmark results (counts, latencies and CPU time), as a table row and as HdrHistogram files.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2Serializer;
use hdrhistogram::serialization::interval_log::IntervalLogWriterBuilder;

use crate::console::say;
use crate::error::BenchError;
use crate::load::{Operation, Verb};
use crate::plot;
use crate::resp::Outcome;

/// Upper bound of the latency histograms, in microseconds. Larger values are clamped.
const LATENCY_US_MAX: u64 = 100_000_000;
/// Length of each interval in a `.hlog` file, in nanoseconds.
const INTERVAL_NS: u64 = 1_000_000_000;

/// Column headings for `Report::line`.
pub(crate) static HEADER: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{:<24} {:>10} {:>9} {:>8} {:>8} {:>8} {:>8} {:>8} {:>9} {:>8}",
        "", "ops/s", "CPU µs/op", "p50 ms", "p99", "p99.9", "p99.99", "max", "hits %", "errors"
    )
});

/// Request counts and latencies.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    pub operations: u64,
    pub gets: u64,
    pub hits: u64,
    /// Requests that got an error reply or no reply.
    pub errors: u64,
    /// The first error reply.
    pub refusal: Option<String>,
    /// Latencies in microseconds.
    pub latency: Histogram<u64>,
    /// Latencies for each second, in chronological order.
    intervals: Vec<(u64, Histogram<u64>)>,
}

/// The results of one measurement, with its duration and the servers' CPU time.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub tally: Tally,
    pub seconds: f64,
    pub cpu_us: u64,
    /// The share of the main threads, or 0 if it was not measured.
    pub main_cpu_us: u64,
    /// Whether latencies are measured from the requests' due times.
    pub open_loop: bool,
}

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are valid")
}

impl Tally {
    pub(crate) fn new() -> Tally {
        Tally {
            operations: 0,
            gets: 0,
            hits: 0,
            errors: 0,
            refusal: None,
            latency: histogram(),
            intervals: Vec::new(),
        }
    }

    /// Records a reply and its latency. `moment_ns` selects the one-second interval.
    pub(crate) fn landed(
        &mut self,
        operation: &Operation,
        outcome: Outcome,
        latency_ns: u64,
        moment_ns: u64,
    ) {
        if outcome == Outcome::Refused {
            self.errors += 1;
            return;
        }
        self.operations += 1;
        if operation.verb == Verb::Get {
            self.gets += 1;
            self.hits += u64::from(outcome != Outcome::Miss);
        }
        let latency_us = (latency_ns / 1000).max(1);
        self.latency.saturating_record(latency_us);
        let second = moment_ns / INTERVAL_NS;
        match self.intervals.last_mut() {
            Some((last, interval)) if *last == second => interval.saturating_record(latency_us),
            _ => {
                let mut interval = histogram();
                interval.saturating_record(latency_us);
                self.intervals.push((second, interval));
            }
        }
    }

    /// Records a request that was still unanswered at the end, after `waited_ns`.
    pub(crate) fn unanswered(&mut self, waited_ns: u64) {
        self.errors += 1;
        self.latency.saturating_record((waited_ns / 1000).max(1));
    }

    pub(crate) fn add(&mut self, other: &Tally) {
        self.operations += other.operations;
        self.gets += other.gets;
        self.hits += other.hits;
        self.errors += other.errors;
        self.refusal = self.refusal.take().or_else(|| other.refusal.clone());
        self.latency.add(&other.latency).expect("the bounds are the same");
        for (second, interval) in &other.intervals {
            match self.intervals.iter_mut().find(|(own, _)| own == second) {
                Some((_, own)) => own.add(interval).expect("the bounds are the same"),
                None => self.intervals.push((*second, interval.clone())),
            }
        }
        self.intervals.sort_by_key(|(second, _)| *second);
    }

    pub(crate) fn hit_ratio(&self) -> f64 {
        self.hits as f64 / self.gets.max(1) as f64
    }
}

impl Report {
    pub(crate) fn rate(&self) -> f64 {
        self.tally.operations as f64 / self.seconds
    }

    /// Returns the servers' CPU microseconds per operation, or 0 if no process IDs were given.
    pub(crate) fn cpu_us_per_operation(&self) -> f64 {
        self.cpu_us as f64 / self.tally.operations.max(1) as f64
    }

    pub(crate) fn main_cpu_us_per_operation(&self) -> f64 {
        self.main_cpu_us as f64 / self.tally.operations.max(1) as f64
    }

    /// Returns the latency at `quantile`, in milliseconds.
    pub(crate) fn latency_ms(&self, quantile: f64) -> f64 {
        self.tally.latency.value_at_quantile(quantile) as f64 / 1000.0
    }

    /// Formats the report as a row that matches `HEADER`.
    pub(crate) fn line(&self, name: &str) -> String {
        let hits = match self.tally.gets {
            0 => "-".to_owned(),
            _ => format!("{:.2}", 100.0 * self.tally.hit_ratio()),
        };
        format!(
            "{name:<24} {:>10.0} {:>9.2} {:>8.3} {:>8.3} {:>8.3} {:>8.3} {:>8.3} {hits:>9} {:>8}",
            self.rate(),
            self.cpu_us_per_operation(),
            self.latency_ms(0.5),
            self.latency_ms(0.99),
            self.latency_ms(0.999),
            self.latency_ms(0.9999),
            self.latency_ms(1.0),
            self.tally.errors,
        )
    }

    /// Prints the first error reply, if any.
    pub(crate) fn print_first_error(&self) {
        if let Some(refusal) = &self.tally.refusal {
            say(&format!("  first error: {refusal}"));
        }
    }
}

/// Merges several reports into one.
pub(crate) fn total(reports: &[Report]) -> Report {
    let mut tally = Tally::new();
    reports.iter().for_each(|report| tally.add(&report.tally));
    Report {
        tally,
        seconds: reports.iter().map(|report| report.seconds).sum(),
        cpu_us: reports.iter().map(|report| report.cpu_us).sum(),
        main_cpu_us: reports.iter().map(|report| report.main_cpu_us).sum(),
        open_loop: reports.iter().all(|report| report.open_loop),
    }
}

/// Returns the median, or the upper of the two middle values.
pub(crate) fn median(figures: impl Iterator<Item = f64>) -> f64 {
    let mut figures: Vec<f64> = figures.collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// Writes PATH.hgrm and PATH.hlog for each report (PATH-NAME.* if there are several), and one
/// PATH.svg for all.
pub(crate) fn write(path: &Path, reports: &[(&str, &Report)]) -> Result<(), BenchError> {
    if let Some(dir) = path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
        std::fs::create_dir_all(dir).map_err(BenchError::file(dir))?;
    }
    let with = |suffix: &str| {
        let mut name = path.as_os_str().to_owned();
        name.push(suffix);
        std::path::PathBuf::from(name)
    };
    for (name, report) in reports {
        let name = name.to_lowercase().replace([' ', '/'], "-");
        let name = if reports.len() == 1 { String::new() } else { format!("-{name}") };
        let file = with(&format!("{name}.hgrm"));
        create(&file)
            .and_then(|output| percentiles(&report.tally.latency, output))
            .map_err(BenchError::file(file))?;
        let file = with(&format!("{name}.hlog"));
        create(&file)
            .and_then(|output| intervals(&report.tally, output))
            .map_err(BenchError::file(file))?;
    }
    let file = with(".svg");
    let curves: Vec<_> =
        reports.iter().map(|(name, report)| (*name, &report.tally.latency)).collect();
    std::fs::write(&file, plot::percentiles(&curves)).map_err(BenchError::file(file))
}

fn create(path: &Path) -> io::Result<BufWriter<File>> {
    Ok(BufWriter::new(File::create(path)?))
}

/// Writes HdrHistogram's percentile text format, in milliseconds, as its plotter expects.
fn percentiles(latency: &Histogram<u64>, mut output: impl Write) -> io::Result<()> {
    writeln!(
        output,
        "{:>12} {:>14} {:>10} {:>14}\n",
        "Value", "Percentile", "TotalCount", "1/(1-Percentile)"
    )?;
    let mut count = 0;
    for step in latency.iter_quantiles(5) {
        count += step.count_since_last_iteration();
        let value = step.value_iterated_to() as f64 / 1000.0;
        let quantile = step.quantile_iterated_to();
        write!(output, "{value:>12.3} {quantile:>14.12} {count:>10}")?;
        if quantile < 1.0 {
            write!(output, " {:>14.2}", 1.0 / (1.0 - quantile))?;
        }
        writeln!(output)?;
    }
    let mean = latency.mean() / 1000.0;
    let deviation = latency.stdev() / 1000.0;
    writeln!(output, "#[Mean    = {mean:>12.3}, StdDeviation   = {deviation:>12.3}]")?;
    let max = latency.max() as f64 / 1000.0;
    let total = latency.len();
    writeln!(output, "#[Max     = {max:>12.3}, Total count    = {total:>12}]")?;
    let buckets = latency.buckets();
    let sub_buckets = latency.distinct_values();
    writeln!(output, "#[Buckets = {buckets:>12}, SubBuckets     = {sub_buckets:>12}]")?;
    output.flush()
}

/// Writes HdrHistogram's interval log: one compressed histogram per second, in microseconds.
fn intervals(tally: &Tally, mut output: impl Write) -> io::Result<()> {
    let mut serializer = V2Serializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("latencies in microseconds")
        .with_max_value_divisor(1000.0)
        .begin_log_with(&mut output, &mut serializer)?;
    let first = tally.intervals.first().map_or(0, |(second, _)| *second);
    for (second, interval) in &tally.intervals {
        let start = Duration::from_secs(second - first);
        log.write_histogram(interval, start, Duration::from_nanos(INTERVAL_NS), None)
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
    }
    output.flush()
}

#[cfg(test)]
mod tests;
