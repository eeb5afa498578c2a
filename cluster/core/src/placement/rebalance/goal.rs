//! The placement that an operator's `balance` would give, which the rebalancer reaches step by step.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::view::View;
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::catalog::{self, KeyspaceId, NodeProfile};
use crate::placement::plan;

#[derive(Debug, Default)]
pub(super) struct Goal {
    inputs: Inputs,
    /// The replicas of each shard when the goal was planned, and the planned ones.
    shards: Vec<[Configuration; 2]>,
}

/// What the plan depends on, besides the replicas.
#[derive(Debug, Default, PartialEq, Eq)]
struct Inputs {
    profiles: Vec<(ReplicaId, NodeProfile)>,
    without: Vec<ReplicaId>,
    replica_counts: Vec<(KeyspaceId, u8)>,
    shard_count: usize,
    pinned: BTreeSet<u16>,
    /// The preferred primaries of the keyspaces with a home.
    homes: Vec<Option<ReplicaId>>,
}

impl Goal {
    /// Returns the planned replicas of `view.shards`. Plans again if the map has changed in any other
    /// way than towards them.
    pub(super) fn update(&mut self, view: &View<'_>) -> impl Iterator<Item = &Configuration> {
        let map = view.map;
        let catalog = view.map.catalog();
        let with_home = catalog.shards().filter(|(_, entry, _)| entry.has_home(catalog.version()));
        let inputs = Inputs {
            profiles: map.nodes().iter().map(|it| (it.replica, map.profile_of(it))).collect(),
            without: view.members().filter(|it| !view.is_up(*it) || map.is_excluded(*it)).collect(),
            replica_counts: catalog.keyspaces().iter().map(|it| (it.id, it.replicas)).collect(),
            shard_count: view.shards.len(),
            pinned: catalog.rebalancing().pinned_shards.clone(),
            homes: with_home.map(|(_, _, shard)| shard.preferred_primary).collect(),
        };
        let mut shards = view.shards.iter().zip(&self.shards);
        if inputs != self.inputs || !shards.all(|(shard, known)| known.contains(shard.replicas)) {
            let mut next = map.clone();
            for (shard, voters) in plan::balance(map, &inputs.without).shards {
                next.shards[usize::from(shard)].voters = voters;
            }
            let moves = BTreeMap::from_iter(catalog::plan::balance(&next, &inputs.without).shards);
            let shards = view.shards.iter().zip(next.replica_sets());
            let shards = shards
                .map(|(it, new)| [it.replicas.clone(), moves.get(&it.id).unwrap_or(new).clone()]);
            *self = Goal { inputs, shards: shards.collect() };
        }
        self.shards.iter().map(|[_, planned]| planned)
    }
}
