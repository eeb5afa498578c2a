//! Measures which faults took effect, by comparing link, clock and disk counters before and after.
//!
//! **Invariant.** Measuring has no effect on the run: it draws no random numbers and sets no timer
//! that the nodes could observe.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime::simulated::{NodeId, clocks, network};

use super::coverage::Kind;
use crate::environment::fault::{LinkFaults, NodeIndex};
use crate::environment::injector::wait;
use crate::simulation::World;

/// Nodes read their clocks constantly. A clock fault without a read within this time had no effect.
const READ_WINDOW: Duration = Duration::from_secs(1);

/// Records the faults that the plan has from the start.
pub(crate) fn begin(world: &World) {
    let baseline = LinkFaults { latency_us: u64::MAX, ..LinkFaults::default() };
    world.record_injected(&world.plan.knobs.link.kinds(&baseline));
    for &(offset_ms, drift_ppm) in &world.plan.clocks {
        world.record_injected(&offset_and_drift(offset_ms, drift_ppm));
    }
}

fn offset_and_drift(offset_ms: i64, drift_ppm: i32) -> Vec<Kind> {
    let offset = (offset_ms != 0).then_some(Kind::ClockOffset);
    offset.into_iter().chain(drift(drift_ppm)).collect()
}

fn drift(ppm: i32) -> Option<Kind> {
    match ppm {
        0 => None,
        1.. => Some(Kind::ClockFast),
        _ => Some(Kind::ClockSlow),
    }
}

/// At the end of a run, records the link and disk counters and the effects of the initial clock
/// offsets and drifts.
pub(crate) fn sum_up(world: &World) {
    let tally = network::stats();
    for (kind, count) in [
        (Kind::Tail, tally.tails),
        (Kind::Loss, tally.losses),
        (Kind::Duplicate, tally.duplicates),
        (Kind::Corrupt, tally.corruptions),
        (Kind::ResetOnWrite, tally.resets),
        (Kind::Fragment, tally.fragments),
        (Kind::ShortRead, tally.short_reads),
        (Kind::Bandwidth, tally.queued),
        (Kind::HalfOpen, tally.half_open),
        (Kind::ConnectHangs, tally.unanswered),
    ] {
        world.record_effect(kind, count);
    }
    for (host, &(offset_ms, drift_ppm)) in world.hosts.iter().zip(&world.plan.clocks) {
        let triggered: BTreeMap<Kind, u64> = host.drive.triggered();
        triggered.into_iter().for_each(|(kind, count)| world.record_effect(kind, count));
        let Some(&id) = host.id.get() else { continue };
        let reads = clocks::reads(id);
        if offset_ms != 0 {
            world.record_effect(Kind::ClockOffset, reads.wall);
        }
        if let Some(kind) = drift(drift_ppm) {
            world.record_effect(kind, reads.monotonic);
        }
    }
}

/// Returns how often traffic was blocked on these links.
pub(crate) fn blocked_count(links: &[(NodeId, NodeId)]) -> u64 {
    links.iter().map(|&(from, to)| network::blocked_sends(from, to)).sum()
}

/// Records the reads of a node's wall clock after it has jumped.
pub(crate) async fn wall_clock(world: &Rc<World>, node: NodeIndex, kind: Kind) {
    let reads = || clocks::reads(world.id(node)).wall;
    let before = reads();
    wait(world, READ_WINDOW).await;
    world.record_effect(kind, reads() - before);
}

/// Records the reads of a node's clock after its drift has changed.
pub(crate) async fn speed(world: &Rc<World>, node: NodeIndex, ppm: i32) {
    let reads = || clocks::reads(world.id(node)).monotonic;
    let before = reads();
    wait(world, READ_WINDOW).await;
    if let Some(kind) = drift(ppm) {
        world.record_effect(kind, reads() - before);
    }
}
