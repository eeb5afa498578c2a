//! Spreads the leaders of one keyspace over its replicas.
//!
//! **Invariant.** Every change lowers the sum of count² / weight over the nodes, so spreading ends.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::ShardLeader;
use crate::consensus::ReplicaId;

/// The unit of costs, which are fixed-point numbers.
const ONE: usize = 1 << 24;

/// The number of shards that each node leads.
struct Counts<W> {
    counts: BTreeMap<ReplicaId, usize>,
    weight: W,
}

pub(super) fn spread(shards: &mut [ShardLeader], weight: impl Fn(ReplicaId) -> usize) {
    let mut counts = Counts { counts: BTreeMap::new(), weight };
    shards.iter().for_each(|shard| *counts.counts.entry(shard.leader).or_default() += 1);
    // Large differences go first, since moves for small ones might have to be undone.
    let mut margin = shards.len();
    while margin != 0 {
        let mut has_moved = false;
        for shard in shards.iter_mut() {
            let fewest = shard.successors.iter().copied().min_by_key(|it| counts.cost(*it, 1));
            if let Some(to) =
                fewest.filter(|to| counts.cost(*to, margin) < counts.cost(shard.leader, 0))
            {
                counts.transfer(shard, to);
                has_moved = true;
            }
        }
        if !has_moved {
            margin /= 2;
        }
    }
    while let Some(path) = counts.augmenting_path(shards) {
        path.into_iter().for_each(|(shard, to)| counts.transfer(&mut shards[shard], to));
    }
}

impl<W: Fn(ReplicaId) -> usize> Counts<W> {
    /// Returns transfers that pass one leadership on to an emptier node, through other nodes.
    fn augmenting_path(&self, shards: &[ShardLeader]) -> Option<Vec<(usize, ReplicaId)>> {
        let mut sources = Vec::from_iter(self.counts.keys().copied());
        sources.sort_by_key(|node| self.cost(*node, 0));
        // The shard through which each node was reached. What a fuller source has searched in vain
        // is of no use to the next.
        let mut reached: BTreeMap<ReplicaId, Option<usize>> = BTreeMap::new();
        while let Some(source) = sources.pop() {
            let mut queue =
                VecDeque::from_iter(reached.insert(source, None).is_none().then_some(source));
            while let Some(node) = queue.pop_front() {
                if self.cost(node, 1) < self.cost(source, 0) {
                    let step = |to: ReplicaId| Some((reached[&to]?, to));
                    return Some(
                        core::iter::successors(step(node), |it| step(shards[it.0].leader))
                            .collect(),
                    );
                }
                for (number, shard) in shards.iter().enumerate().filter(|it| it.1.leader == node) {
                    for to in &shard.successors {
                        reached.entry(*to).or_insert_with(|| {
                            queue.push_back(*to);
                            Some(number)
                        });
                    }
                }
            }
        }
        None
    }

    /// Returns the cost of a node's last leadership after it has got `more`.
    fn cost(&self, node: ReplicaId, more: usize) -> usize {
        let count = self.counts.get(&node).unwrap_or(&0) + more;
        (2 * count).saturating_sub(1) * ONE / (self.weight)(node)
    }

    fn transfer(&mut self, shard: &mut ShardLeader, to: ReplicaId) {
        *self.counts.entry(core::mem::replace(&mut shard.leader, to)).or_default() -= 1;
        *self.counts.entry(to).or_default() += 1;
    }
}
