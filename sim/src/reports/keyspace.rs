//! The replica states in the report of a failure in a keyspace other than `default`.

use bytes::Bytes;
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_node::api::{KeyspaceInfo, Mode, slots};
use evenkeel_node::node::Node;

use super::text::word;
use crate::environment::fault::node_name;
use crate::simulation::World;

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
    let slot = key.map_or(0, slots::slot);
    for (position, host) in world.hosts.iter().enumerate() {
        let name = node_name(position);
        let node = host.node.borrow().upgrade();
        let Some((node, info)) = node.as_ref().and_then(|it| Some((it, info(it, *number)?))) else {
            lines.push(format!("{name}  is down or lacks the keyspace"));
            continue;
        };
        let index = slots::SlotLayout::equal(info.shards.len()).shard_of(slot);
        let shard = &info.shards[usize::from(index)];
        let epoch = node.map_epoch();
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
        Some(None) if keyspace.mode == Mode::PrimaryReplica => {
            return vec!["has a root that does not match its chunks".to_owned()];
        }
        Some(None) => return vec!["is only on disk".to_owned()],
        Some(Some(value)) if keyspace.mode != Mode::MultiMaster => {
            return vec![format!("= {}", word(&value))];
        }
        Some(Some(value)) => VersionSet::decode(Bytes::from(value), &VersionVector::default()),
    };
    let siblings = versions.iter().flat_map(VersionSet::siblings).map(|it| {
        let value = it.value.as_deref().map_or("nil".to_owned(), word);
        let actor = it.dot.actor >> 48;
        let counter = it.dot.counter;
        let ms = it.timestamp.ms();
        format!(
            "= {value}, dot {actor:04x}/{counter}, written at {ms}, expiry {}",
            it.expires_at_ms
        )
    });
    siblings.collect()
}
