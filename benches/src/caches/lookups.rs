//! Measures lookup time and memory per entry.

use std::fs;

use super::CachesArguments;
use super::memory::{Cache, Ours};
use crate::console::say;
use crate::cpu;
use crate::error::BenchError;
use crate::report::median;
use crate::workload::Random;

/// Number of keys per batched lookup.
const BATCH_SIZE: usize = 32;

struct Row {
    name: &'static str,
    cache: Box<dyn Cache>,
    entry_bytes: f64,
    /// CPU nanoseconds per key in each round, for single and for batched lookups.
    single: Vec<f64>,
    batched: Vec<f64>,
}

pub(super) fn run(arguments: &CachesArguments) -> Result<(), BenchError> {
    let keys = arguments.keys;
    let capacity = usize::try_from(keys).expect("the key count fits in usize") * 5 / 4;
    let mut rows = vec![
        filled("evenkeel", keys, || Box::new(Ours::new()))?,
        filled("quick_cache, one thread", keys, || {
            Box::new(quick_cache::unsync::Cache::<u64, u64>::new(capacity))
        })?,
        filled("quick_cache", keys, || {
            Box::new(quick_cache::sync::Cache::<u64, u64>::new(capacity))
        })?,
        filled("moka", keys, || Box::new(moka::sync::Cache::new(capacity as u64)))?,
    ];
    for round in 0..arguments.rounds {
        for row in &mut rows {
            measure(row, arguments, round)?;
        }
    }
    say("| | CPU ns/key, single | batched | batched ÷ evenkeel | bytes/entry |");
    say("| --- | ---: | ---: | ---: | ---: |");
    for row in &rows {
        let ratios = row.batched.iter().zip(&rows[0].batched).map(|(other, ours)| other / ours);
        say(&format!(
            "| {} | {:.0} | {:.0} | {:.2} | {:.0} |",
            row.name,
            median(row.single.iter().copied()),
            median(row.batched.iter().copied()),
            median(ratios),
            row.entry_bytes,
        ));
    }
    Ok(())
}

fn filled(
    name: &'static str,
    keys: u64,
    make: impl Fn() -> Box<dyn Cache>,
) -> Result<Row, BenchError> {
    let before = resident_bytes()?;
    let mut cache = make();
    (0..keys).for_each(|key| cache.put(key, key));
    let missing = (0..keys).filter(|&key| cache.get(key) != Some(key)).count();
    if missing != 0 {
        return Err(BenchError::Broken(format!("{name} has lost {missing} of {keys} keys")));
    }
    let entry_bytes = (resident_bytes()? - before) / keys as f64;
    Ok(Row { name, cache, entry_bytes, single: Vec::new(), batched: Vec::new() })
}

fn measure(row: &mut Row, arguments: &CachesArguments, round: u16) -> Result<(), BenchError> {
    let CachesArguments { keys, requests, .. } = *arguments;
    let cache = &mut *row.cache;
    let mut random = Random::new(round.into());
    let mut sum = 0_u64;
    let start_ns = cpu::thread_ns()?;
    for _ in 0..requests {
        // Each key depends on the previous value, so that the CPU cannot overlap lookups.
        let key = (random.below(keys) ^ (sum & 1)).min(keys - 1);
        sum = std::hint::black_box(cache.get(key)).unwrap_or_default();
    }
    let single_ns = cpu::thread_ns()? - start_ns;
    let mut batch = [0; BATCH_SIZE];
    let start_ns = cpu::thread_ns()?;
    for _ in 0..requests / BATCH_SIZE as u64 {
        batch.fill_with(|| random.below(keys));
        std::hint::black_box(cache.get_all(&batch));
    }
    let batched_ns = cpu::thread_ns()? - start_ns;
    row.single.push(single_ns as f64 / requests as f64);
    row.batched.push(batched_ns as f64 / requests as f64);
    Ok(())
}

/// Returns this process's resident set size in bytes.
fn resident_bytes() -> Result<f64, BenchError> {
    let path = "/proc/self/status";
    let text = fs::read_to_string(path).map_err(BenchError::file(path))?;
    let kib = text.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
    let kib: Option<f64> = kib.and_then(|kib| kib.parse().ok());
    kib.map(|kib| kib * 1024.0).ok_or_else(|| BenchError::Broken(format!("`{path}` has no VmRSS")))
}
