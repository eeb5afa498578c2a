//! Describes the shards of all replication modes in the same terms.

use alloc::vec::Vec;

use super::{MemberState, Observed};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::PlacementMap;
use crate::placement::catalog::{Consistency, KeyspaceId, Mode, Shard, ShardId};

pub(super) const DEFAULT_ID: KeyspaceId = KeyspaceId(0);

pub(super) struct View<'a> {
    pub(super) map: &'a PlacementMap,
    pub(super) observed: &'a Observed,
    /// In the order of `PlacementMap::replica_sets`.
    pub(super) shards: Vec<ShardView<'a>>,
}

pub(super) struct ShardView<'a> {
    pub(super) id: ShardId,
    pub(super) mode: Mode,
    /// The nodes that should have the data.
    pub(super) replicas: &'a Configuration,
    /// The nodes that have it.
    pub(super) holders: Vec<ReplicaId>,
    /// The leader or the preferred primary.
    pub(super) leader: Option<ReplicaId>,
    pub(super) is_moving: bool,
    /// Whether enough holders are running to fill a new replica.
    pub(super) is_readable: bool,
}

impl<'a> View<'a> {
    pub(super) fn new(map: &'a PlacementMap, observed: &'a Observed) -> View<'a> {
        let view = View { map, observed, shards: Vec::new() };
        let default = (0..).zip(map.shards()).map(|(shard, placed)| {
            view.paxos(ShardId { keyspace: DEFAULT_ID, shard }, &placed.voters)
        });
        let others = map.catalog().shards().map(|(id, entry, shard)| match entry.mode {
            Mode::Paxos | Mode::Raft => view.paxos(id, &shard.replicas),
            Mode::MultiMaster => view.multi_master(id, shard),
            Mode::PrimaryReplica | Mode::Local => cache(id, shard),
        });
        View { shards: default.chain(others).collect(), ..view }
    }

    pub(super) fn members(&self) -> impl Iterator<Item = ReplicaId> {
        self.map.nodes().iter().map(|node| node.replica)
    }

    pub(super) fn keyspaces(&self) -> impl Iterator<Item = &[ShardView<'a>]> {
        self.shards.chunk_by(|one, other| one.id.keyspace == other.id.keyspace)
    }

    pub(super) fn state(&self, node: ReplicaId) -> MemberState {
        self.observed.members.get(&node).copied().unwrap_or(MemberState::Down)
    }

    pub(super) fn is_up(&self, node: ReplicaId) -> bool {
        !matches!(self.state(node), MemberState::Down | MemberState::Lost)
    }

    pub(super) fn can_lead(&self, node: ReplicaId) -> bool {
        matches!(self.state(node), MemberState::Ready | MemberState::Full)
            && !self.map.is_excluded(node)
            && !self.observed.partly_connected.contains(&node)
    }

    /// Returns whether a shard has a leader that may pass it on. All of its replicas must be in place and running.
    pub(super) fn may_spread(&self, shard: &ShardView<'_>) -> bool {
        self.may_transfer(shard) && shard.holders.len() <= self.copy_count(shard)
    }

    /// Like `may_spread`, but some replicas may be down.
    pub(super) fn may_transfer(&self, shard: &ShardView<'_>) -> bool {
        let pinned = self.map.catalog().rebalancing().pinned_leaders.get(&shard.id.shard);
        let is_pinned = shard.id.keyspace == DEFAULT_ID && pinned.copied() == shard.leader;
        shard.leader.is_some() && !is_pinned && !shard.is_moving
    }

    pub(super) fn preferred_primary(&self, shard: &ShardView<'_>) -> Option<ReplicaId> {
        self.map.catalog().shard(shard.id)?.preferred_primary
    }

    pub(super) fn moves_max(&self) -> usize {
        self.map.catalog().rebalancing().moves_max as usize
    }

    /// Returns the number of a shard's copies on running nodes.
    pub(super) fn copy_count(&self, shard: &ShardView<'_>) -> usize {
        shard.holders.iter().filter(|node| self.is_up(**node)).count()
    }

    /// Returns whether a shard is moving, and can be expected to finish.
    pub(super) fn is_advancing(&self, shard: &ShardView<'_>) -> bool {
        let mut added = shard.replicas.voters.iter().filter(|node| !shard.holders.contains(node));
        let can_copy = |it: &ReplicaId| self.is_up(*it) && self.state(*it) != MemberState::Stalled;
        shard.is_moving && shard.is_readable && added.all(can_copy)
    }

    /// Iterates over the replicas of a shard that need another node.
    pub(super) fn to_replace(&self, shard: &ShardView<'_>) -> impl Iterator<Item = ReplicaId> {
        shard.replicas.voters.iter().copied().filter(|node| match self.state(*node) {
            MemberState::Stalled => shard.mode.is_durable() && !shard.holders.contains(node),
            state => state == MemberState::Lost,
        })
    }

    /// Returns whether a lost replica may still serve its zone: the keyspace takes writes at `one`, each zone has a
    /// replica of the shard, and this whole zone is silent.
    pub(super) fn may_serve_its_zone(&self, shard: &ShardView<'_>, node: ReplicaId) -> bool {
        let entry = self.map.catalog().get(shard.id.keyspace);
        let zone = self.map.zone_of(node);
        let has_replica =
            |zone| shard.replicas.voters.iter().any(|it| self.map.zone_of(*it) == zone);
        entry.is_some_and(|it| it.mode == Mode::MultiMaster && it.consistency == Consistency::One)
            && zone.is_some()
            && !self.map.is_excluded(node)
            && self.members().all(|member| match self.map.zone_of(member) {
                other if other == zone => !self.is_up(member),
                other => has_replica(other),
            })
    }

    fn paxos(&self, id: ShardId, replicas: &'a Configuration) -> ShardView<'a> {
        let group = self.observed.groups.get(&id);
        let holders = group.map_or(replicas, |(_, voters)| voters).voters.clone();
        let running = holders.iter().filter(|node| self.is_up(**node)).count();
        ShardView {
            id,
            mode: Mode::Paxos,
            replicas,
            leader: group.map(|(leader, _)| *leader),
            is_moving: holders != replicas.voters,
            is_readable: group.is_some() && holders.len() < 2 * running,
            holders,
        }
    }

    fn multi_master(&self, id: ShardId, shard: &'a Shard) -> ShardView<'a> {
        let Shard { replicas, previous_replicas, .. } = shard;
        let holders = if shard.is_moving() { previous_replicas } else { replicas }.voters.clone();
        // The running holders must intersect every write quorum. Removed ones are not waited for.
        let members = holders.iter().filter(|node| self.map.node(**node).is_some());
        let needed = holders.len().div_ceil(2).min(members.clone().count());
        ShardView {
            id,
            mode: Mode::MultiMaster,
            replicas,
            leader: None,
            is_moving: shard.is_moving(),
            is_readable: needed <= members.filter(|node| self.is_up(**node)).count(),
            holders,
        }
    }
}

/// A cache shard is always readable, because it continues empty if it has lost all copies.
fn cache(id: ShardId, shard: &Shard) -> ShardView<'_> {
    let Shard { replicas, primary, preferred_primary, .. } = shard;
    let holders = primary.iter().flat_map(|it| it.in_sync.voters.iter().copied().chain([it.node]));
    let holders = Configuration::new(holders.collect()).voters;
    let preferred = preferred_primary.filter(|node| replicas.contains(*node));
    ShardView {
        id,
        mode: Mode::PrimaryReplica,
        replicas,
        leader: preferred.or(primary.as_ref().map(|primary| primary.node)),
        is_moving: holders != replicas.voters,
        is_readable: true,
        holders,
    }
}
