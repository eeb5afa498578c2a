//! Injects machine-level faults: address changes, DNS faults, swapped disks, slow CPUs and
//! suspension.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::dns;

use super::fault::{DnsFault, Fault, KillMode, NodeIndex, node_name};
use super::injector::{kill, stop_for, wait};
use crate::reports::coverage::Kind;
use crate::simulation::{World, host_name};

/// Downtime while disks are moved between machines.
const SWAP_DOWNTIME: Duration = Duration::from_millis(100);
/// How often to check whether all nodes know the new addresses.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) async fn inject(world: &Rc<World>, fault: Fault) {
    match fault {
        Fault::NewAddress { node, down } => {
            readdress(world, &[(node, world.unused_address(node))], down, Kind::NewAddress).await;
        }
        Fault::NewAddresses { down, shuffled } => {
            let count = world.hosts.len();
            let address = |node: NodeIndex| match shuffled {
                true => world.hosts[(node + 1) % count].address.get(),
                false => world.unused_address(node),
            };
            let moves: Vec<_> = (0..count).map(|node| (node, address(node))).collect();
            readdress(world, &moves, down, Kind::NewAddresses).await;
        }
        Fault::Names { node, answers, lasts } => {
            let fault = match answers {
                DnsFault::Stale => dns::Fault::Stale,
                DnsFault::Unknown => dns::Fault::Unknown,
                DnsFault::Silent => dns::Fault::Silent,
            };
            let window = dns::begin(fault, node.map(|node| world.id(node)));
            wait(world, lasts).await;
            world.record_effect(answers.kind(), dns::end(window));
        }
        Fault::SwapDisks { left, right, lasts } => swap_disks(world, left, right, lasts).await,
        Fault::SlowProcessor { node, turn, lasts } => {
            let id = world.id(node);
            let before = simulated::delays(id);
            simulated::slow_down(id, turn);
            wait(world, lasts).await;
            // The count restarts with each process run.
            world.record_effect(Kind::SlowProcessor, simulated::delays(id).saturating_sub(before));
            simulated::slow_down(id, Duration::ZERO);
        }
        Fault::Suspend { node, lasts } => {
            stop_for(world, node, lasts, Kind::Suspend, simulated::suspend).await
        }
        Fault::SuspendLeader { lasts } => {
            let leader = world.leader();
            stop_for(world, leader, lasts, Kind::SuspendLeader, simulated::suspend).await;
        }
        _ => unreachable!("`injector` handles the other faults"),
    }
}

/// Moves nodes to new addresses, but only if every node has started on its current disk. A node
/// with an empty disk contacts the others at their configured addresses and would wait there
/// forever.
async fn readdress(world: &Rc<World>, moves: &[(NodeIndex, IpAddr)], down: Duration, kind: Kind) {
    if !world.hosts.iter().all(|host| 0 < host.starts_on_this_disk.get()) {
        return;
    }
    for &(node, _) in moves {
        kill(world, node, KillMode::Process, down);
        // Use a temporary address first, because the target address may still be in use.
        simulated::set_address(world.id(node), world.unused_address(node));
    }
    for &(node, address) in moves {
        simulated::set_address(world.id(node), address);
        world.hosts[node].address.set(address);
    }
    moves.iter().for_each(|&(node, _)| world.configure(node));
    let known = async {
        while !world.hosts.iter().all(|host| {
            host.node.borrow().upgrade().is_some_and(|node| stale_address(world, &node).is_none())
        }) {
            simulated::sleep_true(POLL_INTERVAL).await;
        }
    };
    if let runtime::Either::Left(()) = runtime::either(known, world.is_healed.wait()).await {
        world.record_effect(kind, moves.len() as u64);
    }
}

/// Describes a node whose address in `seen_by`'s placement map is out of date, if there is one.
pub(crate) fn stale_address(world: &World, seen_by: &Node) -> Option<String> {
    let states = seen_by.node_states().into_iter();
    let mut places = states.filter_map(|state| Some((state.name, state.place?.peer_address)));
    let is_elsewhere = |(name, address): &(String, _)| {
        let mut nodes = 0..world.hosts.len();
        let node = nodes.find(|node| node_name(*node) == *name);
        node.is_some_and(|node| World::peer_address(node) != *address)
    };
    places.find(is_elsewhere).map(|(name, address)| format!("{name} at {address}"))
}

/// Swaps the disks of two nodes, unless one is empty: an empty disk would create a new node.
async fn swap_disks(world: &Rc<World>, left: NodeIndex, right: NodeIndex, lasts: Duration) {
    let has_its_own = |node: NodeIndex| {
        let host = &world.hosts[node];
        host.disks_of.get() == node && 0 < host.starts_on_this_disk.get()
    };
    if left == right || !has_its_own(left) || !has_its_own(right) {
        return;
    }
    let move_disks = |to_left: NodeIndex, to_right: NodeIndex| {
        for (node, disks) in [(left, to_left), (right, to_right)] {
            kill(world, node, KillMode::Process, SWAP_DOWNTIME);
            let host = &world.hosts[node];
            host.disks_of.set(disks);
            // Moving disks requires a reboot. Otherwise data lost in the other machine's power loss
            // would be assumed to be still in this machine's memory.
            host.boots.set(host.boots.get().wrapping_add(1));
        }
    };
    let writes = || [left, right].map(|node| world.hosts[node].drive.write_count());
    move_disks(right, left);
    let before = writes();
    wait(world, lasts).await;
    if writes() != before {
        let left = host_name(left);
        let right = host_name(right);
        let claim = format!("{left} or {right} wrote to the other node's disk");
        world.fail("identity", claim, Vec::new());
    }
    move_disks(left, right);
}
