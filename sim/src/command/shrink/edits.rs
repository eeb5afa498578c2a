//! Worlds that are a little less than another.
//!
//! **Invariant.** What stays keeps its order and its place; each of these is pure.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_sim::capsule::{Asked, Capsule, is_beyond};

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
