//! Measures how the background traffic and the time to detect a failure grow with the cluster.
//!
//! Each node leads the same number of Paxos and primary-replica shards at every size. There are no
//! clients. Only virtual time and counters are used, so the figures are the same on every machine.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::Liveness;
use evenkeel_runtime::simulated::{self, NodeId, network};

use super::costs::{Client, words};
use super::{RunOptions, WORLD, World, begin, host_name};
use crate::checkers::gossip::wait_until_none;
use crate::environment::fault::{NodeIndex, PartitionKind};
use crate::environment::{hosts, injector};
use crate::scenarios::plan::{Knobs, Plan, Scenario, plan};

const SHARDS_PER_NODE: usize = 2;
const SETTLE_TIME: Duration = Duration::from_secs(10);
const MEASURED_TIME: Duration = Duration::from_secs(10);

/// What the nodes send in a second.
#[derive(Debug, Clone, Copy)]
pub struct Rates {
    /// The mean of all nodes.
    pub mean: u64,
    /// The median node.
    pub median: u64,
    /// The busiest node.
    pub max: u64,
}

/// The figures for one cluster size.
#[derive(Debug, Clone, Copy)]
pub struct Figures {
    /// Writes to sockets.
    pub writes: Rates,
    /// Their payload.
    pub bytes: Rates,
    /// The time from the isolation of a node until all others have declared it dead.
    pub detection: Duration,
}

/// Measures a cluster of this size. Call it as the supervisor task of `simulated::run`.
///
/// # Errors
/// The cluster did not form, or did not detect the failure.
pub async fn measure(node_count: usize) -> Result<Figures, String> {
    let knobs = Knobs { shard_count: (SHARDS_PER_NODE * node_count) as u32, ..Knobs::default() };
    let plan =
        Plan { node_count, clocks: vec![(0, 0); node_count], knobs, ..plan(1, Scenario::Quiet) };
    let world = begin(plan, RunOptions::default());
    hosts::start_all(&world);
    let result = measure_world(&world).await;
    super::observer::set_enabled(false);
    WORLD.with(|slot| slot.borrow_mut().take());
    result
}

async fn measure_world(world: &Rc<World>) -> Result<Figures, String> {
    simulated::sleep_true(SETTLE_TIME / 2).await;
    let count = world.hosts.len();
    let create =
        format!("CREATE sized REPLICATION primary-replica SHARDS {}", SHARDS_PER_NODE * count);
    for change in ["DROP shared", &create] {
        let command = Vec::from_iter(["EVENKEEL", "KEYSPACE"].into_iter().chain(change.split(' ')));
        Client::start(world, 0, vec![words(&command)]).answered(change).await?;
    }
    simulated::sleep_true(SETTLE_TIME).await;
    let counters: [fn(NodeId, NodeId) -> u64; 2] = [network::sent, network::sent_bytes];
    let before = counters.map(|counter| (counter, totals(world, counter)));
    simulated::sleep_true(MEASURED_TIME).await;
    let [writes, bytes] = before.map(|(counter, before)| {
        let pairs = totals(world, counter).into_iter().zip(before);
        let mut rates =
            Vec::from_iter(pairs.map(|(after, before)| (after - before) / MEASURED_TIME.as_secs()));
        rates.sort_unstable();
        Rates {
            mean: rates.iter().sum::<u64>() / count as u64,
            median: rates[count / 2],
            max: rates[count - 1],
        }
    });
    for (index, host) in world.hosts.iter().enumerate() {
        let ready = host
            .node
            .borrow()
            .upgrade()
            .map_or(Err("it has exited".to_owned()), |it| it.readiness());
        ready.map_err(|cause| format!("{} is not ready: {cause}", host_name(index)))?;
    }
    Ok(Figures { writes, bytes, detection: time_to_detect(world, count - 1).await? })
}

/// Returns what each node has sent to all others.
fn totals(world: &World, counter: fn(NodeId, NodeId) -> u64) -> Vec<u64> {
    let ids = (0..world.hosts.len()).map(|index| world.id(index));
    ids.clone().map(|from| ids.clone().map(|to| counter(from, to)).sum()).collect()
}

async fn time_to_detect(world: &World, victim: NodeIndex) -> Result<Duration, String> {
    let began_ns = simulated::now_ns();
    for (from, to) in injector::blocked(world, &PartitionKind::Halves(vec![victim])) {
        network::block(from, to);
    }
    wait_until_none(world, |member, state| member == victim && state != Liveness::Dead).await?;
    Ok(Duration::from_nanos(simulated::now_ns() - began_ns))
}
