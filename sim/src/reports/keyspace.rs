//! The client operations and the replica states in the report of a failure in a keyspace other than
//! `default`.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_node::api::{KeyspaceInfo, Mode, slots};
use evenkeel_node::node::Node;
use evenkeel_runtime::simulated::{self, record::record};
use evenkeel_wire::reply::Reply;

use super::failure::marked;
use crate::environment::fault::{NodeIndex, node_name};
use crate::simulation::World;
use crate::workloads::requests::Command;

/// Maximum number of characters that are shown of a word, such as a causal context.
const WORD_LENGTH_MAX: usize = 20;
/// Number of operations in a ledger, apart from earlier ones that the claim names.
const LEDGER_LENGTH: usize = 40;

/// Who sends a command, and where to.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) client: u32,
    pub(crate) node: NodeIndex,
    pub(crate) keyspace: u8,
    /// The consistency level, if the client has chosen one.
    pub(crate) level: String,
}

/// The commands of the keyspace workloads, in the order in which they were sent.
#[derive(Debug, Default)]
pub(crate) struct Trace(Vec<Exchange>);

#[derive(Debug)]
struct Exchange {
    origin: Origin,
    sent_ns: u64,
    command: String,
    reply: Option<(u64, String)>,
}

impl Trace {
    /// Records a pipeline, also for the timeline. Pass the result to `end`.
    pub(crate) fn begin(&mut self, origin: &Origin, commands: &[Command]) -> Range<usize> {
        let first = self.0.len();
        for command in commands {
            let command = Vec::from_iter(command.iter().map(|it| word(it))).join(" ");
            let exchange = Exchange {
                origin: origin.clone(),
                sent_ns: simulated::now_ns(),
                command,
                reply: None,
            };
            record("ask", simulated::this_node(), || exchange.text());
            self.0.push(exchange);
        }
        first..self.0.len()
    }

    pub(crate) fn end(&mut self, sent: Range<usize>, replies: &[Reply]) {
        for (exchange, reply) in self.0[sent].iter_mut().zip(replies) {
            exchange.reply = Some((simulated::now_ns(), describe(reply)));
            record("answer", simulated::this_node(), || exchange.text());
        }
    }

    /// Returns the last operations on a key. Marks those that have just been answered, and those whose
    /// values the claim names.
    pub(crate) fn ledger(&self, keyspace: u8, key: &str, claim: &str) -> Vec<String> {
        let named = claim.split("write ").skip(1).filter_map(|it| it.split([' ', ',']).next());
        let named = Vec::from_iter(named.map(|value| format!(" {key} {value} ")));
        let is_related = |it: &&Exchange| {
            it.origin.keyspace == keyspace
                && it.command.split(' ').any(|it| it == key || it == "FLUSHDB")
        };
        let line = |(age, it): (usize, &Exchange)| {
            let ended_ns = it.reply.as_ref().map(|(at_ns, _)| *at_ns);
            let is_marked = ended_ns == Some(simulated::now_ns())
                || named.iter().any(|value| format!("{} ", it.command).contains(value));
            let end =
                ended_ns.map_or("no reply".to_owned(), |ns| format!("{:.6}s", ns as f64 / 1e9));
            let start_s = it.sent_ns as f64 / 1e9;
            let line =
                format!("{start_s:>10.6}..{end:<10}  client {}  {}", it.origin.client, it.text());
            (is_marked || age < LEDGER_LENGTH).then(|| marked(is_marked, &line))
        };
        let mut lines =
            Vec::from_iter(self.0.iter().rev().filter(is_related).enumerate().filter_map(line));
        lines.reverse();
        lines
    }
}

impl Exchange {
    fn text(&self) -> String {
        let Origin { node, keyspace, level, .. } = &self.origin;
        let at = if level.is_empty() { "" } else { " at " };
        let mut text =
            format!("keyspace {keyspace} via {}{at}{level}: {}", node_name(*node), self.command);
        text.extend(self.reply.iter().flat_map(|(_, reply)| [" -> ", reply]));
        text
    }
}

/// Returns a keyspace as the first running node that has it knows it.
pub(crate) fn find(world: &World, keyspace: u8) -> Option<KeyspaceInfo> {
    world.hosts.iter().find_map(|host| info(&*host.node.borrow().upgrade()?, keyspace))
}

/// Returns the settings of a keyspace, and each node's view of a key and its shard.
pub(crate) fn replicas(world: &World, keyspace: &KeyspaceInfo, key: Option<&[u8]>) -> Vec<String> {
    let KeyspaceInfo { number, name, mode, replicas, shards, .. } = keyspace;
    let mut lines = vec![format!(
        "keyspace {number} `{name}`: {mode}, {} shards, {replicas} replicas",
        shards.len()
    )];
    let index =
        usize::from(key.map_or(0, slots::slot)) * shards.len() / usize::from(slots::SLOT_COUNT);
    for (position, host) in world.hosts.iter().enumerate() {
        let (name, node) = (node_name(position), host.node.borrow().upgrade());
        let Some((node, info)) = node.as_ref().and_then(|it| Some((it, info(it, *number)?))) else {
            lines.push(format!("{name}  is down or lacks the keyspace"));
            continue;
        };
        let (shard, epoch) = (&info.shards[index], node.map_epoch());
        let mut line = format!(
            "{name}  {} keys; at epoch {epoch}, shard {index} is on {}",
            info.status.keys,
            shard.replicas.join(", ")
        );
        line.extend(shard.leader.as_ref().map(|leader| format!("; led by {leader}")));
        line.extend(
            (!mode.uses_consensus()).then(|| format!("; in sync: {}", shard.in_sync.join(", "))),
        );
        lines.push(line);
        if let Some(key) = key {
            lines.extend(
                stored(node, keyspace, key).iter().map(|it| format!("        {} {it}", word(key))),
            );
        }
    }
    lines
}

fn info(node: &Node, keyspace: u8) -> Option<KeyspaceInfo> {
    node.keyspaces().into_iter().find(|it| it.number == keyspace)
}

/// Describes a node's copy of a key, with one line for each sibling.
fn stored(node: &Node, keyspace: &KeyspaceInfo, key: &[u8]) -> Vec<String> {
    let versions = match node.stored_value(keyspace.number, key) {
        None => return vec!["is absent".to_owned()],
        Some(None) => return vec!["is only on disk".to_owned()],
        Some(Some(value)) if keyspace.mode != Mode::MultiMaster => {
            return vec![format!("= {}", word(&value))];
        }
        Some(Some(value)) => VersionSet::decode(Bytes::from(value), &VersionVector::default()),
    };
    let siblings = versions.iter().flat_map(VersionSet::siblings).map(|it| {
        let value = it.value.as_deref().map_or("nil".to_owned(), word);
        let (actor, counter, ms) = (it.dot.actor >> 48, it.dot.counter, it.timestamp.ms());
        format!(
            "= {value}, dot {actor:04x}:{counter}, written at {ms}, expiry {}",
            it.expires_at_ms
        )
    });
    siblings.collect()
}

/// Returns the start of a word, without the padding of a value.
fn word(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(WORD_LENGTH_MAX)])
        .trim_end_matches('.')
        .to_owned()
}

fn describe(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => word(bytes),
        Reply::Simple(text) => text.to_string(),
        Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "nil".to_owned(),
        Reply::Array(parts) => {
            format!("[{}]", Vec::from_iter(parts.iter().map(describe)).join(", "))
        }
        other => format!("{other:?}"),
    }
}
