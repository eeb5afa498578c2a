//! Plans replica moves: turns an operator's request (move, drain, balance) into a map command.
//!
//! Planning is pure. `drain` and `balance` never remove a replica without adding one elsewhere, and
//! `balance` adds replicas to under-replicated shards. A plan moves as few replicas as it can
//! (compare `Plan::votes_moved` with `Plan::lower_bound`). Each goes to the node with the fewest
//! replicas. Ties are broken by rendezvous score, as at bootstrap.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{
    MapCommand, MapError, PlacementMap, VOTER_COUNT_MAX, VOTER_COUNT_WANTED, check_count, score,
};
pub use crate::compat::plan::*;
use crate::consensus::{Configuration, ReplicaId};

#[cfg(test)]
mod tests;

/// A set of voter changes and its cost.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The shards that change and their new voters, sorted by shard.
    pub shards: Vec<(u16, Configuration)>,
    /// The number of replicas moved or added. Each requires copying a shard.
    pub votes_moved: usize,
    /// A lower bound on the number of moves that any plan needs.
    pub lower_bound: usize,
    /// Shards that should move but cannot, because every eligible node already has a replica.
    pub stuck: Vec<u16>,
}

impl Plan {
    /// Returns the command that applies this plan to `map`, or `None` if the plan is empty.
    pub fn command(&self, map: &PlacementMap) -> Option<MapCommand> {
        let (at_epoch, shards) = (map.epoch(), self.shards.clone());
        (!shards.is_empty()).then_some(MapCommand::SetVoters { at_epoch, shards })
    }
}

/// Plans to replace the voters of `shard` with `voters`.
///
/// # Errors
/// The shard or a node is unknown, a node is listed twice, or there are too few or too many voters.
pub fn move_shard(map: &PlacementMap, shard: u16, voters: &[ReplicaId]) -> Result<Plan, MapError> {
    let placement = map.shards().get(usize::from(shard)).ok_or(MapError::UnknownShard(shard))?;
    for (index, voter) in voters.iter().enumerate() {
        let node = map.node(*voter).ok_or(MapError::UnknownNode(*voter))?;
        if voters[..index].contains(voter) {
            return Err(MapError::Duplicate(node.name.clone()));
        }
    }
    check_count("voters of a shard", voters.len(), VOTER_COUNT_MAX)?;
    let least = VOTER_COUNT_WANTED.min(map.nodes().len());
    if voters.len() < least {
        return Err(MapError::TooFewVoters { count: voters.len(), least });
    }
    let wanted = Configuration::new(voters.to_vec());
    let now = &placement.voters;
    let joining = wanted.voters.iter().filter(|&&voter| !now.contains(voter)).count();
    let shards = if wanted == *now { Vec::new() } else { Vec::from([(shard, wanted)]) };
    Ok(Plan { shards, votes_moved: joining, lower_bound: joining, stuck: Vec::new() })
}

/// Plans to move every replica of `node` to another node for which `may_vote` is true. Shards
/// without such a node are listed in `Plan::stuck`.
///
/// # Errors
/// `MapError::UnknownNode` if `node` is not in the map.
pub fn drain(
    map: &PlacementMap,
    node: ReplicaId,
    may_vote: impl Fn(ReplicaId) -> bool,
) -> Result<Plan, MapError> {
    map.node(node).ok_or(MapError::UnknownNode(node))?;
    let mut replicas = ReplicaCounts::of(map);
    let mut plan = Plan::default();
    for shard in 0..map.shards().len() as u16 {
        let voters = &map.shards()[usize::from(shard)].voters;
        if !voters.contains(node) {
            continue;
        }
        let is_eligible = |other: ReplicaId| may_vote(other) && !voters.contains(other);
        match replicas.fewest(map, shard, is_eligible) {
            Some(other) => {
                plan.shards.push((shard, replicas.move_replica(voters, node, other)));
                plan.votes_moved += 1;
                plan.lower_bound += 1; // Each of these replicas has to move.
            }
            None => plan.stuck.push(shard),
        }
    }
    Ok(plan)
}

/// Plans to bring every shard up to the target number of voters and to spread replicas over all
/// nodes except those in `without`. The resulting replica counts differ by at most one.
pub fn balance(map: &PlacementMap, without: &[ReplicaId]) -> Plan {
    let mut replicas = ReplicaCounts::of(map);
    let is_included = |replica: &ReplicaId| !without.contains(replica);
    replicas.0.retain(|replica, _| is_included(replica));
    let mut changed: BTreeMap<u16, Configuration> = BTreeMap::new();
    let mut plan = Plan::default();
    for shard in 0..map.shards().len() as u16 {
        let mut voters = map.shards()[usize::from(shard)].voters.clone();
        // A cluster that has grown can hold more replicas per shard than it started with.
        while voters.voters.len() < VOTER_COUNT_WANTED {
            let is_eligible = |node: ReplicaId| is_included(&node) && !voters.contains(node);
            let Some(node) = replicas.fewest(map, shard, is_eligible) else { break };
            voters = replicas.add(&voters, node);
            plan.votes_moved += 1;
            changed.insert(shard, voters.clone());
        }
    }
    plan.lower_bound = plan.votes_moved + replicas.excess();
    // A source node never becomes a destination, so a shard that was skipped for a pair of nodes
    // never needs to be checked again for that pair.
    let (mut ranks, mut cursors) = (BTreeMap::new(), BTreeMap::new());
    while let Some((most, fewest)) = replicas.extremes() {
        let voters_of = |shard: u16| {
            let now = &map.shards()[usize::from(shard)].voters;
            changed.get(&shard).unwrap_or(now)
        };
        let movable =
            |shard: &u16| voters_of(*shard).contains(most) && !voters_of(*shard).contains(fewest);
        let ranked = ranks.entry(fewest).or_insert_with(|| ranked(map, fewest));
        let at: &mut usize = cursors.entry((most, fewest)).or_default();
        // Such a shard exists, because `most` has more replicas than `fewest`.
        let Some(further) = ranked[*at..].iter().position(movable) else { break };
        *at += further;
        let shard = ranked[*at];
        let voters = replicas.move_replica(&voters_of(shard).clone(), most, fewest);
        changed.insert(shard, voters);
        plan.votes_moved += 1;
    }
    plan.shards = changed.into_iter().collect();
    plan
}

/// The leader of a shard and the replicas that could replace it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardLeader {
    /// The current leader.
    pub leader: ReplicaId,
    /// The nodes that could take over. Empty if leadership must not move.
    pub successors: Vec<ReplicaId>,
}

/// Reassigns leaders until no shard can move to a successor that leads at least two fewer shards
/// than its current leader.
pub fn spread_leaders(shards: &mut [ShardLeader]) {
    let mut counts: BTreeMap<ReplicaId, usize> = BTreeMap::new();
    shards.iter().for_each(|shard| *counts.entry(shard.leader).or_default() += 1);
    // Terminates because every move reduces the sum of the squared counts. Large differences go
    // first, since moves for small ones might have to be undone.
    let mut step = shards.len();
    while 2 <= step {
        let mut has_moved = false;
        for shard in shards.iter_mut() {
            let count = |node: &ReplicaId| counts.get(node).copied().unwrap_or(0);
            let fewest = shard.successors.iter().copied().min_by_key(count);
            if let Some(to) = fewest.filter(|to| count(to) + step <= count(&shard.leader)) {
                *counts.entry(core::mem::replace(&mut shard.leader, to)).or_default() -= 1;
                *counts.entry(to).or_default() += 1;
                has_moved = true;
            }
        }
        if !has_moved {
            step = if step == 2 { 0 } else { step.div_ceil(2) };
        }
    }
}

/// Returns all shards, sorted by descending rendezvous score for `node`.
fn ranked(map: &PlacementMap, node: ReplicaId) -> Vec<u16> {
    let name = &map.node(node).expect("counted nodes are in the map").name;
    let mut shards: Vec<u16> = (0..map.shards().len() as u16).collect();
    shards.sort_by_cached_key(|shard| core::cmp::Reverse((score(name, *shard), *shard)));
    shards
}

/// The number of replicas on each node.
struct ReplicaCounts(BTreeMap<ReplicaId, usize>);

impl ReplicaCounts {
    fn of(map: &PlacementMap) -> ReplicaCounts {
        let mut replicas: BTreeMap<ReplicaId, usize> =
            map.nodes().iter().map(|node| (node.replica, 0)).collect();
        for voter in map.shards().iter().flat_map(|shard| &shard.voters.voters) {
            *replicas.entry(*voter).or_default() += 1;
        }
        ReplicaCounts(replicas)
    }

    /// Returns the eligible node with the fewest replicas, breaking ties by rendezvous score.
    fn fewest(
        &self,
        map: &PlacementMap,
        shard: u16,
        is_eligible: impl Fn(ReplicaId) -> bool,
    ) -> Option<ReplicaId> {
        let nodes = map.nodes().iter().filter(|node| is_eligible(node.replica));
        let best = nodes.min_by_key(|node| {
            (self.0[&node.replica], core::cmp::Reverse(score(&node.name, shard)))
        });
        best.map(|node| node.replica)
    }

    fn add(&mut self, voters: &Configuration, to: ReplicaId) -> Configuration {
        *self.0.get_mut(&to).expect("the destination node has a count") += 1;
        Configuration::new(voters.voters.iter().copied().chain([to]).collect())
    }

    fn move_replica(
        &mut self,
        voters: &Configuration,
        from: ReplicaId,
        to: ReplicaId,
    ) -> Configuration {
        assert!(
            voters.contains(from) && !voters.contains(to),
            "a replica must move from a voter to a non-voter"
        );
        for (replica, count) in &mut self.0 {
            *count -= usize::from(*replica == from);
            *count += usize::from(*replica == to);
        }
        let others = voters.voters.iter().copied().filter(|voter| *voter != from);
        Configuration::new(others.chain([to]).collect())
    }

    /// Returns the nodes with the most and the fewest replicas, or `None` if their counts differ by
    /// at most one.
    fn extremes(&self) -> Option<(ReplicaId, ReplicaId)> {
        let (most, high) = self.0.iter().max_by_key(|(_, count)| **count)?;
        let (fewest, low) = self.0.iter().min_by_key(|(_, count)| **count)?;
        (low + 1 < *high).then_some((*most, *fewest))
    }

    /// Returns the minimum number of replicas that must move for all counts to differ by at most
    /// one.
    fn excess(&self) -> usize {
        let (sum, count) = (self.0.values().sum::<usize>(), self.0.len().max(1));
        let over: usize =
            self.0.values().map(|replicas| replicas.saturating_sub(sum.div_ceil(count))).sum();
        let under: usize =
            self.0.values().map(|replicas| (sum / count).saturating_sub(*replicas)).sum();
        over.max(under)
    }
}
