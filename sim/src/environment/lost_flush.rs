//! Injects lost flushes: a disk acknowledges flushes without performing them, then loses power.
//!
//! No consensus protocol is safe on such a disk, because the node loses promises and entries that
//! counted towards a quorum, possibly without noticing. The data is therefore dropped only once the
//! other nodes have all of it. What is checked is how the node handles a log in which any write may
//! be missing before a later one: it must repair its log, catch up, refuse to start or be fenced,
//! and it must never have a wrong value.
//!
//! **Invariant.** Only a node that has lost flushed data is fenced for having a shorter log than
//! before.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime::simulated::{self, Kill};

use super::disk::image::Tearing;
use super::fault::NodeIndex;
use super::hosts::keep_down;
use super::injector::wait;
use crate::simulation::check_phase::CONNECT_TIMEOUT;
use crate::simulation::{World, host_name};

/// How often to check whether the other nodes still depend on the node's data.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// If they still do after this many checks, the disk keeps all its data.
const POLL_COUNT_MAX: u32 = 300;
/// How long the operator takes to react to the log message. Meanwhile some peers may accept the
/// node while others fence it.
const OPERATOR_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// Injects `Fault::LostFlush`.
pub(crate) async fn inject(
    world: &Rc<World>,
    node: NodeIndex,
    lasts: Duration,
    tearing: Tearing,
    down: Duration,
) {
    let host = &world.hosts[node];
    if !host.drive.start_ignoring_flushes() {
        return;
    }
    let since = world.invariants.borrow().committed_by_shard();
    wait(world, lasts).await;
    let is_active = || host.drive.ignores_flushes() && !world.is_healed.get();
    if is_active() {
        // The other nodes see the power loss now; its effect on the disk is decided later.
        world.note(&format!("{} loses power", host_name(node)));
        simulated::kill(world.id(node), Kill::Power);
        keep_down(world, node, down + POLL_INTERVAL);
        wait(world, down).await;
    }
    for _ in (0..POLL_COUNT_MAX).take_while(|_| is_active()) {
        if world.invariants.borrow().is_safe_to_lose(node, &since) {
            return lose_ignored_flushes(world, node, tearing);
        }
        keep_down(world, node, 2 * POLL_INTERVAL);
        wait(world, POLL_INTERVAL).await;
    }
    host.drive.resume_flushes();
}

fn lose_ignored_flushes(world: &World, node: NodeIndex, tearing: Tearing) {
    let host = &world.hosts[node];
    if host.drive.lose_ignored_flushes(tearing) {
        world.note(&format!("the disk of {} lost flushed data", host_name(node)));
        host.has_lost_flush.set(true);
        host.is_damaged.set(true);
        world.invariants.borrow_mut().release(node);
    }
    world.cut_power(node, tearing);
}

/// Called when node `by` fences an incarnation whose log has shrunk. If that incarnation did lose
/// data, schedules a wipe of its disk; otherwise fails the run.
pub(crate) fn verify_fencing(world: &World, by: NodeIndex, incarnation: ReplicaId) {
    let Some(node) = world.invariants.borrow().node_of(incarnation) else { return };
    let host = &world.hosts[node];
    if host.has_lost_flush.get() {
        if host.wipe_at_ns.get().is_none() {
            world.note(&format!(
                "{} fences {}, whose log has shrunk",
                host_name(by),
                host_name(node)
            ));
            let delay = OPERATOR_DELAYS[world.plan.seed as usize % OPERATOR_DELAYS.len()];
            host.wipe_at_ns.set(Some(simulated::now_ns() + delay.as_nanos() as u64));
        }
        return;
    }
    let claim = format!("{} fences {}, which has lost no data", host_name(by), host_name(node));
    world.fail("refusal", claim, Vec::new());
}

/// Call after healing. Waits until every node that will fence a peer has done so.
pub(crate) async fn finish(world: &World) {
    if world.hosts.iter().any(|host| host.has_lost_flush.get()) {
        simulated::sleep_true(2 * CONNECT_TIMEOUT).await;
    }
}
