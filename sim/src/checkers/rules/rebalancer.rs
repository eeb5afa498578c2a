//! Holds each step of the rebalancer against what docs/operations/rebalancer.md promises.

use std::collections::BTreeMap;

use evenkeel_core::consensus::{Configuration, ReplicaId};
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{Mode, ShardId};
use evenkeel_core::placement::rebalance::MemberState::{
    self, Down, Full, Impaired, Lost, Ready, Stalled,
};
use evenkeel_core::placement::rebalance::{Observed, Scheduler, Step};
use evenkeel_runtime::simulated::{self, clocks};

use super::{Checked, InvariantViolation, group_of};
use crate::checkers::invariants::names::ShardName;
use crate::environment::fault::NodeIndex;
use crate::environment::probes;
use crate::random::Random;
use crate::reports::events::KeyEvent;
use crate::simulation::World;

/// A balance waits for the delay, but at most this long, after the running members have changed.
const STABLE_US_MAX: u64 = 10_000_000;

/// What each node has seen as the leader of the placement group.
#[derive(Default)]
pub(super) struct Rebalancer(BTreeMap<NodeIndex, Leader>);

/// The times are on that node's clock. They include those between its terms, so they are upper bounds.
#[derive(Default)]
struct Leader {
    states: BTreeMap<ReplicaId, MemberState>,
    now_us: u64,
    stable_us: u64,
    /// For how long each member has been down, and impaired, since it last worked.
    outages_us: BTreeMap<ReplicaId, (u64, u64)>,
}

struct View<'a> {
    map: &'a PlacementMap,
    observed: &'a Observed,
}

impl Rebalancer {
    pub(super) fn check(
        &mut self,
        world: &World,
        node: NodeIndex,
        (map, observed, step): (&PlacementMap, &Observed, &Step),
    ) -> Checked {
        let leader = self.0.entry(node).or_default();
        let view = View { map, observed };
        if leader.states != observed.members {
            world.note_step(KeyEvent::new(
                0,
                format!("the rebalancer sees: {}", states(observed)),
                [],
            ));
        }
        let delay_us = map.catalog().rebalancing().delay_ms * 1_000;
        leader.advance(clocks::reading(world.id(node)).monotonic_us, observed, delay_us)?;
        if view.is_large_outage() {
            (leader.outages_us, leader.now_us) = (BTreeMap::new(), u64::MAX);
        }
        for (id, new) in &step.moves {
            let text = format!(
                "the rebalancer plans {:?} for shard {}",
                new.voters,
                ShardName(group_of(*id))
            );
            world.note_write(|| KeyEvent::new(0, text, []));
        }
        view.check_step(step, delay_us.min(STABLE_US_MAX) <= leader.stable_us)?;
        check_other_states(world, map, observed)
    }
}

/// A run has few outages, so the scheduler also plans for its map with random states of the members.
fn check_other_states(world: &World, map: &PlacementMap, observed: &Observed) -> Checked {
    let mut random = Random::new(world.plan.seed ^ simulated::now_ns(), "member states");
    if map.nodes().len() < 4 || random.coin() {
        return Ok(());
    }
    let mut observed = observed.clone();
    for _ in 0..random.between(1, 3) {
        let state = *random.pick(&[Lost, Lost, Lost, Down, Full, Impaired, Stalled]);
        observed.members.insert(random.pick(map.nodes()).replica, state);
    }
    let step = probes::uncounted(|| Scheduler::default().step(map, &observed));
    View { map, observed: &observed }.check_step(&step, observed.is_stable).map_err(|it| {
        InvariantViolation {
            claim: format!("{}, given that {}", it.claim, states(&observed)),
            ..it
        }
    })
}

fn states(observed: &Observed) -> String {
    let states =
        observed.members.iter().map(|(member, state)| format!("{member:?} is {}", name(*state)));
    Vec::from_iter(states).join(", ")
}

pub(super) fn check_not_paused(map: &PlacementMap) -> Checked {
    let settings = map.catalog().rebalancing();
    require!(
        "operator-is-obeyed",
        settings.is_enabled && !settings.is_paused,
        "rebalances although that is paused"
    );
    Ok(())
}

impl Leader {
    fn advance(&mut self, now_us: u64, observed: &Observed, delay_us: u64) -> Checked {
        let elapsed_us = now_us.saturating_sub(std::mem::replace(&mut self.now_us, now_us));
        self.stable_us += elapsed_us;
        for (member, state) in &observed.members {
            let old = self.states.get(member);
            let outage_us = self.outages_us.entry(*member).or_default();
            match old {
                Some(Down | Lost) => outage_us.0 += elapsed_us,
                Some(Impaired | Stalled) => outage_us.1 += elapsed_us,
                _ => *outage_us = (0, 0),
            }
            if old.is_some_and(|old| is_up(*old)) != is_up(*state) {
                self.stable_us = 0;
            }
            let waited_us = if *state == Lost { outage_us.0 } else { outage_us.1 };
            require!(
                "lost-only-after-delay",
                !matches!(state, Lost | Stalled) || delay_us <= waited_us,
                "counts {member:?} as {} after {} of {} ms",
                name(*state),
                waited_us / 1_000,
                delay_us / 1_000
            );
        }
        self.states.clone_from(&observed.members);
        Ok(())
    }
}

impl View<'_> {
    fn check_step(&self, step: &Step, is_stable: bool) -> Checked {
        let change_count = step.moves.len() + step.leaders.len() + step.primaries.len();
        require!(
            "no-move-in-large-outage",
            change_count == 0 || !self.is_large_outage(),
            "plans changes while {:?} are down",
            self.down()
        );
        let mut repair_count = 0;
        for (id, new) in &step.moves {
            repair_count += usize::from(self.check_move(*id, new)?);
        }
        // Leaders go home also while a member is down.
        let new_leaders = step.leaders.iter().chain(&step.primaries);
        let home_count = new_leaders.filter(|(id, _)| self.map.has_home(id.keyspace)).count();
        let is_stable = is_stable
            && (home_count == change_count || self.down().iter().all(|it| self.state(*it) == Lost));
        require!(
            "balance-only-when-stable",
            is_stable || repair_count == change_count,
            "balances although a member is down or has just changed its state"
        );
        let moving = step.moves.len() + if repair_count == 0 { self.advancing_count() } else { 0 };
        let limit = self.map.catalog().rebalancing().moves_max as usize;
        require!(
            "moves-within-limit",
            step.moves.is_empty() || moving <= limit,
            "has {moving} shards moving, but the limit is {limit}"
        );
        step.leaders.iter().try_for_each(|(id, to)| self.check_transfer(*id, *to))
    }

    /// Returns the members that have replicas and do not run.
    fn down(&self) -> Vec<ReplicaId> {
        let members = self.observed.members.keys().copied();
        members.filter(|it| !self.is_up(*it) && self.map.has_replicas(*it)).collect()
    }

    fn is_large_outage(&self) -> bool {
        let up = self.observed.members.values().filter(|it| is_up(**it)).count();
        let down = self.down().len();
        1 < down && up + down < 3 * down
    }

    /// Returns whether the move is a repair.
    fn check_move(&self, id: ShardId, new: &Configuration) -> Result<bool, InvariantViolation> {
        let shard = ShardName(group_of(id));
        let (old, holders) = self.replicas_and_holders(id);
        let removed = Vec::from_iter(
            old.voters.iter().filter(|it| !new.contains(**it)).map(|it| self.state(*it)),
        );
        let is_repair = removed.iter().any(|it| matches!(it, Lost | Stalled));
        let wanted = self.map.catalog().get(id.keyspace).map_or(3, |it| it.replicas.into());
        require!(
            "move-keeps-replicas",
            old.voters.len().min(wanted) <= new.voters.len() && !removed.contains(&Down),
            "changes shard {shard} from {:?} to {:?}",
            old.voters,
            new.voters
        );
        for added in new.voters.iter().filter(|it| !old.contains(**it)) {
            require!(
                "move-to-ready-member",
                self.state(*added) == Ready || holders.contains(added),
                "moves shard {shard} to {added:?}, which is {}",
                name(self.state(*added))
            );
            require!(
                "operator-is-obeyed",
                !self.map.is_excluded(*added),
                "moves shard {shard} to the drained {added:?}"
            );
        }
        let is_pinned = id.keyspace.0 == 0
            && self.map.catalog().rebalancing().pinned_shards.contains(&id.shard);
        require!(
            "operator-is-obeyed",
            is_repair || !is_pinned || old.voters.iter().any(|it| self.map.is_excluded(*it)),
            "moves shard {shard}, whose voters the operator has chosen"
        );
        require!(
            "move-needs-readable-shard",
            self.is_readable(id, &holders),
            "moves shard {shard}, although too few of {holders:?} run"
        );
        Ok(is_repair)
    }

    fn check_transfer(&self, id: ShardId, to: ReplicaId) -> Checked {
        let shard = ShardName(group_of(id));
        let group = self.observed.groups.get(&id);
        let can_lead =
            matches!(self.state(to), Ready | Full) && !self.observed.partly_connected.contains(&to);
        require!(
            "move-to-ready-member",
            can_lead && group.is_some_and(|(_, voters)| voters.contains(to)),
            "wants {to:?} to lead shard {shard}, which it cannot"
        );
        let pinned = self
            .map
            .catalog()
            .rebalancing()
            .pinned_leaders
            .get(&id.shard)
            .filter(|_| id.keyspace.0 == 0);
        require!(
            "operator-is-obeyed",
            !self.map.is_excluded(to) && pinned != group.map(|(leader, _)| leader),
            "wants {to:?} to lead shard {shard}, against the operator's decision"
        );
        Ok(())
    }

    /// Counts the moves in which all nodes work.
    fn advancing_count(&self) -> usize {
        let of_default = self.observed.groups.keys().copied().filter(|id| id.keyspace.0 == 0);
        let is_advancing = |id: &ShardId| {
            let (replicas, holders) = self.replicas_and_holders(*id);
            replicas.voters.iter().any(|it| !holders.contains(it))
                && !holders.is_empty()
                && replicas.voters.iter().chain(&holders).all(|it| self.state(*it) == Ready)
        };
        of_default
            .chain(self.map.catalog().shards().map(|(id, ..)| id))
            .filter(is_advancing)
            .count()
    }

    fn replicas_and_holders(&self, id: ShardId) -> (&Configuration, Vec<ReplicaId>) {
        let voters =
            self.observed.groups.get(&id).map(|(_, it)| it.voters.clone()).unwrap_or_default();
        let Some(shard) = self.map.catalog().shard(id) else {
            return (&self.map.shards()[usize::from(id.shard)].voters, voters);
        };
        let holders = match &shard.primary {
            Some(primary) => [&primary.in_sync.voters[..], &[primary.node]].concat(),
            None if self.mode(id) != Mode::MultiMaster => voters,
            None if shard.is_moving() => shard.previous_replicas.voters.clone(),
            None => shard.replicas.voters.clone(),
        };
        (&shard.replicas, holders)
    }

    fn is_readable(&self, id: ShardId, holders: &[ReplicaId]) -> bool {
        let running = holders.iter().filter(|it| self.is_up(**it)).count();
        let members = holders.iter().filter(|it| self.map.node(**it).is_some()).count();
        match self.mode(id) {
            Mode::MultiMaster => holders.len() <= 2 * running || running == members,
            mode => !mode.uses_consensus() || holders.len() < 2 * running,
        }
    }

    fn mode(&self, id: ShardId) -> Mode {
        self.map.catalog().get(id.keyspace).map_or(Mode::Paxos, |entry| entry.mode)
    }

    fn state(&self, member: ReplicaId) -> MemberState {
        self.observed.members.get(&member).copied().unwrap_or(Down)
    }

    fn is_up(&self, member: ReplicaId) -> bool {
        is_up(self.state(member))
    }
}

fn is_up(state: MemberState) -> bool {
    !matches!(state, Down | Lost)
}

fn name(state: MemberState) -> String {
    format!("{state:?}").to_lowercase()
}
