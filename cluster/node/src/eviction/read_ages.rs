//! Decides when the caches forget their older reads.
//!
//! A read must count until eviction has examined the key, so for about one pass over the log. Caches that evict for the
//! same resource are passed together. A small one would otherwise forget its reads whenever a few of its keys are spared.

use std::collections::BTreeMap;

use evenkeel_core::placement::catalog::KeyspaceId;

use super::Caches;
use super::shortage::{Resource, Shortage};
use crate::storage::Storage;

#[derive(Default)]
pub(super) struct ReadAges {
    /// The caches that have lacked memory since their reads last aged. The others evict for the disk.
    lacking: BTreeMap<KeyspaceId, Resource>,
}

/// The progress of a pass over some caches, in bytes of the log.
#[derive(Default)]
struct Pass {
    passed_bytes: u64,
    live_bytes: u64,
}

impl ReadAges {
    /// Ages the reads of the caches for which half of a pass is over.
    pub(super) fn update(&mut self, storage: &Storage, caches: &Caches, shortage: &Shortage) {
        for &keyspace in caches.keys() {
            self.lacking.extend(shortage.lacking_memory(keyspace).map(|it| (keyspace, it)));
        }

        let stores = storage.stores();
        let resource_of = |keyspace| self.lacking.get(&keyspace).copied().unwrap_or(Resource::Disk);
        let ids = stores.ids().filter(|id| caches.contains_key(&id.keyspace));
        let members = Vec::from_iter(ids.map(|id| (id, resource_of(id.keyspace))));

        let mut passes = BTreeMap::<Resource, Pass>::new();
        for (id, resource) in &members {
            let store = stores.get(*id);
            let pass = passes.entry(*resource).or_default();
            pass.passed_bytes += store.passed_bytes();
            pass.live_bytes += store.live_total().bytes;
        }

        for (id, resource) in members {
            let Pass { passed_bytes, live_bytes } = passes[&resource];
            if live_bytes / 2 < passed_bytes {
                stores.get_mut(id).age_reads();
                self.lacking.remove(&id.keyspace);
            }
        }
    }
}
