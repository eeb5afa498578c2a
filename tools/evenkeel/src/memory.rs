//! Compares the configured memory budgets with the memory of the machine and of the cgroup.
//!
//! The result is a warning, not an error, because a budget is only used as the data grows.

use std::fs;
use std::path::Path;

use crate::config::Config;
use crate::progress::mib;

/// Share of the available memory that the budgets may take. The rest is for what they do not
/// cover, such as peer buffers and allocator overhead.
const BUDGET_PERCENT_MAX: u64 = 90;

const OTHER_BUDGETS: &str =
    "a keyspace's budget (`evenkeel keyspace alter NAME --memory-max SIZE`)";

/// The most memory that this process can use.
#[derive(Debug, PartialEq, Eq)]
struct Limit {
    bytes: u64,
    owner: &'static str,
}

/// Returns the most memory that this process can use, in bytes, or 0 if that is unknown.
pub(crate) fn limit_bytes() -> u64 {
    limit(Path::new("/")).map_or(0, |limit| limit.bytes)
}

/// Returns a warning if the budgets of `node_count` nodes do not fit in the available memory.
/// `others` is the total budget of the keyspaces that are not built in, in bytes.
pub(crate) fn shortage(config: &Config, others: u64, node_count: u64) -> Option<String> {
    compare(config, others, node_count, &limit(Path::new("/"))?)
}

/// Like `shortage`, for the keyspace budgets and the limit that a node reports.
pub(crate) fn node_shortage(budgets: u64, limit_bytes: u64) -> Option<String> {
    let limit = Limit { bytes: limit_bytes, owner: "the node's memory" };
    let excess = excess(budgets, &limit).filter(|_| limit_bytes != 0)?;
    Some(format!("warning: the memory budgets of all keyspaces {excess}; lower {OTHER_BUDGETS}"))
}

fn compare(config: &Config, others: u64, node_count: u64, limit: &Limit) -> Option<String> {
    let budgets = [
        ("`keyspaces.default.memory_max`", config.keyspaces.default.memory_max),
        ("`keyspaces.cache.memory_max`", config.keyspaces.cache.memory_max),
        ("`limits.client_memory_max`", config.limits.client_memory_max),
    ];
    let total = budgets.iter().map(|(_, size)| size.0).fold(others, u64::saturating_add);
    let excess = excess(total.saturating_mul(node_count), limit)?;
    let nodes = if node_count == 1 { String::new() } else { format!(" of {node_count} nodes") };
    let mut remedies = budgets.map(|(key, _)| key).to_vec();
    remedies.extend((others != 0).then_some(OTHER_BUDGETS));
    Some(format!("the memory budgets{nodes} {excess}; lower {}", remedies.join(" or ")))
}

fn excess(total: u64, limit: &Limit) -> Option<String> {
    (limit.bytes / 100 * BUDGET_PERCENT_MAX < total).then(|| {
        format!(
            "total {}, more than {BUDGET_PERCENT_MAX}% of {} ({}), so the kernel may kill a node as \
             its data grows",
            mib(total),
            limit.owner,
            mib(limit.bytes),
        )
    })
}

/// Returns the lowest limit, reading `proc` and `sys` under `root`.
fn limit(root: &Path) -> Option<Limit> {
    let machine = machine_bytes(root).map(|bytes| Limit { bytes, owner: "the machine's memory" });
    let cgroup =
        cgroup_bytes(root).map(|bytes| Limit { bytes, owner: "the cgroup's memory limit" });
    machine.into_iter().chain(cgroup).min_by_key(|limit| limit.bytes)
}

fn machine_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest limit of this process's cgroup and its ancestors, in cgroup v1 or v2. In a
/// container, only the root of the hierarchy may be visible.
fn cgroup_bytes(root: &Path) -> Option<u64> {
    let text = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let read = |group: &Path| {
            // A cgroup without a limit has `max`, which does not parse.
            fs::read_to_string(root.join(mount).join(group).join(file)).ok()?.trim().parse().ok()
        };
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(read).min()
    };
    text.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests;
