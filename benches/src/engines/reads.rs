//! Measures reads of values that are not in memory.

use super::device::fio;
use super::usage::{drop_page_cache, files, io_bytes};
use super::{Engine, EnginesArguments, Name, ratio};
use crate::console::say;
use crate::error::BenchError;
use crate::report::median;
use crate::workload::{self, Random};
use crate::{clock, cpu};

/// Number of reads between checks of the clock.
const BATCH_SIZE: usize = 4096;

/// Per-round results: reads per second, CPU time per read and bytes per read.
#[derive(Debug, Default)]
struct Samples {
    rates: Vec<f64>,
    cpu_us: Vec<f64>,
    bytes: Vec<f64>,
}

pub(super) fn run(arguments: &EnginesArguments, names: &[Name]) -> Result<(), BenchError> {
    let value = workload::value(arguments.value_size);
    let mut engines = Vec::new();
    for &name in names {
        let mut engine = super::open(name, arguments)?;
        super::fill(&mut *engine, arguments.keys, &value)?;
        engines.push((name, engine, Samples::default()));
    }
    let mut device = Samples::default();
    for round in 0..arguments.rounds {
        let data_dir = engines[0].1.data_dir();
        // Skip files that are still being created, since they may be renamed before `fio` opens
        // them.
        let is_ready = |file: &std::path::PathBuf| {
            let is_large = file.metadata().is_ok_and(|file| 1 << 20 < file.len());
            is_large && file.extension().is_none_or(|extension| extension != "creating")
        };
        // `fio` accepts only a limited number of files.
        let files: Vec<_> = files(data_dir).into_iter().filter(is_ready).take(32).collect();
        let done = fio(&files, arguments.seconds)?;
        device.rates.push(done.reads / arguments.seconds);
        device.cpu_us.push(done.cpu_us as f64 / done.reads);
        device.bytes.push(4096.0);
        for (_, engine, samples) in &mut engines {
            measure(&mut **engine, arguments, round, samples)?;
        }
    }
    say("| | reads/s | ÷ fio | CPU µs/read | ÷ fio | bytes read/read |");
    say("| --- | ---: | ---: | ---: | ---: | ---: |");
    let row = |name: &str, samples: &Samples| {
        say(&format!(
            "| {name} | {:.0} | {:.2} | {:.1} | {:.2} | {:.0} |",
            median(samples.rates.iter().copied()),
            ratio(&samples.rates, &device.rates),
            median(samples.cpu_us.iter().copied()),
            ratio(&samples.cpu_us, &device.cpu_us),
            median(samples.bytes.iter().copied()),
        ));
    };
    row("fio", &device);
    engines.iter().for_each(|(name, _, samples)| row(&format!("{name:?}").to_lowercase(), samples));
    Ok(())
}

fn measure(
    engine: &mut dyn Engine,
    arguments: &EnginesArguments,
    round: u16,
    samples: &mut Samples,
) -> Result<(), BenchError> {
    drop_page_cache(engine.data_dir())?;
    let mut random = Random::new(round.into());
    let process = engine.process();
    let before = io_bytes(process)?;
    let before_us = cpu::used_us(&[process]);
    let start_ns = clock::now_ns();
    let end_ns = start_ns + (arguments.seconds * 1e9) as u64;
    let mut reads = 0;
    while clock::now_ns() < end_ns {
        let keys: Vec<u64> = (0..BATCH_SIZE).map(|_| random.below(arguments.keys)).collect();
        let found = engine.read(&keys)?;
        if found != keys.len() {
            return Err(BenchError::Broken(format!("{found} of {BATCH_SIZE} keys were found")));
        }
        reads += found;
    }
    let reads = reads as f64;
    let seconds = (clock::now_ns() - start_ns) as f64 / 1e9;
    samples.rates.push(reads / seconds);
    samples.cpu_us.push((cpu::used_us(&[process]) - before_us) as f64 / reads);
    samples.bytes.push((io_bytes(process)?.read - before.read) as f64 / reads);
    Ok(())
}

/// Distributes the keys over `threads` threads, for engines with blocking reads.
pub(super) fn by_threads(
    keys: &[u64],
    threads: usize,
    read: impl Fn(&[u64]) -> Result<usize, BenchError> + Sync,
) -> Result<usize, BenchError> {
    if keys.len() == 1 {
        return read(keys);
    }

    std::thread::scope(|scope| {
        let read = &read;
        let shares = keys.chunks(keys.len().div_ceil(threads).max(1));
        let readers: Vec<_> = shares.map(|keys| scope.spawn(move || read(keys))).collect();
        readers.into_iter().map(|reader| reader.join().expect("a reader does not panic")).sum()
    })
}
