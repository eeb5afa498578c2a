//! The replicas of a shard, and which sets of them satisfy a consistency level.
//!
//! **Invariant.** While a shard moves, `quorum` and `all` must be met among both its previous and its
//! new replicas.

use std::ops::Range;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{Consistency, Mode, ShardId};
use evenkeel_core::planted::PlantedBug;
use smallvec::SmallVec;

/// Every step of a request copies such lists, so the usual ones need no allocation.
pub(super) type Nodes = SmallVec<ReplicaId, 3>;

/// A shard's placement in one version of the map.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) shard: ShardId,
    pub(super) slots: Range<u16>,
    pub(super) generation: u64,
    /// Requests with this layout need no quorum, so an earlier generation does no harm.
    pub(super) is_unfenced: bool,
    pub(super) is_moving: bool,
    pub(super) replicas: Nodes,
    /// The previous replicas that are still members of the cluster.
    previous: Vec<ReplicaId>,
    /// The number of previous replicas, including removed ones.
    previous_count: usize,
}

impl Layout {
    pub(super) fn of(map: &PlacementMap, id: ShardId) -> Option<Layout> {
        let entry = map.catalog().get(id.keyspace).filter(|it| it.mode == Mode::MultiMaster)?;
        let shard = entry.shards.get(usize::from(id.shard))?;
        let previous = match shard.is_moving() && PlantedBug::NewLayoutOnly.is_planted() {
            true => &[][..],
            false => &shard.previous_replicas.voters,
        };
        Some(Layout {
            shard: id,
            slots: entry.slots_of(id.shard),
            generation: shard.generation,
            is_unfenced: false,
            is_moving: shard.is_moving(),
            replicas: Nodes::from(shard.replicas.voters.as_slice()),
            previous: previous.iter().copied().filter(|it| map.node(*it).is_some()).collect(),
            previous_count: previous.len(),
        })
    }

    pub(super) fn unfenced_if(self, is_unfenced: bool) -> Layout {
        Layout { is_unfenced, ..self }
    }

    /// Returns all replicas. Those that had the data before a move come first.
    pub(super) fn members(&self) -> Nodes {
        let new = self.replicas.iter().filter(|node| !self.previous.contains(node));
        self.previous.iter().chain(new).copied().collect()
    }

    pub(super) fn is_member(&self, node: ReplicaId) -> bool {
        self.replicas.contains(&node) || self.previous.contains(&node)
    }

    /// Returns whether a node is a replica that a move does not have to fill first.
    pub(super) fn has_data(&self, node: ReplicaId) -> bool {
        if self.previous.is_empty() { &self.replicas[..] } else { &self.previous }.contains(&node)
    }

    pub(super) fn is_satisfied(&self, level: Consistency, nodes: &[ReplicaId]) -> bool {
        if level == Consistency::One {
            return !nodes.is_empty();
        }
        let of_previous = level.needed_of(self.previous_count).min(self.previous.len());
        self.has_new(level, nodes) && of_previous <= count(&self.previous, nodes)
    }

    /// Returns whether a move can end once `nodes` have the data.
    pub(super) fn is_filled(&self, nodes: &[ReplicaId], awaits_added: bool) -> bool {
        let mut added = self.replicas.iter().filter(|node| !self.previous.contains(node));
        self.has_new(Consistency::Quorum, nodes)
            && (!awaits_added || added.all(|it| nodes.contains(it)))
    }

    /// Returns whether `nodes` meet the level among the new replicas.
    fn has_new(&self, level: Consistency, nodes: &[ReplicaId]) -> bool {
        level.needed_of(self.replicas.len()) <= count(&self.replicas, nodes)
    }

    /// Returns whether `nodes` intersect every majority of the previous replicas.
    pub(super) fn has_previous_writes(&self, nodes: &[ReplicaId]) -> bool {
        self.previous_count.div_ceil(2).min(self.previous.len()) <= count(&self.previous, nodes)
    }

    /// Describes, for an error message, that only `answered` replicas have answered.
    pub(super) fn describe_shortage(&self, level: Consistency, answered: usize) -> String {
        let total = self.members().len();
        let needed = level.needed_of(self.replicas.len());
        let previous = if self.is_moving { " of both the old and the new replicas" } else { "" };
        let level = level.name();
        format!("{answered} of {total} replicas answered, but `{level}` needs {needed}{previous}")
    }
}

fn count(set: &[ReplicaId], nodes: &[ReplicaId]) -> usize {
    set.iter().filter(|node| nodes.contains(node)).count()
}

#[cfg(test)]
mod tests {
    use evenkeel_core::placement::catalog::KeyspaceId;

    use super::*;

    #[test]
    fn the_replicas_that_stay_do_not_end_a_move_by_themselves() {
        let [one, two, three, four] = [1, 2, 3, 4].map(ReplicaId);
        let layout = Layout {
            shard: ShardId { keyspace: KeyspaceId(3), shard: 0 },
            slots: 0..1,
            generation: 1,
            is_unfenced: false,
            is_moving: true,
            replicas: [one, two, four].into(),
            previous: vec![one, two, three],
            previous_count: 3,
        };
        assert!(!layout.is_filled(&[one, two, three], true));
        assert!(!layout.is_filled(&[three, four], true));
        assert!(layout.is_filled(&[one, four], true));
        assert!(layout.is_filled(&[one, two], false));
    }
}
