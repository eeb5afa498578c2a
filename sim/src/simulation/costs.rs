//! Measures the cost of operations in a fault-free cluster, in round trips between nodes and in
//! flushes.
//!
//! The cluster has one shard and links with a fixed latency, so an operation's duration gives its
//! number of round trips. The nodes count their own flushes.
//!
//! **Invariant.** Only virtual time and counters are used, so the costs are the same on every
//! machine.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use evenkeel_runtime::simulated::{self, NodeId, network};
use evenkeel_wire::reply::Reply;

use super::{RunOptions, WORLD, World, begin};
use crate::environment::fault::NodeIndex;
use crate::environment::hosts;
use crate::scenarios::plan::{Scenario, plan};
use crate::workloads::clients::Session;
use crate::workloads::requests::Command;

/// One-way latency between two nodes. A flush takes about a twentieth of it.
const LATENCY: Duration = Duration::from_millis(10);
/// Pause between two measurements, in which the background work of an operation finishes.
const PAUSE: Duration = Duration::from_millis(300);
/// Client timeout. An idle three-node cluster elects a leader within a second.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The measured and the allowed cost of one operation.
#[derive(Debug, Clone)]
pub struct Cost {
    /// A description of the operation.
    pub operation: &'static str,
    /// Number of sequential round trips between nodes.
    pub round_trips: u64,
    /// Maximum allowed number of round trips.
    pub round_trips_max: u64,
    /// Number of flushes of all three logs.
    pub flushes: u64,
    /// Maximum allowed number of flushes.
    pub flushes_max: u64,
}

impl Cost {
    /// Returns true if the cost is within both limits.
    pub fn is_within_limits(&self) -> bool {
        self.round_trips <= self.round_trips_max && self.flushes <= self.flushes_max
    }
}

/// The node that a client sends to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum At {
    Leader,
    Other,
}

/// The description, target node, number of concurrent clients, commands of each client, and the
/// limits on round trips and flushes.
type Case = (&'static str, At, usize, fn(usize) -> Vec<Command>, u64, u64);

/// A task closes the last batch of this case. In production it runs before the leader's flush, but the simulator runs
/// tasks in random order. So the case is repeated, and its lowest cost counts.
const LONG_PIPELINE: &str = "100 SETs in one pipeline, sent to the leader";
const LONG_PIPELINE_TRY_COUNT: usize = 12;

/// A write is flushed on three disks and waits for two. A leader with a lease serves reads locally.
/// A request to a non-leader takes one more round trip. A node's first write to a shard opens its
/// client session, which is itself a write.
const CASES: &[Case] = &[
    ("first SET sent to the leader", At::Leader, 1, |_| vec![words(&["SET", "a", "0"])], 2, 6),
    ("first SET sent to another node", At::Other, 1, |_| vec![words(&["SET", "a", "0"])], 4, 6),
    ("SET, sent to the leader", At::Leader, 1, |_| vec![words(&["SET", "a", "1"])], 1, 3),
    ("SET, sent to another node", At::Other, 1, |_| vec![words(&["SET", "a", "2"])], 2, 3),
    ("GET, sent to the leader", At::Leader, 1, |_| vec![words(&["GET", "a"])], 0, 0),
    ("GET, sent to another node", At::Other, 1, |_| vec![words(&["GET", "a"])], 1, 0),
    ("READONLY and GET, sent to a replica", At::Other, 1, |_| of_replica(), 1, 0),
    ("the same shortly after, with stale reads allowed", At::Other, 1, |_| of_replica(), 0, 0),
    ("INCR, sent to the leader", At::Leader, 1, |_| vec![words(&["INCR", "n"])], 1, 3),
    ("MULTI, SET, GET, EXEC, sent to the leader", At::Leader, 1, |_| transaction(), 1, 3),
    (LONG_PIPELINE, At::Leader, 1, |_| pipeline(100), 1, 3),
    ("30 concurrent SETs, sent to the leader", At::Leader, 30, one_each, 1, 6),
    // Each write has a task. The simulator runs tasks in random order, which can split either half in two.
    ("50 pairs of SET and EXPIRE, sent to another node", At::Other, 1, |_| with_ttls(50), 4, 12),
    // One command at a time, these would take more than 400 round trips.
    ("400 pairs of a script and GET, in `shared`", At::Other, 1, |_| cached_scripts(400), 40, 0),
];

pub(super) fn words(words: &[&str]) -> Command {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

fn of_replica() -> Vec<Command> {
    vec![words(&["READONLY"]), words(&["GET", "a"])]
}

fn transaction() -> Vec<Command> {
    [&["MULTI"][..], &["SET", "a", "3"], &["GET", "a"], &["EXEC"]].into_iter().map(words).collect()
}

fn pipeline(count: usize) -> Vec<Command> {
    (0..count).map(|number| words(&["SET", &format!("p{number}"), "x"])).collect()
}

fn with_ttls(count: usize) -> Vec<Command> {
    let expire = |set: &Command| vec![b"EXPIRE".to_vec(), set[1].clone(), b"1000".to_vec()];
    pipeline(count).iter().flat_map(|set| [set.clone(), expire(set)]).collect()
}

fn cached_scripts(count: usize) -> Vec<Command> {
    let mut commands = vec![words(&["SELECT", "shared"])];
    for key in (0..count).map(|number| format!("user:{number}")) {
        commands.push(words(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", &key]));
        commands.push(words(&["GET", &key]));
    }
    commands
}

fn one_each(client: usize) -> Vec<Command> {
    vec![words(&["SET", &format!("c{client}"), "x"])]
}

/// Measures all operations. Call it as the supervisor task of `simulated::run`.
///
/// # Errors
/// An operation failed or got no reply.
pub async fn measure() -> Result<Vec<Cost>, String> {
    let mut plan = plan(1, Scenario::Quiet);
    plan.node_count = 3;
    plan.clocks = vec![(0, 0); 3];
    plan.knobs.shard_count = 1;
    plan.knobs.heartbeat_us = 50_000;
    plan.knobs.disk_slowness = 1;
    // Lets a replica skip the ReadIndex request after one pause, but not for the first read.
    plan.knobs.replica_staleness = 3 * PAUSE;
    let world = begin(plan, RunOptions::default());
    hosts::start_all(&world);
    let latency_us = LATENCY.as_micros() as u64;
    let link = network::Link { latency_us, jitter_us: 0, ..network::Link::default() };
    network::set_default_link(link);
    let result = measure_all(&world).await;
    super::observer::set_enabled(false);
    WORLD.with(|slot| slot.borrow_mut().take());
    result
}

/// Runs five nodes without clients for `duration`, to measure the simulator's own cost.
pub async fn idle(duration: Duration) {
    let mut plan = plan(1, Scenario::Quiet);
    plan.node_count = 5;
    plan.clocks = vec![(0, 0); 5];
    (plan.knobs.shard_count, plan.knobs.heartbeat_us) = (1, 50_000);
    let world = begin(plan, RunOptions::default());
    hosts::start_all(&world);
    simulated::sleep_true(duration).await;
    super::observer::set_enabled(false);
    WORLD.with(|slot| slot.borrow_mut().take());
}

async fn measure_all(world: &Rc<World>) -> Result<Vec<Cost>, String> {
    simulated::sleep_true(Duration::from_secs(3)).await;
    let mut costs = Vec::new();
    for case in CASES {
        let try_count = if case.0 == LONG_PIPELINE { LONG_PIPELINE_TRY_COUNT } else { 1 };
        let mut tries = Vec::new();
        for _ in 0..try_count {
            tries.push(measure_one(world, case).await?);
        }
        costs.extend(tries.into_iter().min_by_key(|cost| cost.flushes));
    }
    Ok(costs)
}

async fn measure_one(world: &Rc<World>, case: &Case) -> Result<Cost, String> {
    let &(operation, at, clients, commands, round_trips_max, flushes_max) = case;
    simulated::sleep_true(PAUSE).await;
    let leader = world.leader();
    let node = if at == At::Leader { leader } else { (leader + 1) % world.hosts.len() };

    let before = flushes(world);
    let started = (0..clients).map(|client| Client::start(world, node, commands(client)));
    let mut took = Duration::ZERO;
    for client in started.collect::<Vec<_>>() {
        took = took.max(client.answered(operation).await?);
    }
    // Wait for the third disk, which the reply does not wait for.
    simulated::sleep_true(LATENCY / 2).await;

    let there_and_back = 2 * LATENCY.as_micros();
    let round_trips = (took.as_micros() + there_and_back / 2) / there_and_back;
    Ok(Cost {
        operation,
        round_trips: round_trips as u64,
        round_trips_max,
        flushes: flushes(world) - before,
        flushes_max,
    })
}

/// A client that sends its commands once, over a link with negligible latency.
pub(super) struct Client {
    machine: NodeId,
    /// The elapsed time, or the error.
    result: Arc<OnceLock<Result<Duration, String>>>,
}

impl Client {
    pub(super) fn start(world: &Rc<World>, node: NodeIndex, commands: Vec<Command>) -> Client {
        let number = world.operations.get();
        world.operations.set(number + 1);
        let address = IpAddr::from([10, 0, 4, number as u8 + 1]);
        let result = Arc::new(OnceLock::new());
        let machine = simulated::create_node(&format!("client-{number}"), address, {
            let result = Arc::clone(&result);
            move || {
                let commands = commands.clone();
                let result = Arc::clone(&result);
                async move {
                    let answer = send_command(node, &commands).await;
                    result.get_or_init(|| answer);
                }
            }
        });
        let near = network::Link { latency_us: 1, jitter_us: 0, ..network::Link::default() };
        network::set_link(machine, world.id(node), Some(near));
        network::set_link(world.id(node), machine, Some(near));
        Client { machine, result }
    }

    pub(super) async fn answered(self, operation: &str) -> Result<Duration, String> {
        while simulated::is_running(self.machine) {
            simulated::sleep_true(Duration::from_millis(1)).await;
        }
        let result = self.result.get().cloned();
        let result = result.unwrap_or_else(|| Err("the client exited early".to_owned()));
        result.map_err(|error| format!("{operation}: {error}"))
    }
}

async fn send_command(node: NodeIndex, commands: &[Command]) -> Result<Duration, String> {
    let address = World::client_address(node);
    let session = Session::connect(address, TIMEOUT).await;
    let mut session = session.ok_or("no connection")?;
    let start_ns = simulated::now_ns();
    let replies = session.exchange(commands).await.map_err(|outcome| format!("{outcome:?}"))?;
    match replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
        Some(error) => Err(format!("{error:?}")),
        None => Ok(Duration::from_nanos(simulated::now_ns() - start_ns)),
    }
}

/// Returns the number of flushes of the three logs. It excludes the superblock update in which an
/// idle log records how far it is durable: no reply waits for that flush, and it covers many
/// operations.
fn flushes(world: &World) -> u64 {
    let nodes = world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    nodes.map(|node| node.status().flushes).sum()
}
