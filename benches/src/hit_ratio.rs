//! `hit-ratio`: compares the eviction policies on real traces.
//!
//! The trace drives the same store code that a keyspace uses, in cache-aside fashion: a get, and a
//! put after a miss. Such a trace hides a policy that drops new keys, because their misses bring
//! them back, so `--sessions` adds keys that are written first and read later.
//!
//! **Invariant.** Every policy gets the same requests and the same budget in bytes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use evenkeel_engine::store::{Eviction, Store, StoreOptions, Tier};

use crate::console::say;
use crate::error::BenchError;
use crate::trace::{self, Asked, Format};

mod optimum;

/// Value size in bytes for traces without sizes. Large enough that per-entry overhead is
/// negligible.
const UNIT_BYTES: u64 = 1024;
/// Approximate per-entry overhead in bytes: key, header and index.
const OVERHEAD_BYTES: u64 = 24;

/// The number of entries that the cache of `--sessions` holds.
const SESSION_CAPACITY: u64 = 20_000;

/// Arguments of `hit-ratio`.
#[derive(Debug, Args)]
pub struct HitRatioArguments {
    /// Trace files with their formats: `arc:FILE`, `u32:FILE`, `lines:FILE` or `sized:FILE`.
    #[arg(required_unless_present = "sessions", value_name = "FORMAT:FILE", value_parser = named)]
    pub(crate) traces: Vec<(Format, PathBuf)>,
    /// Cache sizes, in percent of the trace's distinct keys (or of their bytes, if it has sizes).
    #[arg(long, value_delimiter = ',', default_values_t = [0.1, 1.0, 10.0, 25.0])]
    pub(crate) percent: Vec<f64>,
    /// Also measure keys that are written once and read later, in a cache that is full of older keys.
    #[arg(long)]
    pub(crate) sessions: bool,
}

/// All policies except `none`.
const POLICIES: [Eviction; 5] =
    [Eviction::Fifo, Eviction::Lru, Eviction::Lfu, Eviction::S3Fifo, Eviction::Auto];

pub(crate) fn named(text: &str) -> Result<(Format, PathBuf), String> {
    let (format, file) = text.split_once(':').ok_or("expected FORMAT:FILE")?;
    Ok((clap::ValueEnum::from_str(format, true)?, PathBuf::from(file)))
}

pub(crate) fn run(arguments: &HitRatioArguments) -> Result<(), BenchError> {
    let names: Vec<&str> = POLICIES.iter().map(|policy| policy.name()).collect();
    say(&format!("| trace | size | {} | auto − best | optimum |", names.join(" | ")));
    say(&format!("| --- | {}", "---: | ".repeat(POLICIES.len() + 3).trim_end()));
    let mut sums = [0.0; POLICIES.len() + 1];
    let mut rows = 0;
    for (format, file) in &arguments.traces {
        let requests = trace::requests(file, *format)?;
        let name = file.file_name().map_or_else(String::new, |name| name.display().to_string());
        let mut sizes: BTreeMap<u64, u64> = BTreeMap::new();
        for request in &requests {
            sizes.insert(request.key, entry_bytes(request));
        }
        let total: u64 = sizes.values().sum();
        say(&format!("| {name}: {} requests, {} keys |", requests.len(), sizes.len()));
        for percent in &arguments.percent {
            let budget = (total as f64 * percent / 100.0) as u64;
            let mut ratios = Vec::new();
            for policy in POLICIES {
                ratios.push(measured(&requests, policy, budget));
            }
            let optimum = match requests.first() {
                Some(Asked { size: None, .. }) => {
                    let keys: Vec<u64> = requests.iter().map(|request| request.key).collect();
                    Some(optimum::hits(&keys, (budget / entry_bytes(&requests[0])) as usize))
                }
                _ => None,
            };
            let optimum = optimum.map(|hits| 100.0 * hits as f64 / requests.len() as f64);
            say(&row(*percent, &ratios, optimum));
            rows += 1;
            for (sum, ratio) in sums.iter_mut().zip(ratios.iter().chain(&optimum)) {
                *sum += ratio;
            }
        }
    }
    let means: Vec<String> =
        sums.iter().map(|sum| format!("{:.2}", sum / f64::from(rows))).collect();
    if 0 < rows {
        say(&format!("| mean of {rows} rows | | {} |", means.join(" | ")));
    }
    if arguments.sessions {
        for old_read_count in [0, 3] {
            say(&format!("| sessions, after keys that were read {old_read_count} times |"));
            for percent in [25, 50] {
                let ratios = POLICIES.map(|policy| sessions(policy, old_read_count, percent));
                say(&row(percent as f64, &ratios, Some(100.0)));
            }
        }
    }
    Ok(())
}

/// Fills a cache, and then writes ten times its size in sessions. Each is read once, after later
/// sessions have taken `delay_percent` of the cache. Returns the hit ratio of those reads in percent.
fn sessions(eviction: Eviction, old_read_count: u32, delay_percent: u64) -> f64 {
    let mut store = new_store(eviction, SESSION_CAPACITY * (UNIT_BYTES + OVERHEAD_BYTES));
    let write = |store: &mut Store, key: u64| {
        store.put(0, &key.to_le_bytes(), &[0; UNIT_BYTES as usize], key, 0, None);
    };
    let first = 2 * SESSION_CAPACITY;
    for key in 0..first {
        write(&mut store, key);
        for _ in 0..old_read_count {
            store.touch(0, &key.to_le_bytes());
        }
    }
    let delay = SESSION_CAPACITY * delay_percent / 100;
    let read_count = 10 * SESSION_CAPACITY;
    for key in first..first + delay + read_count {
        write(&mut store, key);
        if first + delay <= key {
            store.get(0, &(key - delay).to_le_bytes());
        }
    }
    100.0 * store.stats().hits as f64 / read_count as f64
}

fn new_store(eviction: Eviction, budget: u64) -> Store {
    Store::new(StoreOptions {
        tier: Tier::MemoryOnly,
        memory_bytes_max: budget,
        eviction,
        slot_of: |_| 0,
    })
}

fn row(percent: f64, ratios: &[f64], optimum: Option<f64>) -> String {
    let (auto, fixed) = ratios.split_last().expect("there are policies");
    let best = fixed.iter().copied().fold(0.0, f64::max);
    let cells: Vec<String> = ratios.iter().map(|ratio| format!("{ratio:.2}")).collect();
    let optimum = optimum.map_or_else(|| "–".to_owned(), |ratio| format!("{ratio:.2}"));
    format!("| | {percent} % | {} | {:+.2} | {optimum} |", cells.join(" | "), auto - best)
}

/// Returns the bytes that a request's entry occupies in the store.
pub(crate) fn entry_bytes(request: &Asked) -> u64 {
    request.size.map_or(UNIT_BYTES, u64::from) + OVERHEAD_BYTES
}

/// Replays the requests and returns the hit ratio in percent.
pub(crate) fn measured(requests: &[Asked], eviction: Eviction, budget: u64) -> f64 {
    let mut store = new_store(eviction, budget);
    let value = vec![0; 16 << 20];
    for (number, request) in (1..).zip(requests) {
        let key = request.key.to_le_bytes();
        let size = (entry_bytes(request) - OVERHEAD_BYTES) as usize;
        if store.get(0, &key).is_none() && store.fits(key.len(), size) {
            store.put(0, &key, &value[..size], number, 0, None);
        }
    }
    100.0 * store.stats().hits as f64 / requests.len() as f64
}
