//! Compares a node's running state with what it would recover after a power loss. The state is taken at
//! random moments and after rare steps of storage, and the disk as soon as it has flushed what was appended until then. So every run
//! tests recovery, and without clients that could repair its mistakes.
//!
//! **Invariant.** Taking a copy has no effect on the run. The copies are recovered in the check phase.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::Micros;
use evenkeel_core::probes::Probe;
use evenkeel_node::NodeState;
use evenkeel_node::node::Node;
use evenkeel_runtime::simulated::{self, clocks};

use crate::checkers::invariants::names::ShardName;
use crate::checkers::replicas;
use crate::environment::disk::Drive;
use crate::environment::fault::{Fault, NodeIndex};
use crate::environment::hosts;
use crate::random::Random;
use crate::reports::text::{seconds, word};
use crate::scenarios::plan::{Plan, Planned};
use crate::simulation::{World, host_name, world};
use crate::workloads::keyspaces::probe;

const ORACLE: &str = "disk-copy";
/// The number of copies at random moments of the faults. One more is taken in the healed cluster.
const COPY_COUNT: usize = 2;
/// A step of storage is rare until a run has had it this often.
const RARE_COUNT: u64 = 3;
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) struct DiskCopies {
    /// The times of the next copies, latest first, and their nodes.
    due: Vec<(u64, NodeIndex)>,
    copies: Vec<DiskCopy>,
}

struct DiskCopy {
    node: NodeIndex,
    /// The number of its starts until then.
    starts: u32,
    taken_ns: u64,
    /// That time on the node's clock.
    taken: Micros,
    running: NodeState,
    drive: Option<Drive>,
}

impl DiskCopies {
    pub(crate) fn of(plan: &Plan) -> DiskCopies {
        let mut random = Random::new(plan.seed, ORACLE);
        let end_ns = plan.duration.as_nanos() as u64;
        let count = plan.node_count as u64;
        let draw = |_| (random.between(end_ns / 4, end_ns), random.below(count) as NodeIndex);
        let mut due = Vec::from_iter((0..COPY_COUNT).map(draw));
        due.sort_unstable_by_key(|(at_ns, _)| std::cmp::Reverse(*at_ns));
        DiskCopies { due, copies: Vec::new() }
    }
}

/// Call when a node has reached a probe for the `count`th time in the run.
pub(crate) fn on_probe(world: &World, probe: Probe, count: u64, node: NodeIndex) {
    let is_rare = probe.name().starts_with("storage/") && count <= RARE_COUNT;
    if is_rare && let Ok(mut copies) = world.disk_copies.try_borrow_mut() {
        copies.due.push((0, node));
    }
}

/// Takes the states and the disks that are due. Call it periodically.
pub(crate) fn take_due(world: &World) {
    let DiskCopies { due, copies } = &mut *world.disk_copies.borrow_mut();
    let now_ns = simulated::now_ns();
    // A node that is down gets its turn after its restart.
    if let Some(&(at_ns, node)) = due.last()
        && at_ns <= now_ns
        && let Some(running) = world.hosts[node].node.borrow().upgrade()
    {
        due.pop();
        let starts = world.hosts[node].starts.get();
        let running = running.durable_state();
        let taken = Micros(clocks::reading(world.id(node)).monotonic_us);
        copies.push(DiskCopy { node, starts, taken_ns: now_ns, taken, running, drive: None });
    }
    for copy in copies.iter_mut().filter(|copy| copy.drive.is_none()) {
        let host = &world.hosts[copy.node];
        let loses_flushes = |it: &Planned| matches!(it.fault, Fault::LostFlush { .. });
        let is_intact = host.drive.is_fault_free() && !host.is_damaged.get();
        let is_intact = is_intact && !world.plan.faults.iter().any(loses_flushes);
        let node = host.node.borrow().upgrade().filter(|_| host.starts.get() == copy.starts);
        if is_intact && node.is_some_and(|node| node.has_flushed_until(copy.taken)) {
            copy.drive = Some(host.drive.flushed_copy(&Random::new(world.plan.seed, ORACLE)));
        }
    }
}

pub(super) async fn check(simulation: &Rc<World>) {
    let node = Random::new(simulation.plan.seed, ORACLE).below(simulation.hosts.len() as u64);
    simulation.disk_copies.borrow_mut().due = vec![(0, node as NodeIndex)];
    simulated::sleep_true(FLUSH_TIMEOUT).await;
    let work = || async {
        let world = &*world();
        let copies = std::mem::take(&mut world.disk_copies.borrow_mut().copies);
        for copy in copies {
            if let Err(claim) = compare(world, &copy).await {
                let name = host_name(copy.node);
                let time = seconds(copy.taken_ns);
                let claim = format!("a copy of the disk of {name} from {time} {claim}");
                world.fail_node_at(ORACLE, claim, copy.node, copy.taken_ns);
            }
        }
        true
    };
    if !probe::run(simulation, work).await {
        simulation.fail(ORACLE, "the recovery from a disk's copy does not end".to_owned(), vec![]);
    }
}

async fn compare(world: &World, copy: &DiskCopy) -> Result<(), String> {
    let Some(drive) = &copy.drive else { return Ok(()) };
    let config = hosts::config(world, copy.node);
    let disk = Box::new(drive.open());
    let recovered = Node::recover_state(config, disk, &copy.running).await;
    let wrong_entries = world.rules.borrow_mut().take_wrong_entries();
    let (recovered, unreadable) = recovered.map_err(|error| format!("does not open: {error}"))?;
    if let Some(key) = unreadable.first() {
        return Err(format!(
            "lacks the values of {} keys, such as {}",
            unreadable.len(),
            word(key)
        ));
    }
    for (group, running) in &copy.running {
        // A checkpoint, a snapshot or a removal may have followed before the disk was copied.
        let Some(recovered) = recovered.get(group).filter(|it| it.applied == running.applied)
        else {
            continue;
        };
        if let Some(difference) =
            replicas::difference([("the copy", recovered), ("the node", running)])
        {
            let cause =
                wrong_entries.get(group).map(|text| format!("{text}; ")).unwrap_or_default();
            return Err(format!("differs in shard {}: {cause}{difference}", ShardName(*group)));
        }
    }
    Ok(())
}
