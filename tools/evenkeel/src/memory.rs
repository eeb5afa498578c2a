//! Compares the configured memory budgets with the memory of the machine and of the cgroup.
//!
//! The result is a warning, not an error, because a budget is only used as the data grows.

use std::path::Path;

use crate::config::Config;
use crate::memory_limit::{Limit, limit};
use crate::progress::mib;

/// Share of the available memory that the budgets may take. The rest is for what they do not
/// cover, such as peer buffers and allocator overhead.
const BUDGET_PERCENT_MAX: u64 = 90;

const OTHER_BUDGETS: &str =
    "a keyspace's budget (`evenkeel keyspace alter NAME --memory-max SIZE`)";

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

/// Returns a warning if the keyspaces' own budgets exceed the memory that a node has for all keyspaces.
pub(crate) fn pool_shortage(budgets: u64, pool_bytes: u64) -> Option<String> {
    (pool_bytes < budgets).then(|| format!(
        "the memory budgets total {}, but `node.memory_max` leaves the keyspaces only {}; raise it, \
             or lower {OTHER_BUDGETS}", mib(budgets), mib(pool_bytes)))
}

fn compare(config: &Config, others: u64, node_count: u64, limit: &Limit) -> Option<String> {
    if let Some((own, pool)) = config.node.memory_max.zip(config.memory_pool_bytes()) {
        if limit.bytes < own.0.saturating_mul(node_count) {
            return Some(format!(
                "`node.memory_max` is {own}, so {node_count} node(s) can take more than {} ({}), and \
                 the kernel may kill a node as its data grows",
                limit.owner,
                mib(limit.bytes)
            ));
        }
        let built_in = [config.keyspaces.default.memory_max.0, config.keyspaces.cache.memory_max.0];
        let budgets = built_in.into_iter().fold(others, u64::saturating_add);
        return pool_shortage(budgets.saturating_mul(config.node.members.into()), pool);
    }

    // Each member has the budgets.
    let node_count = node_count * u64::from(config.node.members);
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

#[cfg(test)]
mod tests;
