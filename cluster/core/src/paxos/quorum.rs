//! Counting votes.
//!
//! A change of voters is in force as soon as it is in a replica's log; until it is chosen, every
//! quorum must be one in the old configuration *and* in the new one. A value left over from a deposed
//! leader may come back under a later ballot, changes of voters included; two such changes need not
//! share a voter, but each of their quorums meets every quorum of the configuration they came from.

use alloc::collections::BTreeSet;

use super::leader::Leadership;
use super::log::Log;
use crate::bugs::{Bug, planted};
use crate::consensus::{Configuration, ReplicaId, Slot};

/// The highest value that a majority of the voters has reached.
pub(super) fn reached<T: Ord + Copy>(
    configuration: &Configuration,
    value: impl Fn(ReplicaId) -> T,
) -> T {
    let (voters, needed) = (&configuration.voters[..], majority(configuration));
    match *voters {
        // As most shards have it: each is asked once.
        [first, second, third] if needed == 2 => {
            let (first, second) = (value(first), value(second));
            value(third).clamp(first.min(second), first.max(second))
        }
        _ => reached_by(needed, voters.iter().map(|&voter| value(voter))),
    }
}

/// The same in every configuration in force.
pub(super) fn reached_in_all<T: Ord + Copy>(log: &Log, value: impl Fn(ReplicaId) -> T) -> T {
    let lowest = counted(log).map(|(_, configuration)| reached(configuration, &value)).min();
    lowest.expect("some configuration is in force")
}

/// Whether those who agreed are a quorum.
pub(super) fn agreed(configuration: &Configuration, agreed: &BTreeSet<ReplicaId>) -> bool {
    reached(configuration, |voter| agreed.contains(&voter))
}

/// Up to where slots are chosen, given up to where each replica has vouched. The leader is `id`.
///
/// A slot before a change of voters needs a quorum of the old configuration only.
pub(super) fn chosen(log: &Log, leadership: &Leadership, id: ReplicaId) -> Slot {
    let mut chosen = Slot(u64::MAX);
    for (slot, configuration) in counted(log) {
        let here = if planted(Bug::AcksFromNonVoters) {
            reached_by(majority(configuration), leadership.vouched(id).map(|(_, slot)| slot))
        } else {
            reached(configuration, |voter| leadership.vouched_by(id, voter))
        };
        chosen = chosen.min(here.max(slot.previous()));
    }
    assert!(chosen < Slot(u64::MAX), "some configuration is in force");
    chosen
}

/// Whose quorums are needed, each from which slot on.
fn counted(log: &Log) -> impl Iterator<Item = (Slot, &Configuration)> {
    let skipped = if planted(Bug::JointQuorumSkipped) { log.in_force().count() - 1 } else { 0 };
    log.in_force().skip(skipped)
}

fn majority(configuration: &Configuration) -> usize {
    let majority = configuration.majority();
    if planted(Bug::CommitWithMinority) { (majority - 1).max(1) } else { majority }
}

/// The highest of these values that so many of them reach. This is asked for every message, so it allocates nothing,
/// and counts only for a value above the best so far: mostly they are all the same.
fn reached_by<T: Ord + Copy>(needed: usize, values: impl Iterator<Item = T> + Clone) -> T {
    let reaches =
        |least: T| values.clone().filter(|value| least <= *value).nth(needed - 1).is_some();
    let better = |best: Option<T>, value| {
        if best < Some(value) && reaches(value) { Some(value) } else { best }
    };
    values.clone().fold(None, better).expect("there are as many answers as voters")
}
