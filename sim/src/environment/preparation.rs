//! The operator's part in `Setting::Voters`, `Setting::Members` and `Setting::ClusterVersion`.

use std::net::IpAddr;

use evenkeel_runtime::simulated;

use super::servers;
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Setting};
use crate::simulation::{World, host_name, world};
use crate::workloads::keyspaces::probe::Probe;

/// Call before the nodes start.
pub(crate) fn imitate_earlier_release(world: &World) {
    if let Some(version) = world.plan.knobs.setting(Setting::ClusterVersion) {
        evenkeel_node::observe::set_initial_version(version as u32);
    }

    // Most workloads need requests across shards. With `resharding`, those come by themselves.
    let starts_small = world.plan.knobs.has_workload(NamedWorkload::Resharding)
        && Random::new(world.plan.seed, "shared").coin();
    evenkeel_node::observe::set_shared_spread(!starts_small);
}

/// Starts the operators. The check phase waits for them.
pub(crate) fn start(world: &World) {
    let knobs = &world.plan.knobs;
    let operators = &mut world.operators.borrow_mut();
    if let Some(count) = knobs.setting(Setting::Voters) {
        let address = IpAddr::from([10, 2, 0, 2]);
        operators.push(simulated::create_node("voters-operator", address, move || grow(count)));
    }
    if knobs.setting(Setting::Members).is_some() {
        let address = IpAddr::from([10, 2, 0, 4]);
        let balance = async || _ = servers::balance().await;
        operators.push(simulated::create_node("members-operator", address, balance));
    }
    if knobs.setting(Setting::ClusterVersion).is_some() {
        let address = IpAddr::from([10, 2, 0, 3]);
        operators.push(simulated::create_node("upgrade-operator", address, upgrade));
    }
}

async fn grow(count: u64) {
    let world = &*world();
    let voters = Vec::from_iter((0..world.hosts.len()).take(count as usize).map(host_name));
    for shard in 0..world.plan.knobs.shard_count {
        let command = format!("EVENKEEL MOVE {shard} {}", voters.join(" "));
        Probe::new(world, 0).ask(&command).await;
    }
    world.note(&format!("the shards of `default` have {} voters", voters.len()));
}

async fn upgrade() {
    let world = &*world();
    let percent = Random::new(world.plan.seed, "upgrade").between(20, 90) as u32;
    simulated::sleep_true(world.plan.duration * percent / 100).await;
    Probe::new(world, 0).ask("EVENKEEL UPGRADE").await;
    world.note("the cluster version is raised");
}
