//! Selects the runs that use host names, and their DNS faults.
//!
//! A node resolves names at startup and while a peer is unreachable, so each DNS fault begins
//! shortly before another fault.

use std::time::Duration;

use super::{Plan, Planned};
use crate::environment::fault::{DnsFault, Fault};
use crate::random::Random;

/// The random stream for these choices.
const NAMES: &str = "names 27253";

/// Returns whether the plan uses host names, and if so adds DNS faults to `faults`.
pub(super) fn draw(plan: &Plan, random: &Random, faults: &mut Vec<Planned>) -> bool {
    let mut random = random.child(NAMES);
    let is_move =
        |fault: &Fault| matches!(fault, Fault::NewAddress { .. } | Fault::NewAddresses { .. });
    let has_moves = faults.iter().any(|planned| is_move(&planned.fault));
    if random.below(if has_moves { 2 } else { 16 }) != 0 {
        return false;
    }
    let mut dns_faults = Vec::new();
    for Planned { at, fault } in &*faults {
        let answers = match (is_move(fault), random.below(12)) {
            (true, 6..) => DnsFault::Stale,
            (_, 0) => DnsFault::Unknown,
            (_, 1) => DnsFault::Silent,
            _ => continue,
        };
        let node = random.coin().then(|| random.below(plan.node_count as u64) as usize);
        let lasts = Duration::from_millis(random.between(500, 5_000));
        let at = at.saturating_sub(Duration::from_millis(random.between(1, 300)));
        dns_faults.push(Planned { at, fault: Fault::Names { node, answers, lasts } });
    }
    faults.extend(dns_faults);
    true
}
