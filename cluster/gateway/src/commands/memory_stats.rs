//! `MEMORY STATS`: this node's figures under the names that Redis has, and those of the whole cluster.

use std::rc::Rc;

use evenkeel_node::api::servers::split_name;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;

use super::CommandContext;
use super::registry::Row;
use crate::metrics::run::buffer_bytes;
use crate::security::rules;
use crate::service::Service;
use crate::shared::Shared;
use crate::telemetry::info::{self, InfoData};
use crate::telemetry::stats::{self, NodeStats};

pub(super) fn rows<S: Service>() -> Vec<Row<S>> {
    let spec =
        Spec::new("memory|stats", 2, 0, "Returns the memory use of this node and of the cluster.");
    let run = |ctx: &mut CommandContext<'_, S>| ctx.defer(reply(Rc::clone(ctx.shared)));
    vec![Row::new(spec.in_group("server", "4.0.0"), rules::monitor, run)]
}

async fn reply<S: Service>(shared: Rc<Shared<S>>) -> Reply {
    let nodes = stats::of_all_nodes(&shared).await;
    let sum = |field: fn(&NodeStats) -> u64| {
        integer(nodes.iter().map(field).fold(0, u64::saturating_add))
    };

    // The members of a server report the same pool, but each has its own budgets.
    let has_pool = shared.service.keyspaces().iter().any(|keyspace| keyspace.pool_bytes.is_some());
    let limits = nodes.iter().filter(|node| !has_pool || split_name(&node.name).1 == 0);
    let max_bytes = limits.map(|node| node.memory_max_bytes).fold(0, u64::saturating_add);

    let mut fields = shared.with_info_data(own_fields);
    fields.extend([
        ("cluster.nodes", integer(nodes.len() as u64)),
        ("cluster.dataset.bytes", sum(|node| node.memory_used_bytes)),
        ("cluster.maxmemory", integer(max_bytes)),
        ("cluster.keys.count", sum(|node| node.keys)),
    ]);
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}

fn own_fields(data: &InfoData<'_>) -> Vec<(&'static str, Reply)> {
    let total = info::memory_used(data);
    let peak = info::memory_peak(data);
    let dataset = data.sum(|it| it.bytes_used);
    let key_count = data.sum(|it| it.keys);
    let resident = data.usage.resident_bytes;
    let ratio = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
    vec![
        ("peak.allocated", integer(peak)),
        ("total.allocated", integer(total)),
        ("clients.normal", integer(buffer_bytes(data.metrics))),
        ("lua.caches", integer(data.script_bytes as u64)),
        ("overhead.total", integer(total - dataset)),
        ("keys.count", integer(key_count)),
        ("keys.bytes-per-key", integer(dataset.checked_div(key_count).unwrap_or(0))),
        ("dataset.bytes", integer(dataset)),
        ("dataset.percentage", Reply::Double(100.0 * ratio(dataset, total))),
        ("peak.percentage", Reply::Double(100.0 * ratio(total, peak))),
        ("fragmentation", Reply::Double(ratio(resident, total))),
        ("fragmentation.bytes", Reply::Integer(resident as i64 - total as i64)),
    ]
}

fn integer(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}
