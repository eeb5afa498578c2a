//! Who else lives in a world, beside the clients that every world has.
//!
//! **Invariant.** All of this is drawn last, each from a stream of its own, whose name was chosen so that the seeds that
//! once found a bug have none of it: they stay what they were.

use super::{ObjectKind, Plan, Scenario};
use crate::random::Random;

/// What a keyspace needs to have room for all the keys that clients page through, in bytes.
const RANGES_BYTES_MIN: u64 = 1 << 20;
/// What it needs to have room for all the names that keys of pipelines have had, in bytes.
const PIPELINES_BYTES_MIN: u64 = 64 << 10;
/// What it needs to keep counters in memory, whatever else there is; `cold-tallies` has them on the disk.
const TALLIES_BYTES_MIN: u64 = 1 << 20;

const RANGES: &str = "ranges 823";
const PIPELINES: &str = "pipelines 416";
const TALLIES: &str = "tallies 119";
const RENEWALS: &str = "renewals 1993";
const FLUSHES: &str = "flushes 242";
const LOCKS: &str = "locks 226938";
const REDIRECT: &str = "redirect 1";
const RECONFIGURED: &str = "reconfigured 641942";

/// In a plain world; a series is played to nobody else.
pub(super) fn join(plan: &mut Plan, random: &Random, is_plain: bool) {
    let one_in = |count: u64, name: &str| is_plain && random.child(name).below(count) == 0;
    if plan.scenario == Scenario::Swarm && one_in(12, FLUSHES) {
        // Nobody else's keys would stay.
        (plan.knobs.flushes, plan.knobs.timed_keys) = (true, 0);
        return;
    }
    let has_room = |bytes_min: u64| bytes_min <= plan.knobs.memory_bytes;
    plan.knobs.ranges = has_room(RANGES_BYTES_MIN) && one_in(4, RANGES);
    plan.knobs.pipelines = has_room(PIPELINES_BYTES_MIN) && one_in(6, PIPELINES);
    plan.knobs.tallies = has_room(TALLIES_BYTES_MIN) && one_in(8, TALLIES);
    plan.knobs.renewals = one_in(8, RENEWALS);
    plan.knobs.redirect = one_in(8, REDIRECT);
    plan.knobs.reconfigured = one_in(4, RECONFIGURED);
    if one_in(4, LOCKS) {
        plan.objects[0] = ObjectKind::Lock;
    }
}
