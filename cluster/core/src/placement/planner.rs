//! Chooses the nodes for the replicas of any keyspace. It never puts two replicas of a shard on one server. In order
//! of importance, it then
//!
//! 1. keeps a shard's replicas in different zones, and then on different hosts;
//! 2. gives each node a share of the keyspace in proportion to its weight;
//! 3. does the same for all keyspaces together, so that small ones do not pile up on a few nodes.
//!
//! Remaining ties are broken by rendezvous score. In a keyspace with the ring partitioner, the order
//! of the nodes on the `ring` replaces both the third measure and that score.
//!
//! **Invariant.** Every balancing move improves one of these and worsens no more important one, so
//! balancing ends. The shares are measured by the sum of count² / weight over the nodes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use self::ring::Ring;
use super::catalog::{KeyspaceEntry, Partitioner};
use super::domains::{Domains, Node, positions};
use super::{PlacementMap, score};
use crate::consensus::{Configuration, ReplicaId};

mod ring;
#[cfg(test)]
pub(super) mod tests;

/// The unit of costs and shares, which are fixed-point numbers.
const ONE: u64 = 1 << 32;

/// What one replica adds to the second and to the third measure.
type Cost = [u64; 2];

pub(super) struct Planner<'a> {
    map: &'a PlacementMap,
    domains: Domains,
    weights: Vec<u64>,
    /// The nodes that may receive replicas. Balancing takes none from the others either.
    eligible: Vec<Node>,
    /// The nodes that may receive a replica if every eligible node has one.
    fallback: Vec<Node>,
    /// The number of replicas of all keyspaces on each node.
    totals: Vec<u64>,
}

/// The planned replicas of one keyspace.
pub(super) struct Layout {
    shards: Vec<Vec<Node>>,
    /// The number of replicas on each node.
    counts: Vec<u64>,
    /// The fair number of replicas for a weight of 1, or 0 before `balance`.
    share_per_weight: u64,
    /// The shards that balancing leaves alone.
    pinned: BTreeSet<u16>,
    /// The replicas that are on the home of a cache, by shard. Evening out the shares leaves them there.
    homes: BTreeMap<usize, ReplicaId>,
    ring: Option<Ring>,
}

/// Which shares a move may serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shares {
    Keyspace,
    All,
}

impl<'a> Planner<'a> {
    /// An excluded node is never eligible.
    pub(super) fn new(map: &'a PlacementMap, is_eligible: impl Fn(ReplicaId) -> bool) -> Self {
        let nodes = map.nodes();
        Planner {
            map,
            domains: Domains::of(map),
            weights: nodes.iter().map(|node| map.profile_of(node).weight.into()).collect(),
            eligible: nodes_where(map, |node| is_eligible(node) && !map.is_excluded(node)),
            fallback: Vec::new(),
            totals: Layout::of(map, map.replica_sets()).counts,
        }
    }

    /// Allows these nodes, even excluded ones, for the replicas that no eligible node can take.
    pub(super) fn or_any(self, is_allowed: impl Fn(ReplicaId) -> bool) -> Self {
        Planner { fallback: nodes_where(self.map, is_allowed), ..self }
    }

    /// Counts the replicas of a keyspace that is not in the map yet.
    pub(super) fn include(&mut self, layout: &Layout) {
        self.totals.iter_mut().zip(&layout.counts).for_each(|(total, count)| *total += count);
    }

    /// Adds replicas until each shard has `target`, as far as the nodes allow.
    pub(super) fn grow(&mut self, layout: &mut Layout, target: usize) {
        for shard in 0..layout.shards.len() {
            while layout.shards[shard].len() < target
                && let Some(node) = self.best_node(layout, shard, None)
            {
                self.add(layout, shard, node);
            }
        }
    }

    /// Removes replicas other than `kept` until a shard has `target`.
    pub(super) fn shrink(
        &mut self,
        layout: &mut Layout,
        shard: usize,
        target: usize,
        kept: Option<ReplicaId>,
    ) {
        while target < layout.shards[shard].len() {
            let replicas = &layout.shards[shard];
            let others = replicas.iter().filter(|node| Some(self.id(**node)) != kept);
            let worst = others.copied().max_by_key(|node| {
                let overlap = self.domains.overlap(*node, replicas, Some(*node));
                (!self.eligible.contains(node), overlap, self.cost_of_last(layout, *node))
            });
            self.remove(layout, shard, worst.expect("there are at least two replicas"));
        }
    }

    /// Moves every replica off a node, and returns the shards for which that is not possible. With
    /// `may_shrink`, such a shard loses the replica instead, unless it has no other.
    pub(super) fn drain(
        &mut self,
        layout: &mut Layout,
        node: ReplicaId,
        may_shrink: bool,
    ) -> Vec<u16> {
        let mut stuck = Vec::new();
        for shard in 0..layout.shards.len() {
            let Some(from) = self.holder(layout, shard, node) else {
                continue;
            };
            match self.replace(layout, shard, node) {
                true => (),
                false if may_shrink && 1 < layout.shards[shard].len() => {
                    self.remove(layout, shard, from)
                }
                false => stuck.push(shard as u16),
            }
        }
        stuck
    }

    /// Moves one replica off a node. Returns `false` if no node can take it.
    pub(super) fn replace(&mut self, layout: &mut Layout, shard: usize, node: ReplicaId) -> bool {
        let Some(from) = self.holder(layout, shard, node) else { return true };
        let to = self.best_node(layout, shard, Some(from));
        to.inspect(|to| self.transfer(layout, shard, from, *to)).is_some()
    }

    /// Moves one of a shard's replicas to an eligible node, unless that would share more zones or hosts with the
    /// others. It takes `kept` last.
    pub(super) fn attract(&mut self, layout: &mut Layout, shard: usize, kept: Option<ReplicaId>) {
        let replicas = &layout.shards[shard];
        let moves = replicas.iter().filter_map(|&from| {
            let to = self.best_node(layout, shard, Some(from))?;
            let overlap = |node| self.domains.overlap(node, replicas, Some(from));
            (overlap(to) <= overlap(from)).then_some((from, to))
        });

        let best = moves.max_by_key(|(from, _)| {
            (Some(self.id(*from)) != kept, self.cost_of_last(layout, *from))
        });
        if let Some((from, to)) = best {
            self.transfer(layout, shard, from, to);
        }
    }

    /// Moves replicas until no single move is an improvement. Returns whether any has moved.
    pub(super) fn balance(&mut self, layout: &mut Layout, shares: Shares) -> bool {
        let shares = if layout.ring.is_some() { Shares::Keyspace } else { shares };
        layout.share_per_weight = self.sum(&layout.counts) * ONE / self.sum(&self.weights).max(1);
        let mut has_moved = false;
        while self.separate(layout) | self.even_out(layout, shares) {
            has_moved = true;
        }
        has_moved
    }

    fn separate(&mut self, layout: &mut Layout) -> bool {
        let mut has_moved = false;
        for shard in 0..layout.shards.len() {
            while !layout.is_pinned(shard)
                && let Some(from) = self.worst_placed(layout, shard)
                && let Some(to) = self.best_node(layout, shard, Some(from))
            {
                self.transfer(layout, shard, from, to);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Returns a replica for which an eligible node would be a better place.
    fn worst_placed(&self, layout: &Layout, shard: usize) -> Option<Node> {
        let replicas = &layout.shards[shard];
        let is_eligible = |node| self.eligible.contains(&node);
        let can_improve = |it: &Node| {
            is_eligible(*it) && self.domains.better_than(*it, replicas).any(is_eligible)
        };
        replicas.iter().copied().filter(can_improve).max_by_key(|node| {
            (self.domains.overlap(*node, replicas, Some(*node)), self.cost_of_last(layout, *node))
        })
    }

    /// Moves replicas from the fullest nodes to the emptiest. It looks at a shard at most once for
    /// each pair of nodes.
    fn even_out(&mut self, layout: &mut Layout, shares: Shares) -> bool {
        let mut ranks: BTreeMap<Node, Vec<usize>> = BTreeMap::new();
        let mut cursors = vec![vec![0; self.weights.len()]; self.weights.len()];
        let shard_count = layout.shards.len();
        let mut has_moved = false;
        while let Some((from, to)) =
            self.best_pair(layout, shares, |from, to| cursors[from][to] < shard_count)
        {
            let ranked = ranks.entry(to).or_insert_with(|| {
                let mut shards = Vec::from_iter(0..shard_count);
                shards.sort_by_cached_key(|shard| self.rank(layout, to, *shard));
                shards
            });
            let cursor = &mut cursors[from][to];
            let found = ranked[*cursor..].iter().inspect(|_| *cursor += 1).find(|shard| {
                let replicas = &layout.shards[**shard];
                let overlap = |node| self.domains.overlap(node, replicas, Some(from));
                replicas.contains(&from)
                    && self.domains.allows(to, replicas, Some(from))
                    && overlap(to) <= overlap(from)
                    && !layout.is_pinned(**shard)
                    && layout.homes.get(*shard) != Some(&self.id(from))
            });
            if let Some(&shard) = found {
                self.transfer(layout, shard, from, to);
                has_moved = true;
            }
        }
        has_moved
    }

    /// Returns the fullest node that has a replica to spare, and the emptiest that should get it.
    fn best_pair(
        &self,
        layout: &Layout,
        shares: Shares,
        is_open: impl Fn(Node, Node) -> bool,
    ) -> Option<(Node, Node)> {
        let sorted = |cost: fn(&Self, &Layout, Node) -> Cost| {
            let mut nodes =
                Vec::from_iter(self.eligible.iter().map(|it| (cost(self, layout, *it), *it)));
            nodes.sort_unstable();
            nodes
        };
        let sources = sorted(Self::cost_of_last);
        let targets = sorted(Self::cost_of_next);
        sources.into_iter().rev().find_map(|(gain, from)| {
            let pays = |cost: &Cost| cost[0] < gain[0] || shares == Shares::All && *cost < gain;
            let mut targets = targets.iter().take_while(|(cost, _)| pays(cost));
            targets.find(|(_, to)| is_open(from, *to)).map(|(_, to)| (from, *to))
        })
    }

    /// Returns the best node for another replica of a shard, which replaces `leaving` if given.
    fn best_node(&self, layout: &Layout, shard: usize, leaving: Option<Node>) -> Option<Node> {
        let replicas = &layout.shards[shard];
        let total_weight = self.sum(&self.weights);
        let best = |nodes: &[Node]| {
            let is_allowed = |node: &Node| self.domains.allows(*node, replicas, leaving);
            nodes.iter().copied().filter(is_allowed).min_by_key(|node| {
                let overlap = self.domains.overlap(*node, replicas, leaving);
                let cost = match (&layout.ring, self.cost_of_next(layout, *node)) {
                    (None, cost) => cost,
                    (Some(ring), _)
                        if layout.counts[*node] < ring.bound(self.weights[*node], total_weight) =>
                    {
                        Cost::default()
                    }
                    (Some(_), [in_keyspace, _]) => [in_keyspace, 0],
                };
                (overlap, cost, self.rank(layout, *node, shard))
            })
        };
        best(&self.eligible).or_else(|| best(&self.fallback))
    }

    fn cost_of_next(&self, layout: &Layout, node: Node) -> Cost {
        self.cost(layout, node, layout.counts[node] + 1, self.totals[node] + 1)
    }

    fn cost_of_last(&self, layout: &Layout, node: Node) -> Cost {
        self.cost(layout, node, layout.counts[node], self.totals[node])
    }

    /// Returns the cost of the replica that brings a node to these counts. Rounding a share up costs
    /// the same on every node, because otherwise the same nodes would do it in every keyspace.
    fn cost(&self, layout: &Layout, node: Node, count: u64, total: u64) -> Cost {
        let weight = self.weights[node];
        let increase = |count: u64| (2 * count).saturating_sub(1) * ONE / weight;
        let share = layout.share_per_weight * weight;
        let rounds_up = share < count * ONE && count == share.div_ceil(ONE);
        let second = layout.ring.as_ref().map_or(increase(total), |ring| ring.distance(node, 0));
        [if rounds_up { 2 * layout.share_per_weight } else { increase(count) }, second]
    }

    /// Less is better.
    fn rank(&self, layout: &Layout, node: Node, shard: usize) -> u64 {
        match &layout.ring {
            Some(ring) => ring.distance(node, shard),
            None => !score(&self.map.nodes()[node].name, shard as u16),
        }
    }

    /// Adds up the values of the eligible nodes.
    fn sum(&self, values: &[u64]) -> u64 {
        self.eligible.iter().map(|node| values[*node]).sum()
    }

    fn holder(&self, layout: &Layout, shard: usize, node: ReplicaId) -> Option<Node> {
        layout.shards[shard].iter().copied().find(|it| self.id(*it) == node)
    }

    fn id(&self, node: Node) -> ReplicaId {
        self.map.nodes()[node].replica
    }

    fn transfer(&mut self, layout: &mut Layout, shard: usize, from: Node, to: Node) {
        self.remove(layout, shard, from);
        self.add(layout, shard, to);
    }

    fn add(&mut self, layout: &mut Layout, shard: usize, node: Node) {
        layout.shards[shard].push(node);
        layout.counts[node] += 1;
        self.totals[node] += 1;
    }

    fn remove(&mut self, layout: &mut Layout, shard: usize, node: Node) {
        layout.shards[shard].retain(|other| *other != node);
        layout.counts[node] -= 1;
        // A caller may plan from a keyspace entry that is not the map's.
        self.totals[node] = self.totals[node].saturating_sub(1);
    }
}

impl Layout {
    pub(super) fn of_default(map: &PlacementMap) -> Layout {
        let pinned = map.catalog().rebalancing().pinned_shards.clone();
        Layout { pinned, ..Layout::of(map, map.shards().iter().map(|shard| &shard.voters)) }
    }

    pub(super) fn of_keyspace(map: &PlacementMap, keyspace: &KeyspaceEntry) -> Layout {
        let ring = (keyspace.partitioner == Partitioner::Ring).then(|| Ring::of(map, keyspace));
        let preferred = keyspace.shards.iter().map(|shard| shard.preferred_primary).enumerate();
        let has_home = keyspace.has_home(map.catalog().version());
        let homes = preferred.filter_map(|(shard, node)| Some((shard, node.filter(|_| has_home)?)));
        Layout {
            ring,
            homes: homes.collect(),
            ..Layout::of(map, keyspace.shards.iter().map(|shard| &shard.replicas))
        }
    }

    fn of<'a>(map: &PlacementMap, shards: impl Iterator<Item = &'a Configuration>) -> Layout {
        let shards = Vec::from_iter(shards.map(|replicas| positions(map, replicas)));
        let mut counts = vec![0; map.nodes().len()];
        shards.iter().flatten().for_each(|node| counts[*node] += 1);
        Layout {
            shards,
            counts,
            share_per_weight: 0,
            pinned: BTreeSet::new(),
            homes: BTreeMap::new(),
            ring: None,
        }
    }

    fn is_pinned(&self, shard: usize) -> bool {
        self.pinned.contains(&(shard as u16))
    }

    /// Iterates over the replicas of each shard.
    pub(super) fn replicas(&self, map: &PlacementMap) -> impl Iterator<Item = Configuration> {
        let ids = |nodes: &Vec<Node>| nodes.iter().map(|it| map.nodes()[*it].replica).collect();
        self.shards.iter().map(ids).map(Configuration::new)
    }

    /// Returns the least number of copies that give the nodes of `before` this many replicas each.
    pub(super) fn growth_since(&self, before: &Layout) -> usize {
        let counts = self.counts.iter().zip(&before.counts);
        counts.map(|(now, before)| now.saturating_sub(*before) as usize).sum()
    }
}

fn nodes_where(map: &PlacementMap, is_chosen: impl Fn(ReplicaId) -> bool) -> Vec<Node> {
    (0..map.nodes().len()).filter(|node| is_chosen(map.nodes()[*node].replica)).collect()
}
