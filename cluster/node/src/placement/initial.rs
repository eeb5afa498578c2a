//! HEADER

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::{NodeInfo, PlacementMap};

use crate::config::ClusterConfig;
use crate::context::PLACEMENT_GROUP;
use crate::error::NodeError;

/// A founder's identity; never zero.
pub(crate) fn initial_replica_id(cluster: u64, name: &str) -> ReplicaId {
    // FNV-1a, 64 bits. It must never change: members work out each other's identities with it.
    let bytes = cluster.to_le_bytes().into_iter().chain(name.bytes());
    let mixed = bytes.fold(0xcbf2_9ce4_8422_2325, |state: u64, byte| {
        (state ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    ReplicaId(mixed.max(1))
}

/// The map that every founder begins with.
pub(crate) fn initial_map(cluster: &ClusterConfig) -> Result<PlacementMap, NodeError> {
    let nodes = cluster.members.iter().map(|member| NodeInfo {
        replica: initial_replica_id(cluster.id, &member.name),
        name: member.name.clone(),
        peer_address: member.peer.at_first(),
        client_address: member.client.at_first(),
    });
    let shard_count = u16::try_from(cluster.shard_count).map_err(|_| NodeError::Config {
        problem: format!("{} shards are more than there are hash slots", cluster.shard_count),
    })?;
    PlacementMap::initial(nodes.collect(), shard_count)
        .map_err(|error| NodeError::Config { problem: error.to_string() })
}

/// The voters of the placement group: every node of the map.
pub(crate) fn placement_voters(map: &PlacementMap) -> Configuration {
    Configuration { voters: map.nodes().iter().map(|node| node.replica).collect() }
}

/// Who votes in a group until its log says otherwise, as far as this node may know.
pub(crate) fn first_voters(
    bootstrap_map: &PlacementMap,
    is_initial_member: bool,
    replica: ReplicaId,
    number: u32,
) -> Configuration {
    let mut voters = match number {
        PLACEMENT_GROUP => placement_voters(bootstrap_map),
        shard => bootstrap_map.shards()[shard as usize - 1].voters.clone(),
    };
    if !is_initial_member {
        voters.voters.retain(|voter| *voter != replica); // It waits to be added.
    }
    voters
}
