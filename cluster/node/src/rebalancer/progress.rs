//! Describes a step of the rebalancer to an operator.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::rebalance::{MemberState, Observed, SplitObstacle, Step};
use evenkeel_wire::peer::membership::Progress;

use super::members::MemberTimers;
use crate::api::RebalancerState::{self, Blocked, Idle, Moving, Waiting};
use crate::diagnostics::conditions::list_names;

pub(super) fn describe(
    map: &PlacementMap,
    observed: &Observed,
    timers: &MemberTimers,
    step: &Step,
) -> Progress {
    let (state, message) = explain(map, observed, timers, step);
    let mut progress = Progress {
        map_epoch: map.epoch(),
        state: state.name().to_owned(),
        message,
        moving: step.moving as u64,
        unsplit: step
            .unsplit
            .iter()
            .map(|(id, obstacle)| (id.0.into(), explain_unsplit(*obstacle).to_owned()))
            .collect(),
        ..Progress::default()
    };
    // Shards that only wait for an election or for a new member's first report are not blocked.
    let blocked = match state {
        Blocked => step.unreadable + step.unplaced,
        _ if !observed.is_stable => 0,
        _ if step.down.is_empty() => step.unplaced,
        _ => step.unreadable + step.unplaced,
    };
    progress.blocked = (blocked + step.kept_in_zone) as u64;
    progress.pending = (step.pending + step.unreadable + step.unplaced - blocked) as u64;
    if !map.catalog().rebalancing().is_paused {
        progress.moving += step.moves.len() as u64;
        progress.pending -= step.moves.len() as u64;
    }
    progress
}

fn explain(
    map: &PlacementMap,
    observed: &Observed,
    timers: &MemberTimers,
    step: &Step,
) -> (RebalancerState, String) {
    let (awaited, lost): (Vec<_>, Vec<_>) =
        step.down.iter().partition(|it| timers.remaining_us(**it) != 0);

    if step.has_too_many_down {
        let down = names(map, &step.down);
        (
            Blocked,
            format!(
                "more than a third of the members are down ({down}): start them, or drain those that will not return"
            ),
        )
    } else if step.moving != 0 || !step.moves.is_empty() {
        match lost.is_empty() {
            true => (Moving, "copying replicas".to_owned()),
            false => (Moving, format!("restoring the replicas of {}", names(map, &lost))),
        }
    } else if let Some(us) = awaited.iter().map(|node| timers.remaining_us(*node)).min() {
        let awaited = names(map, &awaited);
        let seconds = us.div_ceil(1_000_000);
        (
            Waiting,
            format!(
                "{seconds} s are left for {awaited} to return before replicas are restored elsewhere"
            ),
        )
    } else if step.kept_in_zone != 0 && step.pending + step.unreadable + step.unplaced == 0 {
        let lost = names(map, &lost);
        (
            Blocked,
            format!(
                "multi-master replicas stay in a zone that may only be cut off: start or reconnect {lost}, or drain those that will not return"
            ),
        )
    } else if step.pending + step.unreadable + step.unplaced == 0 {
        (Idle, "the replicas and leaders are balanced".to_owned())
    } else if let Some(entry) = map.resharding_keyspaces().next() {
        (Moving, format!("changing the number of shards of `{}`", entry.name))
    } else if !observed.is_stable {
        (Waiting, "a member has just joined, returned, failed or been drained".to_owned())
    } else if step.pending != 0 {
        (Moving, "moving leaders and primaries".to_owned())
    } else if step.unplaced != 0 {
        (Blocked, explain_unplaced(map, observed))
    } else if lost.is_empty() {
        (Waiting, "some shards have no leader".to_owned())
    } else {
        (
            Blocked,
            format!(
                "some shards have too few running replicas to copy from: start {}",
                names(map, &lost)
            ),
        )
    }
}

fn explain_unsplit(obstacle: SplitObstacle) -> &'static str {
    match obstacle {
        SplitObstacle::FixedCount => {
            "is nearly full while another node has room, but splits only after `evenkeel keyspace \
             alter` with `--shards auto` or a number"
        }
        SplitObstacle::NoRoom => {
            "is nearly full, but does not split, because no other node has room"
        }
        SplitObstacle::Subscribers => {
            "could use more shards, but a split would disconnect the subscribers of keyspace \
             notifications: `evenkeel keyspace alter` with `--shards` does it anyway"
        }
    }
}

fn explain_unplaced(map: &PlacementMap, observed: &Observed) -> String {
    let remedy = |text: &str, applies: &dyn Fn(ReplicaId, MemberState) -> bool| {
        let members = observed.members.iter().filter(|(node, state)| applies(**node, **state));
        let nodes = Vec::from_iter(members.map(|(node, _)| *node));
        (!nodes.is_empty()).then(|| format!(", or {text} {}", names(map, &nodes)))
    };
    let remedies = [
        remedy("start", &|_, state| state == MemberState::Lost),
        remedy("provide more disk space (`storage.disk_bytes_max`) on", &|_, state| {
            state == MemberState::Full
        }),
        remedy("check", &|_, state| matches!(state, MemberState::Impaired | MemberState::Stalled)),
        remedy("run `evenkeel cluster balance` to use", &|node, _| map.is_excluded(node)),
    ];
    format!(
        "no node can take some replicas: add a node{}",
        String::from_iter(remedies.into_iter().flatten())
    )
}

fn names(map: &PlacementMap, nodes: &[ReplicaId]) -> String {
    let mut names = Vec::from_iter(nodes.iter().filter_map(|node| Some(&map.node(*node)?.name)));
    names.sort_unstable();
    list_names(&names)
}

#[cfg(test)]
mod tests;
