//! Measures write and space amplification under repeated overwrites.

use std::time::Duration;

use super::usage::{disk_usage, io_bytes};
use super::{Engine, EnginesArguments, Name};
use crate::console::say;
use crate::error::BenchError;
use crate::workload::{self, Random, Zipf};
use crate::{clock, cpu};

/// Number of disk usage samples per `keys` puts.
const SAMPLE_COUNT: u64 = 20;
/// An engine counts as idle once it has written almost nothing for this long.
const IDLE_TIME: Duration = Duration::from_secs(2);

pub(super) fn run(arguments: &EnginesArguments, names: &[Name]) -> Result<(), BenchError> {
    say(
        "| engine | puts/s | CPU µs/put | write amp | peak space amp | idle space amp | write × peak |",
    );
    say("| --- | ---: | ---: | ---: | ---: | ---: | ---: |");
    for &name in names {
        let mut engine = super::open(name, arguments)?;
        let row = measure(&mut *engine, arguments)?;
        say(&format!("| {} {row}", format!("{name:?}").to_lowercase()));
    }
    Ok(())
}

fn measure(engine: &mut dyn Engine, arguments: &EnginesArguments) -> Result<String, BenchError> {
    let EnginesArguments { keys, group, times, value_size, .. } = *arguments;
    let value = workload::value(value_size);
    super::fill(engine, keys, &value)?;
    wait_until_idle(engine)?;
    let mut random = Random::new(1);
    let zipf = Zipf::new(keys);
    let process = engine.process();
    let before = io_bytes(process)?;
    let before_us = cpu::used_us(&[process]);
    let start_ns = clock::now_ns();
    let mut peak = disk_usage(engine.data_dir());
    let mut puts = 0;
    let sample_interval = (keys / SAMPLE_COUNT).max(1);
    while puts < times * keys {
        let drawn = (0..group).map(|_| evenkeel_core::scramble::mix(zipf.draw(&mut random)) % keys);
        engine.commit(&drawn.collect::<Vec<_>>(), &value)?;
        puts += group;
        if puts % sample_interval < group {
            peak = peak.max(disk_usage(engine.data_dir()));
        }
    }
    let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
    wait_until_idle(engine)?;
    let cpu_us = cpu::used_us(&[process]) - before_us;
    let entry = (value_size + workload::KEY_SIZE) as u64;
    let written = (io_bytes(process)?.written - before.written) as f64 / (puts * entry) as f64;
    let live_bytes = (keys * entry) as f64;
    let peak = peak as f64 / live_bytes;
    let last = disk_usage(engine.data_dir()) as f64 / live_bytes;
    Ok(format!(
        "| {:.0} | {:.1} | {written:.2} | {peak:.2} | {last:.2} | {:.2} |",
        puts as f64 / seconds,
        cpu_us as f64 / puts as f64,
        written * peak,
    ))
}

/// Waits until the engine stops writing, so that deferred compaction is included in the cost.
fn wait_until_idle(engine: &dyn Engine) -> Result<(), BenchError> {
    let mut before = io_bytes(engine.process())?.written;
    loop {
        clock::pause(IDLE_TIME);
        let now = io_bytes(engine.process())?.written;
        // Even an idle node writes a few blocks periodically.
        if now - before < 1 << 20 {
            return Ok(());
        }
        before = now;
    }
}
