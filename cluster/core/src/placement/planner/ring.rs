//! Consistent hashing with bounded loads (Karger et al. 1997; Mirrokni, Thorup & Zadimoghaddam 2018).
//!
//! Each shard is one point on a ring of 64-bit numbers, and each node has points in proportion to its
//! weight. A replica goes to the first node after its shard that is below its bound. All points are
//! hashes of names, because a node's id changes with its disk.

use alloc::vec::Vec;

use crate::placement::catalog::KeyspaceEntry;
use crate::placement::domains::Node;
use crate::placement::{NodeInfo, PlacementMap, score};

/// Virtual nodes for a weight of 1. Few suffice, because the bound evens out the loads.
const POINTS_PER_WEIGHT: u16 = 32;

pub(super) struct Ring {
    /// For each node, how far its next point is from each shard.
    distances: Vec<Vec<u64>>,
    /// The target number of replicas of all shards together.
    replica_count: u64,
}

impl Ring {
    pub(super) fn of(map: &PlacementMap, keyspace: &KeyspaceEntry) -> Ring {
        // Inverted, so that a node with the keyspace's name does not have the shards' points.
        let shards = (0..keyspace.shards.len() as u16).map(|shard| !score(&keyspace.name, shard));
        let distances = |node: &NodeInfo| {
            let count = POINTS_PER_WEIGHT * map.profile_of(node).weight as u16;
            let mut points = Vec::from_iter((0..count).map(|point| score(&node.name, point)));
            points.sort_unstable();
            let next = |shard: u64| points[points.partition_point(|it| *it < shard) % points.len()];
            shards.clone().map(|shard| next(shard).wrapping_sub(shard)).collect()
        };
        Ring {
            distances: map.nodes().iter().map(distances).collect(),
            replica_count: keyspace.shards.len() as u64 * u64::from(keyspace.replicas),
        }
    }

    pub(super) fn distance(&self, node: Node, shard: usize) -> u64 {
        self.distances[node][shard]
    }

    /// Returns the most replicas that a node should have: its share, rounded up.
    pub(super) fn bound(&self, weight: u64, total_weight: u64) -> u64 {
        (self.replica_count * weight).div_ceil(total_weight.max(1))
    }
}
