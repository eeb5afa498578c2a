//! The table of the keyspaces with `when_full: evict`.

use std::time::Duration;

use super::ClusterStatus;
use crate::output::write_table;

/// Appends the totals of the reachable nodes since their starts. It omits empty databases.
pub(super) fn write(text: &mut String, status: &ClusterStatus) {
    let titles = ["cache on disk", "hit ratio", "evicted keys (all copies)", "age when evicted"];
    let mut table = vec![titles.map(str::to_owned)];
    for keyspace in status.keyspaces.iter().filter(|keyspace| keyspace.is_cache_on_disk()) {
        let nodes = status.nodes.iter().filter_map(|node| node.details.as_ref());
        let usages = nodes.flat_map(|node| &node.keyspaces);
        let usages = Vec::from_iter(usages.filter(|usage| usage.name == keyspace.name));
        if keyspace.is_database() && usages.iter().all(|usage| usage.keys == 0) {
            continue;
        }
        let hits: u64 = usages.iter().map(|usage| usage.hits).sum();
        let lookups = hits + usages.iter().map(|usage| usage.misses).sum::<u64>();
        let hit_ratio = match lookups {
            0 => "-".to_owned(),
            _ => format!("{:.1}%", 100.0 * hits as f64 / lookups as f64),
        };
        let evicted: u64 = usages.iter().map(|usage| usage.evicted_keys).sum();
        let age = match usages.iter().filter_map(|usage| usage.eviction_age_ms).min() {
            Some(ms) => humantime::format_duration(Duration::from_secs(ms / 1000)).to_string(),
            None => "-".to_owned(),
        };
        table.push([keyspace.name.clone(), hit_ratio, evicted.to_string(), age]);
    }
    if 1 < table.len() {
        write_table(text, &table);
        text.push('\n');
    }
}
