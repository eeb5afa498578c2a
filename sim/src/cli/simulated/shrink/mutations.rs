//! Worlds next to one that has failed and is nearly small.
//!
//! Steps end where nothing can be spared by itself, and much of what is left then is only needed for when it makes the
//! rest happen. A nudge spares something and changes the times as well; now and then it spares nothing, and the next one
//! sets out from elsewhere ([0056](../../../../docs/decisions/0056-shrinking-nudges.md)).
//!
//! **Invariant.** As of `leaps`; and no nudge has more faults or requests than there were.

use super::FAULT_COUNT_AIM;
use super::candidates::{focus, make_rare_moments_common};
use super::edits::forgetful;
use evenkeel_sim::random::Random;
use evenkeel_sim::reports::repro::{Asked, Capsule};

/// One such world; `near` has come of `large`.
pub(super) fn nudge(near: &Capsule, large: &Capsule, random: &mut Random) -> Capsule {
    let mut small = near.clone();
    let Capsule { plan, requests: Some(requests), .. } = &mut small else { return small };
    if FAULT_COUNT_AIM < plan.faults.len() || !plan.faults.is_empty() && random.below(16) == 0 {
        plan.faults.remove(random.below(plan.faults.len() as u64) as usize);
    }
    let count = requests.len();
    for _ in 0..*random.pick(&[0, 1, 1, 1, 2, 2, count / 8, count / 4]) {
        spare_one(requests, random);
    }
    if random.coin() {
        plan.seed = random.next_u64() >> 20;
    }
    match random.below(12) {
        0 | 1 => stretch(requests, random),
        2 | 3 => shift_one(requests, random),
        4 => make_rare_moments_common(&mut plan.knobs, random),
        5 => focus(requests, plan),
        6 if plan.knobs.history == 0 => return forgetful(&small, 1),
        8.. => trade_one(requests, large, random),
        _ => (),
    }
    small
}

/// A request, or a command of a pipeline.
fn spare_one(requests: &mut Vec<Asked>, random: &mut Random) {
    if requests.is_empty() {
        return;
    }
    let place = random.below(requests.len() as u64) as usize;
    let asked = &mut requests[place];
    let index = random.below(asked.request_count().max(1) as u64) as usize;
    match asked.deed.as_ref().and_then(|deed| deed.without(index)) {
        Some(shorter) => asked.deed = Some(shorter),
        None => drop(requests.remove(place)),
    }
}

/// In the place of one of them, another of its topic is asked that had been spared: it may do the work of several.
fn trade_one(requests: &mut [Asked], large: &Capsule, random: &mut Random) {
    let Some(last) = requests.len().checked_sub(1) else { return };
    let place = random.between(0, last as u64) as usize;
    let own = &requests[place];
    let fits = |other: &&Asked| {
        other.topic() == own.topic() && other.request_count() == own.request_count()
    };
    let others: Vec<&Asked> = large.requests.iter().flatten().filter(fits).collect();
    if others.is_empty() {
        return;
    }
    let Asked { shape, steps, deed, .. } = (*random.pick(&others)).clone();
    // No value is written twice.
    if !requests.iter().any(|asked| (&asked.steps, &asked.deed) == (&steps, &deed)) {
        requests[place] = Asked { shape, steps, deed, ..requests[place].clone() };
    }
}

/// Those before one of them come closer to it, or lie further apart.
fn stretch(requests: &mut [Asked], random: &mut Random) {
    let Some(last) = requests.len().checked_sub(1) else { return };
    let place = if random.coin() { last } else { random.below(last as u64 + 1) as usize };
    let (pivot_ns, percent) = (requests[place].at_ns, random.between(50, 150));
    for asked in &mut requests[..place] {
        asked.at_ns = pivot_ns.saturating_sub(pivot_ns.saturating_sub(asked.at_ns) * percent / 100);
    }
}

/// One of them is asked between two others.
fn shift_one(requests: &mut [Asked], random: &mut Random) {
    let count = requests.len() as u64;
    if 2 < count {
        let gap = &requests[random.below(count - 1) as usize..];
        let at_ns = random.between(gap[0].at_ns, gap[1].at_ns.max(gap[0].at_ns));
        requests[random.below(count) as usize].at_ns = at_ns;
        requests.sort_by_key(|asked| asked.at_ns);
    }
}
