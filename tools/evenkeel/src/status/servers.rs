//! The table of the nodes, which has one row for all members of a server.

use std::collections::BTreeMap;

use evenkeel_node::api::servers::split_name;

use super::{ClusterStatus, NodeDetails, NodeStatus, mib};
use crate::output::write_table;

const TITLES: [&str; 10] =
    ["node", "address", "members", "leads", "lag", "keys", "memory", "log", "disk", "liveness"];
/// This column is left out while no server has several members.
const MEMBERS_COLUMN: usize = 2;

/// Returns the members of each server, beginning with its first.
pub(super) fn group(nodes: &[NodeStatus]) -> Vec<Vec<&NodeStatus>> {
    let first_of = |index: usize| {
        let (server, number) = split_name(&nodes[index].name);
        nodes.iter().position(|node| number != 0 && node.name == server).unwrap_or(index)
    };

    let mut servers = BTreeMap::<usize, Vec<&NodeStatus>>::new();
    for (index, node) in nodes.iter().enumerate() {
        let first = first_of(index);
        let members = servers.entry(first).or_insert_with(|| vec![&nodes[first]]);
        members.extend((first != index).then_some(node));
    }
    servers.into_values().collect()
}

pub(super) fn write(text: &mut String, status: &ClusterStatus) {
    let servers = group(&status.nodes);
    let mut table = vec![TITLES.map(str::to_owned)];
    table.extend(servers.iter().map(|members| row(status, members)));
    if servers.len() == status.nodes.len() {
        table.iter_mut().for_each(|row| row[MEMBERS_COLUMN].clear());
    }

    write_table(text, &table);
    text.push('\n');
}

fn row(status: &ClusterStatus, members: &[&NodeStatus]) -> [String; TITLES.len()] {
    let NodeStatus { name, address, liveness, details, .. } = members[0];
    let answers = || members.iter().filter_map(|member| member.details.as_ref());
    let member_count = match answers().count() {
        count if count == members.len() => count.to_string(),
        count => format!("{count} of {}", members.len()),
    };
    let Some(first) = details else {
        // Gossip takes a moment to suspect a node that has failed.
        let liveness = liveness.as_deref().filter(|it| *it != "alive").unwrap_or("unknown");
        let row =
            [name, address, &member_count, "not reachable", "-", "-", "-", "-", "-", liveness];
        return row.map(str::to_owned);
    };

    let sum = |figure: fn(&NodeDetails) -> u64| answers().map(figure).sum::<u64>();
    let led_count = match &status.counts {
        Some(counts) => members.iter().map(|member| counts.leads(&member.name) as u64).sum(),
        None => sum(|details| details.shards_led),
    };
    // Each member has the budgets, but all share one pool.
    let pool_bytes = status.keyspaces.iter().find_map(|keyspace| keyspace.memory_pool_bytes);
    let memory_bytes_max = match pool_bytes {
        Some(_) => first.memory_bytes_max,
        None => sum(|details| details.memory_bytes_max),
    };
    [
        name.clone(),
        address.clone(),
        member_count,
        led_count.to_string(),
        answers().map(|details| details.lag_max).max().unwrap_or(0).to_string(),
        sum(|details| details.keys).to_string(),
        format!("{} of {}", mib(sum(|details| details.memory_bytes)), mib(memory_bytes_max)),
        mib(sum(|details| details.log_bytes)),
        first.disk_backend.clone(),
        liveness.as_deref().unwrap_or("-").to_owned(),
    ]
}
