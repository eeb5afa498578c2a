//! Worlds that are far smaller than one that has failed, and made of what it was made of.
//!
//! Some failures cannot be made small step by step: thousands of requests have filled a log, or one of thousands has
//! hit a short moment. A few can do the same where values are large and segments small, where they are asked just when
//! a fault strikes, or where slow disks, slow links and whims make that moment common. Such a world takes a hundredth of
//! the time, so hundreds are tried ([0038](../../../../docs/decisions/0038-shrinking-leaps.md)).
//!
//! **Invariant.** No fault and no request is invented, and sizes and times stay within what seeds and scenarios have,
//! but for how few entries nodes keep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::edits::{forgetful, request_count, send_idlers_home, sooner, until, witness};
use super::{FAULT_COUNT_AIM, GRACE, REQUEST_COUNT_AIM};
use evenkeel_sim::environment::buggify;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::repro::{Asked, Capsule};
use evenkeel_sim::scenarios::plan::{Knobs, Plan};
use evenkeel_sim::workloads::requests::KEY_COUNT;

/// One such world.
pub(super) fn leap(large: &Capsule, random: &mut Random) -> Capsule {
    let mut plan = large.plan.clone();
    if random.below(4) != 0 {
        plan.seed = random.next_u64() >> 20;
    }
    let count = *random.pick(&[1, 2, 4, FAULT_COUNT_AIM, FAULT_COUNT_AIM]);
    plan.faults = few(&plan.faults, count, random);
    if large.requests.is_none() {
        return Capsule { plan, ..large.clone() }; // Time is what fails: nothing may be made slower.
    }
    let mut requests = few_requests(large, random);
    if random.below(3) == 0 {
        focus(&mut requests, &plan);
    }
    if random.coin() {
        gather(&mut requests, &plan, random);
    }
    if random.coin() {
        let size = cramp(&mut plan, &requests, random);
        let large = |asked: Asked| {
            let step_count = asked.steps.split(';').count();
            asked.with_values_of(size / step_count)
        };
        requests = requests.into_iter().map(large).collect();
    }
    make_rare_moments_common(&mut plan.knobs, random);
    // What clients are told takes no finale, which takes long.
    let is_told = matches!(large.oracle.as_deref(), Some("linearizability" | "sessions"));
    if random.below(4) != 0 {
        plan.knobs.shard_count = 1;
    }
    let asked = requests.iter().map(|asked| Duration::from_nanos(asked.at_ns));
    let moments = asked.chain(plan.faults.iter().map(|planned| planned.at));
    let (first, last) = (moments.clone().min(), moments.max());
    let end = plan.duration.min(last.unwrap_or_default() + 3 * GRACE);
    let (requests, ends) =
        (Some(requests), (is_told || large.until.is_some()).then_some(end + GRACE));
    let (oracle, planted) = (large.oracle.clone(), large.planted.clone());
    let (says, commit) = (large.says.clone(), large.commit.clone());
    let mut small =
        Capsule { oracle, says, commit, planted, hash: None, plan, requests, until: ends };
    send_idlers_home(&mut small);
    // Where snapshots are what goes wrong, the world that has failed was one without a history.
    if large.plan.knobs.history == 0 && random.coin() {
        small = forgetful(&small, *random.pick(&[1, 2, 4]));
    }
    let is_idle = small.plan.seed != large.plan.seed;
    let idle = first.filter(|_| is_idle).unwrap_or_default().min(end).saturating_sub(GRACE);
    sooner(&until(&small, ends.unwrap_or(end)), idle)
}

/// Mostly as few as are aimed at; now and then some more, from which the next leap is shorter.
fn few_requests(large: &Capsule, random: &mut Random) -> Vec<Asked> {
    let mut all: Vec<&Asked> =
        large.requests.iter().flatten().filter(|asked| !asked.is_turn()).collect();
    let total = request_count(all.iter().copied());
    let witness = witness(large);
    if random.below(8) != 0 {
        all.retain(|asked| asked.topic().0 == witness);
    }
    let Some(last) = all.last() else { return Vec::new() };
    let count = (random.pick(&[1, 1, 1, 1, 3, 10]) * REQUEST_COUNT_AIM).min(total * 3 / 4);
    let count = count.max(REQUEST_COUNT_AIM);
    if random.coin() {
        let topic = if random.coin() { last } else { random.pick(&all) }.topic();
        all.retain(|asked| asked.topic() == topic);
    }
    // Of each verb all, or few: mostly what takes room, say, or many deletions.
    let is_rare = |_: &&str| random.below(3) == 0;
    let rare: Vec<&str> =
        ["get", "set ", "setnx", "cas", "incr", "append"].into_iter().filter(is_rare).collect();
    if 4 * count < all.len() {
        all.retain(|asked| {
            !rare.iter().any(|verb| asked.steps.starts_with(verb)) || random.below(6) == 0
        });
    }
    // Who writes seldom is needed as much as who reads all the time.
    let mut roles: BTreeMap<_, Vec<&Asked>> = BTreeMap::new();
    all.into_iter().for_each(|asked| roles.entry(asked.role()).or_default().push(asked));
    let mut requests = Vec::new();
    for own in roles.values() {
        let share = count / roles.len();
        requests.extend(few_commands(own, share, random));
    }
    requests.sort_by_key(|asked| asked.at_ns);
    requests
}

/// So many requests at most: few long pipelines, or many short ones.
fn few_commands(all: &[&Asked], count: usize, random: &mut Random) -> Vec<Asked> {
    let length = random.pick(all).request_count().min(*random.pick(&[1, 2, 4, 12]));
    let mut requests: Vec<Asked> =
        few(all, count.div_ceil(length), random).into_iter().cloned().collect();
    while count < request_count(&requests) {
        let longest = (0..requests.len()).max_by_key(|place| requests[*place].request_count());
        let asked = &mut requests[longest.expect("there are too many")];
        let index = random.below(asked.request_count() as u64) as usize;
        match asked.deed.as_ref().and_then(|deed| deed.without(index)) {
            Some(shorter) => asked.deed = Some(shorter),
            None => drop(requests.remove(0)),
        }
    }
    requests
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

/// They are about one object of each kind: they meet there, and what they write takes the place of each other.
pub(super) fn focus(requests: &mut [Asked], plan: &Plan) {
    for asked in requests.iter_mut().filter(|asked| asked.role().is_none()) {
        let kind = plan.objects.get(asked.object);
        asked.object = plan.objects.iter().position(|other| Some(other) == kind).unwrap_or(0);
    }
}

/// They are asked around the moment at which one of the faults strikes.
fn gather(requests: &mut [Asked], plan: &Plan, random: &mut Random) {
    if plan.faults.is_empty() {
        return;
    }
    let struck_ns = random.pick(&plan.faults).at.as_nanos() as u64;
    let mut span_ns = || random.pick(&[1, 5, 50, 500, 1_500, 4_000]) * 1_000_000;
    // Some to be struck, some to see what has come of it.
    let spans_ns = [span_ns(), span_ns()];
    let spans = spans_ns.map(|span_ns| (struck_ns.saturating_sub(random.below(span_ns)), span_ns));
    for asked in &mut *requests {
        let (first_ns, span_ns) = *random.pick(&spans);
        asked.at_ns = first_ns + random.below(span_ns);
    }
    requests.sort_by_key(|asked| asked.at_ns);
}

/// Smaller segments. Returns how much a request may write: it fits into one, and a log with a limit is not full for
/// good reason, which would look like the failure and be none.
fn cramp(plan: &mut Plan, requests: &[Asked], random: &mut Random) -> usize {
    let knobs = &mut plan.knobs;
    let segment_size = knobs.segment_size.min(random.pick(&[128, 128, 128, 256, 256, 1_024]) << 10);
    if knobs.key_padding == 0 {
        knobs.log_size_max = knobs.log_size_max / knobs.segment_size * segment_size;
    }
    knobs.segment_size = segment_size;
    knobs.compress = false; // Nothing would be left of them.
    let size = segment_size * *random.pick(&[5, 20, 45, 80, 80]) / 100;
    let objects: BTreeSet<usize> = requests.iter().map(|asked| asked.object).collect();
    let key_count = (objects.len() * KEY_COUNT).min(requests.len()).max(1) as u64;
    match knobs.log_size_max {
        0 => size as usize,
        limit => size.min(limit / 5 / key_count) as usize,
    }
}

pub(super) fn make_rare_moments_common(knobs: &mut Knobs, random: &mut Random) {
    knobs.disk_slowness = knobs.disk_slowness.max(*random.pick(&[1, 1, 40]));
    knobs.link.latency_us = knobs.link.latency_us.max(*random.pick(&[0, 0, 0, 5_000]));
    if random.coin() {
        let is_had = |name: &String| knobs.whims.contains(name) || random.coin();
        knobs.whims = buggify::names().into_iter().filter(is_had).collect();
    }
}
