//! Generates random runs that are much smaller than a failing run and use its faults and requests.
//!
//! Some failures cannot be shrunk incrementally: thousands of requests have filled a log, or one of
//! thousands has hit a short window. A few requests can do the same if values are large and
//! segments small, if they are sent just when a fault is injected, or if slow disks, slow links and
//! buggify points widen the window. Such a run takes a hundredth of the time, so hundreds are
//! tried.
//!
//! **Invariant.** No fault or request is invented. Sizes and times stay within the ranges that
//! seeds and scenarios use, except for the number of entries that nodes retain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::edits::{
    disable_idle_workloads, failed_workload, request_count, sooner, until, with_short_log,
};
use super::{FAULT_COUNT_AIM, GRACE, REQUEST_COUNT_AIM};
use evenkeel_sim::environment::buggify;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::repro::{DecisionRecord, Repro};
use evenkeel_sim::scenarios::plan::{Knobs, Plan};
use evenkeel_sim::workloads::requests::KEY_COUNT;

/// Returns one random candidate.
pub(super) fn sample_candidate(large: &Repro, random: &mut Random) -> Repro {
    let mut plan = large.plan.clone();
    if random.below(4) != 0 {
        plan.seed = random.next_u64() >> 20;
    }
    let count = *random.pick(&[1, 2, 4, FAULT_COUNT_AIM, FAULT_COUNT_AIM]);
    plan.faults = few(&plan.faults, count, random);
    if large.requests.is_none() {
        return Repro { plan, ..large.clone() }; // A liveness failure: nothing may be made slower.
    }
    let mut requests = few_requests(large, random);
    if random.below(3) == 0 {
        merge_objects(&mut requests, &plan);
    }
    if random.coin() {
        cluster_around_fault(&mut requests, &plan, random);
    }
    if random.coin() {
        let size = shrink_segments(&mut plan, &requests, random);
        // The entry of a transaction also has its reply, with values that other requests have written.
        let step_counts = requests.iter().map(|record| record.steps.split(';').count());
        let value_size = size / step_counts.max().unwrap_or(1);
        let large = |record: DecisionRecord| record.with_values_of(value_size);
        requests = requests.into_iter().map(large).collect();
    }
    widen_race_windows(&mut plan.knobs, random);
    // Violations in the history do not need the slow check phase.
    let is_history_violation =
        matches!(large.oracle.as_deref(), Some("linearizability" | "sessions"));
    if random.below(4) != 0 {
        plan.knobs.shard_count = 1;
    }
    let record = requests.iter().map(|record| Duration::from_nanos(record.at_ns));
    let times = record.chain(plan.faults.iter().map(|planned| planned.at));
    let first = times.clone().min();
    let last = times.max();
    let end = plan.duration.min(last.unwrap_or_default() + 3 * GRACE);
    let requests = Some(requests);
    let ends = (is_history_violation || large.until.is_some()).then_some(end + GRACE);
    let oracle = large.oracle.clone();
    let planted = large.planted.clone();
    let says = large.says.clone();
    let commit = large.commit.clone();
    let mut small =
        Repro { oracle, says, commit, planted, hash: None, plan, requests, until: ends };
    disable_idle_workloads(&mut small);
    // Snapshot bugs occur in runs whose nodes remember no log locations.
    if large.plan.knobs.history == 0 && random.coin() {
        small = with_short_log(&small, *random.pick(&[1, 2, 4]));
    }
    let is_idle = small.plan.seed != large.plan.seed;
    let idle = first.filter(|_| is_idle).unwrap_or_default().min(end).saturating_sub(GRACE);
    sooner(&until(&small, ends.unwrap_or(end)), idle)
}

/// Samples requests: usually the target number, sometimes more as an intermediate step.
fn few_requests(large: &Repro, random: &mut Random) -> Vec<DecisionRecord> {
    let mut all: Vec<&DecisionRecord> =
        large.requests.iter().flatten().filter(|record| !record.is_connect()).collect();
    let total = request_count(all.iter().copied());
    let failed_workload = failed_workload(large);
    if random.below(8) != 0 {
        all.retain(|record| record.key_group().0 == failed_workload);
    }
    let Some(last) = all.last() else { return Vec::new() };
    let count = (random.pick(&[1, 1, 1, 1, 3, 10]) * REQUEST_COUNT_AIM).min(total * 3 / 4);
    let count = count.max(REQUEST_COUNT_AIM);
    if random.coin() {
        let key_group = if random.coin() { last } else { random.pick(&all) }.key_group();
        all.retain(|record| record.key_group() == key_group);
    }
    // Keep either all or few of each verb, for example mostly large writes or mostly deletes.
    let is_rare = |_: &&str| random.below(3) == 0;
    let rare: Vec<&str> =
        ["get", "set ", "setnx", "cas", "incr", "append"].into_iter().filter(is_rare).collect();
    if 4 * count < all.len() {
        all.retain(|record| {
            !rare.iter().any(|verb| record.steps.starts_with(verb)) || random.below(6) == 0
        });
    }
    // Give each role an equal share, because a rare writer is needed as much as a frequent reader.
    let mut roles: BTreeMap<_, Vec<&DecisionRecord>> = BTreeMap::new();
    all.into_iter().for_each(|record| roles.entry(record.role()).or_default().push(record));
    let mut requests = Vec::new();
    for own in roles.values() {
        let share = count / roles.len();
        requests.extend(few_commands(own, share, random));
    }
    requests.sort_by_key(|record| record.at_ns);
    requests
}

/// Samples at most `count` requests, as few long pipelines or many short ones.
fn few_commands(all: &[&DecisionRecord], count: usize, random: &mut Random) -> Vec<DecisionRecord> {
    let length = random.pick(all).request_count().min(*random.pick(&[1, 2, 4, 12]));
    let mut requests: Vec<DecisionRecord> =
        few(all, count.div_ceil(length), random).into_iter().cloned().collect();
    while count < request_count(&requests) {
        let longest = (0..requests.len()).max_by_key(|place| requests[*place].request_count());
        let record = &mut requests[longest.expect("the list is not empty")];
        let index = random.below(record.request_count() as u64) as usize;
        match record.op.as_ref().and_then(|op| op.without(index)) {
            Some(shorter) => record.op = Some(shorter),
            None => drop(requests.remove(0)),
        }
    }
    requests
}

/// Samples at most `count` items, in order, from a window of random length that is usually at the
/// end.
fn few<T: Clone>(all: &[T], count: usize, random: &mut Random) -> Vec<T> {
    let length = all.len().min(count * random.pick(&[1, 4, 32, 4_096]));
    let rest = all.len() - length;
    let first = if random.below(3) == 0 { random.below(rest as u64 + 1) as usize } else { rest };
    let mut places: Vec<usize> = (first..first + length).collect();
    random.shuffle(&mut places);
    places.truncate(count);
    places.sort_unstable();
    places.into_iter().map(|place| all[place].clone()).collect()
}

/// Moves all requests to one object of each kind, so that they conflict and overwrite each other.
pub(super) fn merge_objects(requests: &mut [DecisionRecord], plan: &Plan) {
    for record in requests.iter_mut().filter(|record| record.role().is_none()) {
        let kind = plan.objects.get(record.object);
        record.object = plan.objects.iter().position(|other| Some(other) == kind).unwrap_or(0);
    }
}

/// Moves the requests close to the time of one fault.
fn cluster_around_fault(requests: &mut [DecisionRecord], plan: &Plan, random: &mut Random) {
    if plan.faults.is_empty() {
        return;
    }
    let fault_ns = random.pick(&plan.faults).at.as_nanos() as u64;
    let mut span_ns = || random.pick(&[1, 5, 50, 500, 1_500, 4_000]) * 1_000_000;
    // Use two windows: one for requests that the fault hits, one for those that observe the result.
    let spans_ns = [span_ns(), span_ns()];
    let spans = spans_ns.map(|span_ns| (fault_ns.saturating_sub(random.below(span_ns)), span_ns));
    for record in &mut *requests {
        let (first_ns, span_ns) = *random.pick(&spans);
        record.at_ns = first_ns + random.below(span_ns);
    }
    requests.sort_by_key(|record| record.at_ns);
}

/// Shrinks the segments and returns how many bytes a request may write. That size fits in a segment
/// and cannot legitimately fill a limited log, which would be mistaken for the failure.
fn shrink_segments(plan: &mut Plan, requests: &[DecisionRecord], random: &mut Random) -> usize {
    let knobs = &mut plan.knobs;
    let segment_size = knobs.segment_size.min(random.pick(&[128, 128, 128, 256, 256, 1_024]) << 10);
    if knobs.key_padding == 0 {
        knobs.log_size_max = knobs.log_size_max / knobs.segment_size * segment_size;
    }
    knobs.segment_size = segment_size;
    knobs.compress = false; // The padding would compress to almost nothing.
    let size = segment_size * *random.pick(&[5, 20, 45, 80, 80]) / 100;
    let objects: BTreeSet<usize> = requests.iter().map(|record| record.object).collect();
    let key_count = (objects.len() * KEY_COUNT).min(requests.len()).max(1) as u64;
    match knobs.log_size_max {
        0 => size as usize,
        limit => size.min(limit / 5 / key_count) as usize,
    }
}

pub(super) fn widen_race_windows(knobs: &mut Knobs, random: &mut Random) {
    knobs.disk_slowness = knobs.disk_slowness.max(*random.pick(&[1, 1, 40]));
    knobs.link.latency_us = knobs.link.latency_us.max(*random.pick(&[0, 0, 0, 5_000]));
    if random.coin() {
        let mut added = buggify::names();
        added.retain(|name| !knobs.buggify.contains(name) && random.coin());
        knobs.buggify.extend(added);
    }
}
