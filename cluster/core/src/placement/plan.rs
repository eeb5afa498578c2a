//! Plans the moves of `default`: turns an operator's request (move, drain, balance) into a map command.
//!
//! Planning is pure. `drain` and `balance` never remove a replica without adding one elsewhere, and
//! `balance` adds replicas to under-replicated shards. The module `planner` chooses the nodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::planner::{Layout, Planner, Shares};
use super::{MapCommand, MapError, PlacementMap, VOTER_COUNT_MAX, VOTER_COUNT_WANTED, check_count};
use crate::consensus::{Configuration, ReplicaId};

mod leaders;
#[cfg(test)]
mod tests;

/// A set of voter changes and its cost.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Plan {
    /// The shards that change and their new voters, sorted by shard.
    pub shards: Vec<(u16, Configuration)>,
    /// The number of replicas moved or added. Each requires copying a shard.
    pub votes_moved: usize,
    /// A lower bound on the number of moves that any plan needs to give the nodes these shares.
    pub lower_bound: usize,
    /// Shards that should move but cannot, because every eligible node already has a replica.
    pub stuck: Vec<u16>,
}

impl Plan {
    /// Returns the command that applies this plan to `map`, or `None` if the plan is empty.
    pub fn command(&self, map: &PlacementMap) -> Option<MapCommand> {
        let at_epoch = map.epoch();
        let shards = self.shards.clone();
        (!shards.is_empty()).then_some(MapCommand::SetVoters { at_epoch, shards })
    }
}

/// Plans to replace the voters of `shard` with `voters`.
///
/// # Errors
/// The shard or a node is unknown, a node or a server is listed twice, or there are too few or too many voters.
pub fn move_shard(map: &PlacementMap, shard: u16, voters: &[ReplicaId]) -> Result<Plan, MapError> {
    let placement = map.shards().get(usize::from(shard)).ok_or(MapError::UnknownShard(shard))?;
    for (index, voter) in voters.iter().enumerate() {
        let node = map.node(*voter).ok_or(MapError::UnknownNode(*voter))?;
        if voters[..index].contains(voter) {
            return Err(MapError::Duplicate(node.name.clone()));
        }
    }
    check_count("voters of a shard", voters.len(), VOTER_COUNT_MAX)?;
    let least = VOTER_COUNT_WANTED.min(map.servers().count());
    if voters.len() < least {
        return Err(MapError::TooFewVoters { count: voters.len(), least });
    }
    let wanted = Configuration::new(voters.to_vec());
    map.check_separate(&wanted)?;
    let now = &placement.voters;
    let joining = wanted.voters.iter().filter(|&&voter| !now.contains(voter)).count();
    let shards = if wanted == *now { Vec::new() } else { Vec::from([(shard, wanted)]) };
    Ok(Plan { shards, votes_moved: joining, lower_bound: joining, stuck: Vec::new() })
}

/// Plans to move every replica of `node` to another node for which `may_vote` is true. Shards
/// without such a node are listed in `Plan::stuck`. The first member of a server stands for all of its members.
///
/// # Errors
/// `MapError::UnknownNode` if `node` is not in the map.
pub fn drain(
    map: &PlacementMap,
    node: ReplicaId,
    may_vote: impl Fn(ReplicaId) -> bool,
) -> Result<Plan, MapError> {
    map.node(node).ok_or(MapError::UnknownNode(node))?;
    let drained = drained_with(map, node);
    let may_vote = |other| may_vote(other) && !drained.contains(&other);
    let mut planner = Planner::new(map, may_vote).or_any(may_vote);

    let mut layout = Layout::of_default(map);
    let stuck = drained.iter().flat_map(|member| planner.drain(&mut layout, *member, false));
    let mut stuck = Vec::from_iter(stuck);
    stuck.sort_unstable();
    Ok(Plan { stuck, ..plan_for(map, &layout) })
}

/// Returns a node and, if it is a first member, the others of its server.
pub(super) fn drained_with(map: &PlacementMap, node: ReplicaId) -> Vec<ReplicaId> {
    let members = map.node(node).into_iter().flat_map(|node| map.members_of(&node.name));
    members.map(|member| member.replica).collect()
}

/// Plans to bring every shard up to the target number of voters and to spread replicas over all
/// nodes except those in `without`. Unless zones, hosts or weights require it, the resulting replica
/// counts differ by at most one.
pub fn balance(map: &PlacementMap, without: &[ReplicaId]) -> Plan {
    let mut planner = Planner::new(map, |node| !without.contains(&node));
    let mut layout = Layout::of_default(map);
    // A cluster that has grown can hold more replicas per shard than it started with.
    planner.grow(&mut layout, VOTER_COUNT_WANTED);
    // The other keyspaces are planned afterwards, and even out the totals.
    planner.balance(&mut layout, Shares::Keyspace);
    plan_for(map, &layout)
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
    leaders::spread(shards, |_| 1);
}

/// Like `spread_leaders`, in proportion to the nodes' weights.
pub fn spread_leaders_by_weight(map: &PlacementMap, shards: &mut [ShardLeader]) {
    let weights = map.nodes().iter().map(|node| (node.replica, map.profile_of(node).weight));
    let weights = BTreeMap::from_iter(weights);
    leaders::spread(shards, |node| weights.get(&node).map_or(1, |weight| *weight as usize));
}

fn plan_for(map: &PlacementMap, layout: &Layout) -> Plan {
    let mut plan =
        Plan { lower_bound: layout.growth_since(&Layout::of_default(map)), ..Plan::default() };
    for ((shard, old), new) in (0..).zip(map.shards()).zip(layout.replicas(map)) {
        plan.votes_moved += new.voters.iter().filter(|it| !old.voters.contains(**it)).count();
        plan.shards.extend((old.voters != new).then_some((shard, new)));
    }
    plan
}
