//! Edits that make a run slightly smaller.
//!
//! **Invariant.** Every edit is deterministic, and whatever remains keeps its order.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_sim::reports::repro::{
    DecisionRecord, Repro, is_liveness_oracle, refers_to_missing_node,
};
use evenkeel_sim::scenarios::file::Guarantees;
use evenkeel_sim::scenarios::plan::{Knobs, Plan};
use evenkeel_sim::workloads::operation::Role;

/// Returns the total number of requests; see `WorkloadOp::request_count`.
pub(super) fn request_count<'a>(requests: impl IntoIterator<Item = &'a DecisionRecord>) -> usize {
    requests.into_iter().map(DecisionRecord::request_count).sum()
}

/// Returns the checker that failed, if it belongs to an auxiliary workload.
pub(super) fn failed_workload(repro: &Repro) -> Option<&'static str> {
    let mut oracles = repro.requests.iter().flatten().filter_map(|record| record.key_group().0);
    oracles.find(|oracle| repro.oracle.as_deref() == Some(oracle))
}

/// Returns variants with only the workload that detected the failure, and then with one other
/// workload each.
pub(super) fn workload_subsets(repro: &Repro) -> Vec<Repro> {
    let failed_workload = failed_workload(repro);
    let mut workload_subsets = Vec::new();
    for other in [failed_workload, None, Some(Role::CacheClient.oracle()), Some("commands")] {
        let mut few = repro.clone();
        let is_kept = |oracle| [failed_workload, other].contains(&oracle);
        few.requests.iter_mut().for_each(|all| all.retain(|record| is_kept(record.key_group().0)));
        retain_workloads(&mut few.plan.knobs, |role| is_kept(Some(role.oracle())));
        if !workload_subsets.contains(&few) {
            workload_subsets.push(few);
        }
    }
    workload_subsets
}

/// Disables the auxiliary workloads that have no entry in the decision log.
pub(super) fn disable_idle_workloads(repro: &mut Repro) {
    let oracles: BTreeSet<_> =
        repro.requests.iter().flatten().filter_map(|record| record.key_group().0).collect();
    retain_workloads(&mut repro.plan.knobs, |role| oracles.contains(role.oracle()));
}

/// Disables the workloads for which `is_kept` is false, and the node features that they use.
fn retain_workloads(knobs: &mut Knobs, is_kept: impl Fn(Role) -> bool) {
    knobs.cache_disk &= is_kept(Role::CacheClient);
    knobs.flushes &= is_kept(Role::FlushClient);
}

/// Returns every variant in which one pipeline has one command less.
pub(super) fn shorter_pipelines(repro: &Repro) -> impl Iterator<Item = Repro> + use<> {
    let repro = repro.clone();
    let mut edits = Vec::new();
    for (place, record) in repro.requests.iter().flatten().enumerate() {
        let shorter = (0..).map_while(|index| record.op.as_ref()?.without(index));
        edits.extend(shorter.map(|op| (place, op)));
    }
    edits.into_iter().filter_map(move |(place, op)| {
        let mut shorter = repro.clone();
        shorter.requests.as_mut()?[place].op = Some(op);
        Some(shorter)
    })
}

/// With few requests, long gaps without replies are normal. For a liveness failure, the clients
/// therefore keep generating requests; otherwise the guarantees that depend on load are dropped.
pub(super) fn with_valid_guarantees(mut repro: Repro) -> Repro {
    if repro.oracle.as_deref().is_some_and(is_liveness_oracle) {
        repro.requests = None;
    } else if let Some(written) = &mut repro.plan.written {
        let leaderless_max =
            written.promises.leaderless_max.filter(|_| repro.oracle.as_deref() == Some("leaders"));
        written.promises = Guarantees { leaderless_max, ..Guarantees::default() };
    }
    repro
}

/// Removes the scenario file's guarantees, leaving the checks that every run has.
pub(super) fn without_guarantees(mut repro: Repro) -> Repro {
    repro.plan.written.iter_mut().for_each(|written| written.promises = Guarantees::default());
    repro
}

/// Keeps the `leaderless_max` guarantee only for the original cluster and a prefix of its faults.
/// Another combination may have no quorum.
pub(super) fn with_guarantees_of(found: &Plan, mut repro: Repro) -> Repro {
    let plan = &mut repro.plan;
    let is_same = plan.node_count == found.node_count && found.faults.starts_with(&plan.faults);
    if let Some(written) = plan.written.as_mut().filter(|_| !is_same) {
        written.promises.leaderless_max = None;
    }
    repro
}

/// Returns the run itself and `more` copies that differ only in their seed.
pub(super) fn seeds(repro: &Repro, more: u64) -> Vec<Repro> {
    let other = |number: u64| {
        let mut other = repro.clone();
        other.plan.seed ^= number << 32;
        other
    };
    (0..=more).map(other).collect()
}

/// Returns the run with its faults and requests ending at `end`.
pub(super) fn until(repro: &Repro, end: Duration) -> Repro {
    let mut short = repro.clone();
    short.plan.duration = end;
    short.plan.faults.retain(|planned| planned.at <= end);
    let in_time = |record: &DecisionRecord| u128::from(record.at_ns) <= end.as_nanos();
    short.requests.iter_mut().for_each(|requests| requests.retain(in_time));
    short
}

/// Returns the run changed so that a follower that misses more than `retained` entries needs a
/// snapshot.
pub(super) fn with_short_log(repro: &Repro, retained: u64) -> Repro {
    let mut with_short_log = repro.clone();
    let knobs = &mut with_short_log.plan.knobs;
    (knobs.history, knobs.retained) = (0, knobs.retained.min(retained));
    with_short_log
}

/// Reduces the cluster to three nodes and drops the faults on the others.
pub(super) fn smaller_cluster(repro: &mut Repro) {
    const NODE_COUNT: usize = 3;
    let plan = &mut repro.plan;
    if plan.node_count > NODE_COUNT {
        plan.node_count = NODE_COUNT;
        plan.victim %= NODE_COUNT;
        plan.clocks.truncate(NODE_COUNT);
        plan.faults.retain(|planned| !refers_to_missing_node(&planned.fault, NODE_COUNT));
        repro.requests.iter_mut().flatten().for_each(|record| record.node %= NODE_COUNT);
    }
}

/// Returns the run with everything moved earlier by `by`.
pub(super) fn sooner(repro: &Repro, by: Duration) -> Repro {
    let mut sooner = repro.clone();
    sooner.plan.duration = sooner.plan.duration.saturating_sub(by);
    sooner.until = sooner.until.map(|until| until.saturating_sub(by));
    sooner.plan.faults.iter_mut().for_each(|planned| planned.at = planned.at.saturating_sub(by));
    let by_ns = by.as_nanos() as u64;
    let requests = sooner.requests.iter_mut().flatten();
    requests.for_each(|record| record.at_ns = record.at_ns.saturating_sub(by_ns));
    sooner
}

/// Returns every `nth` request.
pub(super) fn thinned(requests: &[DecisionRecord], nth: usize) -> Vec<DecisionRecord> {
    requests.iter().filter(|record| !record.is_connect()).step_by(nth.max(1)).cloned().collect()
}

/// Groups the requests by `key`.
pub(super) fn parts<K: Ord>(
    requests: &[DecisionRecord],
    key: fn(&DecisionRecord) -> K,
) -> Vec<Vec<DecisionRecord>> {
    let mut parts: BTreeMap<K, Vec<DecisionRecord>> = BTreeMap::new();
    requests.iter().for_each(|record| parts.entry(key(record)).or_default().push(record.clone()));
    parts.into_values().collect()
}

/// Removes the padding from values, which makes the run faster and easier to read.
pub(super) fn with_small_values(repro: &Repro) -> Repro {
    let mut plain = repro.clone();
    plain
        .requests
        .iter_mut()
        .flatten()
        .for_each(|record| *record = record.clone().with_values_of(0));
    plain
}
