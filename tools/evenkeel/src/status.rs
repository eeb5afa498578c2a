//! `evenkeel status`: collects and prints the state of the cluster.
//!
//! It gets the member list from one node (`CLUSTER NODES` and `EVENKEEL NODES`), each node's state
//! and conditions from that node (`INFO`), the keyspaces from the first node, and the shards of
//! `default` from their leaders (`EVENKEEL SHARDS`). Any client can run these commands.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;

use evenkeel_node::api::Mode;
use evenkeel_runtime::block_on;
use futures_util::future::join_all;
use serde::Serialize;

use crate::arguments::{StatusArguments, Target};
use crate::cluster::members::{Node, list_nodes};
use crate::cluster::rebalancer::{self, Rebalancer};
use crate::cluster::{self, Shard};
use crate::connection::Connection;
use crate::connection::replies::{Info, fetch_info, text};
use crate::failure::{Exit, Failure};
use crate::keyspace::{Keyspace, if_sharded};
use crate::output::{NAMED_COUNT_MAX, Output, abridged, write_out, write_table};
use crate::shard_counts::ShardCounts;
use crate::{listing, memory};

mod colocation;
mod conditions;
mod disk_caches;
mod servers;
mod warm_starts;

/// Schema of `--output json`. Fields may be added but never renamed or removed.
#[derive(Debug, Serialize)]
struct ClusterStatus {
    map_epoch: u64,
    cluster_version: u64,
    /// The version to which `evenkeel cluster upgrade` can raise the cluster now.
    upgrade_to: Option<u64>,
    /// The shards of `default`.
    shard_count: u64,
    shards_with_leader: u64,
    nodes: Vec<NodeStatus>,
    /// Adjacent shards with the same leader and replicas are merged into one entry. Empty unless
    /// every shard has a leader.
    ranges: Vec<RangeStatus>,
    /// Empty if the node runs a release that cannot list them.
    keyspaces: Vec<Keyspace>,
    colocations: Vec<colocation::Colocation>,
    /// `None` if the node's release has none, or its firewall denies the command.
    rebalancer: Option<Rebalancer>,
    /// Without them, the text counts only the shards of `default`.
    #[serde(skip)]
    counts: Option<ShardCounts>,
}

#[derive(Debug, Serialize)]
struct NodeStatus {
    id: String,
    name: String,
    address: String,
    reachable: bool,
    /// What gossip has told the first node.
    liveness: Option<String>,
    /// Why the node is unreachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// `None` if the node is unreachable.
    #[serde(flatten)]
    details: Option<NodeDetails>,
}

#[derive(Debug, Serialize)]
struct NodeDetails {
    release: String,
    cluster_version_supported: u64,
    uptime_s: u64,
    mode: String,
    shards_led: u64,
    lag_max: u64,
    keys: u64,
    memory_bytes: u64,
    memory_bytes_max: u64,
    #[serde(skip)]
    system_memory_bytes: u64,
    resident_bytes: u64,
    log_bytes: u64,
    log_segments: u64,
    disk_backend: String,
    conditions: Vec<Condition>,
    keyspaces: Vec<KeyspaceUsage>,
    /// `None` if the node has started without a save file.
    #[serde(skip_serializing_if = "Option::is_none")]
    warm_start: Option<warm_starts::WarmStart>,
}

/// What one node holds of a keyspace.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct KeyspaceUsage {
    name: String,
    keys: u64,
    memory_bytes: u64,
    hits: u64,
    misses: u64,
    evicted_keys: u64,
    /// In a cache on disk, how long before their eviction the latest evicted keys were written.
    eviction_age_ms: Option<u64>,
}

/// A state that needs an operator, as one node reports it.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Condition {
    kind: String,
    /// The other node that the condition concerns.
    peer: Option<String>,
    duration_s: u64,
    message: String,
}

#[derive(Debug, Serialize)]
struct RangeStatus {
    slot_first: i64,
    slot_last: i64,
    leader: String,
    replicas: Vec<String>,
}

pub(crate) fn run(arguments: &StatusArguments) -> Result<(), Failure> {
    let target = &arguments.target;
    let status = block_on(fetch_status(target))?;
    let text = match arguments.output {
        Output::Text if arguments.slots || !std::io::stdout().is_terminal() => format_text(&status),
        Output::Text => {
            format_overview(&status) + "Add --slots to see the leader of each hash slot.\n"
        }
        Output::Json => {
            let text =
                serde_json::to_string_pretty(&status).expect("the report serializes to JSON");
            format!("{text}\n")
        }
    };
    write_out(text.as_bytes())?;
    check_health(&status)
}

/// Fails if a node is unreachable or reports a condition, or a shard has no leader, so that scripts
/// can rely on the exit code.
fn check_health(status: &ClusterStatus) -> Result<(), Failure> {
    let ClusterStatus { nodes, shard_count, shards_with_leader, .. } = status;
    let mut problems = Vec::new();
    let servers = servers::group(nodes);
    let silent = servers.iter().filter_map(|members| members.iter().find(|it| !it.reachable));
    let unreachable = Vec::from_iter(silent.map(|node| &*node.name));
    if !unreachable.is_empty() {
        let count = unreachable.len();
        let names = abridged(&unreachable);
        problems.push(format!("{count} of {} nodes cannot be reached ({names})", servers.len()));
    }
    if shards_with_leader < shard_count {
        let count = shard_count - shards_with_leader;
        problems.push(format!("{count} of {shard_count} shards of `default` have no leader"));
    }
    let (databases, others): (Vec<_>, Vec<_>) =
        status.keyspaces.iter().partition(|keyspace| keyspace.is_database());
    let leaderless = databases.iter().filter(|database| database.shards_without_leader() != 0);
    if let names @ [_, ..] = &Vec::from_iter(leaderless.map(|database| &*database.name))[..] {
        problems.push(format!(
            "{} Redis databases have no leader ({})",
            names.len(),
            abridged(names)
        ));
    }
    for keyspace in others.into_iter().filter(|keyspace| keyspace.id.is_some()) {
        let Keyspace { name, shards, .. } = keyspace;
        let count = keyspace.shards_without_leader();
        if count != 0 {
            problems.push(format!("{count} of {shards} shards of `{name}` have no leader"));
        }
    }
    let reports = servers.iter().map(|it| (&it[0].name, conditions::conditions_of(it)));
    let reporters = Vec::from_iter(reports.filter(|(_, conditions)| !conditions.is_empty()));
    for (name, conditions) in reporters.iter().take(NAMED_COUNT_MAX) {
        let kinds: BTreeSet<&str> = conditions.iter().map(|(_, it)| &*it.kind).collect();
        problems.push(format!("{name} reports {}", Vec::from_iter(kinds).join(", ")));
    }
    if NAMED_COUNT_MAX < reporters.len() {
        problems.push(format!("{} nodes report conditions in all", reporters.len()));
    }
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::new(Exit::Unavailable, problems.join("; "))
        .hint("Check the log messages of the affected nodes."))
}

async fn fetch_status(target: &Target) -> Result<ClusterStatus, Failure> {
    let mut first = target.client.connect(target.timeout()).await?;
    let info = Info::of(first.call(&[b"INFO"]).await?)?;
    let members = members(&text(first.call(&[b"CLUSTER", b"NODES"]).await?)?);

    // All at once, because each node that is cut off takes a whole timeout.
    let mut nodes =
        join_all(members.into_iter().map(|(id, advertised)| fetch_node(&first, id, advertised)))
            .await;
    let listed = list_nodes(&mut first).await?;
    name_unreachable_nodes(&mut nodes, listed.clone());
    for node in &mut nodes {
        node.liveness =
            listed.iter().find(|it| it.name == node.name).and_then(|it| it.liveness.clone());
    }
    let shard_count = info.number("shards");
    let rebalancer = rebalancer::fetch(&mut first).await.ok();
    let keyspaces = listing::fetch(&mut first).await?;
    let counts = ShardCounts::fetch(&mut first, &keyspaces).await;
    let shards_with_leader = info.number("shards_with_leader");
    let ranges = match shards_with_leader == shard_count {
        true => cluster::shards(&mut first).await.ok().and_then(ranges).unwrap_or_default(),
        false => Vec::new(), // The request would block for seconds on leaderless shards.
    };
    let map_epoch = info.number("map_epoch");
    let cluster_version = info.number("cluster_version");
    Ok(ClusterStatus {
        map_epoch,
        cluster_version,
        upgrade_to: common_version(&nodes).filter(|version| cluster_version < *version),
        shard_count,
        shards_with_leader,
        nodes,
        ranges,
        keyspaces,
        colocations: colocation::read(&info),
        rebalancer,
        counts,
    })
}

/// Returns the newest cluster version that the nodes support, if all answered and agree.
fn common_version(nodes: &[NodeStatus]) -> Option<u64> {
    let mut versions = nodes.iter().map(|it| Some(it.details.as_ref()?.cluster_version_supported));
    let first = versions.next()?;
    first.filter(|_| versions.all(|version| version == first))
}

/// Asks a member for its state. The name of an unreachable member is left empty.
async fn fetch_node(first: &Connection, id: String, advertised: String) -> NodeStatus {
    let address = evenkeel_client::cluster::address(&advertised);
    let info = match address {
        Some(address) => fetch_info(first, address).await,
        None => Err(Failure::new(Exit::Unavailable, "its address is invalid")),
    };
    NodeStatus {
        id,
        name: info.as_ref().map(|info| info.word("node_name")).unwrap_or_default(),
        address: address.map_or(advertised, |address| address.to_string()),
        reachable: info.is_ok(),
        liveness: None,
        details: info.as_ref().ok().map(details),
        // The hint would be about the `--address` option.
        error: info.err().map(|failure| failure.hint("").to_string()),
    }
}

/// Takes the names of unreachable nodes from the member list. Members that have not advertised an
/// address yet share the unspecified one, so each name is used only once.
fn name_unreachable_nodes(nodes: &mut [NodeStatus], mut members: Vec<Node>) {
    members.retain(|member| nodes.iter().all(|node| node.name != member.name));
    for node in nodes.iter_mut().filter(|node| !node.reachable) {
        let has_address =
            |member: &Node| member.address().is_some_and(|it| it.to_string() == node.address);
        node.name = match members.iter().position(has_address) {
            Some(index) => members.remove(index).name,
            None => node.id.chars().take(8).collect(),
        };
    }
}

fn details(info: &Info) -> NodeDetails {
    NodeDetails {
        release: info.word("evenkeel_version"),
        cluster_version_supported: info.number("cluster_version_supported"),
        uptime_s: info.number("uptime_in_seconds"),
        mode: info.word("cluster_mode"),
        shards_led: info.number("shards_led"),
        lag_max: info.number("lag_max"),
        keys: info.keys(),
        memory_bytes: info.number("used_memory"),
        memory_bytes_max: info.number("maxmemory"),
        system_memory_bytes: info.number("total_system_memory"),
        resident_bytes: info.number("used_memory_rss"),
        log_bytes: info.number("log_bytes"),
        log_segments: info.number("log_segments"),
        disk_backend: info.word("disk_backend"),
        conditions: info.conditions(),
        keyspaces: info.keyspaces(),
        warm_start: warm_starts::WarmStart::of(info),
    }
}

impl Info {
    /// Returns the conditions, from lines such as `condition0:kind=peer_down,peer=a,duration_s=4`.
    fn conditions(&self) -> Vec<Condition> {
        let condition = |number: u64| {
            let pairs = self.pairs(&format!("condition{number}"))?;
            let field = |name| pairs.get(name).copied().unwrap_or_default();
            Some(Condition {
                kind: field("kind").to_owned(),
                peer: Some(field("peer").to_owned()).filter(|peer| !peer.is_empty()),
                duration_s: field("duration_s").parse().unwrap_or_default(),
                message: self.word(&format!("condition{number}_message")),
            })
        };
        (0..).map_while(condition).collect()
    }

    /// Returns the usage of each keyspace, from lines such as `keyspace2:name=a,keys=3`.
    fn keyspaces(&self) -> Vec<KeyspaceUsage> {
        let usage = |number: u8| {
            let pairs = self.pairs(&format!("keyspace{number}"))?;
            let figure = |name| pairs.get(name).and_then(|text| text.parse().ok());
            Some(KeyspaceUsage {
                name: (*pairs.get("name")?).to_owned(),
                keys: figure("keys")?,
                memory_bytes: figure("bytes_used")?,
                hits: figure("hits").unwrap_or(0),
                misses: figure("misses").unwrap_or(0),
                evicted_keys: figure("evicted_keys").unwrap_or(0),
                eviction_age_ms: figure("eviction_age_ms"),
            })
        };
        (0..=u8::MAX).filter_map(usage).collect()
    }
}

impl ClusterStatus {
    /// Counts the shards of a keyspace whose leader has answered. The first node still names a
    /// leader for a moment after it has failed.
    fn shards_with_reachable_leader(&self, keyspace: &Keyspace) -> u64 {
        let Some(counts) = &self.counts else { return keyspace.shards_with_leader.into() };
        let has_answered =
            |name: &&str| self.nodes.iter().any(|it| it.reachable && it.name == *name);
        counts.leaders(&keyspace.name).filter(has_answered).count() as u64
    }
}

impl NodeStatus {
    fn conditions(&self) -> &[Condition] {
        self.details.as_ref().map_or(&[], |details| &details.conditions)
    }
}

/// Parses `CLUSTER NODES` into pairs of node ID and client address, sorted by address.
fn members(text: &str) -> Vec<(String, String)> {
    let mut members: Vec<(String, String)> = text
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ');
            let id = words.next()?;
            let address = words.next()?;
            let address = address.split('@').next()?;
            Some((id.to_owned(), address.to_owned()))
        })
        .collect();
    members.sort_by(|left, right| left.1.cmp(&right.1));
    members
}

/// Merges adjacent shards into ranges. Returns `None` if any shard has no leader.
fn ranges(shards: Vec<Shard>) -> Option<Vec<RangeStatus>> {
    let mut ranges: Vec<RangeStatus> = Vec::new();
    for Shard { slot_first, slot_last, leader, voters: mut replicas, .. } in shards {
        let leader = leader?;
        replicas.retain(|voter| *voter != leader);
        match ranges.last_mut() {
            Some(last) if last.leader == leader && last.replicas == replicas => {
                last.slot_last = slot_last;
            }
            _ => ranges.push(RangeStatus { slot_first, slot_last, leader, replicas }),
        }
    }
    Some(ranges)
}

/// Returns the text without the table of hash slots.
fn format_overview(status: &ClusterStatus) -> String {
    let nodes = &status.nodes;
    let mut text = summary(status);
    servers::write(&mut text, status);
    write_memory_shortage(&mut text, nodes);
    write_upgrade(&mut text, status);

    conditions::write(&mut text, nodes);
    write_keyspaces(&mut text, status);
    disk_caches::write(&mut text, status);
    warm_starts::write(&mut text, nodes);
    text.extend(status.rebalancer.as_ref().map(Rebalancer::describe));
    colocation::write(&mut text, &status.colocations);
    text
}

fn format_text(status: &ClusterStatus) -> String {
    let ranges = &status.ranges;
    let mut text = format_overview(status);
    if ranges.is_empty() {
        return text + "Run `evenkeel cluster status` to see the leader of each shard.\n";
    }
    let mut table = vec![["slots", "leader", "replicas"].map(str::to_owned)];
    table.extend(ranges.iter().map(|range| {
        let RangeStatus { slot_first, slot_last, leader, replicas } = range;
        [format!("{slot_first}-{slot_last}"), leader.clone(), replicas.join(", ")]
    }));
    write_table(&mut text, &table);
    text
}

/// Returns the first line. Like `GET /v1/status`, it omits multi-master shards, which need no leader.
fn summary(status: &ClusterStatus) -> String {
    let ClusterStatus { map_epoch, shard_count, nodes, keyspaces, .. } = status;
    let (total, scope, led): (u64, _, u64) = if status.counts.is_some() {
        let keyspaces = keyspaces.iter().filter(|it| !it.is(Mode::MultiMaster));
        let led = keyspaces.clone().map(|it| status.shards_with_reachable_leader(it));
        (keyspaces.map(|it| u64::from(it.shards)).sum(), "", led.sum())
    } else {
        let led = nodes.iter().filter_map(|node| Some(node.details.as_ref()?.shards_led));
        (*shard_count, " in `default`", led.sum())
    };
    let node_count =
        |count| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
    let size = match servers::group(nodes).len() {
        count if count == nodes.len() => node_count(count),
        count => format!("{} with {} members", node_count(count), nodes.len()),
    };
    format!(
        "{size}, {total} shards{scope}, {} with a leader, map epoch {map_epoch}\n\n",
        led.min(total)
    )
}

/// The first key in a database of the Redis port adds its budget, without an operator's command.
fn write_memory_shortage(text: &mut String, nodes: &[NodeStatus]) {
    text.extend(nodes.iter().find_map(|NodeStatus { name, details, .. }| {
        let details = details.as_ref()?;
        let warning = memory::node_shortage(details.memory_bytes_max, details.system_memory_bytes)?;
        Some(format!("{name}: {warning}\n\n"))
    }));
}

/// Appends the state of an unfinished upgrade, if there is one.
fn write_upgrade(text: &mut String, status: &ClusterStatus) {
    let mut releases: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for node in &status.nodes {
        if let Some(details) = &node.details {
            releases.entry(&details.release).or_default().push(&node.name);
        }
    }
    if let Some(version) = status.upgrade_to {
        text.push_str(&format!(
            "The cluster version is {}, and every node supports {version}: run `evenkeel cluster \
             upgrade`.\n\n",
            status.cluster_version
        ));
    } else if 1 < releases.len() {
        let each =
            releases.iter().map(|(release, names)| format!("{release} on {}", abridged(names)));
        text.push_str(&format!("The releases differ: {}.\n\n", Vec::from_iter(each).join("; ")));
    }
}

/// Appends a table of the keyspaces, with the totals of the reachable nodes. It omits the empty
/// databases that have the purpose of their database 0.
fn write_keyspaces(text: &mut String, status: &ClusterStatus) {
    if status.keyspaces.is_empty() {
        return;
    }
    let titles = [
        "keyspace",
        "number",
        "replication",
        "shards with a leader",
        "keys (all copies)",
        "memory",
        "purpose",
    ];
    let mut table = vec![titles.map(str::to_owned)];
    let mut omitted_shard_count = 0;
    for keyspace in &status.keyspaces {
        let nodes = status.nodes.iter().filter_map(|node| node.details.as_ref());
        let usage = nodes.flat_map(|node| &node.keyspaces).filter(|it| it.name == keyspace.name);
        let is_unused = keyspace.is_database() && usage.clone().all(|it| it.keys == 0);
        if is_unused && !keyspace.differs_from_first_database(&status.keyspaces) {
            omitted_shard_count += u64::from(keyspace.shards);
            continue;
        }
        let with_leader = match keyspace.is(Mode::MultiMaster) {
            true => "-".to_owned(),
            false => {
                format!("{} of {}", status.shards_with_reachable_leader(keyspace), keyspace.shards)
            }
        };
        table.push([
            keyspace.name.clone(),
            keyspace.number.to_string(),
            keyspace.replication.clone(),
            if_sharded(keyspace, with_leader),
            usage.clone().map(|it| it.keys).sum::<u64>().to_string(),
            mib(usage.map(|it| it.memory_bytes).sum()),
            keyspace.purpose().to_owned(),
        ]);
    }

    write_table(text, &table);
    text.extend(status.keyspaces.iter().filter_map(Keyspace::explain_shards));
    if omitted_shard_count != 0 {
        text.push_str(&format!(
            "Empty Redis databases have another {omitted_shard_count} shards.\n"
        ));
    }
    text.push('\n');
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests;
