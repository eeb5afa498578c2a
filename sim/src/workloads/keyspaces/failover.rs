//! Checks that the healed cluster is useful as a cache, since one that always misses would satisfy
//! the checker: `shared` gets its second copy back, keeps every key when a node is isolated, and
//! takes writes on both ends of a broken link.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::{self, network};
use evenkeel_wire::reply::Reply;

use super::primary_replica::SHARED;
use super::probe::{self, Probe, RETRY_PAUSE};
use crate::environment::fault::PartitionKind;
use crate::environment::injector;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{CONNECT_TIMEOUT, SERVE_TIMEOUT, converge, is_done_within};
use crate::simulation::{World, host_name, world};

const WORKLOAD: NamedWorkload = NamedWorkload::PrimaryReplica;
/// Enough keys that every node is the primary of some.
const KEY_COUNT: u32 = 32;
/// The healed network may still reset a connection, and a failover during the refill loses keys.
const ATTEMPT_COUNT: u8 = 3;

#[derive(Debug, Clone, Copy)]
enum Stage {
    /// Writes the keys and waits until they have two copies.
    Write,
    /// Reads them.
    Read,
}

pub(crate) async fn check(world: &Rc<World>) {
    if !world.plan.knobs.has_workload(WORKLOAD) || world.plan.node_count < 3 {
        return;
    }
    let fail = |claim| world.fail(WORKLOAD.oracle(), claim, Vec::new());
    let away = host_name(world.plan.victim);
    // Longer than a failover, which includes the election of a leader for the placement map.
    let isolation = Duration::from_micros(60 * world.plan.knobs.heartbeat_us);
    // A drain removes a copy if no connected node can take it, and only a balance restores it.
    if is_under_replicated(world) {
        world.note("the operator balances the cluster, because `shared` lacks copies");
        if !probe::run(world, balance).await {
            return fail(format!(
                "balancing does not give `shared` two copies in {SERVE_TIMEOUT:?}"
            ));
        }
        is_done_within(SERVE_TIMEOUT, converge(world)).await;
    }
    for attempt in 0..ATTEMPT_COUNT {
        if !probe::run(world, move || run_stage(Stage::Write, attempt)).await {
            return fail(format!("`shared` has no second copy after {SERVE_TIMEOUT:?}"));
        }
        world.note(&format!("{away} is isolated, to check that `shared` keeps its keys"));
        injector::isolate(world, world.plan.victim, isolation).await;
        let has_all_keys = probe::run(world, move || run_stage(Stage::Read, attempt)).await;
        simulated::sleep_true(CONNECT_TIMEOUT).await;
        if has_all_keys {
            if !takes_writes_without_link(world).await {
                return fail(format!("writes to `shared` fail while one link of {away} is broken"));
            }
            is_done_within(SERVE_TIMEOUT, converge(world)).await;
            return;
        }
    }
    fail(format!("`shared` lost keys each of {ATTEMPT_COUNT} times that {away} was isolated"));
}

async fn takes_writes_without_link(simulation: &World) -> bool {
    let ends = [simulation.plan.victim, (simulation.plan.victim + 1) % simulation.hosts.len()];
    simulation.note(&format!("the link between {} is broken", ends.map(host_name).join(" and ")));
    let links = injector::blocked(simulation, &PartitionKind::Pair(ends[0], ends[1]));
    links.iter().for_each(|&(from, to)| network::block(from, to));
    // A request that is sent before the nodes notice would wait for its timeout.
    simulated::sleep_true(Duration::from_micros(12 * simulation.plan.knobs.heartbeat_us)).await;
    let write = move || async move {
        let world = &*world();
        let mut probes = ends.map(|node| Probe::new(world, SHARED).pinned_to(node));
        for key in 0..KEY_COUNT {
            probes[key as usize % 2].ask(&format!("DEL probe:{key}")).await;
        }
        true
    };
    let has_passed = probe::run(simulation, write).await;
    links.iter().for_each(|&(from, to)| network::unblock(from, to));
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    has_passed
}

fn is_under_replicated(world: &World) -> bool {
    let mut nodes = world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    nodes.any(|node| node.is_under_replicated(SHARED))
}

async fn balance() -> bool {
    let world = &*world();
    let mut probe = Probe::new(world, SHARED);
    while is_under_replicated(world) {
        probe.ask("EVENKEEL BALANCE").await;
        runtime::sleep(RETRY_PAUSE).await;
    }
    true
}

async fn run_stage(stage: Stage, attempt: u8) -> bool {
    let world = &*world();
    let mut probe = Probe::new(world, SHARED);
    for key in 0..KEY_COUNT {
        match stage {
            Stage::Write => _ = probe.ask(&format!("SET probe:{key} {attempt}")).await,
            Stage::Read => {
                if probe.ask(&format!("GET probe:{key}")).await != Reply::bulk(attempt.to_string())
                {
                    return false;
                }
            }
        }
    }
    // A new connection, because on this one `WAIT` stays at 0 if a write was lost.
    let mut probe = Probe::new(world, SHARED);
    while probe.ask("WAIT 1 100").await != Reply::Integer(1) {
        runtime::sleep(RETRY_PAUSE).await;
    }
    true
}
