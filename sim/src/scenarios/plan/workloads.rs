//! Selects the auxiliary workloads of a run.
//!
//! **Invariant.** These choices are drawn last, each from its own stream, so a new workload leaves
//! the rest of a seed's plan unchanged.

use super::{ObjectKind, Plan, Scenario};
use crate::random::Random;

/// Memory budget in bytes that holds all keys of `Pipelines`.
const PIPELINES_BYTES_MIN: u64 = 64 << 10;
/// Memory budget in bytes that keeps the keys of `Listings` and `Counters` in memory.
const IN_MEMORY_BYTES_MIN: u64 = 1 << 20;

/// Enables auxiliary workloads. Runs with fault scripts get none.
pub(super) fn select(plan: &mut Plan, random: &Random, is_unscripted: bool) {
    let one_in = |count: u64, name: &str| is_unscripted && random.child(name).below(count) == 0;
    if plan.scenario == Scenario::Swarm && one_in(12, "flushes 242") {
        // `FLUSHDB` would delete the keys of the other workloads.
        (plan.knobs.flushes, plan.knobs.timed_keys) = (true, 0);
        return;
    }
    let has_memory = |bytes_min: u64| bytes_min <= plan.knobs.memory_bytes;
    plan.knobs.ranges = has_memory(IN_MEMORY_BYTES_MIN) && one_in(4, "ranges 823");
    plan.knobs.pipelines = has_memory(PIPELINES_BYTES_MIN) && one_in(6, "pipelines 416");
    plan.knobs.counters = has_memory(IN_MEMORY_BYTES_MIN) && one_in(8, "tallies 119");
    plan.knobs.renewals = one_in(8, "renewals 1993");
    plan.knobs.redirect = one_in(8, "redirect 1");
    plan.knobs.reconfigured = one_in(4, "reconfigured 641942");
    if one_in(4, "locks 226938") {
        plan.objects[0] = ObjectKind::Lock;
    }
    if is_unscripted {
        super::named_workloads::select(plan, random);
    }
}
