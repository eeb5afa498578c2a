//! The stores that log replay fills: that of `default`, and one for each keyspace that the log
//! announces.

use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_engine::store::Store;

use crate::context::{Shards, StoreId};

/// The stores of the Paxos keyspaces in the catalog, each with its shards.
pub(crate) type KeyspaceStores = BTreeMap<StoreId, (Shards, Store)>;

pub(crate) struct ReplayStores<'a> {
    pub(crate) default: &'a mut Store,
    pub(crate) default_shards: Shards,
    pub(crate) others: KeyspaceStores,
}

impl ReplayStores<'_> {
    /// Returns the store and the hash slots of a group. The placement group has no slots.
    pub(crate) fn of(&mut self, group: u32) -> (&mut Store, Range<u16>) {
        match self.others.get_mut(&StoreId::of(group, |id| self.others.contains_key(&id))) {
            Some((shards, store)) => (store, shards.slots_of(group)),
            None => (self.default, self.default_shards.slots_of(group)),
        }
    }

    /// Removes the keys of a group.
    pub(crate) fn clear(&mut self, group: u32) {
        let (store, slots) = self.of(group);
        store.clear_slots(slots);
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Store> {
        std::iter::once(&mut *self.default).chain(self.others.values_mut().map(|(_, store)| store))
    }
}
