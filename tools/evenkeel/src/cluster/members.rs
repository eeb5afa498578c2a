//! Membership commands: `evenkeel cluster nodes`, `join`, `remove` and `replace`.
//!
//! Every step is committed by the cluster and is idempotent, so a command that was interrupted or
//! timed out can be run again.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use evenkeel_runtime::{block_on, sleep};
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use super::{POLL_INTERVAL, Report, drain, is_part_of, open, rebalancer, show};
use crate::arguments::ClusterTarget;
use crate::connection::Connection;
use crate::connection::replies::{Info, field, integer, list, string};
use crate::failure::{Exit, Failure};
use crate::listing;
use crate::output::{Output, print_notice, write_out, write_table};
use crate::shard_counts::ShardCounts;

/// One element of the list that `--output json` prints. Fields may be added but never renamed or
/// removed.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// `None` until the node has joined, as are its addresses.
    pub(crate) id: Option<String>,
    peer: Option<String>,
    pub(crate) client: Option<String>,
    connected: bool,
    votes: i64,
    zone: Option<String>,
    host: Option<String>,
    weight: Option<i64>,
    pub(crate) liveness: Option<String>,
    placement_voter: Option<bool>,
}

impl Node {
    /// Returns the node's client address.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        evenkeel_client::cluster::address(self.client.as_deref()?)
    }
}

pub(super) fn nodes(target: &ClusterTarget) -> Result<(), Failure> {
    block_on(async {
        let mut connection = open(target).await?;
        let nodes = list_nodes(&mut connection).await?;
        write_nodes(target, &mut connection, &nodes).await?;
        check_connected(&nodes)
    })
}

pub(super) fn check_connected(nodes: &[Node]) -> Result<(), Failure> {
    match nodes.iter().find(|node| node.id.is_some() && !node.connected) {
        None => Ok(()),
        Some(disconnected) => Err(not_connected(&disconnected.name)),
    }
}

fn not_connected(name: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("`{name}` is not connected"))
        .hint("Start it, or use `evenkeel cluster replace` or `evenkeel cluster remove`.")
}

/// Returns whether the node is a member. Fails if it is a member but is not connected.
fn has_joined(nodes: &[Node], name: &str) -> Result<bool, Failure> {
    match nodes.iter().find(|node| node.name == name && node.id.is_some()) {
        Some(node) if !node.connected => Err(not_connected(name)),
        found => Ok(found.is_some()),
    }
}

/// A running node becomes a member as soon as it is allowed to, and connects a moment later.
fn is_connecting(before: &[Node], nodes: &[Node], name: &str) -> bool {
    let is_new = |node: &Node| before.iter().all(|earlier| earlier.id != node.id);
    nodes.iter().any(|node| node.name == name && !node.connected && is_new(node))
}

pub(super) fn join(target: &ClusterTarget, name: &str) -> Result<(), Failure> {
    let nodes = block_on(async {
        let mut connection = open(target).await?;
        let before = list_nodes(&mut connection).await?;
        // For a member this changes nothing, but it brings the node's member list up to date.
        call(&mut connection, "JOIN", name).await?;
        let mut nodes = list_nodes(&mut connection).await?;
        if !is_connecting(&before, &nodes, name) && has_joined(&nodes, name)? {
            print_notice(&format!("`{name}` is already a member"));
        } else {
            nodes = wait_for_join(target, &mut connection, name).await?;
        }
        write_nodes(target, &mut connection, &nodes).await.map(|()| nodes)
    })?;
    if nodes.iter().any(|node| node.name == name && node.votes == 0) {
        let rebalancer = block_on(async { rebalancer::fetch(&mut open(target).await?).await });
        let remedy = match rebalancer {
            Ok(it) if it.is_active() => "the rebalancer or `evenkeel cluster balance` assigns some",
            _ => "run `evenkeel cluster balance` to assign some",
        };
        print_notice(&format!("the node has no votes (replicas) yet; {remedy}"));
    }
    Ok(())
}

pub(super) fn remove(target: &ClusterTarget, name: &str) -> Result<(), Failure> {
    block_on(async {
        let mut connection = connect_to_other_node(open(target).await?, name).await?;
        call(&mut connection, "REMOVE", name).await?;
        let nodes = list_nodes(&mut connection).await?;
        write_nodes(target, &mut connection, &nodes).await
    })?;
    print_notice(&format!(
        "`{name}` was removed; if it is still running, it will exit within seconds"
    ));
    Ok(())
}

pub(super) fn replace(target: &ClusterTarget, old: &str, new: &str) -> Result<(), Failure> {
    if old == new {
        let message = format!("`{old}` cannot replace itself");
        return Err(Failure::new(Exit::Usage, message).hint(
            "If the node lost its disk, start it with an empty data directory and it will rejoin.",
        ));
    }
    let report = block_on(async {
        let mut connection = open(target).await?;
        let nodes = list_nodes(&mut connection).await?;
        if !nodes.iter().any(|node| node.name == old) {
            let message = format!("unknown node `{old}`");
            return Err(Failure::new(Exit::Failed, message).hint("See `evenkeel cluster nodes`."));
        }
        if !has_joined(&nodes, new)? {
            call(&mut connection, "JOIN", new).await?;
            wait_for_join(target, &mut connection, new).await?;
        }
        print_notice(&format!("draining `{old}`"));
        let report = drain(target, old).await?;
        if report.settled && report.stuck.is_empty() {
            call(&mut connect_to_other_node(connection, old).await?, "REMOVE", old).await?;
            print_notice(&format!(
                "`{old}` was removed; if it is still running, it will exit within seconds"
            ));
        }
        Ok::<Report, Failure>(report)
    })?;
    show(target, &report)?;
    let result = report.check_settled();
    if report.stuck.is_empty() {
        return result.map_err(|failure| {
            failure.hint(format!(
                "The drain continues in the background. Run this command again afterwards to remove `{old}`."
            ))
        });
    }
    result
}

/// Returns a connection to a node other than `name`, if one is reachable. The node being removed is
/// not told when the placement map's group no longer needs it as a voter, so it would report
/// success too early.
async fn connect_to_other_node(
    mut connection: Connection,
    name: &str,
) -> Result<Connection, Failure> {
    let connected = Info::of(connection.call(&[b"INFO", b"evenkeel"]).await?)?.word("node_name");
    if !is_part_of(&connected, name) {
        return Ok(connection);
    }
    let nodes = list_nodes(&mut connection).await?;
    for node in nodes.iter().filter(|node| !is_part_of(&node.name, name) && node.connected) {
        // Behind a tunnel, the advertised address may belong to a different cluster.
        let is_same = |theirs: Vec<Node>| {
            let identity = |node: &Node| (node.id.clone(), node.peer.clone());
            theirs.iter().map(identity).eq(nodes.iter().map(identity))
        };
        if let Some(address) = node.address()
            && let Ok(mut other) = connection.open_other(address).await
            && list_nodes(&mut other).await.is_ok_and(is_same)
        {
            return Ok(other);
        }
    }
    Ok(connection)
}

/// Waits until a pending member connects.
#[expect(clippy::disallowed_methods, reason = "a CLI timeout uses real time")]
async fn wait_for_join(
    target: &ClusterTarget,
    connection: &mut Connection,
    name: &str,
) -> Result<Vec<Node>, Failure> {
    let deadline = Instant::now() + Duration::from_secs(target.timeout_s);
    print_notice(&format!(
        "waiting for `{name}`: start it with an empty data directory, `node.name: {name}`, and a \
         member's peer address in `cluster.join`"
    ));
    loop {
        let nodes = list_nodes(connection).await?;
        if nodes.iter().any(|node| node.name == name && node.id.is_some() && node.connected) {
            print_notice(&format!("`{name}` has joined"));
            return Ok(nodes);
        }
        if deadline <= Instant::now() {
            let message = format!("`{name}` did not join within {} s", target.timeout_s);
            return Err(Failure::new(Exit::Unavailable, message).hint(
                "It can still join; check with `evenkeel cluster nodes`. To cancel the join, run \
                 `evenkeel cluster remove`.",
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn call(connection: &mut Connection, verb: &str, name: &str) -> Result<Reply, Failure> {
    connection.call(&[b"EVENKEEL", verb.as_bytes(), name.as_bytes()]).await
}

pub(crate) async fn list_nodes(connection: &mut Connection) -> Result<Vec<Node>, Failure> {
    let reply = connection.call(&[b"EVENKEEL", b"NODES"]).await?;
    let nodes = list(&reply, node);
    if nodes.iter().all(|node| node.id.is_none()) {
        return Err(Failure::new(Exit::Failed, "cannot parse the reply to EVENKEEL NODES")
            .hint("Check that the server is a compatible Evenkeel release."));
    }
    Ok(nodes)
}

fn node(reply: &Reply) -> Node {
    let number = |name| field(reply, name).map_or(0, integer);
    let optional = |name| field(reply, name).map(string).filter(|string| !string.is_empty());
    Node {
        name: optional("name").unwrap_or_default(),
        id: optional("id"),
        peer: optional("peer"),
        client: optional("client"),
        connected: number("connected") == 1,
        votes: number("votes"),
        zone: optional("zone"),
        host: optional("host"),
        weight: field(reply, "weight").map(integer),
        liveness: optional("liveness"),
        placement_voter: field(reply, "placement_voter").map(|it| integer(it) == 1),
    }
}

async fn write_nodes(
    target: &ClusterTarget,
    connection: &mut Connection,
    nodes: &[Node],
) -> Result<(), Failure> {
    let text = match target.output {
        Output::Text => match listing::fetch(connection).await {
            Ok(keyspaces) => {
                format_text(nodes, ShardCounts::fetch(connection, &keyspaces).await.as_ref())
            }
            Err(_) => format_text(nodes, None),
        },
        Output::Json => {
            let text = serde_json::to_string_pretty(nodes).expect("the report serializes to JSON");
            format!("{text}\n")
        }
    };
    write_out(text.as_bytes())
}

/// Without `counts`, the table has only the durable replicas.
fn format_text(nodes: &[Node], counts: Option<&ShardCounts>) -> String {
    let mut table = vec![
        [
            "node",
            "state",
            "replicas",
            "clients",
            "peers",
            "id",
            "zone",
            "host",
            "weight",
            "liveness",
            "placement",
        ]
        .map(str::to_owned),
    ];
    for node in nodes {
        let state = match (&node.id, node.connected) {
            (None, _) => "expected",
            (Some(_), true) => "connected",
            (Some(_), false) => "away",
        };
        let optional = |text: &Option<String>| text.clone().unwrap_or_default();
        table.push([
            node.name.clone(),
            state.to_owned(),
            counts.map_or(node.votes.to_string(), |it| it.replicas(&node.name).to_string()),
            optional(&node.client),
            optional(&node.peer),
            optional(&node.id),
            node.zone.clone().or(node.weight.map(|_| "-".to_owned())).unwrap_or_default(),
            optional(&node.host),
            optional(&node.weight.map(|weight| weight.to_string())),
            optional(&node.liveness),
            node.placement_voter.map_or("", |it| if it { "voter" } else { "learner" }).to_owned(),
        ]);
    }
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_member_has_no_id() {
        let member = Reply::Map(vec![
            (Reply::text("name"), Reply::bulk("a")),
            (Reply::text("id"), Reply::bulk("000000000000000a")),
            (Reply::text("client"), Reply::bulk("127.0.0.1:7001")),
            (Reply::text("connected"), Reply::Integer(1)),
            (Reply::text("votes"), Reply::Integer(64)),
        ]);
        let expected = Reply::Array(vec![
            Reply::text("name"),
            Reply::bulk("b"),
            Reply::text("id"),
            Reply::Null,
        ]);
        let nodes = list(&Reply::Array(vec![member, expected]), node);
        assert_eq!(nodes[0].id.as_deref(), Some("000000000000000a"));
        assert_eq!((nodes[1].name.as_str(), &nodes[1].id), ("b", &None));
        let text = format_text(&nodes, None);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("a     connected  64"), "{text}");
        assert!(lines[2].starts_with("b     expected   0"), "{text}");
    }

    #[test]
    fn only_a_new_member_gets_time_to_connect() {
        let list = |id: Option<&str>| {
            [Node {
                name: "a".to_owned(),
                id: id.map(str::to_owned),
                ..node(&Reply::Array(Vec::new()))
            }]
        };
        let pending = list(None);
        let member = list(Some("7"));
        assert!(is_connecting(&[], &member, "a"));
        assert!(is_connecting(&pending, &member, "a"));
        assert!(!is_connecting(&member, &member, "a"));
    }
}
