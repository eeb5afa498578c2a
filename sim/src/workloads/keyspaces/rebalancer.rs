//! Runs the rebalancer with a short delay, so that it moves replicas during the faults. After
//! healing, checks how it reacts to a brief outage, a loss, a return and a drain.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::{Consistency, KeyspaceInfo, Leaders, Mode, RebalancerState};
use evenkeel_node::node::Node;
use evenkeel_runtime::simulated::{self, network};
use evenkeel_wire::error::ErrorKind;

use super::probe::{self, Probe};
use crate::environment::fault::PartitionKind;
use crate::environment::injector;
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{CONNECT_TIMEOUT, converge, is_done_within};
use crate::simulation::{World, host_name, world};

const WORKLOAD: NamedWorkload = NamedWorkload::Rebalancer;
const SHORT_DELAY: &str = "REBALANCER SET DELAY-MS 1000 MOVES-MAX 12 PAUSED no";
/// Longer than `BRIEF_OUTAGE` and the reconnection after it.
const LONG_DELAY: Duration = Duration::from_secs(8);
const BRIEF_OUTAGE: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Checked = Result<(), String>;

pub(super) fn start(simulation: &World) {
    if simulation.plan.knobs.has_workload(WORKLOAD) {
        let host =
            simulated::create_node("rebalancer-operator", IpAddr::from([10, 2, 0, 1]), operate);
        simulation.operators.borrow_mut().push(host);
        let host =
            simulated::create_node("homes-operator", IpAddr::from([10, 2, 0, 5]), give_homes);
        simulation.operators.borrow_mut().push(host);
    }
}

/// Gives half of the keyspaces a home, whatever their shards. A refusal changes nothing that is checked.
async fn give_homes() {
    let world = &*world();
    let mut random = Random::new(world.plan.seed, "homes");
    simulated::sleep_true(world.plan.duration / 8).await;

    let mut probe = Probe::new(world, 0);
    for KeyspaceInfo { name, leaders, .. } in keyspaces(world) {
        if leaders.is_some() && random.coin() {
            let command = format!("EVENKEEL KEYSPACE ALTER {name} LEADERS home");
            probe.ask_unless(&command, |_| true).await;
        }
    }
}

/// Draws the settings, and in half of the runs pauses the rebalancer for a while.
async fn operate() {
    let world = &*world();
    let mut random = Random::new(world.plan.seed, WORKLOAD.name());
    let mut probe = Probe::new(world, 0);
    let mut set =
        async |settings: &str| probe.ask(&format!("EVENKEEL REBALANCER SET {settings}")).await;
    let delay_ms = random.pick(&[1_000, 1_000, 2_500]);
    let count = random.pick(&[1, 3, 12]);
    set(&format!("DELAY-MS {delay_ms} MOVES-MAX {count}")).await;
    if random.coin() {
        simulated::sleep_true(world.plan.duration / 4).await;
        set("PAUSED yes").await;
        simulated::sleep_true(world.plan.duration / 5).await;
        set("PAUSED no").await;
    }
}

pub(crate) async fn check(world: &Rc<World>) {
    if world.plan.knobs.has_workload(WORKLOAD)
        && let Err(claim) = run_checks(world).await
    {
        world.fail(WORKLOAD.oracle(), claim, Vec::new());
    }
}

async fn run_checks(world: &Rc<World>) -> Checked {
    administer(world, SHORT_DELAY).await?;
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    administer(world, "BALANCE").await?;
    wait_until_idle(world).await?;
    super::homes::check(world).await?;
    administer(world, SHORT_DELAY).await?;
    if 3 < world.hosts.len() {
        match world.plan.seed / 3 % 3 {
            0 => check_brief_outage(world).await?,
            1 => check_loss_and_return(world).await?,
            _ => check_drain(world).await?,
        }
    }
    // The remaining checks expect replicas and leaders to stay where they are.
    administer(world, "REBALANCER SET PAUSED yes").await?;
    let has_converged = is_done_within(TIMEOUT, converge(world)).await;
    has_converged.then_some(()).ok_or("the rebalancer's moves do not end".to_owned())
}

async fn check_brief_outage(world: &Rc<World>) -> Checked {
    administer(world, &format!("REBALANCER SET DELAY-MS {}", LONG_DELAY.as_millis())).await?;
    simulated::sleep_true(LONG_DELAY - BRIEF_OUTAGE).await;
    wait_until_idle(world).await?;
    let name = host_name(world.plan.victim);
    let before = replicas(world);
    world.note(&format!("{name} is isolated for less than the delay"));
    injector::isolate(world, world.plan.victim, BRIEF_OUTAGE).await;
    if replicas(world) != before {
        return Err(format!("replicas moved although {name} was down for less than the delay"));
    }
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    Ok(())
}

async fn check_loss_and_return(world: &Rc<World>) -> Checked {
    let name = host_name(world.plan.victim);
    world.note(&format!("{name} is isolated until its replicas are restored"));
    let links = injector::blocked(world, &PartitionKind::Halves(vec![world.plan.victim]));
    links.iter().for_each(|&(from, to)| network::block(from, to));
    wait_until(world, &format!("restore the replicas of {name}"), |node| {
        movable_count(world, &name) == 0 && node.rebalancer_status().moving == 0
    })
    .await?;
    links.iter().for_each(|&(from, to)| network::unblock(from, to));
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    wait_until_idle(world).await?;
    // With zones and weights the shares differ, and the next check looks at the zones.
    let has_equal_shares = !world.plan.knobs.has_workload(NamedWorkload::Zones);
    // The home of a cache has a copy of each shard.
    let is_even =
        |it: &KeyspaceInfo| (it.mode, it.leaders) != (Mode::PrimaryReplica, Some(Leaders::Home));
    for KeyspaceInfo { name, shards, .. } in keyspaces(world).into_iter().filter(is_even) {
        let count = |node: &String| shards.iter().filter(|it| it.replicas.contains(node)).count();
        let counts =
            BTreeMap::from_iter((0..world.hosts.len()).map(host_name).map(|it| (count(&it), it)));
        if has_equal_shares && counts.keys().any(|least| counts.keys().any(|it| least + 1 < *it)) {
            return Err(format!("the rebalancer is idle, but `{name}` has the shares {counts:?}"));
        }
    }
    Ok(())
}

async fn check_drain(world: &Rc<World>) -> Checked {
    let name = host_name(world.plan.victim);
    administer(world, &format!("DRAIN {name}")).await?;
    let left = movable_count(world, &name);
    simulated::sleep_true(Duration::from_secs(2)).await;
    wait_until_idle(world).await?;
    match movable_count(world, &name) {
        count if left < count => Err(format!("the drained {name} has {count} replicas again")),
        _ => Ok(()),
    }
}

/// A drain is incomplete if a keyspace has a replica on every node.
async fn administer(simulation: &World, command: &str) -> Checked {
    administer_unless(simulation, command, |kind| kind == ErrorKind::Incomplete).await
}

/// Repeats a command until it succeeds or gets an expected error.
pub(super) async fn administer_unless(
    simulation: &World,
    command: &str,
    is_expected: fn(ErrorKind) -> bool,
) -> Checked {
    let line = format!("EVENKEEL {command}");
    simulation.note(&format!("the operator sends {line}"));
    let send = move || {
        let line = line.clone();
        async move {
            Probe::new(&world(), 0).ask_unless(&line, is_expected).await;
            true
        }
    };
    probe::run(simulation, send).await.then_some(()).ok_or(format!("{command} does not succeed"))
}

async fn wait_until_idle(world: &World) -> Checked {
    wait_until(world, "become idle", |it| it.rebalancer_status().state == RebalancerState::Idle)
        .await
}

async fn wait_until(world: &World, what: &str, is_done: impl Fn(&Node) -> bool) -> Checked {
    let done = async {
        while !newest(world).is_some_and(|node| is_done(&node)) {
            simulated::sleep_true(POLL_INTERVAL).await;
        }
    };
    is_done_within(TIMEOUT, done).await.then_some(()).ok_or_else(|| {
        let status = newest(world).map(|node| node.rebalancer_status());
        format!("the rebalancer does not {what} within {TIMEOUT:?}: {status:?}")
    })
}

/// Returns the number of a node's replicas that have another copy, and another node to go to.
fn movable_count(world: &World, name: &String) -> usize {
    let is_movable = |it: &&Vec<String>| (2..world.hosts.len()).contains(&it.len());
    // The node may be the only one in its zone.
    let has_zones = world.plan.knobs.has_workload(NamedWorkload::Zones);
    let mut keyspaces = keyspaces(world);
    keyspaces.retain(|it| !has_zones || it.consistency != Some(Consistency::One));
    keyspaces
        .iter()
        .flat_map(|it| &it.shards)
        .map(|shard| &shard.replicas)
        .filter(is_movable)
        .filter(|it| it.contains(name))
        .count()
}

fn replicas(world: &World) -> Vec<Vec<String>> {
    keyspaces(world).into_iter().flat_map(|it| it.shards).map(|shard| shard.replicas).collect()
}

pub(super) fn keyspaces(world: &World) -> Vec<KeyspaceInfo> {
    newest(world).map(|node| node.keyspaces()).unwrap_or_default()
}

fn newest(world: &World) -> Option<Rc<Node>> {
    super::zones::running(world).max_by_key(|node| node.map_epoch())
}
