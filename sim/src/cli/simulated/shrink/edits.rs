//! Worlds that are a little less than another.
//!
//! **Invariant.** What stays keeps its order and its place; each of these is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_sim::reports::repro::{Asked, Capsule, is_beyond, is_of_silence};
use evenkeel_sim::scenarios::file::Promises;
use evenkeel_sim::scenarios::plan::{Knobs, Plan};
use evenkeel_sim::workloads::operation::Role;

/// See `Deed::request_count`.
pub(super) fn request_count<'a>(requests: impl IntoIterator<Item = &'a Asked>) -> usize {
    requests.into_iter().map(Asked::request_count).sum()
}

/// The oracle that has spoken, if it is one of the company's.
pub(super) fn witness(capsule: &Capsule) -> Option<&'static str> {
    let mut oracles = capsule.requests.iter().flatten().filter_map(|asked| asked.topic().0);
    oracles.find(|oracle| capsule.oracle.as_deref() == Some(oracle))
}

/// The same world with those alone who have noticed the failure, clients or company; then with one more kind.
pub(super) fn casts(capsule: &Capsule) -> Vec<Capsule> {
    let witness = witness(capsule);
    let kinds =
        [Role::Cacher, Role::Timer, Role::Stocker, Role::Pipeliner, Role::Teller, Role::Renewer];
    let mut casts = Vec::new();
    for other in [witness, None].into_iter().chain(kinds.map(|role| Some(role.oracle()))) {
        let mut few = capsule.clone();
        let stays = |oracle| [witness, other].contains(&oracle);
        few.requests.iter_mut().for_each(|all| all.retain(|asked| stays(asked.topic().0)));
        keep_company(&mut few.plan.knobs, |role| stays(Some(role.oracle())));
        if !casts.contains(&few) {
            casts.push(few);
        }
    }
    casts
}

/// Without the company of whom the decision log says nothing.
pub(super) fn send_idlers_home(capsule: &mut Capsule) {
    let oracles: BTreeSet<_> =
        capsule.requests.iter().flatten().filter_map(|asked| asked.topic().0).collect();
    keep_company(&mut capsule.plan.knobs, |role| oracles.contains(role.oracle()));
}

/// All others go, and so does what nodes do for them.
fn keep_company(knobs: &mut Knobs, is_there: impl Fn(Role) -> bool) {
    knobs.cache_disk &= is_there(Role::Cacher);
    knobs.timed_keys *= usize::from(is_there(Role::Timer));
    knobs.ranges &= is_there(Role::Stocker);
    knobs.pipelines &= is_there(Role::Pipeliner);
    knobs.tallies &= is_there(Role::Teller);
    knobs.renewals &= is_there(Role::Renewer);
    knobs.flushes &= is_there(Role::Scribe);
}

/// Every world in which one pipeline has one command less.
pub(super) fn shorter_pipelines(capsule: &Capsule) -> impl Iterator<Item = Capsule> + use<> {
    let (capsule, mut edits) = (capsule.clone(), Vec::new());
    for (place, asked) in capsule.requests.iter().flatten().enumerate() {
        let shorter = (0..).map_while(|index| asked.deed.as_ref()?.without(index));
        edits.extend(shorter.map(|deed| (place, deed)));
    }
    edits.into_iter().filter_map(move |(place, deed)| {
        let mut shorter = capsule.clone();
        shorter.requests.as_mut()?[place].deed = Some(deed);
        Some(shorter)
    })
}

/// Clients that ask for little are not answered for long, and nobody is to blame. Where that is the failure they go
/// on asking as they like; elsewhere no answers are promised any more.
pub(super) fn with_fair_promises(mut capsule: Capsule) -> Capsule {
    if capsule.oracle.as_deref().is_some_and(is_of_silence) {
        capsule.requests = None;
    } else if let Some(written) = &mut capsule.plan.written {
        let unled_max =
            written.promises.unled_max.filter(|_| capsule.oracle.as_deref() == Some("leaders"));
        written.promises = Promises { unled_max, ..Promises::default() };
    }
    capsule
}

/// The same world, in which only the oracles of every world judge.
pub(super) fn without_promises(mut capsule: Capsule) -> Capsule {
    capsule.plan.written.iter_mut().for_each(|written| written.promises = Promises::default());
    capsule
}

/// Leaders are promised in one cluster and its weather, however early that ends: in another there may be no quorum.
pub(super) fn promised_only_in(found: &Plan, mut capsule: Capsule) -> Capsule {
    let plan = &mut capsule.plan;
    let is_same = plan.node_count == found.node_count && found.faults.starts_with(&plan.faults);
    if let Some(written) = plan.written.as_mut().filter(|_| !is_same) {
        written.promises.unled_max = None;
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

/// The same world, in which whoever has missed more than so many entries needs a snapshot.
pub(super) fn forgetful(capsule: &Capsule, retained: u64) -> Capsule {
    let mut forgetful = capsule.clone();
    let knobs = &mut forgetful.plan.knobs;
    (knobs.history, knobs.retained) = (0, knobs.retained.min(retained));
    forgetful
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
pub(super) fn parts<K: Ord>(requests: &[Asked], key: fn(&Asked) -> K) -> Vec<Vec<Asked>> {
    let mut parts: BTreeMap<K, Vec<Asked>> = BTreeMap::new();
    requests.iter().for_each(|asked| parts.entry(key(asked)).or_default().push(asked.clone()));
    parts.into_values().collect()
}

/// The same without what pads values: it takes less time, and less reading.
pub(super) fn with_small_values(capsule: &Capsule) -> Capsule {
    let mut plain = capsule.clone();
    plain.requests.iter_mut().flatten().for_each(|asked| *asked = asked.clone().with_values_of(0));
    plain
}
