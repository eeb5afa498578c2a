//! Checks that all nodes of a healed cluster name the same leader for every shard, including the
//! nodes that have no replica of it. Cluster clients rely on any node's answer.

use std::time::Duration;

use evenkeel_runtime::simulated;

use crate::simulation::check_phase::{CONVERGE_TIMEOUT, is_done_within};
use crate::simulation::{World, host_name};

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

/// A running node's index, and the name of each shard's leader according to that node.
type View = (usize, Vec<Option<String>>);

fn views(world: &World) -> Vec<View> {
    let view = |index: usize| {
        let topology = world.hosts[index].node.borrow().upgrade()?.topology();
        let name = |member: usize| topology.members[member].name.clone();
        Some((index, topology.shards.iter().map(|shard| shard.leader.map(name)).collect()))
    };
    (0..world.hosts.len()).filter_map(view).collect()
}

fn disagreement(views: &[View]) -> Option<String> {
    let (first, expected) = views.first()?;
    views.iter().find_map(|(index, leaders)| {
        let differs =
            |shard: &usize| leaders[*shard].is_none() || leaders[*shard] != expected[*shard];
        let shard = (0..leaders.len()).find(differs)?;
        Some(format!(
            "for shard {shard}, {} names {:?} and {} names {:?}",
            host_name(*first),
            expected[shard],
            host_name(*index),
            leaders[shard]
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_or_different_leader_is_rejected() {
        let check = |leaders: [Option<&str>; 2]| {
            let view = |index: usize| (index, vec![leaders[index].map(str::to_owned)]);
            disagreement(&[view(0), view(1)])
        };
        assert_eq!(check([Some("a"), Some("a")]), None);
        assert!(check([Some("a"), Some("b")]).is_some());
        assert!(check([Some("a"), None]).is_some());
        assert!(check([None, None]).is_some());
    }
}
