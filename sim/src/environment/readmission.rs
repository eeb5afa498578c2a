//! Node replacement: a node is drained, removed, wiped, and added again as a new incarnation.
//!
//! The operator follows the documented procedure and wipes the disk only after the cluster has
//! confirmed the removal or the node has exited because of it.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::node::Node;
use evenkeel_runtime::simulated;

use super::fault::{Fault, NodeIndex};
use super::hosts::kill_and_replace_disk;
use super::{injector, operator};
use crate::reports::coverage::Kind;
use crate::simulation::check_phase::{SERVE_TIMEOUT, is_done_within};
use crate::simulation::{World, host_name};

/// How often the operator tries to remove a node that is still a voter.
const REMOVAL_ATTEMPTS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(300);

pub(crate) async fn readmit(world: &Rc<World>, node: NodeIndex, away: Duration) {
    operator::drain(world, node).await;
    let mut is_removed = false;
    for _ in 0..REMOVAL_ATTEMPTS {
        if world.is_healed.get() {
            break;
        }
        is_removed = operator::remove(world, node).await;
        if is_removed {
            break;
        }
        injector::wait(world, PAUSE).await;
    }
    if is_removed {
        // In half of the cases the node keeps running and must detect its removal by itself.
        if away.as_millis().is_multiple_of(2) {
            kill_and_replace_disk(world, node);
        }
        injector::wait(world, away).await;
        if !world.is_healed.get() && world.hosts[node].was_removed.get() {
            kill_and_replace_disk(world, node);
        }
        if operator::join(world, node).await {
            world.record_effect(Kind::Readmit, 1);
        }
    }
    if !world.is_healed.get() {
        operator::balance(world).await;
    }
}

/// Call after healing. Adds the node again, however far the replacement got. Returns whether that
/// succeeded in time.
pub(crate) async fn finish(world: &Rc<World>) -> bool {
    let mut planned = world.plan.faults.iter().map(|planned| &planned.fault);
    if !planned.any(|fault| matches!(fault, Fault::Readmit { .. })) {
        return true;
    }
    // This has no time limit, because dozens of backups may still be queued.
    operator::wait_until_idle(world).await;
    is_done_within(SERVE_TIMEOUT, rejoin(world)).await
}

async fn rejoin(world: &Rc<World>) {
    let node = world.plan.victim;
    while !is_member(world, node) {
        if !operator::join(world, node).await {
            world.note("the operator retries the join");
        }
        // A removed node exits and reports the reason.
        if world.hosts[node].was_removed.get() {
            kill_and_replace_disk(world, node);
        }
        simulated::sleep_true(PAUSE).await;
    }
    world.note("all nodes are cluster members");
}

/// Returns true if the newest placement map contains the incarnation that runs on this host.
fn is_member(world: &World, node: NodeIndex) -> bool {
    let name = host_name(node);
    let incarnation_of = |seen_by: &Node| {
        let states = seen_by.node_states().into_iter();
        let place = states.filter(|state| state.name == name).find_map(|state| state.place);
        place.map(|place| place.replica)
    };
    let running = world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    let newest = running.max_by_key(|running| running.placement().0);
    let this = world.hosts[node].node.borrow().upgrade();
    newest.zip(this).is_some_and(|(newest, this)| {
        !this.is_removed()
            && incarnation_of(&this).is_some()
            && incarnation_of(&this) == incarnation_of(&newest)
    })
}
