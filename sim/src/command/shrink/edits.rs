//! Worlds that are a little less than another.
//!
//! **Invariant.** What stays keeps its order and its place; each of these is pure.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_sim::capsule::{Asked, Capsule, is_beyond};
use evenkeel_sim::plan::Knobs;
use evenkeel_sim::written::Promises;

/// Those who may live in a world beside its clients, nobody first: each copies its kind from one world to another.
pub(super) const COMPANY: [fn(&Knobs, &mut Knobs); 7] = [
    |_, _| (),
    |knobs, few| few.timed_keys = knobs.timed_keys,
    |knobs, few| few.ranges = knobs.ranges,
    |knobs, few| (few.pipelines, few.rewrites) = (knobs.pipelines, knobs.rewrites),
    |knobs, few| few.tallies = knobs.tallies,
    |knobs, few| few.renewals = knobs.renewals,
    |knobs, few| few.cache_disk = knobs.cache_disk,
];

/// The same without any of them.
pub(super) fn alone(knobs: &Knobs) -> Knobs {
    let mut alone = knobs.clone();
    COMPANY.iter().for_each(|copy| copy(&Knobs::default(), &mut alone));
    alone
}

/// Clients that ask for little are not answered for long, and nobody is to blame. Where that is the failure they go
/// on asking as they like; elsewhere no answers are promised any more.
pub(super) fn with_fair_promises(mut capsule: Capsule) -> Capsule {
    if matches!(capsule.oracle.as_deref(), Some("promises" | "silence" | "work")) {
        capsule.requests = None;
    } else if let Some(written) = &mut capsule.plan.written {
        written.promises = Promises::default();
    }
    capsule
}

/// The same world, and so many others that differ in their seeds only.
pub(super) fn seeds(capsule: &Capsule, more: u64) -> Vec<Capsule> {
    let other = |number: u64| {
        let mut other = capsule.clone();
        other.plan.seed ^= number << 32;
        other
    };
    (0..=more).map(other).collect()
}

/// The same world, if its weather and its clients end at this moment.
pub(super) fn until(capsule: &Capsule, end: Duration) -> Capsule {
    let mut short = capsule.clone();
    short.plan.duration = end;
    short.plan.faults.retain(|planned| planned.at <= end);
    let in_time = |asked: &Asked| u128::from(asked.at_ns) <= end.as_nanos();
    short.requests.iter_mut().for_each(|requests| requests.retain(in_time));
    short
}

/// Three nodes, without the faults of others.
pub(super) fn smaller_cluster(capsule: &mut Capsule) {
    const NODE_COUNT: usize = 3;
    let plan = &mut capsule.plan;
    if plan.node_count > NODE_COUNT {
        plan.node_count = NODE_COUNT;
        plan.victim %= NODE_COUNT;
        plan.clocks.truncate(NODE_COUNT);
        plan.faults.retain(|planned| !is_beyond(&planned.fault, NODE_COUNT));
        capsule.requests.iter_mut().flatten().for_each(|asked| asked.node %= NODE_COUNT);
    }
}

/// The same world with all that happens so much earlier.
pub(super) fn sooner(capsule: &Capsule, by: Duration) -> Capsule {
    let mut sooner = capsule.clone();
    sooner.plan.duration = sooner.plan.duration.saturating_sub(by);
    sooner.until = sooner.until.map(|until| until.saturating_sub(by));
    sooner.plan.faults.iter_mut().for_each(|planned| planned.at = planned.at.saturating_sub(by));
    let by_ns = by.as_nanos() as u64;
    let requests = sooner.requests.iter_mut().flatten();
    requests.for_each(|asked| asked.at_ns = asked.at_ns.saturating_sub(by_ns));
    sooner
}

/// Every so many of them.
pub(super) fn thinned(requests: &[Asked], nth: usize) -> Vec<Asked> {
    requests.iter().filter(|asked| !asked.is_turn()).step_by(nth.max(1)).cloned().collect()
}

/// The requests by some property.
pub(super) fn parts(requests: &[Asked], key: fn(&Asked) -> u64) -> Vec<Vec<Asked>> {
    let mut parts: BTreeMap<u64, Vec<Asked>> = BTreeMap::new();
    requests.iter().for_each(|asked| parts.entry(key(asked)).or_default().push(asked.clone()));
    parts.into_values().collect()
}

/// The same without what pads values: it takes less time, and less reading.
pub(super) fn with_small_values(capsule: &Capsule) -> Capsule {
    let mut plain = capsule.clone();
    plain.requests.iter_mut().flatten().for_each(|asked| *asked = asked.clone().with_values_of(0));
    plain
}
