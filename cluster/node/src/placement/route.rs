//! Resolves the number of a client's keyspace to the code that serves it.

use std::cell::Cell;

use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{KeyspaceId, Mode};

use crate::api::{KEYSPACE_CACHE, KEYSPACE_DEFAULT};
use crate::context::Shards;

/// How the commands of a keyspace are served. A new replication mode adds a variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// By one consensus group for each shard.
    Consensus(Shards),
    /// By the built-in node-local cache.
    Cache,
    /// By this node alone, in a `local` keyspace of the catalog.
    Local(KeyspaceId),
    /// By the primary of each shard.
    PrimaryReplica(KeyspaceId),
    /// By any replica of each shard.
    MultiMaster(KeyspaceId),
}

impl Route {
    /// Returns whether one node of the cluster executes the commands of each shard.
    pub(crate) fn has_leaders(self) -> bool {
        matches!(self, Route::Consensus(_) | Route::PrimaryReplica(_))
    }
}

/// The route of each keyspace number.
pub(super) struct Routes([Cell<Option<Route>>; 256]);

impl Routes {
    pub(super) fn new(map: &PlacementMap) -> Routes {
        let routes = Routes(std::array::from_fn(|_| Cell::new(None)));
        routes.update(map);
        routes
    }

    pub(super) fn get(&self, number: u8) -> Option<Route> {
        self.0[usize::from(number)].get()
    }

    pub(super) fn update(&self, map: &PlacementMap) {
        let set = |number: u8, route| self.0[usize::from(number)].set(Some(route));
        self.0.iter().for_each(|route| route.set(None));
        set(KEYSPACE_DEFAULT, Route::Consensus(Shards::of_default(map.shards().len() as u32)));
        set(KEYSPACE_CACHE, Route::Cache);
        for entry in map.catalog().client_keyspaces() {
            match entry.mode {
                Mode::Paxos | Mode::Raft => set(entry.number, Route::Consensus(Shards::of(entry))),
                Mode::PrimaryReplica => set(entry.number, Route::PrimaryReplica(entry.id)),
                Mode::MultiMaster => set(entry.number, Route::MultiMaster(entry.id)),
                _ => set(entry.number, Route::Local(entry.id)),
            }
        }
    }
}
