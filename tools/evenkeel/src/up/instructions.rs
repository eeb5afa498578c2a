//! The text that `evenkeel up` prints when the cluster is ready: how to connect to it.
//!
//! Scripts wait for the first line, which starts with `ready:`.

use std::net::{Ipv4Addr, SocketAddr};

use super::cluster_dir::ClusterDir;
use super::{NodePlan, keyspaces};
use crate::keyspace::Keyspace;

pub(super) fn text(plans: &[NodePlan], cluster_dir: &ClusterDir, keyspaces: &[Keyspace]) -> String {
    let http: Vec<_> = plans.iter().filter_map(|plan| plan.config.listen.http).collect();
    let thrift: Vec<_> = plans.iter().filter_map(|plan| plan.config.listen.thrift).collect();
    let mut rows = Vec::new();
    if let Some(&first) = http.first() {
        rows.push(("console", format!("http://{}/", reachable(first))));
        rows.push(("REST, gRPC", list(&http)));
    }
    if !thrift.is_empty() {
        rows.push(("Thrift", list(&thrift)));
    }
    let mut text = ready_line(plans, cluster_dir, keyspaces) + "\n";
    text.extend(rows.iter().map(|(name, value)| format!("  {name:<10}  {value}\n")));
    text
}

fn ready_line(plans: &[NodePlan], cluster_dir: &ClusterDir, keyspaces: &[Keyspace]) -> String {
    let first = plans[0].client.port();
    let ports = match plans.last().map(|plan| plan.client.port()) {
        Some(last) if last != first => format!(" (any port from {first} to {last})"),
        _ => String::new(),
    };
    let nodes = if plans.len() == 1 { "node" } else { "nodes" };
    format!(
        "ready: {} {nodes}; connect with `redis-cli -p {first}`{ports}; keyspaces {}; data in {}; \
         stop with Ctrl-C or `kill {}`",
        plans.len(),
        keyspaces::summary(keyspaces),
        cluster_dir.dir().display(),
        std::process::id()
    )
}

fn list(addresses: &[SocketAddr]) -> String {
    addresses.iter().map(|&address| reachable(address).to_string()).collect::<Vec<_>>().join(", ")
}

/// Returns an address at which a client on this machine reaches a listener.
fn reachable(listener: SocketAddr) -> SocketAddr {
    match listener.ip().is_unspecified() {
        true => SocketAddr::from((Ipv4Addr::LOCALHOST, listener.port())),
        false => listener,
    }
}
