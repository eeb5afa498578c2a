//! Checks that all nodes of a healed cluster name the same leader for every shard, including the
//! nodes that have no replica of it. Cluster clients rely on any node's answer.

use std::time::Duration;

use evenkeel_runtime::simulated;

use super::leader_views::{View, disagreement};
use crate::simulation::World;
use crate::simulation::check_phase::{CONVERGE_TIMEOUT, is_done_within};

/// Waits for the nodes to agree, and fails the run if they do not.
pub(crate) async fn check(world: &World) {
    let agreed = async {
        while disagreement(&views(world)).is_some() {
            simulated::sleep_true(Duration::from_millis(20)).await;
        }
    };
    if !is_done_within(CONVERGE_TIMEOUT, agreed).await {
        let found = disagreement(&views(world)).unwrap_or_default();
        let claim = format!("the nodes disagree on leaders after {CONVERGE_TIMEOUT:?}: {found}");
        world.fail("convergence", claim, Vec::new());
    }
}

fn views(world: &World) -> Vec<View> {
    let view = |index: usize| {
        let topology = world.hosts[index].node.borrow().upgrade()?.topology();
        let name = |member: usize| topology.members[member].name.clone();
        Some((index, topology.shards.iter().map(|shard| shard.leader.map(name)).collect()))
    };
    (0..world.hosts.len()).filter_map(view).collect()
}
