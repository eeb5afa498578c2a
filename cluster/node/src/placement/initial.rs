//! The initial placement map and replica ids.
//!
//! **Invariant.** They depend only on the cluster configuration, so every member computes the same
//! values.

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::{NodeInfo, PlacementMap};

use crate::config::ClusterConfig;
use crate::context::PLACEMENT_GROUP;
use crate::diagnostics::observe;
use crate::error::NodeError;

/// Returns the replica id of an initial member, which is never zero.
pub(crate) fn initial_replica_id(cluster: u64, name: &str) -> ReplicaId {
    // 64-bit FNV-1a. It must never change, because members compute each other's ids with it.
    let bytes = cluster.to_le_bytes().into_iter().chain(name.bytes());
    let mixed = bytes.fold(0xcbf2_9ce4_8422_2325, |state: u64, byte| {
        (state ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    ReplicaId(mixed.max(1))
}

/// Builds the placement map with which every initial member starts.
pub(crate) fn initial_map(cluster: &ClusterConfig) -> Result<PlacementMap, NodeError> {
    initial_map_at(cluster, observe::initial_version())
}

/// Like `initial_map`, for a cluster that was bootstrapped at this cluster version.
pub(crate) fn initial_map_at(
    cluster: &ClusterConfig,
    version: u32,
) -> Result<PlacementMap, NodeError> {
    let nodes = cluster.members.iter().map(|member| NodeInfo {
        replica: initial_replica_id(cluster.id, &member.name),
        name: member.name.clone(),
        peer_address: member.peer.initial_address(),
        client_address: member.client.initial_address(),
    });
    let shard_count = u16::try_from(cluster.shard_count).map_err(|_| NodeError::Config {
        problem: format!("{} shards exceed the number of hash slots", cluster.shard_count),
    })?;
    PlacementMap::initial(nodes.collect(), shard_count)
        .and_then(|map| map.starting_at(version))
        .map(|map| if observe::is_shared_spread() { map } else { map.with_automatic_shared() })
        .map_err(|error| NodeError::Config { problem: error.to_string() })
}

/// Returns the voters that this node assumes for a built-in group until its replication log names others.
pub(crate) fn first_voters(
    bootstrap_map: &PlacementMap,
    is_initial_member: bool,
    replica: ReplicaId,
    number: u32,
) -> Configuration {
    let mut voters = match number {
        PLACEMENT_GROUP => bootstrap_map.voters(),
        shard => bootstrap_map.shards()[shard as usize - 1].voters.clone(),
    };
    if !is_initial_member {
        voters.voters.retain(|voter| *voter != replica); // A joining node must wait to be added.
    }
    voters
}
