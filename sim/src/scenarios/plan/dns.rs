//! Which worlds go by host names, and what their name servers do.
//!
//! A node asks for names when it starts and while it misses another: so trouble begins shortly before some other fault.

use std::time::Duration;

use super::{Plan, Planned};
use crate::environment::fault::{Answers, Fault};
use crate::random::Random;

/// The stream that draws all this: of a name for which the seeds that once found a bug have addresses.
const NAMES: &str = "names 27253";

/// Whether a world with these faults has names; if so, it gets more faults.
pub(super) fn draw(plan: &Plan, random: &Random, faults: &mut Vec<Planned>) -> bool {
    let mut random = random.child(NAMES);
    let is_move =
        |fault: &Fault| matches!(fault, Fault::NewAddress { .. } | Fault::NewAddresses { .. });
    let has_moves = faults.iter().any(|planned| is_move(&planned.fault));
    if random.below(if has_moves { 2 } else { 16 }) != 0 {
        return false;
    }
    let mut troubles = Vec::new();
    for Planned { at, fault } in &*faults {
        let answers = match (is_move(fault), random.below(12)) {
            (true, 6..) => Answers::Stale,
            (_, 0) => Answers::Unknown,
            (_, 1) => Answers::Silent,
            _ => continue,
        };
        let node = random.coin().then(|| random.below(plan.node_count as u64) as usize);
        let lasts = Duration::from_millis(random.between(500, 5_000));
        let at = at.saturating_sub(Duration::from_millis(random.between(1, 300)));
        troubles.push(Planned { at, fault: Fault::Names { node, answers, lasts } });
    }
    faults.extend(troubles);
    true
}
