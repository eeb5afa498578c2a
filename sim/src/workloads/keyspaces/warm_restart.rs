//! Stops and starts all nodes of the healed cluster in drawn orders. A planned restart must keep every key of
//! `shared` and `cache`, and no restart may bring back a key that was changed or flushed since it was saved.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::placement::catalog::Mode;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::primary_replica::SHARED;
use super::probe::{self, Probe};
use crate::environment::fault::{KillMode, NodeIndex};
use crate::environment::{hosts, injector};
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Setting};
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};

const WORKLOAD: NamedWorkload = NamedWorkload::WarmRestart;
const CACHE: u8 = 1;
/// Enough keys that every node is the primary of some.
const KEY_COUNT: u32 = 24;
const ELEMENT_SIZE: usize = 2_000;
/// This many values of that size exceed the memory of a `cache` that has a disk tier.
const FILLER_COUNT: u32 = 60;
/// The longest pause between two starts. All nodes are back before the first gives up on their copies.
const GAP_HEARTBEATS_MAX: u64 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What a read must return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Value(u8),
    ValueOrMiss(u8),
    Miss,
}

pub(crate) async fn check(world: &Rc<World>) {
    let knobs = &world.plan.knobs;
    let may_lose_keys = [Setting::ClusterVersion, Setting::MemoryPoolKib];
    if !knobs.has_workload(WORKLOAD) || may_lose_keys.iter().any(|it| knobs.setting(*it).is_some())
    {
        return;
    }
    if run_restarts(world, &mut Random::new(world.plan.seed, WORKLOAD.name())).await.is_none() {
        let claim = format!("the restarted cluster does not serve within {SERVE_TIMEOUT:?}");
        world.fail(WORKLOAD.oracle(), claim, Vec::new());
    }
}

/// Gives `shared` and `cache` keys for the audit to compare, whatever the run's other workloads are.
pub(crate) async fn write_keys_of_caches(world: &World) {
    if write(world, 0, Vec::from_iter(0..world.hosts.len())).await.is_none() {
        fail(format!("the caches take no writes within {SERVE_TIMEOUT:?}"));
    }
}

/// Stops all nodes and lets them start again. Returns `None` if one does not exit in time.
pub(crate) async fn restart_all(world: &World, random: &mut Random) -> Option<()> {
    let all = Vec::from_iter(0..world.hosts.len());
    stop(world, &all, random).await?;
    start(world, &all, random).await;
    Some(())
}

/// Returns `None` if a step has not ended in time.
async fn run_restarts(world: &World, random: &mut Random) -> Option<()> {
    let all = Vec::from_iter(0..world.hosts.len());
    write(world, 1, all.clone()).await?;
    world.note("all nodes stop and return");
    restart_all(world, random).await?;
    read(world, Expected::Value(1), all.clone()).await?;

    write(world, 2, all.clone()).await?;
    world.note("all nodes are killed");
    for node in &all {
        injector::kill(world, *node, KillMode::Process, Duration::ZERO);
    }
    read(world, Expected::ValueOrMiss(2), all.clone()).await?;
    if all.len() < 3 || flush_needs_every_node(world) {
        return Some(());
    }

    let late = *random.pick(&all);
    let others = Vec::from_iter(all.iter().copied().filter(|node| *node != late));
    write(world, 3, all.clone()).await?;
    if world.plan.knobs.cache_disk {
        evict_to_disk_tier(world, late).await?;
    }
    world.note(&format!("all nodes stop, and {} misses a FLUSHALL and writes", host_name(late)));
    stop(world, &all, random).await?;
    start(world, &others, random).await;
    let flush = || async { Probe::new(&self::world(), CACHE).ask("FLUSHALL").await == Reply::OK };
    // It waits until the cluster gives up on the copies that only the late node has saved.
    let timeout = SERVE_TIMEOUT * world.plan.knobs.detection_factor();
    probe::run_within(world, timeout, flush).await.then_some(())?;
    write(world, 4, others.clone()).await?;
    stop(world, &others, random).await?;
    start(world, &[late], random).await;
    let read_alone = move || async move {
        read_keys(&mut Probe::new(&self::world(), CACHE).pinned_to(late), Expected::Miss).await;
        true
    };
    probe::run(world, read_alone).await.then_some(())?;
    start(world, &others, random).await;
    read(world, Expected::Value(4), others).await
}

/// Writes more to `cache` than a node's memory holds, so that the earlier keys go to its disk tier.
async fn evict_to_disk_tier(simulation: &World, node: NodeIndex) -> Option<()> {
    let work = move || async move {
        let world = &*world();
        let mut probe = Probe::new(world, CACHE).pinned_to(node);
        for key in 0..FILLER_COUNT {
            probe.ask(&format!("SET warm:filler:{key} {}", "f".repeat(ELEMENT_SIZE))).await;
        }
        true
    };
    probe::run(simulation, work).await.then_some(())
}

fn flush_needs_every_node(world: &World) -> bool {
    let nodes = world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    let mut keyspaces = nodes.flat_map(|node| node.keyspaces());
    keyspaces.any(|it| it.mode == Mode::MultiMaster || it.mode.is_durable() && it.replicas < 3)
}

/// Stops nodes in a drawn order. Each is signalled at once, after a pause, or when the one before it has exited.
async fn stop(world: &World, nodes: &[NodeIndex], random: &mut Random) -> Option<()> {
    let style = random.below(4);
    for node in shuffled(nodes, random) {
        hosts::keep_down(world, node, 100 * SERVE_TIMEOUT);
        simulated::terminate(world.id(node));
        match if style == 3 { random.below(3) } else { style } {
            0 => (),
            1 => simulated::sleep_true(draw_gap(world, random) / 10).await,
            _ => wait_for_exit(world, node).await?,
        }
    }
    for node in nodes {
        wait_for_exit(world, *node).await?;
    }
    Some(())
}

async fn wait_for_exit(world: &World, node: NodeIndex) -> Option<()> {
    let deadline_ns = simulated::now_ns() + SERVE_TIMEOUT.as_nanos() as u64;
    while simulated::is_running(world.id(node)) {
        (simulated::now_ns() < deadline_ns).then_some(())?;
        simulated::sleep_true(POLL_INTERVAL).await;
    }
    Some(())
}

async fn start(world: &World, nodes: &[NodeIndex], random: &mut Random) {
    for node in shuffled(nodes, random) {
        world.hosts[node].down_until_ns.set(0);
        if random.coin() {
            simulated::sleep_true(draw_gap(world, random)).await;
        }
    }
}

fn draw_gap(world: &World, random: &mut Random) -> Duration {
    Duration::from_micros(random.below(GAP_HEARTBEATS_MAX * world.plan.knobs.heartbeat_us))
}

fn shuffled(nodes: &[NodeIndex], random: &mut Random) -> Vec<NodeIndex> {
    let mut order = nodes.to_vec();
    order.sort_by_cached_key(|_| random.next_u64());
    order
}

/// Writes a generation of the keys to `shared`, and to `cache` on these nodes.
async fn write(simulation: &World, generation: u8, nodes: Vec<NodeIndex>) -> Option<()> {
    let work = move || {
        let nodes = nodes.clone();
        async move {
            let world = &*world();
            write_keys(&mut Probe::new(world, SHARED), generation).await;
            for node in nodes {
                write_keys(&mut Probe::new(world, CACHE).pinned_to(node), generation).await;
            }
            true
        }
    };
    probe::run(simulation, work).await.then_some(())
}

async fn write_keys(probe: &mut Probe<'_>, generation: u8) {
    for key in 0..KEY_COUNT {
        let ttl = if key % 2 == 0 { " EX 86400" } else { "" };
        probe.ask(&format!("SET warm:{key} {generation}{ttl}")).await;
    }
}

async fn read(simulation: &World, expected: Expected, nodes: Vec<NodeIndex>) -> Option<()> {
    let work = move || {
        let nodes = nodes.clone();
        async move {
            let world = &*world();
            read_keys(&mut Probe::new(world, SHARED), expected).await;
            for node in nodes {
                // A command on a node that has not heard from a quorum would discard the keys.
                let running = || world.hosts[node].node.borrow().upgrade();
                while running().is_none_or(|it| it.own_readiness().is_err()) {
                    evenkeel_runtime::sleep(probe::RETRY_PAUSE).await;
                }
                read_keys(&mut Probe::new(world, CACHE).pinned_to(node), expected).await;
            }
            true
        }
    };
    probe::run(simulation, work).await.then_some(())
}

async fn read_keys(probe: &mut Probe<'_>, expected: Expected) {
    for key in 0..KEY_COUNT {
        let reply = probe.ask(&format!("GET warm:{key}")).await;
        let is_right = match expected {
            Expected::Value(value) | Expected::ValueOrMiss(value) if reply != Reply::Null => {
                let has_ttl = probe.ask(&format!("TTL warm:{key}")).await != Reply::Integer(-1);
                reply == Reply::bulk(value.to_string()) && has_ttl == (key % 2 == 0)
            }
            Expected::Value(_) => false,
            Expected::ValueOrMiss(_) | Expected::Miss => reply == Reply::Null,
        };
        if !is_right {
            let keyspace = probe.keyspace;
            let node = host_name(probe.first_node());
            return fail(format!(
                "after a restart, {node} returns {reply:?} for warm:{key} in keyspace {keyspace}; \
                 expected {expected:?} and the same TTL"
            ));
        }
    }
}

fn fail(claim: String) {
    world().fail(WORKLOAD.oracle(), claim, Vec::new());
}
