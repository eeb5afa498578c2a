//! A cache with *automatic shards* starts with as few as its cluster can use, because one shard needs no transactions
//! across shards and can follow its clients. The rebalancer splits it when more are of use.

use super::plan::PRIMARY_REPLICA_SHARD_COUNT_DEFAULT;
use super::{KeyspaceEntry, SHARD_COUNT_MAX, SHARED_NAME, VERSION_RESHARDING};
use crate::placement::PlacementMap;

/// In place of a number of shards: the keyspace has automatic ones.
pub const SHARDS_AUTO: u16 = 0;
/// A larger cluster would leave most of its servers idle, so it spreads its caches.
const SERVER_COUNT_MAX: usize = 3;

/// Why the rebalancer has split a cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SplitCause {
    /// A server runs more members than the cache had shards.
    Members,
    /// The cluster has more than three servers.
    Servers,
    /// Clients are redirected, so they use all nodes anyway.
    Redirects,
    /// The cache would have evicted keys while a node without a copy had room.
    Memory,
}

impl SplitCause {
    /// In the order of their numbers in the catalog.
    pub(super) const ALL: [SplitCause; 4] =
        [SplitCause::Members, SplitCause::Servers, SplitCause::Redirects, SplitCause::Memory];

    /// Returns the cause as a clause.
    pub fn describe(self) -> &'static str {
        match self {
            SplitCause::Members => "its servers run several members",
            SplitCause::Servers => "the cluster has more than three nodes",
            SplitCause::Redirects => "its clients are redirected",
            SplitCause::Memory => "it would have evicted keys while another node had room",
        }
    }
}

impl KeyspaceEntry {
    /// Returns this entry on its way to a multiple of its shards, for which no key has to move. The new number is at
    /// least `count_min`. Returns `None` if the keyspace has that many, or cannot get them.
    pub(in crate::placement) fn split_to(
        &self,
        count_min: u16,
        cause: SplitCause,
    ) -> Option<KeyspaceEntry> {
        let count = self.layout().shard_count();
        let target = count_min.next_multiple_of(count);
        if target == count || SHARD_COUNT_MAX < target {
            return None;
        }

        let mut entry = self.clone();
        entry.request_shard_count(target);
        entry.resharding.cause = Some(cause);
        Some(entry)
    }
}

impl PlacementMap {
    /// Returns whether a cache can have automatic shards.
    pub fn has_auto_shards(&self) -> bool {
        VERSION_RESHARDING <= self.catalog.version
    }

    /// Gives `shared` automatic shards in a bootstrap map, if its version allows that. The epoch stays the same.
    #[must_use]
    pub fn with_automatic_shared(mut self) -> PlacementMap {
        let (count, _) = self.usable_shard_count();
        if self.has_auto_shards() {
            let shared = self.catalog.keyspaces.iter_mut().find(|entry| entry.name == SHARED_NAME);
            let shared = shared.expect("a bootstrap map of this version has `shared`");
            shared.shards.truncate(count.into());
            shared.resharding.is_auto = true;
        }
        self
    }

    /// Returns the fewest shards with which a cache uses this cluster, and the reason for more than one.
    pub(in crate::placement) fn usable_shard_count(&self) -> (u16, SplitCause) {
        let servers = self.servers().filter(|server| !self.is_excluded(server.replica));
        if SERVER_COUNT_MAX < servers.clone().count() {
            return (PRIMARY_REPLICA_SHARD_COUNT_DEFAULT, SplitCause::Servers);
        }

        let member_counts = servers.map(|server| self.members_of(&server.name).count());
        (member_counts.fold(1, usize::max) as u16, SplitCause::Members)
    }
}
