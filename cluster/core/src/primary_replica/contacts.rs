//! Decides with which members a node exchanges heartbeats, and whose leases count.
//!
//! **Invariant.** Two nodes with the same map agree on whether they are contacts.

use alloc::vec::Vec;

use crate::consensus::{Configuration, ReplicaId};
use crate::placement::PlacementMap;
use crate::planted::PlantedBug;

/// One node's view of a map. All lists are sorted.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    members: Vec<ReplicaId>,
    /// The members that are in contact with all.
    hubs: Vec<ReplicaId>,
    /// The other members with which this node exchanges heartbeats.
    peers: Vec<ReplicaId>,
    /// Empty if this node is not a member.
    grantors: Vec<Configuration>,
    /// Only a planted bug sets this.
    former_voters: Option<Configuration>,
}

impl Contacts {
    pub(super) fn set_map(&mut self, me: ReplicaId, map: &PlacementMap) {
        self.members = map.nodes().iter().map(|node| node.replica).collect();
        self.hubs = self.members.iter().copied().filter(|it| map.contacts_all(*it)).collect();
        let is_hub = map.contacts_all(me);
        let partners = if is_hub { Vec::new() } else { partners(me, map) };
        let is_peer =
            |it: &ReplicaId| *it != me && (is_hub || self.is_hub(*it) || partners.contains(it));
        self.peers = self.members.iter().copied().filter(is_peer).collect();
        self.grantors = if self.is_member(me) { map.grantors() } else { Vec::new() };
        if let Some(previous) = self.grantors.get(1)
            && PlantedBug::FormerVotersGrantLeases.is_planted()
        {
            self.former_voters = Some(previous.clone());
        }
    }

    pub(super) fn is_member(&self, node: ReplicaId) -> bool {
        self.members.binary_search(&node).is_ok()
    }

    pub(super) fn is_hub(&self, node: ReplicaId) -> bool {
        self.hubs.binary_search(&node).is_ok()
    }

    pub(super) fn is_peer(&self, node: ReplicaId) -> bool {
        self.peers.binary_search(&node).is_ok()
    }

    pub(super) fn hubs(&self) -> impl Iterator<Item = ReplicaId> {
        self.hubs.iter().copied()
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = ReplicaId> {
        self.peers.iter().copied()
    }

    /// Returns the highest value that a quorum has reached: a majority of each set of grantors. Returns 0
    /// if this node is not a member.
    pub(super) fn of_quorum(&self, value: impl Fn(ReplicaId) -> u64) -> u64 {
        let of_majority = |set: &Configuration| {
            let mut values: Vec<u64> = set.voters.iter().copied().map(&value).collect();
            values.sort_unstable();
            values[(values.len() - 1) / 2]
        };
        let reached = self.grantors.iter().map(of_majority).min().unwrap_or(0);
        self.former_voters.iter().map(of_majority).fold(reached, u64::max)
    }
}

/// Returns the nodes that hold, or should hold, a primary-replica shard together with `me`.
fn partners(me: ReplicaId, map: &PlacementMap) -> Vec<ReplicaId> {
    let holders = map.catalog().shards().filter_map(|(.., shard)| {
        let primary = shard.primary.as_ref()?;
        Some(
            shard
                .replicas
                .voters
                .iter()
                .chain(&primary.in_sync.voters)
                .chain([&primary.node])
                .copied(),
        )
    });
    holders.filter(|nodes| nodes.clone().any(|it| it == me)).flatten().collect()
}
