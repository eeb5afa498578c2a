//! A disk that reports flushes which it has not done, and a power cut that shows it.
//!
//! No consensus is safe on such a disk: its node comes back without promises and entries that a quorum was counted by,
//! and may not know. So the loss is placed where the others have all of that. What is judged is what the node makes of
//! the remains, in which any write may be missing under a later one: it repairs its log, or catches up, or refuses to
//! start, or is refused; and never has a wrong value.
//!
//! **Invariant.** Only a node whose disk has broken its word is refused for having less than it had.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime::simulated::{self, Kill};

use super::disk::image::Tearing;
use super::fault::NodeIndex;
use super::hosts::hold;
use super::injector::wait;
use crate::simulation::check_phase::CONNECTS_WITHIN;
use crate::simulation::{World, host_name};

/// How often it is looked whether the others can do without the node.
const LOOK: Duration = Duration::from_millis(10);
/// If they cannot within so many looks, its disk had written everything after all.
const LOOK_COUNT_MAX: u32 = 300;
/// Until the operator has read the log. Meanwhile some peers may listen to the node, and others not.
const OPERATOR_TAKES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// See `Fault::FlushLies`.
pub(crate) async fn strike(
    world: &Rc<World>,
    node: NodeIndex,
    lasts: Duration,
    tearing: Tearing,
    down: Duration,
) {
    let host = &world.hosts[node];
    if !host.drive.begin_to_lie() {
        return;
    }
    let since = world.invariants.borrow().chosen_of_all();
    wait(world, lasts).await;
    let goes_on = || host.drive.lies() && !world.is_healed.get();
    if goes_on() {
        // For everybody else the power is gone now; what that leaves on the disk is decided later.
        world.note(&format!("{} loses power", host_name(node)));
        simulated::kill(world.id(node), Kill::Power);
        hold(world, node, down + LOOK);
        wait(world, down).await;
    }
    for _ in (0..LOOK_COUNT_MAX).take_while(|_| goes_on()) {
        if world.invariants.borrow().can_do_without(node, &since) {
            return break_word(world, node, tearing);
        }
        hold(world, node, 2 * LOOK);
        wait(world, LOOK).await;
    }
    host.drive.own_up();
}

fn break_word(world: &World, node: NodeIndex, tearing: Tearing) {
    let host = &world.hosts[node];
    if host.drive.break_word(tearing) {
        world.note(&format!("the disk of {} has lost what it called flushed", host_name(node)));
        host.has_lied.set(true);
        host.is_damaged.set(true);
        world.invariants.borrow_mut().release(node);
    }
    world.cut_power(node, tearing);
}

/// A node says that another one has less than it had. If that is so, the operator does as the log tells him.
pub(crate) fn judge_refusal(world: &World, by: NodeIndex, life: ReplicaId) {
    let Some(node) = world.invariants.borrow().home_of(life) else { return };
    let host = &world.hosts[node];
    if host.has_lied.get() {
        if host.emptied_at_ns.get().is_none() {
            world.note(&format!("{} refuses {}, which has less", host_name(by), host_name(node)));
            let takes = OPERATOR_TAKES[world.plan.seed as usize % OPERATOR_TAKES.len()];
            host.emptied_at_ns.set(Some(simulated::now_ns() + takes.as_nanos() as u64));
        }
        return;
    }
    let claim = format!("{} refuses {}, which has lost nothing", host_name(by), host_name(node));
    world.fail("refusal", claim, Vec::new());
}

/// To be called when the weather is over: whoever is going to refuse a node has done so afterwards.
pub(crate) async fn finish(world: &World) {
    if world.hosts.iter().any(|host| host.has_lied.get()) {
        simulated::sleep_true(2 * CONNECTS_WITHIN).await;
    }
}
