//! The rebalancer's decisions, as a pure function of the map and of what the placement leader has
//! observed. It restores lost replicas first, then moves keyspaces to their homes, then evens out the replicas, and
//! then the other leaders.
//!
//! **Invariant.** A shard's replicas change only while its data can be read. The map therefore keeps
//! naming a node that has the last copy, which prevents that node's removal.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use self::goal::Goal;
pub use self::splits::{Memory, SplitObstacle};
pub use self::traffic::{Home, Load, Traffic};
use self::view::{ShardView, View};
use super::PlacementMap;
use super::catalog::{KeyspaceEntry, KeyspaceId, ShardId};
use super::plan::{ShardLeader, spread_leaders_by_weight};
use super::planner::{Layout, Planner};
use crate::consensus::{Configuration, ReplicaId};
use crate::probes::Probe;

mod goal;
mod homes;
mod splits;
#[cfg(test)]
mod tests;
mod traffic;
mod view;

/// The state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// It takes replicas and leaders.
    Ready,
    /// It runs and takes leaders, but has no space for more replicas.
    Full,
    /// It runs, but takes neither: it is starting or stopping, or has a fault.
    Impaired,
    /// It has been `Impaired` for the delay, so its unfinished copies are given up.
    Stalled,
    /// It does not run.
    Down,
    /// It has been `Down` for the delay.
    Lost,
}

/// What the placement leader knows beyond the map.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The state of each member. A missing one is `Down`.
    pub members: BTreeMap<ReplicaId, MemberState>,
    /// The members that lack a link to a running one. As leaders they could not serve its clients.
    pub partly_connected: Vec<ReplicaId>,
    /// The leader and the actual voters of each Paxos shard that has a leader.
    pub groups: BTreeMap<ShardId, (ReplicaId, Configuration)>,
    /// Whether no member has joined, failed or returned recently. Balancing waits for that.
    pub is_stable: bool,
    /// The homes that `Traffic` has chosen.
    pub homes: BTreeMap<KeyspaceId, Home>,
    /// Whether a client of any member subscribes to keyspace notifications.
    pub has_event_subscribers: bool,
    /// Whether clients are redirected to the leaders.
    pub redirects: bool,
    /// How full the caches are.
    pub memory: Memory,
}

/// The changes to make now, and the work that remains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Step {
    /// The new replicas of the shards that begin to move.
    pub moves: Vec<(ShardId, Configuration)>,
    /// The Paxos shards that should have another leader.
    pub leaders: Vec<(ShardId, ReplicaId)>,
    /// The new preferred primaries.
    pub primaries: Vec<(ShardId, ReplicaId)>,
    /// The new entry of a cache that begins to split.
    pub split: Option<KeyspaceEntry>,
    /// The caches that could use more shards and do not get them.
    pub unsplit: Vec<(KeyspaceId, SplitObstacle)>,
    /// The number of shards that are already moving.
    pub moving: usize,
    /// The number of shards that will move or get another leader, including those above.
    pub pending: usize,
    /// The number of shards that should move, but of which too few replicas are running.
    pub unreadable: usize,
    /// The number of shards that should move, but for which no node is ready.
    pub unplaced: usize,
    /// The number of multi-master shards that keep a replica in a zone which may only be cut off.
    pub kept_in_zone: usize,
    /// The members that are down and have replicas.
    pub down: Vec<ReplicaId>,
    /// Whether nothing is done, because so many members are down that the cause is probably
    /// temporary, and the others might not hold their data.
    pub has_too_many_down: bool,
}

/// Plans the rebalancer's steps. It keeps the goal of a balance between steps, because planning again
/// after each could move a replica twice.
#[derive(Debug, Default)]
pub struct Scheduler {
    goal: Goal,
}

impl Scheduler {
    /// Returns the next step.
    pub fn step(&mut self, map: &PlacementMap, observed: &Observed) -> Step {
        let view = View::new(map, observed);
        let (up, mut down): (Vec<_>, Vec<_>) = view.members().partition(|it| view.is_up(*it));
        down.retain(|node| map.has_replicas(*node));

        let down_count = count_servers(map, &down);
        let mut step = Step {
            has_too_many_down: 1 < down_count && count_servers(map, &up) < 2 * down_count,
            moving: view.shards.iter().filter(|shard| view.is_advancing(shard)).count(),
            down,
            ..Step::default()
        };
        if step.has_too_many_down {
            Probe::TooManyDown.reach();
            return step;
        }
        plan_repairs(&view, &mut step);
        if step.pending != 0 {
            return step;
        }

        // Clients leave a member that is down, so their leaders cannot wait for it. A balance must know the new
        // primaries, because it leaves their copies in place.
        homes::plan_leaders(&view, &mut step);
        let awaits_member = step.down.iter().any(|it| view.state(*it) == MemberState::Down);
        // The primaries gather the shards of a merge, which a balance would undo.
        let resharding_count = map.resharding_keyspaces().count();
        step.pending += resharding_count;
        if !awaits_member && step.primaries.is_empty() && resharding_count == 0 {
            self.plan_placement(&view, &mut step);
        }

        match observed.is_stable {
            true => step,
            false => Step {
                moves: Vec::new(),
                leaders: Vec::new(),
                primaries: Vec::new(),
                split: None,
                ..step
            },
        }
    }

    fn plan_placement(&mut self, view: &View<'_>, step: &mut Step) {
        splits::plan(view, step);
        if step.split.is_some() {
            return;
        }

        let transfer_count = step.pending;
        homes::plan_copies(view, step);
        if step.pending == transfer_count {
            self.plan_balance(view, step);
        }

        if step.pending == transfer_count && step.moving == 0 {
            let spread = view.keyspaces().filter(|it| !view.map.has_home(it[0].id.keyspace));
            spread.for_each(|shards| plan_leaders(view, shards, step));
        }
    }

    fn plan_balance(&mut self, view: &View<'_>, step: &mut Step) {
        for (shard, goal) in view.shards.iter().zip(self.goal.update(view)) {
            let mut added = goal.voters.iter().filter(|node| !shard.holders.contains(node));
            if view.to_replace(shard).next().is_some() {
                continue; // `plan_repairs` has counted it.
            } else if !shard.is_readable {
                step.unreadable += 1;
            } else if goal == shard.replicas {
                step.unplaced += usize::from(shard.is_moving && !view.is_advancing(shard));
            } else if !added.all(|node| view.state(*node) == MemberState::Ready) {
                step.unplaced += 1;
            } else {
                step.pending += 1;
                if !view.is_advancing(shard) && step.moving + step.moves.len() < view.moves_max() {
                    Probe::BalancePlanned.reach();
                    step.moves.push((shard.id, goal.clone()));
                }
            }
        }
    }
}

fn count_servers(map: &PlacementMap, members: &[ReplicaId]) -> usize {
    let nodes = members.iter().filter_map(|member| map.node(*member));
    BTreeSet::from_iter(nodes.map(|node| map.server_of(&node.name))).len()
}

/// Replaces lost replicas. They have their own limit, so that they never wait for a balance.
fn plan_repairs(view: &View<'_>, step: &mut Step) {
    let map = view.map;
    let mut planner = Planner::new(map, |node| view.state(node) == MemberState::Ready);
    let mut repairs = Vec::new();
    let has_loss = |shard: &ShardView<'_>| view.to_replace(shard).next().is_some();

    for shards in view.keyspaces().filter(|shards| shards.iter().any(has_loss)) {
        let entry = map.catalog().get(shards[0].id.keyspace);
        let mut layout =
            entry.map_or_else(|| Layout::of_default(map), |it| Layout::of_keyspace(map, it));
        for (number, shard) in shards.iter().enumerate().filter(|it| has_loss(it.1)) {
            Probe::ShardUnreadable.reach_if(|| !shard.is_readable);
            let (kept, replaced): (Vec<_>, Vec<_>) =
                view.to_replace(shard).partition(|node| view.may_serve_its_zone(shard, *node));
            step.kept_in_zone += usize::from(!kept.is_empty());
            if !shard.is_readable {
                step.unreadable += 1;
            } else if !replaced.into_iter().all(|it| planner.replace(&mut layout, number, it)) {
                step.unplaced += 1;
            }
        }

        let planned = shards.iter().zip(layout.replicas(map));
        repairs.extend(planned.filter(|(shard, new)| shard.replicas != new));
    }

    repairs.sort_by_key(|(shard, _)| (!shard.mode.is_durable(), view.copy_count(shard)));
    let is_repairing = |it: &&ShardView<'_>| {
        view.is_advancing(it) && view.copy_count(it) < it.replicas.voters.len()
    };
    let free = view.moves_max().saturating_sub(view.shards.iter().filter(is_repairing).count());

    Probe::RepairPlanned.reach_if(|| !repairs.is_empty());
    Probe::RepairsLimited.reach_if(|| free < repairs.len());
    step.pending = repairs.len();
    step.moves.extend(repairs.into_iter().take(free).map(|(shard, new)| (shard.id, new)));
}

fn plan_leaders(view: &View<'_>, shards: &[ShardView<'_>], step: &mut Step) {
    let candidate = |shard: &ShardView<'_>| {
        let leader = shard.leader?;
        let stays = !view.may_spread(shard);
        let successors =
            shard.holders.iter().copied().filter(|it| !stays && view.can_lead(*it)).collect();
        Some(((shard.id, leader), ShardLeader { leader, successors }))
    };
    let (before, mut after): (Vec<_>, Vec<_>) = shards.iter().filter_map(candidate).unzip();
    spread_leaders_by_weight(view.map, &mut after);
    let after = before.iter().zip(&after).map(|((id, _), planned)| (*id, planned.leader));
    let changes = Vec::from_iter(after.clone().zip(&before).filter(|(new, old)| new != *old));
    Probe::LeadersSpread.reach_if(|| !changes.is_empty());
    step.pending += changes.len();
    if shards[0].mode.uses_consensus() {
        step.leaders.extend(changes.into_iter().map(|(new, _)| new));
    } else if !changes.is_empty() {
        // Without a preference, a shard's primary would change with the number of members.
        step.primaries.extend(after);
    }
}
