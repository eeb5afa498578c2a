//! Changes the number of shards of a primary-replica keyspace.
//!
//! The slots are always divided equally, so one *step* multiplies or divides the count, and renumbers all shards.
//! No key moves in a step: a shard is cut in place, and those to merge have been *gathered* on the same nodes.
//!
//! **Invariant.** A step happens in the change that seals the last shard. A *sealed* shard has the same keys on all
//! in-sync copies and no prepared transaction, and its primary takes no write while the seal is in the map.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::{
    CatalogError, Change, KeyspaceEntry, Leaders, Mode, SHARD_COUNT_MAX, Shard, ShardId,
    SplitCause, VERSION_RESHARDING, invalid,
};
use crate::consensus::{Configuration, ReplicaId};
use crate::placement::slots::SlotLayout;
use crate::placement::{MapError, PlacementMap};
use crate::planted::PlantedBug;

/// The progress of a keyspace towards another number of shards.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Resharding {
    /// The requested number of shards, until the keyspace has it.
    pub target: Option<u16>,
    /// The shards that are sealed for the next step. Any change of the keyspace's primaries removes all seals.
    pub sealed: BTreeSet<u16>,
    /// The map epoch of the last step, or 0. Shard numbers from earlier maps mean other slots.
    pub layout_epoch: u64,
    /// The rebalancer splits the keyspace when more shards are of use; see `auto_shards`.
    pub is_auto: bool,
    /// Why it has last done so.
    pub cause: Option<SplitCause>,
}

impl KeyspaceEntry {
    /// Returns whether the next step needs only the seals.
    pub fn is_ready_to_reshard(&self) -> bool {
        let copies = |shard: &'_ Shard| {
            let primary = shard.primary.as_ref().filter(|primary| primary.run_id != 0)?;
            Some((primary.node, primary.run_id, primary.in_sync.clone(), shard.replicas.clone()))
        };
        let is_gathered = |group: &[Shard]| {
            let first = copies(&group[0]);

            first.is_some() && group.iter().all(|shard| copies(shard) == first)
        };
        self.resharding.target.is_some() && self.groups().all(is_gathered)
    }

    /// Returns the highest number of shards that the keyspace has on its way to the target.
    pub(super) fn peak_shard_count(&self) -> usize {
        self.steps().map(usize::from).fold(self.shards.len(), usize::max)
    }

    /// Starts the way to `count` shards, or ends an earlier one if the keyspace has that many.
    pub(super) fn request_shard_count(&mut self, count: u16) {
        let target = Some(count).filter(|count| usize::from(*count) != self.shards.len());
        if target != self.resharding.target {
            self.resharding.target = target;
            self.resharding.sealed.clear();
        }
    }

    /// Replaces the seals. With all of them, takes the next step in the map of `map_epoch`.
    pub(super) fn seal(&mut self, shards: &BTreeSet<u16>, map_epoch: u64) -> Result<(), MapError> {
        self.resharding.sealed.clone_from(shards);
        if shards.is_empty() {
            return Ok(());
        } else if !self.is_ready_to_reshard() {
            return Err(invalid("the keyspace is not ready for another number of shards"));
        }

        let is_complete = shards.iter().copied().eq(0..self.shards.len() as u16);
        if is_complete || PlantedBug::FirstSealReshards.is_planted() {
            self.take_step(map_epoch);
        }
        Ok(())
    }

    pub(super) fn validate_resharding(&self, version: u32) -> Result<(), MapError> {
        let Resharding { target, sealed, .. } = &self.resharding;
        if self.resharding == Resharding::default() {
            return Ok(());
        } else if version < VERSION_RESHARDING {
            return Err(CatalogError::VersionTooLow { needed: VERSION_RESHARDING }.into());
        }

        let count = self.shards.len();
        let is_other_count =
            |target: u16| (1..=SHARD_COUNT_MAX).contains(&target) && usize::from(target) != count;
        let is_valid = self.mode == Mode::PrimaryReplica
            && target.map_or(sealed.is_empty(), is_other_count)
            && sealed.last().is_none_or(|last| usize::from(*last) < count);
        if is_valid { Ok(()) } else { Err(invalid("invalid change of the number of shards")) }
    }

    /// Gives each new shard the nodes of the shards that had its slots, and a new epoch.
    fn take_step(&mut self, map_epoch: u64) {
        let count = self.steps().next().expect("a sealed keyspace has a target");
        let old_layout = self.layout();
        let new_layout = SlotLayout::equal(count.into());

        let is_last_split =
            self.shards.len() < count.into() && self.resharding.target == Some(count);
        let spreads = is_last_split && self.leaders != Leaders::Home;

        let new_shard = |number: u16| {
            let sources = old_layout.shards_of(new_layout.slots_of(number));
            let sources = &self.shards[sources.start.into()..sources.end.into()];
            let epochs = sources.iter().flat_map(|source| &source.primary).map(|old| old.epoch);

            let mut shard = sources[0].clone();
            shard.preferred_primary.take_if(|_| spreads);
            let primary = shard.primary.as_mut().expect("a cache shard has a primary");
            primary.inherited_epoch = epochs.fold(0, u64::max);
            primary.epoch = map_epoch;
            shard
        };
        self.shards = (0..count).map(new_shard).collect();

        self.resharding.target.take_if(|target| *target == count);
        self.resharding.sealed.clear();
        self.resharding.layout_epoch = map_epoch;
    }

    /// Iterates over the number of shards after each remaining step.
    fn steps(&self) -> impl Iterator<Item = u16> {
        let next = |count: &u16| next_count(*count, self.resharding.target?);
        core::iter::successors(next(&(self.shards.len() as u16)), next)
    }

    /// Iterates over the shards that the next step merges into one. Before a split, each is a group by itself.
    fn groups(&self) -> impl Iterator<Item = &[Shard]> {
        let count = self.steps().next().map_or(self.shards.len(), usize::from);
        self.shards.chunks((self.shards.len() / count).max(1))
    }
}

impl PlacementMap {
    /// Iterates over the keyspaces that are on their way to another number of shards.
    pub fn resharding_keyspaces(&self) -> impl Iterator<Item = &KeyspaceEntry> {
        self.catalog.keyspaces.iter().filter(|entry| entry.resharding.target.is_some())
    }

    /// Plans to give the shards of each merge the same replicas, and then the same primary. Returns `None` if
    /// they have them, or if that needs a member that is not running.
    pub(crate) fn plan_gathering(
        &self,
        entry: &KeyspaceEntry,
        is_running: impl Fn(ReplicaId) -> bool,
    ) -> Option<Change> {
        let may_receive = |node: ReplicaId| is_running(node) && !self.is_excluded(node);
        let mut ids = (0..).map(|shard| ShardId { keyspace: entry.id, shard });
        let mut group_counts = BTreeMap::new();
        let mut moves = Vec::new();
        let mut primaries = Vec::new();

        for group in entry.groups() {
            let shards = Vec::from_iter(group.iter().zip(&mut ids));
            let Some(replicas) = common_replicas(group, &group_counts, may_receive) else {
                continue;
            };
            for node in &replicas.voters {
                *group_counts.entry(*node).or_default() += 1;
            }

            let misplaced = shards.iter().filter(|(shard, _)| shard.replicas != *replicas);
            moves.extend(misplaced.map(|(_, id)| (*id, replicas.clone())));

            let candidates = replicas.voters.iter().copied().filter(|node| is_running(*node));
            if let Some(node) = common_primary(group, candidates).filter(|_| 1 < group.len()) {
                let others =
                    shards.iter().filter(|(shard, _)| shard.preferred_primary != Some(node));
                primaries.extend(others.map(|(_, id)| (*id, node)));
            }
        }

        if !moves.is_empty() {
            return Some(Change::SetReplicas(moves));
        }
        (!primaries.is_empty()).then_some(Change::PreferPrimaries(primaries))
    }
}

/// Returns the number of shards after the next step, which is a multiple or a divisor of `count`. The way leads
/// through a common multiple if there is one, so that the keys never have fewer nodes than at its ends.
fn next_count(count: u16, target: u16) -> Option<u16> {
    let common_multiple = |one: u16| {
        (one..=SHARD_COUNT_MAX).step_by(one.into()).find(|multiple| multiple.is_multiple_of(target))
    };

    if count.is_multiple_of(target) {
        return (count != target).then_some(target);
    }
    let mut divisors = (1..count).rev().filter(|divisor| count.is_multiple_of(*divisor));
    common_multiple(count).or_else(|| divisors.find(|divisor| common_multiple(*divisor).is_some()))
}

/// Chooses the replicas of one of a group's shards, which already respect the zones. It prefers the nodes that have
/// the fewest earlier groups.
fn common_replicas<'a>(
    group: &'a [Shard],
    group_counts: &BTreeMap<ReplicaId, usize>,
    may_receive: impl Fn(ReplicaId) -> bool,
) -> Option<&'a Configuration> {
    let all = || group.iter().map(|shard| &shard.replicas);
    let is_possible = |replicas: &&Configuration| {
        let is_in_all = |node: ReplicaId| all().all(|other| other.contains(node));
        replicas.voters.iter().all(|node| may_receive(*node) || is_in_all(*node))
    };

    all().filter(is_possible).max_by_key(|replicas| {
        let load: usize = replicas.voters.iter().filter_map(|node| group_counts.get(node)).sum();
        let placed_count = all().filter(|other| other == replicas).count();
        (replicas.voters.len(), Reverse(load), placed_count)
    })
}

/// Chooses the node that most of a group's shards prefer or have as their primary.
fn common_primary(
    group: &[Shard],
    candidates: impl Iterator<Item = ReplicaId>,
) -> Option<ReplicaId> {
    let leader = |shard: &Shard| shard.preferred_primary.or(Some(shard.primary.as_ref()?.node));
    candidates.max_by_key(|node| group.iter().filter(|shard| leader(shard) == Some(*node)).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_count_is_reached_in_three_steps_that_cut_no_slot_off_a_group() {
        for first in 1..=SHARD_COUNT_MAX {
            for target in 1..=SHARD_COUNT_MAX {
                let next = |count: &u16| next_count(*count, target);
                let way = Vec::from_iter(core::iter::successors(Some(first), next).take(5));
                assert!(way.len() <= 4 && way.last() == Some(&target), "{way:?}");

                for &[from, to] in way.array_windows() {
                    let [few, many] = [from.min(to), from.max(to)];
                    assert!(many.is_multiple_of(few) && many <= SHARD_COUNT_MAX, "{way:?}");
                    let slots = SlotLayout::equal(few.into()).slots_of(few - 1);
                    let parts = SlotLayout::equal(many.into()).shards_of(slots);
                    assert_eq!(parts, many - many / few..many, "{way:?}");
                }
            }
        }
    }
}
