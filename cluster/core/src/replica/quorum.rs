//! Quorum calculations.
//!
//! A configuration change takes effect as soon as it is in a replica's log. Until it is committed,
//! a decision needs a quorum of both the old *and* the new configuration. This matters because a
//! deposed leader's entries, including configuration changes, can be re-proposed in a later ballot.
//! The quorums of two such changes need not intersect each other, but each intersects every quorum
//! of the configuration that they were derived from.

use alloc::collections::BTreeSet;

use super::leader::Leadership;
use super::log::Log;
use crate::consensus::{Configuration, LogIndex, ReplicaId};
use crate::planted::PlantedBug;

/// Returns the highest value that a majority of the voters has reached.
pub(super) fn reached<T: Ord + Copy>(
    configuration: &Configuration,
    value: impl Fn(ReplicaId) -> T,
) -> T {
    let voters = &configuration.voters[..];
    let needed = majority(configuration);
    match *voters {
        // Fast path for the usual three voters: the median, with one call to `value` each.
        [first, second, third] if needed == 2 => {
            let first = value(first);
            let second = value(second);
            value(third).clamp(first.min(second), first.max(second))
        }
        _ => reached_by(needed, voters.iter().map(|&voter| value(voter))),
    }
}

/// Returns the highest value that a majority has reached in every active configuration.
pub(super) fn reached_in_all<T: Ord + Copy>(log: &Log, value: impl Fn(ReplicaId) -> T) -> T {
    let lowest =
        required_configurations(log).map(|(_, configuration)| reached(configuration, &value)).min();
    lowest.expect("at least one configuration is active")
}

/// Returns true if `agreed` contains a majority of the voters.
pub(super) fn agreed(configuration: &Configuration, agreed: &BTreeSet<ReplicaId>) -> bool {
    reached(configuration, |voter| agreed.contains(&voter))
}

/// Returns the highest index that a quorum has durably acknowledged. `id` is the leader's id.
///
/// An entry before a configuration change needs a quorum of the old configuration only.
pub(super) fn committed(log: &Log, leadership: &Leadership, id: ReplicaId) -> LogIndex {
    let mut committed = LogIndex(u64::MAX);
    for (index, configuration) in required_configurations(log) {
        let acked_by_quorum = if PlantedBug::AcksFromNonVoters.is_planted() {
            reached_by(majority(configuration), leadership.acked(id).map(|(_, index)| index))
        } else {
            reached(configuration, |voter| leadership.acked_by(id, voter))
        };
        committed = committed.min(acked_by_quorum.max(index.previous()));
    }
    assert!(committed < LogIndex(u64::MAX), "at least one configuration is active");
    committed
}

/// Returns each configuration whose quorum is required, with the first index that it applies to.
fn required_configurations(log: &Log) -> impl Iterator<Item = (LogIndex, &Configuration)> {
    let skipped = if PlantedBug::JointQuorumSkipped.is_planted() {
        log.active_configurations().count() - 1
    } else {
        0
    };
    log.active_configurations().skip(skipped)
}

fn majority(configuration: &Configuration) -> usize {
    let majority = configuration.majority();
    if PlantedBug::CommitWithMinority.is_planted() { (majority - 1).max(1) } else { majority }
}

/// Returns the highest value that at least `needed` of `values` reach.
///
/// This runs for every message, so it does not allocate. It counts only for a value above the best
/// so far, since the values are usually equal.
fn reached_by<T: Ord + Copy>(needed: usize, values: impl Iterator<Item = T> + Clone) -> T {
    let reaches =
        |least: T| values.clone().filter(|value| least <= *value).nth(needed - 1).is_some();
    let better = |best: Option<T>, value| {
        if best < Some(value) && reaches(value) { Some(value) } else { best }
    };
    values.clone().fold(None, better).expect("there is one value per voter")
}
