//! `evenkeel repair`: runs anti-entropy for each shard of the multi-master keyspaces.
//!
//! Every replica of a shard compares its keys with the other replicas in turn, so all replicas end
//! with every version that one of them had at the start.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use evenkeel_node::api::Mode;
use evenkeel_runtime::block_on;
use evenkeel_wire::reply::Reply;
use serde::Serialize;

use crate::arguments::{Output, TIMEOUT_S_MAX, duration};
use crate::cluster::members::{Node, list_nodes};
use crate::cluster::{field, integer};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::input::{self, SECONDS};
use crate::keyspace::listing::{self, Keyspace, Placement};
use crate::print_notice;
use crate::snapshot::show;
use crate::status::write_table;

/// How long a node may take to answer a request that involves no repair.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct RepairArguments {
    /// Name or number of the keyspace. Defaults to all multi-master keyspaces.
    #[arg(long, value_name = "NAME")]
    keyspace: Option<String>,
    /// Client address of any node.
    #[arg(long, default_value = "127.0.0.1:7001", value_name = "HOST:PORT", value_parser = input::address)]
    address: SocketAddr,
    /// How long to wait for one replica to repair one shard, in seconds.
    #[arg(long, default_value_t = 600, value_parser = duration(SECONDS, TIMEOUT_S_MAX), value_name = "SECONDS")]
    timeout_s: u64,
    /// Output format.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Output::Text)]
    output: Output,
}

/// One element of the list that `--output json` prints. Fields may be added but never renamed or
/// removed.
#[derive(Debug, Default, Serialize)]
struct ShardReport {
    keyspace: String,
    shard: usize,
    /// Number of keys that were copied from one replica to another.
    keys_repaired: i64,
    /// Size of the messages between the replicas.
    bytes: i64,
    /// One message for each replica that could not complete its repair.
    errors: Vec<String>,
}

/// The connection to each member by name, or the reason why there is none.
struct Members(BTreeMap<String, Result<Connection, String>>);

pub(crate) fn run(arguments: &RepairArguments) -> Result<(), Failure> {
    let reports = block_on(repair(arguments))?;
    show(arguments.output, &reports, &format_text(&reports))?;
    let failed: Vec<&String> = reports.iter().filter_map(|it| it.errors.first()).collect();
    let Some(first) = failed.first() else { return Ok(()) };
    let message = format!("{} of {} shards were not fully repaired", failed.len(), reports.len());
    Err(Failure::new(Exit::Unavailable, format!("{message}; first error: {first}"))
        .hint("Check `evenkeel status`, then run the repair again."))
}

async fn repair(arguments: &RepairArguments) -> Result<Vec<ShardReport>, Failure> {
    let timeout = Duration::from_secs(arguments.timeout_s);
    let mut connection = Connection::open(arguments.address, PROBE_TIMEOUT, 0).await?;
    let keyspaces = select(listing::fetch(&mut connection).await?, arguments.keyspace.as_deref())?;
    let mut members = Members::connect(list_nodes(&mut connection).await?, timeout).await;
    let mut reports = Vec::new();
    for Keyspace { name, .. } in &keyspaces {
        let shards = listing::placement(&mut connection, name).await?;
        for (shard, placement) in shards.iter().enumerate() {
            let report = members.repair_shard(name, shard, placement).await;
            let result = report.errors.first().map_or(String::new(), |it| format!("; {it}"));
            print_notice(&format!(
                "`{name}`, shard {shard} ({} of {}): {} keys repaired{result}",
                shard + 1,
                shards.len(),
                report.keys_repaired,
            ));
            reports.push(report);
        }
    }
    Ok(reports)
}

/// Returns the keyspace `wanted`, or all multi-master keyspaces.
fn select(mut keyspaces: Vec<Keyspace>, wanted: Option<&str>) -> Result<Vec<Keyspace>, Failure> {
    let Some(wanted) = wanted else {
        keyspaces.retain(|keyspace| keyspace.is(Mode::MultiMaster));
        return Ok(keyspaces);
    };
    let keyspace = listing::find(&keyspaces, wanted)?;
    if !keyspace.is(Mode::MultiMaster) {
        let Keyspace { name, replication, .. } = keyspace;
        let message = format!("the keyspace `{name}` is {replication}, not multi-master");
        return Err(Failure::new(Exit::Usage, message)
            .hint("To find and repair corrupt data on disk, run `evenkeel scrub`."));
    }
    Ok(vec![keyspace.clone()])
}

impl Members {
    async fn connect(nodes: Vec<Node>, timeout: Duration) -> Members {
        let mut members = BTreeMap::new();
        for node in nodes {
            let Some(address) = node.address() else { continue };
            let opened = async {
                // A paused node accepts connections, and would delay each shard by `timeout`.
                Connection::open(address, PROBE_TIMEOUT, 0).await?.call(&[b"PING"]).await?;
                Connection::open(address, timeout, 0).await
            };
            members.insert(node.name, opened.await.map_err(describe));
        }
        Members(members)
    }

    /// Runs the repair on each node that has a copy of the shard or is receiving one.
    async fn repair_shard(&mut self, name: &str, shard: usize, nodes: &Placement) -> ShardReport {
        let mut report = ShardReport { keyspace: name.to_owned(), shard, ..ShardReport::default() };
        let number = shard.to_string();
        let command = ["EVENKEEL", "REPAIR", name, &number].map(str::as_bytes);
        for node in nodes.replicas.iter().chain(&nodes.in_sync).collect::<BTreeSet<_>>() {
            match self.call(node, &command).await {
                Ok(reply) => {
                    let number = |name| field(&reply, name).map_or(0, integer);
                    report.keys_repaired += number("keys_sent") + number("keys_received");
                    report.bytes += number("bytes");
                }
                Err(reason) => report.errors.push(format!("{node}: {reason}")),
            }
        }
        report
    }

    async fn call(&mut self, node: &str, command: &[&[u8]]) -> Result<Reply, String> {
        let member = self.0.get_mut(node).ok_or("its client address is unknown")?;
        let result = member.as_mut().map_err(|reason| reason.clone())?.call(command).await;
        result.map_err(|failure| {
            let has_answered = failure.kind.is_some();
            let reason = describe(failure);
            if !has_answered {
                *member = Err(reason.clone());
            }
            reason
        })
    }
}

/// Describes a failure without its hint, which would be about the `--address` option.
fn describe(failure: Failure) -> String {
    failure.hint("").to_string().trim_end_matches('.').to_owned()
}

fn format_text(reports: &[ShardReport]) -> String {
    if reports.is_empty() {
        return "the cluster has no multi-master keyspace\n".to_owned();
    }
    let titles = ["keyspace", "shards repaired", "keys repaired", "bytes exchanged"];
    let mut table = vec![titles.map(str::to_owned)];
    table.extend(reports.chunk_by(|left, right| left.keyspace == right.keyspace).map(|shards| {
        let complete = shards.iter().filter(|shard| shard.errors.is_empty()).count();
        [
            shards[0].keyspace.clone(),
            format!("{complete} of {}", shards.len()),
            shards.iter().map(|shard| shard.keys_repaired).sum::<i64>().to_string(),
            shards.iter().map(|shard| shard.bytes).sum::<i64>().to_string(),
        ]
    }));
    let mut text = String::new();
    write_table(&mut text, &table);
    text
}
