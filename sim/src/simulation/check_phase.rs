//! The check phase. After all faults have ended, the cluster must serve requests and converge. Then
//! everything is read back and the history is checked.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Configuration;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::{World, world};
use crate::checkers::invariants::names::ShardName;
use crate::checkers::{
    audit, full_device, gossip, log_reader, memory_pool, one_failure, replicas, scrub, topology,
};
use crate::environment::fault::first_member;
use crate::environment::{injector, lost_flush, machine_faults, operator, readmission, servers};
use crate::random::Random;
use crate::scenarios::plan::small;
use crate::workloads::requests::KEY_COUNT;
use crate::workloads::{
    bank, clients, commands, flushdb, keyspaces, pubsub, queues, sentinel, tracking,
};

/// Time that a healed cluster has to serve every object through every node.
pub(crate) const SERVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time that the replicas then have to apply the same entries.
pub(crate) const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time within which all peer links recover, for any heartbeat interval: one idle timeout plus
/// dialling two outdated addresses.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// A fault-free run with fewer replies than this has tested nothing.
const ANSWERS_MIN: u64 = 10;
/// One run in this many has a log checked by the independent reader.
const RUNS_PER_LOG_CHECK: u64 = 8;
/// One small run in this many isolates a node of the healed cluster, which takes longer than its faults.
const SMALL_RUNS_PER_REJOIN: u64 = 8;
/// No node of a larger healed cluster is isolated. That takes minutes, and the protocols are those of 32 nodes.
const ISOLATED_NODE_COUNT_MAX: usize = 50;

/// Runs the check phase, from healing to the verdict.
pub(super) async fn finish(world: &Rc<World>) {
    full_device::check(world).await;
    injector::heal(world);
    check_guarantees(world);
    let answered = world.history.borrow().answered();
    lost_flush::finish(world).await;
    if let Err(claim) = restore_members(world).await {
        return world.fail("service", claim, Vec::new());
    }
    flushdb::wait_until_settled(world).await;
    if !is_done_within(SERVE_TIMEOUT, serve(world)).await {
        let missing = missing(world);
        let claim =
            format!("the healed cluster does not serve within {SERVE_TIMEOUT:?}: {missing}");
        world.fail("service", claim, Vec::new());
        return;
    }
    world.note("the cluster serves");
    world.asks.set(false);
    one_failure::finish(world);
    if !is_done_within(SERVE_TIMEOUT, operator::wait_until_idle(world)).await {
        let claim = format!("an operator's command does not succeed within {SERVE_TIMEOUT:?}");
        return world.fail("operator", claim, Vec::new());
    }
    keyspaces::resharding::check(world).await;
    queues::check(world).await;
    bank::check(world).await;
    if !is_done_within(CONVERGE_TIMEOUT, converge(world)).await {
        let lag = lag(world).err().unwrap_or_default();
        let claim =
            format!("the healed cluster does not converge within {CONVERGE_TIMEOUT:?}: {lag}");
        world.fail("convergence", claim, Vec::new());
        return;
    }
    world.note("the cluster has converged");
    audit::expiry::check(world).await;
    keyspaces::rebalancer::check(world).await;
    keyspaces::zones::check(world).await;
    replicas::check(world).await;
    memory_pool::check(world).await;
    commands::read_back(world).await;
    keyspaces::paxos::check(world).await;
    keyspaces::multi_master::convergence::check(world).await;
    keyspaces::merging_types::healed::check_convergence(world).await;
    if world.plan.server_count() > 2 {
        scrub::check(world).await;
    }
    if answered < ANSWERS_MIN && world.plan.faults.is_empty() && world.script.is_none() {
        let claim = format!("only {answered} replies in a run without faults");
        world.fail("work", claim, Vec::new());
        return;
    }
    pubsub::check(world).await;
    queues::waiters::check(world).await;
    tracking::healed::check(world).await;
    check_log_format(world);
    verify(world);
    audit::run(world).await;
    check_further_faults(world).await;
}

/// Makes every host a member again.
async fn restore_members(world: &Rc<World>) -> Result<(), String> {
    if !readmission::finish(world).await {
        let name = super::host_name(world.plan.victim);
        return Err(format!(
            "{name} is not a member of the healed cluster after {SERVE_TIMEOUT:?}"
        ));
    }
    if !servers::finish(world).await {
        return Err(format!("the healed servers lack members after {SERVE_TIMEOUT:?}"));
    }
    Ok(())
}

/// Runs the checks that change leaders, which would clear what the audit looks for.
async fn check_further_faults(world: &Rc<World>) {
    if ISOLATED_NODE_COUNT_MAX < world.plan.node_count {
        return topology::check(world).await;
    }
    let is_due = !small::is_small(&world.plan)
        || Random::new(world.plan.seed, "rejoin").below(SMALL_RUNS_PER_REJOIN) == 0;
    // In a two-node cluster, neither node can lead without the other.
    if world.plan.server_count() > 2 && is_due {
        check_rejoin_deposes_nobody(world).await;
    }
    sentinel::check(world).await;
    gossip::check(world).await;
    topology::check(world).await;
    keyspaces::failover::check(world).await;
    keyspaces::capacity::check(world).await;
    keyspaces::eviction::check(world).await;
    keyspaces::warm_restart::check(world).await;
    keyspaces::merging_types::healed::check_partitions(world).await;
    keyspaces::merging_types::expiry::check(world).await;
    keyspaces::regions::check(world).await;
}

pub(crate) async fn is_done_within(limit: Duration, work: impl Future<Output = ()>) -> bool {
    let clock = simulated::sleep_true(limit);
    matches!(runtime::either(work, clock).await, runtime::Either::Left(()))
}

/// Checks the guarantees of the scenario file, if there is one.
fn check_guarantees(world: &World) {
    let Some(written) = &world.plan.written else { return };
    let silence = world.history.borrow().longest_silence(simulated::now_ns());
    world.silence.set(silence.map(|(silence, _)| silence));
    let checked = written.promises.check(silence);
    let checked = checked.and_then(|()| written.promises.check_lag(world.monitor.borrow().longest));
    if let Err(claim) = checked {
        world.fail("promises", claim, Vec::new());
    }
}

/// Runs one probe client per node, which writes every object through that node and reads everything
/// back.
async fn serve(world: &Rc<World>) {
    world.history.borrow_mut().begin_final_reads();
    let probe_clients: Vec<_> = (0..world.hosts.len())
        .map(|node| {
            let number = 100 + node as u32;
            let address = IpAddr::from([10, 0, 2, node as u8 + 1]);
            let name = format!("visitor-{node}");
            simulated::create_node(&name, address, move || probe(node, number))
        })
        .collect();
    for probe_client in probe_clients {
        while simulated::is_running(probe_client) {
            simulated::sleep_true(Duration::from_millis(5)).await;
        }
    }
}

pub(crate) async fn probe(node: usize, number: u32) {
    let world = world();
    clients::probe(&*world, node, number, &world.objects()).await;
}

/// Checks that a node which rejoins after a partition deposes no leader: the leaders keep their
/// ballots. The node cannot win an election, but without pre-vote it would raise the ballot.
async fn check_rejoin_deposes_nobody(world: &Rc<World>) {
    let heartbeats = |count: u64| Duration::from_micros(world.plan.knobs.heartbeat_us * count);
    // The check is meaningful only if the other nodes are connected to each other.
    simulated::sleep_true(heartbeats(30).max(CONNECT_TIMEOUT)).await;
    if world.has_unknown_admin_outcome.get() {
        // A leadership transfer may still be pending, and a node's clock may run at half speed.
        simulated::sleep_true(2 * world.plan.knobs.request_timeout).await;
    }
    let away = world.plan.victim;
    let before = world.invariants.borrow().leaderships();
    world.note(&format!("{} is isolated once more", super::host_name(away)));
    injector::isolate(world, away, heartbeats(60)).await;
    simulated::sleep_true(heartbeats(60) + Duration::from_secs(2)).await;
    let after = world.invariants.borrow().leaderships();
    for (shard, (leader, ballot)) in before {
        if first_member(leader) != first_member(away)
            && after.get(&shard) != Some(&(leader, ballot))
        {
            let claim = format!(
                "shard {}: {} led in {ballot:?} and was deposed by {}, which had been isolated",
                ShardName(shard),
                super::host_name(leader),
                super::host_name(away),
            );
            world.fail("disruption", claim, Vec::new());
            return;
        }
    }
}

fn missing(world: &World) -> String {
    let history = world.history.borrow();
    let wanted = 3 * world.objects().len() as u64;
    let count = |node: usize| history.answered_by(100 + node as u32);
    let late = (0..world.hosts.len()).filter(|&node| count(node) < wanted);
    let late =
        late.map(|node| format!("{} answered {} of {wanted}", super::host_name(node), count(node)));
    late.collect::<Vec<String>>().join(", ")
}

pub(crate) async fn converge(world: &World) {
    while lag(world).is_err() {
        simulated::sleep_true(Duration::from_millis(20)).await;
    }
}

/// Checks that all nodes have the same placement map, and that each shard's voters match it and
/// have applied the same entries. The shards of dropped keyspaces are not in the map.
fn lag(world: &World) -> Result<(), String> {
    let mut newest: Option<(u64, Vec<(u32, Configuration)>)> = None;
    for (index, host) in world.hosts.iter().enumerate() {
        let Some(node) = host.node.borrow().upgrade() else {
            return Err(format!("{} is down", super::host_name(index)));
        };
        let (epoch, voters) = node.placement();
        let here = (epoch, (0..).zip(voters).chain(node.catalog_groups()).collect());
        if newest.as_ref().is_some_and(|known| *known != here) {
            return Err(format!(
                "{} has a different placement map, of epoch {epoch}",
                super::host_name(index)
            ));
        }
        if let Some(place) = machine_faults::stale_address(world, &node) {
            return Err(format!(
                "{} still has the outdated address of {place}",
                super::host_name(index)
            ));
        }
        if node.repair_count() != 0 {
            return Err(format!("{} has not finished log repair", super::host_name(index)));
        }
        newest = Some(here);
    }
    let (_, voters) = newest.unwrap_or_default();
    let invariants = world.invariants.borrow();
    for (number, wanted) in &voters {
        invariants.has_converged(*number)?;
        invariants.settled(*number, wanted)?;
    }
    Ok(())
}

/// Checks that the independent reader finds, in a disk's flushed data, every record that the engine
/// reports as durable. This draws, records and awaits nothing, so it does not change the run.
fn check_log_format(world: &World) {
    let seed = world.plan.seed;
    // Also use the seed's upper digits, so that scenarios that rotate by seed are all covered.
    let round = seed / RUNS_PER_LOG_CHECK;
    if seed % RUNS_PER_LOG_CHECK != round % RUNS_PER_LOG_CHECK {
        return;
    }
    let index = (round % world.hosts.len() as u64) as usize;
    let host = &world.hosts[index];
    let Some(node) = host.node.borrow().upgrade() else { return };
    if host.is_damaged.get() || host.is_scrubbed.get() {
        return;
    }
    let durable = node.log_durable();
    let finding = match log_reader::read(&host.drive.flushed()) {
        Ok(log) if durable <= log.last_sequence => return,
        Ok(log) => format!("the log ends with record {}", log.last_sequence),
        Err(error) => error.to_string(),
    };
    let claim = format!(
        "{} reports its log durable up to record {durable}, but the independent reader found: \
         {finding}",
        super::host_name(index)
    );
    world.fail("format", claim, Vec::new());
}

/// Checks the history so far against the model.
pub(super) fn verify(world: &World) {
    if world.canary {
        world.history.borrow_mut().falsify();
    }
    let verdict =
        world.history.borrow().examine(world.plan.objects.len(), KEY_COUNT, world.briefly);
    if let Err(finding) = verdict {
        world.known.set(finding.violation.known);
        return world.fail_history(*finding);
    }
    commands::verify(world);
}
