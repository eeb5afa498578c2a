//! Chooses the primary of a shard. Every node makes the same choice from the same facts.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::leases::Status;
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::PlacementMap;
use crate::placement::catalog::{Primary, Shard, ShardId};
use crate::planted::PlantedBug;
use crate::probes::Probe;

/// The members of the cluster, as one node sees them.
#[derive(Debug, PartialEq, Eq, Default)]
pub(super) struct Members {
    map_epoch: u64,
    by_name: Vec<ReplicaId>,
    statuses: BTreeMap<ReplicaId, Status>,
}

impl Members {
    pub(super) fn new(map: &PlacementMap, status: impl Fn(ReplicaId) -> Status) -> Members {
        let mut nodes: Vec<_> = map.nodes().iter().collect();
        nodes.sort_unstable_by_key(|node| &node.name);
        let by_name: Vec<ReplicaId> = nodes.iter().map(|node| node.replica).collect();
        let statuses = by_name.iter().map(|node| (*node, status(*node))).collect();
        Members { map_epoch: map.epoch(), by_name, statuses }
    }

    pub(super) fn status(&self, node: ReplicaId) -> Status {
        let removed = Status { has_failed: true, ..Status::default() };
        self.statuses.get(&node).copied().unwrap_or(removed)
    }

    /// Returns the successor of a primary whose process no longer runs. Returns `None` if it runs,
    /// if the state of the best candidates is not known yet, or if the only copies may return.
    pub(super) fn failover(
        &self,
        id: ShardId,
        replicas: &Configuration,
        old: &Primary,
    ) -> Option<Primary> {
        let status = self.status(old.node);
        // A report from an older map may be that of the process before the primary.
        let has_restarted = old.epoch <= status.map_epoch && status.run_id != old.run_id;
        if !status.has_failed && !has_restarted {
            return None;
        }

        let has_restored = self.has_restored(old);
        // The successor has the only copy for a while, which is safer on a node that has not just failed.
        let has_running_replica = old.in_sync.voters.iter().any(|node| {
            let status = self.status(*node);
            status.is_available && !status.lacks_copies && !status.has_saved_copies
        });
        if has_restored && !status.lacks_copies && !has_running_replica {
            return status.is_available.then(|| self.appoint(old.node, old));
        }

        if self.awaits_copy(old, has_restarted) {
            return None;
        }

        // A stopping node with the last copy takes the shard, and hands it over before it exits.
        let mut holders = old.in_sync.voters.iter().filter(|node| !self.status(**node).has_failed);
        if holders.clone().all(|node| self.status(*node).is_stopping)
            && let Some(node) = holders.next()
        {
            return Some(self.appoint(*node, old));
        }

        let is_preferred: [&dyn Fn(ReplicaId) -> bool; 6] = [
            &|node| old.in_sync.contains(node) && !self.status(node).lacks_copies,
            &|node| node == old.node && has_restored,
            &|node| old.in_sync.contains(node),
            &|node| node == old.node && replicas.contains(node),
            &|node| replicas.contains(node),
            &|_| true,
        ];

        for is_preferred in is_preferred {
            let mut candidates = self.in_turn(id).filter(|node| {
                let status = self.status(*node);
                is_preferred(*node) && !status.has_failed && !status.is_stopping
            });
            if let Some(first) = candidates.next() {
                let is_available = |node: &ReplicaId| self.status(*node).is_available;
                let node = [first].into_iter().chain(candidates).find(is_available)?;
                return Some(self.appoint(node, old));
            }
        }
        None
    }

    /// Returns whether a successor would start empty, although a process with a copy may still be running.
    fn awaits_copy(&self, old: &Primary, has_restarted: bool) -> bool {
        let mut replicas = old.in_sync.voters.iter().map(|node| self.status(*node));
        let primary = self.status(old.node);
        let primary_may_return = match has_restarted {
            true => {
                let is_leaving = primary.is_stopping && !primary.has_failed;
                primary.has_saved_copies && (primary.may_return || is_leaving)
            }
            false => old.run_id != 0 && primary.may_return,
        };
        replicas.clone().all(|status| status.has_failed || status.lacks_copies)
            && (primary_may_return || replicas.any(|status| status.may_return))
    }

    /// Returns whether the node of a former primary is running again, with the copy that it has saved.
    fn has_restored(&self, old: &Primary) -> bool {
        let status = self.status(old.node);
        let has_restarted = old.epoch <= status.map_epoch && status.run_id != old.run_id;
        let is_running = !status.has_failed && !status.is_stopping;
        has_restarted
            && is_running
            && old.run_id != 0
            && status.has_saved_copies
            && !PlantedBug::SavedCopyIgnored.is_planted()
    }

    /// Returns the entry of an available primary without its failed replicas, if it has any.
    pub(super) fn without_failed_replicas(&self, old: &Primary) -> Option<Primary> {
        let mut new = old.clone();
        new.in_sync.voters.retain(|node| !self.status(*node).has_failed);
        let status = self.status(old.node);
        (new != *old && status.is_available && status.run_id == old.run_id).then_some(new)
    }

    /// Returns the node to which a running primary should hand over a shard, if any. It must be one
    /// for which `is_in_sync` is true.
    pub(super) fn handover(
        &self,
        id: ShardId,
        Shard { replicas, preferred_primary, .. }: &Shard,
        old: &Primary,
        is_in_sync: impl Fn(ReplicaId) -> bool,
    ) -> Option<ReplicaId> {
        let in_order = preferred_primary.iter().copied().chain(self.in_turn(id));
        let mut candidates = in_order.filter(|node| replicas.contains(*node));
        let is_ready = |node: &ReplicaId| is_in_sync(*node) && self.status(*node).is_available;
        if self.status(old.node).is_stopping {
            candidates.chain(self.in_turn(id)).find(is_ready)
        } else if !replicas.contains(old.node) {
            candidates.find(is_ready)
        } else {
            candidates.next().filter(is_ready)
        }
    }

    /// Returns the map entry that makes `node` the successor of `old`.
    pub(super) fn appoint(&self, node: ReplicaId, old: &Primary) -> Primary {
        let has_copy = old.in_sync.contains(node) || node == old.node && self.has_restored(old);
        Probe::LastCopyLost.reach_if(|| old.run_id != 0 && !has_copy);
        let keeps_data = has_copy || PlantedBug::OutOfSyncReplicaPromoted.is_planted();
        Primary {
            node,
            run_id: self.status(node).run_id,
            epoch: self.map_epoch + 1,
            inherited_epoch: if keeps_data { old.epoch } else { 0 },
            in_sync: Configuration { voters: Vec::new() },
        }
    }

    /// Returns the members in a shard's order of preference. It starts with the node that a new
    /// keyspace has as the shard's primary, which spreads the primaries evenly.
    pub(super) fn in_turn(&self, id: ShardId) -> impl Iterator<Item = ReplicaId> {
        let count = self.by_name.len();
        let turn = (usize::from(id.keyspace.0) + usize::from(id.shard)) % count;
        self.by_name.iter().copied().cycle().skip(turn).take(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::catalog::{self, KeyspaceId, KeyspaceOptions, Mode};
    use crate::placement::tests::nodes;

    #[test]
    fn the_first_primary_of_a_shard_is_the_preferred_one() {
        for count in 3..8 {
            let map = PlacementMap::initial(nodes(count), 5).unwrap().starting_at(7).unwrap();
            let options = KeyspaceOptions { shards: Some(16), ..KeyspaceOptions::default() };
            let entry = catalog::plan::create(&map, "new", Mode::PrimaryReplica, &options).unwrap();

            let members = Members::new(&map, |_| Status::default());
            for (shard, placed) in (0..).zip(&entry.shards) {
                let mut order = members.in_turn(ShardId { keyspace: entry.id, shard });
                let preferred = order.find(|node| placed.replicas.contains(*node));
                assert_eq!(placed.primary.as_ref().map(|primary| primary.node), preferred);
            }
        }
    }

    #[test]
    fn a_restored_primary_succeeds_itself_only_if_its_replica_has_restarted_too() {
        let [primary, replica] = [ReplicaId(1), ReplicaId(2)];
        let in_sync = Configuration { voters: [replica].into() };
        let old = Primary { node: primary, run_id: 1, epoch: 5, inherited_epoch: 0, in_sync };
        let running = Status { run_id: 2, map_epoch: 5, is_available: true, ..Status::default() };
        let restored = Status { has_saved_copies: true, ..running };

        let successor = |status_of_replica| {
            let members = Members {
                map_epoch: 5,
                by_name: [primary, replica].into(),
                statuses: [(primary, restored), (replica, status_of_replica)].into(),
            };
            let replicas = Configuration { voters: [primary, replica].into() };
            let id = ShardId { keyspace: KeyspaceId(2), shard: 0 };
            members.failover(id, &replicas, &old).map(|new| (new.node, new.inherited_epoch))
        };
        assert_eq!(successor(running), Some((replica, 5)));
        assert_eq!(successor(restored), Some((primary, 5)));
    }
}
