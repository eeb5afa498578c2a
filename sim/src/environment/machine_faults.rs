//! What becomes of machines: other addresses, names that do not follow, disks in the wrong place, slow processors, closed lids.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::names::{self, Trouble};

use super::fault::{Answers, Death, Fault, NodeIndex, node_name};
use super::injector::{hold_still, kill, wait};
use crate::reports::coverage::Kind;
use crate::simulation::{World, host_name};

/// Disks are carried from one machine to another within this.
const CARRIED_WITHIN: Duration = Duration::from_millis(100);
/// How often is looked whether the news has spread.
const LOOKS_EVERY: Duration = Duration::from_millis(5);

pub(crate) async fn strike(world: &Rc<World>, fault: Fault) {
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
            let trouble = match answers {
                Answers::Stale => Trouble::Stale,
                Answers::Unknown => Trouble::Unknown,
                Answers::Silent => Trouble::Silent,
            };
            let episode = names::begin(trouble, node.map(|node| world.id(node)));
            wait(world, lasts).await;
            world.feel(answers.kind(), names::end(episode));
        }
        Fault::SwapDisks { left, right, lasts } => swap_disks(world, left, right, lasts).await,
        Fault::SlowProcessor { node, turn, lasts } => {
            let id = world.id(node);
            let before = simulated::delays(id);
            simulated::slow_down(id, turn);
            wait(world, lasts).await;
            // A new life counts anew.
            world.feel(Kind::SlowProcessor, simulated::delays(id).saturating_sub(before));
            simulated::slow_down(id, Duration::ZERO);
        }
        Fault::Suspend { node, lasts } => {
            hold_still(world, node, lasts, Kind::Suspend, simulated::suspend).await
        }
        Fault::SuspendLeader { lasts } => {
            let leader = world.leader();
            hold_still(world, leader, lasts, Kind::SuspendLeader, simulated::suspend).await;
        }
        _ => unreachable!("`injector` has arms for the others"),
    }
}

/// Machines are moved when the cluster is whole: who begins with an empty disk asks the others where its
/// configuration says that they are, and waits for them there.
async fn readdress(world: &Rc<World>, moves: &[(NodeIndex, IpAddr)], down: Duration, kind: Kind) {
    if !world.hosts.iter().all(|host| 0 < host.starts_on_this_disk.get()) {
        return;
    }
    for &(node, _) in moves {
        kill(world, node, Death::Process, down);
        // Until all have left, the next one's address may still be taken.
        simulated::set_address(world.id(node), world.unused_address(node));
    }
    for &(node, address) in moves {
        simulated::set_address(world.id(node), address);
        world.hosts[node].address.set(address);
    }
    moves.iter().for_each(|&(node, _)| world.configure(node));
    let known = async {
        while !world.hosts.iter().all(|host| {
            host.node.borrow().upgrade().is_some_and(|node| misplaced(world, &node).is_none())
        }) {
            simulated::sleep_true(LOOKS_EVERY).await;
        }
    };
    if let runtime::Either::Left(()) = runtime::either(known, world.is_healed.wait()).await {
        world.feel(kind, moves.len() as u64);
    }
}

/// A node that is elsewhere than this one's map has it.
pub(crate) fn misplaced(world: &World, seen_by: &Node) -> Option<String> {
    let states = seen_by.node_states().into_iter();
    let mut places = states.filter_map(|state| Some((state.name, state.place?.peer_address)));
    let is_elsewhere = |(name, address): &(String, _)| {
        let mut nodes = 0..world.hosts.len();
        let node = nodes.find(|node| node_name(*node) == *name);
        node.is_some_and(|node| World::peer_address(node) != *address)
    };
    places.find(is_elsewhere).map(|(name, address)| format!("{name} at {address}"))
}

/// Only disks that hold something: an empty one would make a new node.
async fn swap_disks(world: &Rc<World>, left: NodeIndex, right: NodeIndex, lasts: Duration) {
    let has_its_own = |node: NodeIndex| {
        let host = &world.hosts[node];
        host.disks_of.get() == node && 0 < host.starts_on_this_disk.get()
    };
    if left == right || !has_its_own(left) || !has_its_own(right) {
        return;
    }
    let carry = |to_left: NodeIndex, to_right: NodeIndex| {
        for (node, disks) in [(left, to_left), (right, to_right)] {
            kill(world, node, Death::Process, CARRIED_WITHIN);
            let host = &world.hosts[node];
            host.disks_of.set(disks);
            // Nobody pulls a disk out of a machine that runs: what another one's power cut has taken would pass for
            // what this one's memory still has.
            host.boots.set(host.boots.get().wrapping_add(1));
        }
    };
    let writes = || [left, right].map(|node| world.hosts[node].drive.write_count());
    carry(right, left);
    let before = writes();
    wait(world, lasts).await;
    if writes() != before {
        let (left, right) = (host_name(left), host_name(right));
        let claim = format!("{left} or {right} has written to the other one's disk");
        world.fail("identity", claim, Vec::new());
    }
    carry(left, right);
}
