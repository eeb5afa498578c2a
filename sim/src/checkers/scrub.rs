//! Checks that scrubbing repairs a corrupted disk. The node scrubs its disk and fetches what it
//! lost, after which nothing may be missing. To prove that, it loses power and all cached values,
//! becomes the leader, and serves every key.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime::simulated;

use super::replicas;
use crate::environment::disk::image::Tearing;
use crate::environment::fault::{KillMode, NodeIndex};
use crate::environment::{injector, operator};
use crate::reports::coverage::Kind;
use crate::simulation::check_phase::{
    CONVERGE_TIMEOUT, SERVE_TIMEOUT, converge, is_done_within, probe,
};
use crate::simulation::{World, host_name};

/// Time allowed for one scrub pass over a simulated disk.
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
/// The client number of the probe client.
const PROBE_CLIENT: u32 = 120;

/// Call after convergence, in a cluster of more than one node.
pub(crate) async fn check(world: &Rc<World>) {
    let mut hosts = world.hosts.iter();
    let Some(index) = hosts.position(|host| host.is_damaged.get()) else { return };
    world.record_injected(&[Kind::Scrub]);
    if !is_done_within(PASS_TIMEOUT, pass(world, index)).await {
        let claim =
            format!("{} did not finish scrubbing within {PASS_TIMEOUT:?}", host_name(index));
        return world.fail("scrub", claim, Vec::new());
    }
    let status = running(world, index).map(|node| node.status().scrub).unwrap_or_default();
    world.note(&format!("{} finished scrubbing: {status:?}", host_name(index)));
    if status.left != 0 {
        let claim = format!(
            "{} still lacks {} values after scrubbing that other nodes have",
            host_name(index),
            status.left
        );
        return world.fail("scrub", claim, Vec::new());
    }
    world.record_effect(Kind::Scrub, status.repaired + status.repair_checkpoints);
    world.hosts[index].is_damaged.set(false);
    world.hosts[index].is_scrubbed.set(true);
    injector::kill(world, index, KillMode::Power(Tearing::LoseAll), Duration::from_millis(100));
    if !is_done_within(CONVERGE_TIMEOUT, wait_for_recovery(world, index)).await {
        let claim = format!(
            "{} scrubbed its disk, lost power, and did not recover within {CONVERGE_TIMEOUT:?}",
            host_name(index)
        );
        return world.fail("scrub", claim, Vec::new());
    }
    // No values are cached in memory yet.
    replicas::check(world).await;
    for shard in 0..world.plan.knobs.shard_count {
        operator::lead(world, shard, index).await;
    }
    operator::wait_until_idle(world).await;
    let address = IpAddr::from([10, 0, 2, 200]);
    let probe_client =
        simulated::create_node("visitor-of-all", address, move || probe(index, PROBE_CLIENT));
    let probed = async {
        while simulated::is_running(probe_client) {
            simulated::sleep_true(Duration::from_millis(5)).await;
        }
    };
    if !is_done_within(SERVE_TIMEOUT, probed).await {
        let claim = format!("{} does not serve after scrubbing", host_name(index));
        world.fail("service", claim, Vec::new());
    }
}

fn running(world: &World, index: NodeIndex) -> Option<Rc<Node>> {
    world.hosts[index].node.borrow().upgrade()
}

async fn wait_for_recovery(world: &World, index: NodeIndex) {
    // Wait until the new process is up.
    while !simulated::is_running(world.id(index)) || running(world, index).is_none() {
        simulated::sleep_true(Duration::from_millis(20)).await;
    }
    converge(world).await;
}

/// Requests a scrub pass and waits for it to finish. Repeats the request if the node restarts.
async fn pass(world: &World, index: NodeIndex) {
    loop {
        let Some(node) = running(world, index) else {
            simulated::sleep_true(Duration::from_millis(20)).await;
            continue;
        };
        node.ask_for_scrub();
        let asked = node.status().scrub.asked;
        drop(node);
        loop {
            simulated::sleep_true(Duration::from_millis(20)).await;
            let Some(status) = running(world, index).map(|node| node.status().scrub) else { break };
            if status.asked < asked {
                break;
            }
            if asked <= status.answered {
                return;
            }
        }
    }
}
