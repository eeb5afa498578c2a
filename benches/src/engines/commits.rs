//! Measures commit latency.

use super::{Engine, EnginesArguments, Name, ratio};
use crate::console::say;
use crate::error::BenchError;
use crate::load::{Operation, Verb};
use crate::report::{self, Report, Tally};
use crate::resp::Outcome;
use crate::workload::{self, Random};
use crate::{clock, cpu};

pub(super) fn run(arguments: &EnginesArguments, names: &[Name]) -> Result<(), BenchError> {
    let value = workload::value(arguments.value_size);
    let mut engines = Vec::new();
    for &name in names {
        let mut engine = super::open(name, arguments)?;
        super::fill(&mut *engine, arguments.keys, &value)?;
        engines.push((name, engine, Vec::new()));
    }
    say(&report::HEADER);
    for round in 0..arguments.rounds {
        for (name, engine, reports) in &mut engines {
            let report = measure(&mut **engine, arguments, round, &value)?;
            say(&report.line(&named(*name)));
            reports.push(report);
        }
    }
    let medians = |reports: &[Report]| -> Vec<f64> {
        reports.iter().map(|report| report.latency_ms(0.5)).collect()
    };
    let (first, _, base) = &engines[0];
    let base = medians(base);
    for (name, _, reports) in &engines[1..] {
        let ratio = ratio(&medians(reports), &base);
        say(&format!(
            "p50, {} / {}, median of the rounds: {ratio:.2}",
            named(*name),
            named(*first)
        ));
    }
    if let Some(path) = &arguments.report {
        let totals: Vec<_> = engines
            .iter()
            .map(|(name, _, reports)| (named(*name), report::total(reports)))
            .collect();
        let totals: Vec<_> = totals.iter().map(|(name, total)| (name.as_str(), total)).collect();
        report::write(path, &totals)?;
    }
    Ok(())
}

fn named(name: Name) -> String {
    format!("{name:?}").to_lowercase()
}

fn measure(
    engine: &mut dyn Engine,
    arguments: &EnginesArguments,
    round: u16,
    value: &[u8],
) -> Result<Report, BenchError> {
    let mut random = Random::new(round.into());
    let mut tally = Tally::new();
    let start_ns = clock::now_ns();
    let end_ns = start_ns + (arguments.seconds * 1e9) as u64;
    let before_us = cpu::used_us(&[engine.process()]);
    let mut now_ns = start_ns;
    while now_ns < end_ns {
        let keys: Vec<u64> = (0..arguments.group).map(|_| random.below(arguments.keys)).collect();
        engine.commit(&keys, value)?;
        let done_ns = clock::now_ns();
        let operation = Operation { verb: Verb::Set, key: keys[0] };
        tally.landed(&operation, Outcome::Done, done_ns - now_ns, done_ns);
        now_ns = done_ns;
    }
    let cpu_us = cpu::used_us(&[engine.process()]) - before_us;
    let seconds = (now_ns - start_ns) as f64 / 1e9;
    Ok(Report { tally, seconds, cpu_us, main_cpu_us: 0, open_loop: false })
}
