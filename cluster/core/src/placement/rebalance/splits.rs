//! Splits the caches that have automatic shards when more shards are of use.
//!
//! **Invariant.** A split disconnects the subscribers of keyspace notifications, so none begins while there are any.

use alloc::collections::BTreeSet;

use super::view::View;
use super::{MemberState, Step};
use crate::consensus::ReplicaId;
use crate::placement::catalog::plan::PRIMARY_REPLICA_SHARD_COUNT_DEFAULT;
use crate::placement::catalog::{KeyspaceEntry, KeyspaceId, Leaders, Mode, SplitCause};
use crate::probes::Probe;

/// What the members have reported about their memory.
#[derive(Debug, Clone, Default)]
pub struct Memory {
    /// Each member with the caches of which it evicts keys, or soon would.
    pub nearly_full: BTreeSet<(KeyspaceId, ReplicaId)>,
    /// The members whose caches leave no room for another copy.
    pub without_room: BTreeSet<ReplicaId>,
}

/// Why a cache does not get the shards that it could use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SplitObstacle {
    /// An operator has chosen its number of shards.
    FixedCount,
    /// No member without a copy has room.
    NoRoom,
    /// A client subscribes to keyspace notifications.
    Subscribers,
}

/// Plans the next split, and lists the obstacles of the others.
pub(super) fn plan(view: &View<'_>, step: &mut Step) {
    let caches = view.map.catalog().keyspaces().iter();
    for entry in caches.filter(|entry| entry.mode == Mode::PrimaryReplica) {
        let split = match for_cluster(view, entry) {
            Some(split) => Ok(Some(split)),
            None => for_memory(view, entry),
        };

        match split {
            Ok(None) => (),
            Err(obstacle) => step.unsplit.push((entry.id, obstacle)),
            Ok(Some(_)) if view.observed.has_event_subscribers => {
                step.unsplit.push((entry.id, SplitObstacle::Subscribers));
            }
            Ok(Some(split)) => {
                Probe::SplitPlanned.reach();
                step.pending += 1;
                step.split.get_or_insert(split);
            }
        }
    }
}

fn for_cluster(view: &View<'_>, entry: &KeyspaceEntry) -> Option<KeyspaceEntry> {
    let (count, cause) = match view.observed.redirects {
        true => (PRIMARY_REPLICA_SHARD_COUNT_DEFAULT, SplitCause::Redirects),
        false => view.map.usable_shard_count(),
    };
    entry.resharding.is_auto.then(|| entry.split_to(count, cause))?
}

/// A cache gains nothing if its copies are on all servers, or if one of them must have all keys.
fn for_memory(
    view: &View<'_>,
    entry: &KeyspaceEntry,
) -> Result<Option<KeyspaceEntry>, SplitObstacle> {
    let Memory { nearly_full, without_room } = &view.observed.memory;
    let members = || view.members().filter(|member| !view.map.is_excluded(*member));
    let has_copy = |member| entry.shards.iter().any(|shard| shard.replicas.contains(member));
    let is_full = |member| has_copy(member) && nearly_full.contains(&(entry.id, member));
    let may_spread = usize::from(entry.replicas) < view.map.servers().count()
        && entry.leaders != Leaders::Home
        && entry.shards.len() * usize::from(entry.replicas) < members().count();
    if !may_spread || !members().any(is_full) {
        return Ok(None);
    }

    let has_room =
        |member| view.state(member) == MemberState::Ready && !without_room.contains(&member);
    if !members().any(|member| !has_copy(member) && has_room(member)) {
        Err(SplitObstacle::NoRoom)
    } else if !entry.resharding.is_auto {
        Err(SplitObstacle::FixedCount)
    } else {
        Ok(entry.split_to(members().count() as u16, SplitCause::Memory))
    }
}
