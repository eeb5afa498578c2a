//! Moves the leaders of a keyspace to its home, and for a cache also a copy.
//!
//! **Invariant.** A change of primary disconnects the subscribers of keyspace notifications, so no cache moves for
//! its home while there are any.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::view::{ShardView, View};
use super::{Home, MemberState, Step};
use crate::consensus::ReplicaId;
use crate::placement::planner::{Layout, Planner};
use crate::probes::Probe;

/// Plans to give each shard its leader on the home, if that has a replica.
pub(super) fn plan_leaders(view: &View<'_>, step: &mut Step) {
    for (shards, home) in movable_keyspaces(view) {
        let members = members_of(view, home);
        for shard in shards {
            let mut replicas = shard.replicas.voters.iter().copied();
            let Some(wanted) = replicas.find(|it| members.contains(it) && view.can_lead(*it))
            else {
                continue;
            };

            let is_there = shard.leader == Some(wanted);
            let changes = if shard.mode.uses_consensus() {
                (!is_there && view.may_transfer(shard)).then_some(&mut step.leaders)
            } else {
                // The preference also keeps a balance from taking the copy away from the clients.
                let needs_preference = home.has_clients && 1 < view.map.servers().count();
                let is_preferred = view.preferred_primary(shard) == Some(wanted);
                (!is_there || needs_preference && !is_preferred).then_some(&mut step.primaries)
            };
            if let Some(changes) = changes {
                Probe::LeaderSentHome.reach();
                changes.push((shard.id, wanted));
                step.pending += 1;
            }
        }
    }
}

/// Plans to move a copy of each cache shard to the home, if that has none and deserves one.
pub(super) fn plan_copies(view: &View<'_>, step: &mut Step) {
    let is_ready = |node: ReplicaId| view.state(node) == MemberState::Ready;
    for (shards, home) in movable_keyspaces(view).filter(|(_, home)| home.deserves_copy) {
        let entry = view.map.catalog().get(shards[0].id.keyspace);
        let Some(entry) = entry.filter(|entry| !entry.mode.is_durable()) else { continue };
        let members = members_of(view, home);
        let has_copy =
            |shard: &ShardView<'_>| members.iter().any(|it| shard.replicas.contains(*it));
        if shards.iter().all(has_copy) {
            continue;
        }

        let mut planner = Planner::new(view.map, |node| members.contains(&node) && is_ready(node));
        let mut layout = Layout::of_keyspace(view.map, entry);
        for (number, shard) in shards.iter().enumerate() {
            if !shard.is_moving && !has_copy(shard) {
                planner.attract(&mut layout, number, shard.leader);
            }
        }

        let planned = shards.iter().zip(layout.replicas(view.map));
        for (shard, replicas) in planned.filter(|(shard, new)| shard.replicas != new) {
            step.pending += 1;
            if step.moving + step.moves.len() < view.moves_max() {
                Probe::CopySentHome.reach();
                step.moves.push((shard.id, replicas));
            }
        }
    }
}

fn movable_keyspaces<'a>(view: &'a View<'a>) -> impl Iterator<Item = (&'a [ShardView<'a>], Home)> {
    let may_move = |shards: &&[ShardView<'_>]| {
        let id = shards[0].id.keyspace;
        view.map.has_home(id)
            && view.map.resharding_keyspaces().all(|entry| entry.id != id)
            && (shards[0].mode.uses_consensus() || !view.observed.has_event_subscribers)
    };
    view.keyspaces().filter(may_move).filter_map(|shards| {
        let observed = view.observed.homes.get(&shards[0].id.keyspace).copied();
        Some((shards, observed.or_else(|| current_home(view, shards))?))
    })
}

/// Returns the server that leads the most shards. It is the home until the requests show a better one.
fn current_home(view: &View<'_>, shards: &[ShardView<'_>]) -> Option<Home> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for leader in shards.iter().filter_map(|shard| shard.leader).filter(|it| view.can_lead(*it)) {
        *counts.entry(view.map.server_of(&view.map.node(leader)?.name)).or_default() += 1;
    }

    let (name, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    let server = view.map.node_named(name)?.replica;
    Some(Home { server, has_clients: false, deserves_copy: false })
}

fn members_of(view: &View<'_>, home: Home) -> Vec<ReplicaId> {
    let first = view.map.node(home.server);
    first.iter().flat_map(|it| view.map.members_of(&it.name)).map(|it| it.replica).collect()
}
