//! Checks that the nodes of a healed cluster take each other for alive. With the workload `gossip`, also
//! checks that a broken link is no death, and that every node learns of a real one.

use std::time::Duration;

use evenkeel_node::api::Liveness::{self, Alive, Dead};
use evenkeel_runtime::simulated::{self, network};

use crate::environment::fault::{NodeIndex, PartitionKind};
use crate::environment::injector;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{CONNECT_TIMEOUT, CONVERGE_TIMEOUT, converge, is_done_within};
use crate::simulation::{World, host_name};

const WORKLOAD: NamedWorkload = NamedWorkload::Gossip;
/// Five seconds on a clock that runs at half speed. A longer failure timeout slows gossip in proportion.
const TIMEOUT: Duration = Duration::from_secs(10);
const BROKEN_LINK_DURATION: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn check(world: &World) {
    if let Err(claim) = run_checks(world).await {
        world.fail(WORKLOAD.oracle(), claim, Vec::new());
    }
}

async fn run_checks(world: &World) -> Result<(), String> {
    wait_until_none(world, |_, state| state != Alive).await?;
    let victim = world.plan.victim;
    let count = world.hosts.len();
    if !world.plan.knobs.has_workload(WORKLOAD) || count < 3 {
        return Ok(());
    }
    world.note(&format!("one link of {} is broken", host_name(victim)));
    let pair = injector::blocked(world, &PartitionKind::Pair(victim, (victim + 1) % count));
    pair.iter().for_each(|&(from, to)| network::block(from, to));
    for _ in 0..BROKEN_LINK_DURATION.as_millis() / POLL_INTERVAL.as_millis() {
        simulated::sleep_true(POLL_INTERVAL).await;
        if let Some(view) = find(world, |_, state| state == Dead) {
            return Err(format!("{view}, although only one link is broken"));
        }
    }
    let all = injector::blocked(world, &PartitionKind::Halves(vec![victim]));
    let began_ns = simulated::now_ns();
    pair.iter().for_each(|&(from, to)| network::unblock(from, to));
    all.iter().for_each(|&(from, to)| network::block(from, to));
    wait_until_none(world, |member, state| member == victim && state != Dead).await?;
    let ms = (simulated::now_ns() - began_ns) / 1_000_000;
    world.note(&format!("the isolated {} is dead everywhere after {ms} ms", host_name(victim)));
    all.iter().for_each(|&(from, to)| network::unblock(from, to));
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    is_done_within(CONVERGE_TIMEOUT, converge(world)).await;
    wait_until_none(world, |_, state| state != Alive).await
}

pub(crate) async fn wait_until_none(
    world: &World,
    is_wrong: impl Fn(NodeIndex, Liveness) -> bool,
) -> Result<(), String> {
    let timeout = TIMEOUT * world.plan.knobs.detection_factor();
    let deadline_ns = simulated::now_ns() + timeout.as_nanos() as u64;
    while let Some(view) = find(world, &is_wrong) {
        if deadline_ns <= simulated::now_ns() {
            return Err(format!("after {timeout:?}, {view}"));
        }
        simulated::sleep_true(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Describes one node's wrong view of another, if there is one.
fn find(world: &World, is_wrong: impl Fn(NodeIndex, Liveness) -> bool) -> Option<String> {
    world.hosts.iter().enumerate().find_map(|(index, host)| {
        let node = host.node.borrow().upgrade()?;
        (0..world.hosts.len()).filter(|member| *member != index).find_map(|member| {
            let state = node.liveness_of(&host_name(member)).filter(|it| is_wrong(member, *it))?;
            Some(format!("{} takes {} for {}", host_name(index), host_name(member), state.name()))
        })
    })
}
