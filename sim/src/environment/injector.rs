//! Injects the plan's faults at their scheduled times or probes, and ends those that have a duration.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::{self, Kill, NodeId, clocks, network};
use futures_util::future::join_all;

use super::active_faults::{self, DiskFaultGuard, LinkFaultGuard};
use super::disk::DiskFaults;
use super::disk::image::{self, Tearing};
use super::fault::{Fault, KillMode, LinkFaults, NodeIndex, PartitionKind};
use super::hosts::{keep_down, link, replace_disk};
use super::{chains, lost_flush, machine_faults, operator, probes, readmission, scripts, servers};
use crate::checkers::one_failure;
use crate::reports::coverage::Kind;
use crate::reports::fault_effects;
use crate::scenarios::plan::NamedWorkload;
use crate::scenarios::plan::{Planned, Trigger};
use crate::simulation::{World, host_name};
use crate::workloads::backup;

/// Upper limit of the combined slowdown factor of overlapping disk faults.
const SLOWNESS_MAX: u32 = 1_000;
/// A fault that would harm a second node tries again after this time.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(20);

/// Spawns the scheduler, which spawns one task per fault when it is due. A fault therefore has no
/// influence on the run before its time.
pub(crate) fn start(world: &Rc<World>) {
    let world = Rc::clone(world);
    drop(runtime::spawn(async move {
        let mut faults = world.plan.faults.clone();
        faults.sort_by_key(|planned| planned.at);
        let mut chains = BTreeMap::<u32, Vec<_>>::new();
        for Planned { fault, .. } in &faults {
            if let Some(step) = world.plan.knobs.step_of(fault) {
                chains.entry(step.chain).or_default().push((step, fault.clone()));
            }
        }

        for Planned { at, fault } in faults {
            simulated::sleep_true(at.saturating_sub(Duration::from_nanos(simulated::now_ns())))
                .await;
            let world = Rc::clone(&world);
            match world.plan.knobs.step_of(&fault).map(|step| chains.remove(&step.chain)) {
                Some(Some(steps)) => drop(runtime::spawn(chains::run(world, steps))),
                Some(None) => (), // Its chain has begun.
                None => drop(runtime::spawn(async move {
                    let fault = wait_until_due(&world, &fault).await;
                    run(world, fault).await;
                })),
            }
        }
    }));
}

/// Injects a fault and waits for its end, unless the cluster has been healed.
pub(super) async fn run(world: Rc<World>, fault: Fault) {
    if !world.is_healed.get() {
        world.active.set(world.active.get() + 1);
        let faults = servers::widen(&world, fault);
        join_all(faults.into_iter().map(|fault| inject(&world, fault))).await;
        world.active.set(world.active.get() - 1);
    }
}

/// Waits for a fault's trigger, until the fault is admitted.
async fn wait_until_due(world: &World, planned: &Fault) -> Fault {
    loop {
        let fault = match world.plan.knobs.trigger_of(planned) {
            Some(trigger) => wait_for_trigger(world, trigger, planned).await,
            None => planned.clone(),
        };
        if let Some(admitted) = one_failure::admit(world, &fault) {
            return admitted;
        }
        simulated::sleep_true(ADMISSION_INTERVAL).await;
    }
}

/// Returns the fault as it applies to the node that has reached the probe.
async fn wait_for_trigger(world: &World, trigger: Trigger, fault: &Fault) -> Fault {
    let Some((probe, node)) = world.probe_waiters.next_in_time(world, trigger).await else {
        return fault.clone();
    };
    if !world.is_healed.get() {
        world.note(&format!("{} reaches {}", host_name(node), probe.name()));
    }
    if !trigger.delay.is_zero() {
        simulated::sleep_true(trigger.delay).await;
    }
    fault.on_node(node)
}

async fn inject(world: &Rc<World>, fault: Fault) {
    world.note_fault(&fault.to_string());
    probes::record_pairs(world, &fault);
    world.record_injected(&fault.kinds(&world.plan.knobs.link));
    match fault {
        Fault::Kill { node, mode, down, again } => {
            let was_running = kill(world, node, mode, down);
            if mode == KillMode::Process {
                world.record_effect(Kind::Kill, u64::from(was_running));
            }
            if let Some(after) = again {
                crash_in_recovery(world, node, after).await;
            }
        }
        Fault::KillLeader { mode, down } => {
            let was_running = kill(world, world.leader(), mode, down);
            world.record_effect(Kind::KillLeader, u64::from(was_running));
        }
        Fault::KillAll { tearing, down } => {
            let mode = KillMode::Power(tearing);
            let nodes = 0..world.hosts.len();
            let was_running = nodes.filter(|&node| kill(world, node, mode, down)).count();
            world.record_effect(Kind::KillAll, u64::from(was_running > 1));
        }
        Fault::Pause { node, lasts } => pause(world, node, lasts, Kind::Pause).await,
        Fault::PauseLeader { lasts } => {
            pause(world, world.leader(), lasts, Kind::PauseLeader).await;
        }
        Fault::Terminate { node, down } => terminate(world, node, down, Kind::Terminate).await,
        Fault::TerminateLeader { down } => {
            terminate(world, world.leader(), down, Kind::TerminateLeader).await;
        }
        Fault::Wipe { node, down } => {
            kill(world, node, KillMode::Power(Tearing::LoseAll), down);
            let size = world.hosts[node].drive.image().size();
            world.record_effect(Kind::Wipe, u64::from(size > 0));
            replace_disk(world, node);
        }
        Fault::Script { script, step, lasts } => {
            let took_effect = scripts::run(world, script, step, lasts).await;
            world.record_effect(script.kind(), u64::from(took_effect));
        }
        other => inject_network(world, other).await,
    }
}

/// Injects network faults.
async fn inject_network(world: &Rc<World>, fault: Fault) {
    match fault {
        Fault::Partition { cut, lasts } => {
            let blocked_count = block_for(world, blocked(world, &cut), lasts).await;
            world.record_effect(cut.kind(), blocked_count);
        }
        Fault::IsolateLeader { lasts } => {
            let blocked = blocked(world, &PartitionKind::Halves(vec![world.leader()]));
            let blocked_count = block_for(world, blocked, lasts).await;
            world.record_effect(Kind::IsolateLeader, blocked_count);
        }
        Fault::Swizzle { order, lasts } => swizzle(world, order, lasts).await,
        Fault::SlowLink { from, to, latency, lasts } if super::fault::BLOCKED <= latency => {
            let blocked_count = block_for(world, vec![(world.id(from), world.id(to))], lasts).await;
            world.record_effect(Kind::SlowLink, blocked_count);
        }
        Fault::SlowLink { from, to, latency, lasts } => {
            let from = world.id(from);
            let to = world.id(to);
            let more_us = latency.as_micros() as u64;
            let before = network::sent(from, to);
            let slow = LinkFaultGuard::begin(world, Some((from, to)), move |link| {
                link.latency_us += more_us
            });
            wait(world, lasts).await;
            drop(slow);
            world.record_effect(Kind::SlowLink, network::sent(from, to) - before);
        }
        Fault::Network { faults, lasts } => bad_network(world, &faults, lasts).await,
        Fault::Reset { left, right } => {
            let count = network::reset(world.id(left), world.id(right));
            world.record_effect(Kind::Reset, count as u64);
        }
        other => inject_local(world, other).await,
    }
}

/// Injects clock faults and admin commands.
async fn inject_local(world: &Rc<World>, fault: Fault) {
    match fault {
        Fault::ClockJump { node, by_ms } => {
            clocks::jump_ms(world.id(node), by_ms);
            let kind = if by_ms < 0 { Kind::ClockBack } else { Kind::ClockForward };
            fault_effects::wall_clock(world, node, kind).await;
        }
        Fault::ClockDrift { node, ppm } => {
            clocks::set_drift_ppm(world.id(node), ppm);
            fault_effects::speed(world, node, ppm).await;
        }
        Fault::ClockFreeze { node, lasts } => {
            let freezes = &world.hosts[node].freezes;
            freezes.set(freezes.get() + 1);
            clocks::freeze(world.id(node));
            let before = clocks::reads(world.id(node)).wall;
            wait(world, lasts).await;
            world.record_effect(Kind::ClockFreeze, clocks::reads(world.id(node)).wall - before);
            freezes.set(freezes.get() - 1);
            if freezes.get() == 0 {
                clocks::thaw(world.id(node));
            }
        }
        Fault::CutClients => operator::cut_clients(world).await,
        Fault::Readmit { node, away } => readmission::readmit(world, node, away).await,
        Fault::Backup => backup::start(world, None),
        Fault::TransferLeader { to } => operator::transfer(world, to).await,
        Fault::MoveShard { voters } => operator::move_first_shard(world, &voters).await,
        Fault::Drain { node, lasts } => {
            operator::drain(world, node).await;
            wait(world, lasts).await;
            operator::balance(world).await;
        }
        other => inject_disk(world, other).await,
    }
}

async fn inject_disk(world: &Rc<World>, fault: Fault) {
    match fault {
        Fault::DiskSlow { node, times, lasts } => {
            let ended = || world.hosts[node].drive.operation_count();
            let before = ended();
            with_disk(world, node, lasts, move |faults| {
                faults.slowness = (faults.slowness * times).min(SLOWNESS_MAX);
            })
            .await;
            world.record_effect(Kind::DiskSlow, ended() - before);
        }
        Fault::BadReads { node, flips_ppm, misdirected_ppm, lasts } => {
            with_disk(world, node, lasts, move |faults| {
                faults.read_flips_ppm = flips_ppm;
                faults.reads_misdirected_ppm = misdirected_ppm;
            })
            .await;
        }
        Fault::DiskStall { node, stall, lasts } => {
            with_disk(world, node, lasts, move |faults| faults.stall = stall).await;
        }
        Fault::DiskErrors { node, read_ppm, write_ppm, flush_ppm, lasts } => {
            with_disk(world, node, lasts, move |faults| {
                faults.read_errors_ppm = read_ppm;
                faults.write_errors_ppm = write_ppm;
                faults.flush_errors_ppm = flush_ppm;
            })
            .await;
        }
        Fault::LostFlush { node, lasts, tearing, down } => {
            lost_flush::inject(world, node, lasts, tearing, down).await;
        }
        Fault::DiskFull { node, lasts } => {
            with_disk(world, node, lasts, |faults| faults.size_max = 0).await;
        }
        Fault::Rot { node, rot, sectors } => {
            let host = &world.hosts[node];
            for _ in 0..sectors {
                if let Some((area, offset)) = host.drive.rot(rot) {
                    host.is_damaged.set(true);
                    world.note(&format!("corrupted a sector: {area:?} at {offset}"));
                }
            }
        }
        other => machine_faults::inject(world, other).await,
    }
}

/// Kills a node and returns whether it was running. The drive must decide which writes survive
/// before the node's destructors run.
pub(crate) fn kill(world: &World, node: NodeIndex, mode: KillMode, down: Duration) -> bool {
    let was_running = simulated::is_running(world.id(node));
    world.record_injected(&[Kind::HalfOpen, Kind::ConnectHangs]);
    let how = match mode {
        KillMode::Process => Kill::Process,
        KillMode::Power(tearing) => {
            let stats = world.cut_power(node, tearing);
            record_power_loss(world, tearing, stats);
            Kill::Power
        }
    };
    simulated::kill(world.id(node), how);
    keep_down(world, node, down);
    was_running
}

/// Records the coverage of a power loss.
fn record_power_loss(world: &World, tearing: Tearing, stats: image::PowerLossStats) {
    let (kind, writes) = match tearing {
        Tearing::LoseAll => (Kind::PowerLoseAll, stats.lost),
        Tearing::KeepAll => (Kind::PowerKeepAll, stats.kept),
        Tearing::Prefix => (Kind::PowerPrefix, stats.torn),
        Tearing::Shuffled => (Kind::PowerShuffled, stats.torn + stats.reordered),
    };
    world.record_injected(&[kind]);
    world.record_effect(kind, u64::from(writes));
}

/// Waits for the node to restart, then cuts its power after `after`.
async fn crash_in_recovery(world: &Rc<World>, node: NodeIndex, after: Duration) {
    let id = world.id(node);
    while !simulated::is_running(id) {
        simulated::sleep_true(Duration::from_millis(1)).await;
    }
    let starts = world.hosts[node].starts.get();
    simulated::sleep_true(after).await;
    if !world.is_healed.get() {
        world.note_fault(&format!("power loss of {} during recovery", host_name(node)));
        let was_running =
            kill(world, node, KillMode::Power(Tearing::Shuffled), Duration::from_millis(20));
        let was_recovering = was_running && world.hosts[node].starts.get() == starts;
        world.record_effect(Kind::CrashInRecovery, u64::from(was_recovering));
    }
}

async fn pause(world: &Rc<World>, node: NodeIndex, lasts: Duration, kind: Kind) {
    let pause = stop_for(world, node, lasts, kind, simulated::pause);
    match world.plan.knobs.has_workload(NamedWorkload::LongWork) {
        true => super::long_work::run(world, node, pause).await,
        false => pause.await,
    }
}

/// Stops a node with `stop`, and resumes it when no fault wants it stopped any longer.
pub(crate) async fn stop_for(
    world: &Rc<World>,
    node: NodeIndex,
    lasts: Duration,
    kind: Kind,
    stop: fn(NodeId),
) {
    world.record_effect(kind, u64::from(simulated::is_running(world.id(node))));
    let pauses = &world.hosts[node].pauses;
    pauses.set(pauses.get() + 1);
    stop(world.id(node));
    wait(world, lasts).await;
    pauses.set(pauses.get() - 1);
    if pauses.get() == 0 {
        simulated::resume(world.id(node));
    }
}

/// Shuts a node down gracefully, and kills it if that times out.
async fn terminate(world: &Rc<World>, node: NodeIndex, down: Duration, kind: Kind) {
    const TIMEOUT: Duration = Duration::from_secs(15);
    let id = world.id(node);
    if !simulated::is_running(id) {
        return;
    }
    world.record_effect(kind, 1);
    let process_run = simulated::incarnation(id);
    keep_down(world, node, down);
    simulated::terminate(id);
    wait(world, TIMEOUT).await;
    if simulated::is_running(id) && simulated::incarnation(id) == process_run {
        world.note(&format!("{} did not shut down in time", host_name(node)));
        kill(world, node, KillMode::Process, down);
    }
}

/// Blocks the links for `lasts` and returns how often that delayed traffic.
pub(crate) async fn block_for(
    world: &Rc<World>,
    blocked: Vec<(NodeId, NodeId)>,
    lasts: Duration,
) -> u64 {
    let before = fault_effects::blocked_count(&blocked);
    for &(from, to) in &blocked {
        network::block(from, to);
    }
    wait(world, lasts).await;
    for &(from, to) in &blocked {
        network::unblock(from, to);
    }
    fault_effects::blocked_count(&blocked) - before
}

/// Isolates the nodes one at a time in the given order, then reconnects them in index order.
async fn swizzle(world: &Rc<World>, mut order: Vec<NodeIndex>, lasts: Duration) {
    let links = |node: NodeIndex| blocked(world, &PartitionKind::Halves(vec![node]));
    let all: Vec<(NodeId, NodeId)> = order.iter().flat_map(|&node| links(node)).collect();
    let before = fault_effects::blocked_count(&all);
    let step = lasts / (2 * order.len().max(1) as u32);
    for &node in &order {
        links(node).iter().for_each(|&(from, to)| network::block(from, to));
        wait(world, step).await;
    }
    order.sort_unstable();
    for node in order {
        wait(world, step).await;
        links(node).iter().for_each(|&(from, to)| network::unblock(from, to));
    }
    world.record_effect(Kind::Swizzle, fault_effects::blocked_count(&all) - before);
}

/// Applies a fault profile to every link, or with `one-failure` to those of the harmed node. The runtime counts the
/// per-write effects.
async fn bad_network(world: &Rc<World>, faults: &LinkFaults, lasts: Duration) {
    let before = network::stats();
    let bad = link(faults);
    let harmed = world.one_failure.borrow().harmed();
    let links = match harmed {
        Some(node) => {
            blocked(world, &PartitionKind::Halves(vec![node])).into_iter().map(Some).collect()
        }
        None => vec![None],
    };
    let begin = |id| LinkFaultGuard::begin(world, id, move |link| *link = bad);
    let guards = Vec::from_iter(links.into_iter().map(begin));
    wait(world, lasts).await;
    drop(guards);
    let after = network::stats();
    if faults.latency_us > world.plan.knobs.link.latency_us {
        world.record_effect(Kind::Latency, after.sent - before.sent);
    }
    if faults.window_bytes > 0 {
        world.record_effect(Kind::ShortWrite, after.short_writes - before.short_writes);
    }
}

/// Isolates a node from its peers after the cluster has been healed.
pub(crate) async fn isolate(world: &Rc<World>, node: NodeIndex, lasts: Duration) {
    let links = blocked(world, &PartitionKind::Halves(vec![node]));
    links.iter().for_each(|&(from, to)| network::block(from, to));
    simulated::sleep_true(lasts).await;
    links.iter().for_each(|&(from, to)| network::unblock(from, to));
}

/// Returns the directed links between cluster members that a partition blocks.
pub(crate) fn blocked(world: &World, cut: &PartitionKind) -> Vec<(NodeId, NodeId)> {
    let blocked_links = servers::widen_links(world, cut.blocked_links(world.hosts.len()));
    blocked_links.into_iter().map(|(from, to)| (world.id(from), world.id(to))).collect()
}

async fn with_disk(
    world: &Rc<World>,
    node: NodeIndex,
    lasts: Duration,
    change: impl Fn(&mut DiskFaults) + 'static,
) {
    let _guard = DiskFaultGuard::begin(world, node, change);
    wait(world, lasts).await;
}

/// Waits for `lasts`, or until the cluster is healed.
pub(crate) async fn wait(world: &Rc<World>, lasts: Duration) {
    runtime::either(world.is_healed.wait(), simulated::sleep_true(lasts)).await;
}

/// Ends all faults: unblocks links, resumes nodes and clocks, and lets killed nodes restart.
pub(crate) fn heal(world: &Rc<World>) {
    world.is_healed.set();
    world.healed_ns.set(simulated::now_ns());
    active_faults::set_links(world);
    network::heal();
    for (node, host) in world.hosts.iter().enumerate() {
        let id = world.id(node);
        clocks::thaw(id);
        simulated::resume(id);
        active_faults::set_disks(world, node);
        host.down_until_ns.set(0);
    }
    world.note("all faults have ended");
}
