//! Worlds that are far smaller than one that has failed, and made of what it was made of.
//!
//! Some failures cannot be made small step by step: thousands of requests have filled a log, or one of thousands has
//! hit a short moment. A few can do the same where values are large and segments small, where they are asked just when
//! a fault strikes, or where slow disks and links make that moment long. Such a world takes a hundredth of the time, so
//! hundreds are tried ([0038](../../../../docs/decisions/0038-shrinking-leaps.md)).
//!
//! **Invariant.** No fault and no request is invented, and sizes and times stay within what seeds and scenarios have.

use std::time::Duration;

use evenkeel_sim::capsule::{Asked, Capsule};
use evenkeel_sim::plan::Plan;
use evenkeel_sim::random::Random;

use super::edits::until;
use super::{FAULT_COUNT_AIM, GRACE, REQUEST_COUNT_AIM};

/// One such world.
pub(super) fn leap(large: &Capsule, random: &mut Random) -> Capsule {
    let mut plan = large.plan.clone();
    if random.below(4) != 0 {
        plan.seed = random.next_u64() >> 20;
    }
    let count = *random.pick(&[1, 2, 4, FAULT_COUNT_AIM, FAULT_COUNT_AIM]);
    plan.faults = few(&plan.faults, count, random);
    let mut requests = few_requests(large, random);
    if random.coin() {
        gather(&mut requests, &plan, random);
    }
    if random.coin() {
        let size = cramp(&mut plan, random);
        requests = requests.into_iter().map(|asked| asked.with_values_of(size)).collect();
    }
    slow_down(&mut plan, random);
    let asked = requests.iter().map(|asked| Duration::from_nanos(asked.at_ns));
    let last = asked.chain(plan.faults.iter().map(|planned| planned.at)).max().unwrap_or_default();
    let end = plan.duration.min(last + 3 * GRACE);
    let (requests, ends) = (Some(requests), large.until.map(|_| end + GRACE));
    let (oracle, planted) = (large.oracle.clone(), large.planted.clone());
    let (says, commit) = (large.says.clone(), large.commit.clone());
    let small = Capsule { oracle, says, commit, planted, hash: None, plan, requests, until: ends };
    until(&small, ends.unwrap_or(end))
}

/// Mostly as few as are aimed at; now and then some more, from which the next leap is shorter.
fn few_requests(large: &Capsule, random: &mut Random) -> Vec<Asked> {
    let mut all: Vec<&Asked> =
        large.requests.iter().flatten().filter(|asked| !asked.is_turn()).collect();
    if all.is_empty() {
        return Vec::new();
    }
    let count = (random.pick(&[1, 1, 1, 1, 3, 10]) * REQUEST_COUNT_AIM).min(all.len() * 3 / 4);
    if random.coin() {
        let object = random.pick(&all).object;
        all.retain(|asked| asked.object == object);
    }
    if random.below(3) == 0 {
        // Mostly what takes room.
        all.retain(|asked| asked.steps.contains("set") || random.below(8) == 0);
    }
    few(&all, count.max(REQUEST_COUNT_AIM), random).into_iter().cloned().collect()
}

/// So many at most, in order: out of a stretch of any length, which is mostly the last one.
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

/// They are asked around the moment at which one of the faults strikes.
fn gather(requests: &mut [Asked], plan: &Plan, random: &mut Random) {
    if plan.faults.is_empty() {
        return;
    }
    let span_ns = random.pick(&[5, 50, 500, 1_500, 4_000]) * 1_000_000;
    let struck_ns = random.pick(&plan.faults).at.as_nanos() as u64;
    let first_ns = struck_ns.saturating_sub(random.below(span_ns));
    requests.iter_mut().for_each(|asked| asked.at_ns = first_ns + random.below(span_ns));
    requests.sort_by_key(|asked| asked.at_ns);
}

/// Smaller segments, and as many of them. Returns a size of values of which two still fit into one.
fn cramp(plan: &mut Plan, random: &mut Random) -> usize {
    let knobs = &mut plan.knobs;
    let segment_size = knobs.segment_size.min(*random.pick(&[128 << 10, 256 << 10, 1 << 20]));
    knobs.log_size_max = knobs.log_size_max / knobs.segment_size * segment_size;
    knobs.segment_size = segment_size;
    knobs.compress = false; // Nothing would be left of them.
    segment_size as usize * *random.pick(&[5, 20, 40, 40]) / 100
}

fn slow_down(plan: &mut Plan, random: &mut Random) {
    let knobs = &mut plan.knobs;
    knobs.disk_slowness = knobs.disk_slowness.max(*random.pick(&[1, 1, 40]));
    knobs.link.latency_us = knobs.link.latency_us.max(*random.pick(&[0, 0, 0, 5_000]));
}
