//! Gives the nodes zones, hosts and weights, and checks after healing that a balance puts the
//! replicas of every shard into different zones. A node that has lost its disk rejoins by address.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_node::config::{NodeConfig, NodeProfile, PipelineOrdering, StartOptions};
use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;

use super::probe::{self, Probe, RETRY_PAUSE};
use crate::environment::fault::NodeIndex;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{SERVE_TIMEOUT, converge, is_done_within};
use crate::simulation::{World, host_name, world};

const WORKLOAD: NamedWorkload = NamedWorkload::Zones;
pub(super) const ZONE_COUNT: usize = 3;

pub(crate) fn start_options(world: &World, index: NodeIndex, config: &NodeConfig) -> StartOptions {
    let mut options = StartOptions::default();
    if world.plan.knobs.has_workload(NamedWorkload::KeyOrder) {
        options.pipeline_ordering = PipelineOrdering::Key;
    }
    if world.plan.knobs.has_workload(WORKLOAD) {
        options.profile = profile(index);
        // Until every node has started, the cluster may still have to bootstrap.
        if world.hosts.iter().all(|host| host.starts.get() != 0) {
            let others = config.cluster.members.iter().filter(|it| it.name != config.name);
            options.join = others.take(2).map(|member| member.peer.clone()).collect();
        }
    }
    options
}

/// The nodes go round the zones, and each host has two nodes.
fn profile(index: NodeIndex) -> NodeProfile {
    let mut profile = NodeProfile::default();
    let zone = index % ZONE_COUNT;
    profile.zone = Some(format!("zone-{zone}"));
    profile.host = Some(format!("host-{zone}-{}", index / ZONE_COUNT / 2));
    profile.weight = 1 + index as u32 % 2;
    profile
}

pub(crate) async fn check(world: &Rc<World>) {
    if !world.plan.knobs.has_workload(WORKLOAD) {
        return;
    }
    world.note("the operator balances the cluster over its zones");
    let claim = if !probe::run(world, balance).await {
        Some(format!("the profiles are not published and balanced within {SERVE_TIMEOUT:?}"))
    } else if !probe::run(world, spread_voters).await {
        Some(format!("the placement voters are not spread over the zones within {SERVE_TIMEOUT:?}"))
    } else if !is_done_within(SERVE_TIMEOUT, converge(world)).await {
        Some(format!("the moves of a balance do not end within {SERVE_TIMEOUT:?}"))
    } else {
        running(world).max_by_key(|node| node.map_epoch()).and_then(|it| find_colocated(world, &it))
    };
    if let Some(claim) = claim {
        world.fail(WORKLOAD.oracle(), claim, Vec::new());
    }
}

async fn balance() -> bool {
    let world = &*world();
    let has_profiles = |node: Rc<Node>| {
        (0..world.hosts.len()).all(|it| node.profile_of(&host_name(it)) == Some(profile(it)))
    };
    while !running(world).all(has_profiles) {
        runtime::sleep(RETRY_PAUSE).await;
    }
    Probe::new(world, 0).ask("EVENKEEL BALANCE").await;
    true
}

/// Waits for three or five voters, of which no zone has half.
async fn spread_voters() -> bool {
    let world = &*world();
    let is_spread = |node: Rc<Node>| {
        let voters = Vec::from_iter(
            (0..world.hosts.len())
                .filter(|it| node.is_placement_voter(&host_name(*it)) == Some(true)),
        );
        let count_in = |zone| voters.iter().filter(|it| **it % ZONE_COUNT == zone).count();
        matches!(voters.len(), 3 | 5)
            && (0..ZONE_COUNT).all(|zone| 2 * count_in(zone) < voters.len())
    };
    while ZONE_COUNT <= world.hosts.len() && !running(world).all(is_spread) {
        runtime::sleep(RETRY_PAUSE).await;
    }
    true
}

fn find_colocated(world: &World, node: &Node) -> Option<String> {
    let keyspaces = node.keyspaces();
    let mut shards =
        keyspaces.iter().flat_map(|it| it.shards.iter().map(|shard| (&it.name, shard)));
    shards.find_map(|(keyspace, shard)| {
        let holders = (0..world.hosts.len()).filter(|it| shard.replicas.contains(&host_name(*it)));
        let zones = BTreeSet::from_iter(holders.map(|index| profile(index).zone)).len();
        (zones < shard.replicas.len().min(ZONE_COUNT)).then(|| {
            format!("a shard of `{keyspace}` is on {:?}, in only {zones} zones", shard.replicas)
        })
    })
}

pub(super) fn running(world: &World) -> impl Iterator<Item = Rc<Node>> {
    world.hosts.iter().filter_map(|host| host.node.borrow().upgrade())
}
