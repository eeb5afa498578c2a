//! Measures single reads of values that are in memory.

use super::{Engine, EnginesArguments, Name, ratio};
use crate::clock;
use crate::console::say;
use crate::error::BenchError;
use crate::report::median;
use crate::workload::{self, Random};

pub(super) fn run(arguments: &EnginesArguments, names: &[Name]) -> Result<(), BenchError> {
    let value = workload::value(arguments.value_size);
    let mut engines = Vec::new();
    for &name in names {
        let mut engine = super::open(name, arguments)?;
        super::fill(&mut *engine, arguments.keys, &value)?;
        engines.push((name, engine, Vec::new()));
    }

    for round in 0..arguments.rounds {
        for (_, engine, times_us) in &mut engines {
            times_us.push(measure(&mut **engine, arguments, round)?);
        }
    }

    say("| | µs/read | ÷ the first |");
    say("| --- | ---: | ---: |");
    for (name, _, times_us) in &engines {
        let name = format!("{name:?}").to_lowercase();
        let time_us = median(times_us.iter().copied());
        say(&format!("| {name} | {time_us:.2} | {:.3} |", ratio(times_us, &engines[0].2)));
    }
    Ok(())
}

/// Returns the mean time of a read in microseconds.
fn measure(
    engine: &mut dyn Engine,
    arguments: &EnginesArguments,
    round: u16,
) -> Result<f64, BenchError> {
    let mut random = Random::new(round.into());
    let start_ns = clock::now_ns();
    let end_ns = start_ns + (arguments.seconds * 1e9) as u64;

    let mut count = 0_u64;
    while clock::now_ns() < end_ns {
        let key = random.below(arguments.keys);
        if engine.read(&[key])? != 1 {
            return Err(BenchError::Broken(format!("key {key} was not found")));
        }
        count += 1;
    }
    Ok((clock::now_ns() - start_ns) as f64 / 1e3 / count as f64)
}
