//! Selects the auxiliary workloads of a run.
//!
//! **Invariant.** These choices are drawn last, each from its own stream, so a new workload leaves
//! the rest of a seed's plan unchanged.

use super::{ObjectKind, Plan, Scenario};
use crate::random::Random;

/// Memory budget in bytes that holds all keys of the range workload.
const RANGES_BYTES_MIN: u64 = 1 << 20;
/// Memory budget in bytes that holds all keys that the pipeline workload ever uses.
const PIPELINES_BYTES_MIN: u64 = 64 << 10;
/// Memory budget in bytes that keeps the counters in memory. The `cold-tallies` scenario covers
/// counters on disk.
const COUNTERS_BYTES_MIN: u64 = 1 << 20;

const RANGES: &str = "ranges 823";
const PIPELINES: &str = "pipelines 416";
const COUNTERS: &str = "tallies 119";
const RENEWALS: &str = "renewals 1993";
const FLUSHES: &str = "flushes 242";
const LOCKS: &str = "locks 226938";
const REDIRECT: &str = "redirect 1";
const RECONFIGURED: &str = "reconfigured 641942";

/// Enables auxiliary workloads. Runs with fault scripts get none.
pub(super) fn select(plan: &mut Plan, random: &Random, is_unscripted: bool) {
    let one_in = |count: u64, name: &str| is_unscripted && random.child(name).below(count) == 0;
    if plan.scenario == Scenario::Swarm && one_in(12, FLUSHES) {
        // `FLUSHDB` would delete the keys of the other workloads.
        (plan.knobs.flushes, plan.knobs.timed_keys) = (true, 0);
        return;
    }
    let has_memory = |bytes_min: u64| bytes_min <= plan.knobs.memory_bytes;
    plan.knobs.ranges = has_memory(RANGES_BYTES_MIN) && one_in(4, RANGES);
    plan.knobs.pipelines = has_memory(PIPELINES_BYTES_MIN) && one_in(6, PIPELINES);
    plan.knobs.tallies = has_memory(COUNTERS_BYTES_MIN) && one_in(8, COUNTERS);
    plan.knobs.renewals = one_in(8, RENEWALS);
    plan.knobs.redirect = one_in(8, REDIRECT);
    plan.knobs.reconfigured = one_in(4, RECONFIGURED);
    if one_in(4, LOCKS) {
        plan.objects[0] = ObjectKind::Lock;
    }
    if is_unscripted {
        super::named_workloads::select(plan, random);
    }
}
