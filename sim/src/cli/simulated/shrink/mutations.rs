//! Generates random mutations of a failing run that is already nearly small.
//!
//! Incremental steps stop when no single item can be removed, yet many remaining items matter only
//! for the timing of the others. A mutation removes items and changes times together. Sometimes it
//! removes nothing, so that the next one starts from a different run.
//!
//! **Invariant.** As in `candidates`. In addition, a mutation never adds faults or requests.

use super::FAULT_COUNT_AIM;
use super::candidates::{merge_objects, widen_race_windows};
use super::edits::with_short_log;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::repro::{DecisionRecord, Repro};

/// Returns one mutation of `near`, which was derived from `large`.
pub(super) fn mutate(near: &Repro, large: &Repro, random: &mut Random) -> Repro {
    let mut small = near.clone();
    let Repro { plan, requests: Some(requests), .. } = &mut small else { return small };
    if FAULT_COUNT_AIM < plan.faults.len() || !plan.faults.is_empty() && random.below(16) == 0 {
        plan.faults.remove(random.below(plan.faults.len() as u64) as usize);
    }
    let count = requests.len();
    for _ in 0..*random.pick(&[0, 1, 1, 1, 2, 2, count / 8, count / 4]) {
        remove_one(requests, random);
    }
    if random.coin() {
        plan.seed = random.next_u64() >> 20;
    }
    match random.below(12) {
        0 | 1 => stretch(requests, random),
        2 | 3 => shift_one(requests, random),
        4 => widen_race_windows(&mut plan.knobs, random),
        5 => merge_objects(requests, plan),
        6 if plan.knobs.history == 0 => return with_short_log(&small, 1),
        8.. => replace_one(requests, large, random),
        _ => (),
    }
    small
}

/// Removes one request, or one command of a pipeline.
fn remove_one(requests: &mut Vec<DecisionRecord>, random: &mut Random) {
    if requests.is_empty() {
        return;
    }
    let place = random.below(requests.len() as u64) as usize;
    let record = &mut requests[place];
    let index = random.below(record.request_count().max(1) as u64) as usize;
    match record.op.as_ref().and_then(|op| op.without(index)) {
        Some(shorter) => record.op = Some(shorter),
        None => drop(requests.remove(place)),
    }
}

/// Replaces a request with a previously removed one from the same key group, which may have the
/// effect of several.
fn replace_one(requests: &mut [DecisionRecord], large: &Repro, random: &mut Random) {
    let Some(last) = requests.len().checked_sub(1) else { return };
    let place = random.between(0, last as u64) as usize;
    let own = &requests[place];
    let fits = |other: &&DecisionRecord| {
        other.key_group() == own.key_group() && other.request_count() == own.request_count()
    };
    let others: Vec<&DecisionRecord> = large.requests.iter().flatten().filter(fits).collect();
    if others.is_empty() {
        return;
    }
    let other = *random.pick(&others);
    // No value may be written twice.
    if !requests
        .iter()
        .any(|record| (&record.steps, record.op.as_ref()) == (&other.steps, other.op.as_ref()))
    {
        let record = &mut requests[place];
        (record.shape, record.steps) = (other.shape, other.steps.clone());
        record.op = other.op.clone();
    }
}

/// Compresses or stretches the times of the requests before a chosen one.
fn stretch(requests: &mut [DecisionRecord], random: &mut Random) {
    let Some(last) = requests.len().checked_sub(1) else { return };
    let place = if random.coin() { last } else { random.below(last as u64 + 1) as usize };
    let pivot_ns = requests[place].at_ns;
    let percent = random.between(50, 150);
    for record in &mut requests[..place] {
        record.at_ns =
            pivot_ns.saturating_sub(pivot_ns.saturating_sub(record.at_ns) * percent / 100);
    }
}

/// Moves one request between two others.
fn shift_one(requests: &mut [DecisionRecord], random: &mut Random) {
    let count = requests.len() as u64;
    if 2 < count {
        let gap = &requests[random.below(count - 1) as usize..];
        let at_ns = random.between(gap[0].at_ns, gap[1].at_ns.max(gap[0].at_ns));
        requests[random.below(count) as usize].at_ns = at_ns;
        requests.sort_by_key(|record| record.at_ns);
    }
}
