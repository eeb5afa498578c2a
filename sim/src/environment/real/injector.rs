//! Injects the faults that signals and network namespaces can produce.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;

use super::{RealRun, network, operator};
use crate::environment::fault::{Fault, KillMode, NodeIndex, PartitionKind, node_name};

/// Returns true if this fault can be injected into real processes.
pub fn is_supported(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Kill { mode: KillMode::Process, .. }
            | Fault::KillLeader { mode: KillMode::Process, .. }
            | Fault::Pause { .. }
            | Fault::PauseLeader { .. }
            | Fault::Terminate { .. }
            | Fault::TerminateLeader { .. }
            | Fault::Wipe { .. }
            | Fault::Partition { .. }
            | Fault::Swizzle { .. }
            | Fault::IsolateLeader { .. }
            | Fault::TransferLeader { .. }
            | Fault::MoveShard { .. }
            | Fault::Drain { .. }
            | Fault::Readmit { .. }
            | Fault::SwapDisks { .. }
            | Fault::CutClients
    )
}

/// Spawns a task for each supported fault and returns descriptions of the others.
pub(super) fn start(world: &Rc<RealRun>) -> Vec<String> {
    let (supported, left_out): (Vec<_>, Vec<_>) =
        world.plan.faults.iter().cloned().partition(|planned| is_supported(&planned.fault));
    for planned in supported {
        let world = Rc::clone(world);
        drop(runtime::spawn(async move {
            runtime::sleep(planned.at).await;
            if !world.healed.get() {
                inject(&world, planned.fault).await;
            }
        }));
    }
    left_out.iter().map(|planned| planned.fault.to_string()).collect()
}

async fn inject(world: &Rc<RealRun>, fault: Fault) {
    world.note(&fault.to_string());
    match fault {
        Fault::Kill { node, down, again, .. } => {
            world.machines[node].borrow_mut().kill(down);
            if let Some(after) = again {
                kill_again(world, node, after).await;
            }
        }
        Fault::KillLeader { down, .. } => {
            if let Some(leader) = leader(world).await {
                world.machines[leader].borrow_mut().kill(down);
            }
        }
        Fault::Pause { node, lasts } => pause(world, node, lasts).await,
        Fault::PauseLeader { lasts } => {
            if let Some(leader) = leader(world).await {
                pause(world, leader, lasts).await;
            }
        }
        Fault::Terminate { node, down } => world.machines[node].borrow_mut().terminate(down),
        Fault::TerminateLeader { down } => {
            if let Some(leader) = leader(world).await {
                world.machines[leader].borrow_mut().terminate(down);
            }
        }
        Fault::Wipe { node, down } => {
            let mut machine = world.machines[node].borrow_mut();
            machine.kill(down);
            fail_on_error(world, machine.wipe());
        }
        Fault::Readmit { node, away } => readmit(world, node, away).await,
        Fault::SwapDisks { left, right, lasts } => swap_disks(world, [left, right], lasts).await,
        other => inject_network(world, other).await,
    }
}

/// Waits for the node to restart, then kills it after `after`.
async fn kill_again(world: &RealRun, node: NodeIndex, after: Duration) {
    while !world.machines[node].borrow_mut().is_running() {
        runtime::sleep(Duration::from_millis(1)).await;
    }
    runtime::sleep(after).await;
    world.machines[node].borrow_mut().kill(Duration::ZERO);
}

/// Replaces a node by the documented procedure. Runs to completion even if the fault phase ends
/// meanwhile.
async fn readmit(world: &RealRun, node: NodeIndex, away: Duration) {
    let name = node_name(node);
    operator::retry_until_done(world, &format!("EVENKEEL DRAIN {name}")).await;
    world.machines[node].borrow_mut().may_refuse = true; // A removed node exits by itself.
    operator::retry_until_done(world, &format!("EVENKEEL REMOVE {name}")).await;
    world.machines[node].borrow_mut().kill(away);
    world.machines[node].borrow_mut().may_refuse = false;
    fail_on_error(world, world.machines[node].borrow_mut().wipe());
    runtime::sleep(away).await;
    operator::retry_until_done(world, &format!("EVENKEEL JOIN {name}")).await;
    operator::wait_until_healthy(world).await;
    operator::ask(world, "EVENKEEL BALANCE").await;
}

/// Swaps two data directories. Each node must refuse to start on the other's, so neither may
/// respond.
async fn swap_disks(world: &RealRun, nodes: [NodeIndex; 2], lasts: Duration) {
    let swap = |is_wrong| {
        let [mut left, mut right] = nodes.map(|node| world.machines[node].borrow_mut());
        for machine in [&mut left, &mut right] {
            machine.kill(Duration::ZERO);
            machine.may_refuse = is_wrong;
        }
        fail_on_error(world, left.swap_directories(&right));
    };
    swap(true);
    runtime::sleep(lasts).await;
    for node in nodes {
        if operator::answers(node).await {
            let claim = format!("{} runs on another node's data directory", node_name(node));
            world.fail("identity", claim, Vec::new());
        }
    }
    swap(false);
}

async fn leader(world: &RealRun) -> Option<NodeIndex> {
    let leader = operator::leader(world).await;
    let name = leader.map_or("unknown".to_owned(), node_name);
    world.note(&format!("the leader is {name}"));
    leader
}

/// Injects network faults and admin commands.
async fn inject_network(world: &Rc<RealRun>, fault: Fault) {
    match fault {
        Fault::Partition { cut, lasts } => partition_for(world, &cut, lasts).await,
        Fault::IsolateLeader { lasts } => {
            if let Some(leader) = leader(world).await {
                partition_for(world, &PartitionKind::Halves(vec![leader]), lasts).await;
            }
        }
        Fault::Swizzle { mut order, lasts } => {
            let step = lasts / (2 * order.len().max(1) as u32);
            for &node in &order {
                block(world, &PartitionKind::Halves(vec![node]));
                runtime::sleep(step).await;
            }
            order.sort_unstable();
            for node in order {
                runtime::sleep(step).await;
                unblock(world, &PartitionKind::Halves(vec![node]));
            }
        }
        Fault::TransferLeader { to } => {
            let to = to.map_or(String::new(), |node| format!(" {}", node_name(node)));
            operator::ask(world, &format!("EVENKEEL TRANSFER 0{to}")).await;
        }
        Fault::MoveShard { voters } => {
            let voters: Vec<String> = voters.into_iter().map(node_name).collect();
            operator::ask(world, &format!("EVENKEEL MOVE 0 {}", voters.join(" "))).await;
        }
        Fault::Drain { node, lasts } => {
            operator::ask(world, &format!("EVENKEEL DRAIN {}", node_name(node))).await;
            runtime::sleep(lasts).await;
            operator::ask(world, "EVENKEEL BALANCE").await;
        }
        Fault::CutClients => operator::ask(world, "CLIENT KILL USER default").await,
        other => unreachable!("`is_supported` excludes {other}"),
    }
}

async fn pause(world: &Rc<RealRun>, node: NodeIndex, lasts: Duration) {
    world.machines[node].borrow_mut().pause();
    runtime::sleep(lasts).await;
    world.machines[node].borrow_mut().resume();
}

async fn partition_for(world: &Rc<RealRun>, cut: &PartitionKind, lasts: Duration) {
    block(world, cut);
    runtime::sleep(lasts).await;
    unblock(world, cut);
}

fn block(world: &RealRun, cut: &PartitionKind) {
    if world.healed.get() {
        return;
    }
    for link in cut.blocked_links(world.plan.node_count) {
        let count =
            *world.blocked.borrow_mut().entry(link).and_modify(|count| *count += 1).or_insert(1);
        if count == 1 {
            fail_on_error(world, network::block(link.0, link.1));
        }
    }
}

/// Unblocks each link when the last fault that blocks it ends.
fn unblock(world: &RealRun, cut: &PartitionKind) {
    for link in cut.blocked_links(world.plan.node_count) {
        let mut blocked = world.blocked.borrow_mut();
        let Some(count) = blocked.get_mut(&link) else { continue }; // Already healed.
        *count -= 1;
        if *count == 0 {
            blocked.remove(&link);
            fail_on_error(world, network::unblock(link.0, link.1));
        }
    }
}

fn fail_on_error(world: &RealRun, result: Result<(), String>) {
    if let Err(error) = result {
        world.fail("machine", error, Vec::new());
    }
}

/// Ends all faults.
pub(super) fn heal(world: &RealRun) {
    world.healed.set(true);
    for (from, to) in std::mem::take(&mut *world.blocked.borrow_mut()).into_keys() {
        fail_on_error(world, network::unblock(from, to));
    }
    for machine in &world.machines {
        let mut machine = machine.borrow_mut();
        machine.resume();
        machine.release();
    }
    world.note("all faults have ended");
}
