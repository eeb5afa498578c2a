//! A summary of each node's load, for clients that can reach only one node.
//!
//! Nodes send each other their summaries as JSON. A reader ignores unknown fields and uses defaults
//! for missing ones, so a later release can add fields.

use std::rc::Rc;

use evenkeel_node::api::{KeyspaceInfo, KeyspaceStatus};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::info;
use crate::api::{self, Caller, Operation};
use crate::metrics::requests::Class;
use crate::security::{Access, Permission};
use crate::service::Service;
use crate::shared::Shared;

/// The load of one node. Counters start at zero when the node starts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct NodeStats {
    /// The node's name.
    pub(crate) name: String,
    /// The time since the node reported these figures. It exceeds a second or two only if the node
    /// is unreachable.
    age_ms: u64,
    /// The time from the node's start to its report. Use it to compute rates.
    uptime_ms: u64,
    /// Requests in all protocols, except those that only monitor the cluster.
    requests_total: u64,
    /// The number of those requests that failed.
    errors_total: u64,
    /// Lookups that found their key.
    hits_total: u64,
    /// Lookups that did not find their key.
    misses_total: u64,
    /// The median duration of the requests of the last five seconds, if there were any.
    latency_p50_us: Option<u64>,
    /// The 99th percentile of those durations.
    latency_p99_us: Option<u64>,
    /// The keys on the node, including those of shards that it follows.
    pub(crate) keys: u64,
    /// The memory that all keyspaces use.
    pub(crate) memory_used_bytes: u64,
    /// The sum of the keyspaces' memory budgets.
    pub(crate) memory_max_bytes: u64,
    /// The size of the log and of the cache's disk tier.
    disk_used_bytes: u64,
    /// The number of bytes that can still be written to the log, if a limit is known.
    disk_free_bytes: Option<u64>,
}

/// Makes the node send this gateway's summary to its peers, as long as the gateway exists.
pub(crate) fn report_to_peers<S: Service>(shared: &Rc<Shared<S>>) {
    let weak = Rc::downgrade(shared);
    let source = move || serde_json::to_string(&own_stats(&*weak.upgrade()?)).ok();
    shared.service.set_summary_source(Box::new(source));
}

impl Caller {
    /// Returns the load of this node and of every member that has reported, sorted by name.
    pub(crate) fn stats(&self) -> impl Future<Output = api::Result<Vec<NodeStats>>> + Send {
        self.call(Operation { name: "info", class: Class::Monitor }, async |call| {
            call.authorize(Access::Cluster(Permission::Monitor))?;
            Ok(of_all_nodes(call.shared()).await)
        })
    }
}

/// See `Caller::stats`.
pub(crate) async fn of_all_nodes<S: Service>(shared: &Shared<S>) -> Vec<NodeStats> {
    let Some(node) = shared.service.node() else { return vec![own_stats(shared)] };
    node.refresh_peer_summaries().await;
    let peers = node.peer_summaries().into_iter().filter_map(|peer| {
        let stats = serde_json::from_str(&peer.text).ok()?;
        Some(NodeStats { name: peer.name, age_ms: peer.age_us / 1000, ..stats })
    });
    let mut nodes: Vec<NodeStats> = peers.chain([own_stats(shared)]).collect();
    nodes.sort_by(|one, other| one.name.cmp(&other.name));
    nodes
}

fn own_stats<S: Service>(shared: &Shared<S>) -> NodeStats {
    let status = shared.service.status();
    let keyspaces = shared.service.keyspaces();
    let sum = |field: fn(&KeyspaceStatus) -> u64| info::sum(&keyspaces, field);
    let totals = shared.requests.totals();
    NodeStats {
        age_ms: 0,
        uptime_ms: status.uptime_us / 1000,
        requests_total: totals.requests,
        errors_total: totals.errors,
        hits_total: sum(|keyspace| keyspace.hits),
        misses_total: sum(|keyspace| keyspace.misses),
        latency_p50_us: totals.recent.quantile_us(500),
        latency_p99_us: totals.recent.quantile_us(990),
        keys: sum(|keyspace| keyspace.keys),
        memory_used_bytes: sum(|keyspace| keyspace.bytes_used),
        memory_max_bytes: KeyspaceInfo::total_budget(&keyspaces),
        disk_used_bytes: status.log_bytes + status.cache_disk.map_or(0, |tier| tier.disk_bytes),
        disk_free_bytes: info::log_free_bytes(&status),
        name: status.name,
    }
}
