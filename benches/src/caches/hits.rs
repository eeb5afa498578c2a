//! Compares the hit ratios of the caches on a trace.

use std::collections::BTreeSet;

use evenkeel_engine::store::Eviction;

use super::CachesArguments;
use super::memory::Cache;
use crate::console::say;
use crate::error::BenchError;
use crate::hit_ratio;
use crate::trace::{self, Asked};

pub(super) fn run(arguments: &CachesArguments) -> Result<(), BenchError> {
    let Some((format, file)) = &arguments.trace else {
        return Err(BenchError::Usage("`hits` needs a `--trace FORMAT:FILE`".to_owned()));
    };
    let requests = trace::requests(file, *format)?;
    let keys = requests.iter().map(|asked| asked.key).collect::<BTreeSet<_>>().len();
    say(&format!("{} requests, {keys} keys", requests.len()));
    say("| size | evenkeel, `s3-fifo` | `auto` | quick_cache | moka |");
    say("| ---: | ---: | ---: | ---: | ---: |");
    for percent in &arguments.percent {
        let capacity = (keys as f64 * percent / 100.0) as usize;
        let budget = capacity as u64 * hit_ratio::entry_bytes(&Asked { key: 0, size: None });
        let ours = |policy| hit_ratio::measured(&requests, policy, budget);
        let quick = quick_cache::unsync::Cache::<u64, u64>::new(capacity);
        let moka = moka::sync::Cache::new(capacity as u64);
        say(&format!(
            "| {percent} % | {:.2} | {:.2} | {:.2} | {:.2} |",
            ours(Eviction::S3Fifo),
            ours(Eviction::Auto),
            hits(&requests, quick, |_| ()),
            hits(&requests, moka, |cache| cache.run_pending_tasks()),
        ));
    }
    Ok(())
}

/// Returns the hit ratio in percent. `maintain` runs the cache's deferred maintenance.
fn hits<C: Cache>(requests: &[Asked], mut cache: C, maintain: impl Fn(&C)) -> f64 {
    let mut hits = 0;
    for asked in requests {
        // Scramble the keys: trace keys are regular, which some hash functions handle badly.
        let key = evenkeel_core::scramble::mix(asked.key);
        if cache.get(key).is_some() {
            hits += 1;
        } else {
            cache.put(key, 0);
        }
        maintain(&cache);
    }
    100.0 * f64::from(hits) / requests.len() as f64
}
