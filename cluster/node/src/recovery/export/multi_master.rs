//! Converts a node's copy of a multi-master keyspace to the entries of a backup.

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{Conflicts, KeyspaceEntry, Shard};
use evenkeel_engine::version::{VersionSet, VersionVector};
use evenkeel_wire::backup::{PartBuilder, Sibling};

use super::ShardReport;
use crate::multi_master::{RESERVED_PREFIX, incomplete_shard};

/// Returns a report with the replicas of all shards, and the shards that `own` does not hold.
pub(super) fn placement_of(
    map: &PlacementMap,
    entry: &KeyspaceEntry,
    own: ReplicaId,
) -> ShardReport {
    let holds = |shard: &Shard, node| match shard.is_moving() {
        true => shard.previous_replicas.contains(node),
        false => shard.replicas.contains(node),
    };
    let holders =
        map.nodes().iter().filter(|it| entry.shards.iter().any(|shard| holds(shard, it.replica)));
    let missing = (0..).zip(&entry.shards).filter(|(_, shard)| !holds(shard, own));
    ShardReport {
        voters: holders.map(|node| node.name.clone()).collect(),
        is_voter: Some(entry.shards.iter().any(|shard| holds(shard, own))),
        missing_shards: missing.map(|(number, _)| number).collect(),
        ..ShardReport::default()
    }
}

/// Appends the siblings of a stored key that a client can see.
pub(super) fn append(
    parts: &mut Vec<PartBuilder>,
    entry: &KeyspaceEntry,
    (key, value): (&Bytes, &[u8]),
    report: &mut ShardReport,
) {
    let value = Bytes::copy_from_slice(value);
    if key.starts_with(RESERVED_PREFIX) {
        return report.missing_shards.extend(incomplete_shard(key, value));
    }
    let Some(versions) = VersionSet::decode(value, &VersionVector::default()) else {
        return report.add_unreadable(key);
    };
    let mut stored = match entry.conflicts {
        Conflicts::Lww => Vec::from_iter(versions.latest()),
        _ => Vec::from_iter(versions.siblings()),
    };
    stored.sort_by_key(|sibling| (sibling.timestamp, sibling.dot));
    let siblings = stored.into_iter().map(|sibling| match &sibling.value {
        Some(value) => Sibling { value: value.to_vec(), expires_at_ms: sibling.expires_at_ms },
        None => Sibling::DELETED,
    });
    let now_ms = report.time_ms.max(Sibling::DELETED.expires_at_ms);
    if !Sibling::append_key(parts, key, &Sibling::visible(siblings.collect(), now_ms)) {
        report.add_unreadable(key);
    }
}
