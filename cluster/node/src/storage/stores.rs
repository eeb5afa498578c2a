//! The stores of the keyspaces that are kept in the log.

use std::cell::{OnceCell, Ref, RefCell, RefMut};

use evenkeel_core::placement::catalog::RANGE_TOTAL_MAX;
use evenkeel_core::placement::slots;
use evenkeel_engine::store::{Allowance, Eviction, Store, StoreOptions, StoreSet, Tier};

use crate::context::{CellMap, DEFAULT_ID, Shards, StoreId};

/// Maximum number of stores besides that of `default`: one for each keyspace number and range, and as many for
/// dropped keyspaces that are not closed yet.
const STORE_COUNT_MAX: usize = 2 * (256 + RANGE_TOTAL_MAX);

/// The store of `default` and those of the Paxos keyspaces in the catalog.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Stores {
    default: RefCell<Store>,
    others: CellMap<StoreId, Store>,
    /// Stands in for a closed keyspace, which tasks in flight may still look up. It stays empty.
    closed: OnceCell<RefCell<Store>>,
}

impl Stores {
    pub(super) fn new(default: Store) -> Stores {
        let others = CellMap::new(STORE_COUNT_MAX);
        Stores { default: RefCell::new(default), others, closed: OnceCell::new() }
    }

    pub(crate) fn get(&self, id: impl Into<StoreId>) -> Ref<'_, Store> {
        let id = id.into();
        if id.keyspace == DEFAULT_ID {
            return self.default.borrow();
        }
        self.others.get(id).unwrap_or_else(|| self.closed().borrow())
    }

    pub(crate) fn get_mut(&self, id: impl Into<StoreId>) -> RefMut<'_, Store> {
        let id = id.into();
        if id.keyspace == DEFAULT_ID {
            return self.default.borrow_mut();
        }
        self.others.get_mut(id).unwrap_or_else(|| self.closed().borrow_mut())
    }

    /// Iterates over the ids of the stores, beginning with `default`.
    pub(crate) fn ids(&self) -> impl Iterator<Item = StoreId> {
        std::iter::once(DEFAULT_ID.into()).chain(self.others.keys())
    }

    #[inline]
    pub(crate) fn id_of(&self, group: u32) -> StoreId {
        StoreId::of(group, |id| self.others.contains(id))
    }

    pub(crate) fn has_room(&self) -> bool {
        self.others.room() != 0
    }

    pub(super) fn insert(&self, id: StoreId, store: Store) {
        self.others.insert(id, store);
    }

    /// Drops a store. Its records become garbage, which the next checkpoints free.
    pub(crate) fn remove(&self, id: StoreId) {
        drop(self.others.remove(id));
    }

    /// Evicts a batch from the first store that is still above a lowered budget. Returns whether
    /// more remains.
    pub(crate) fn shrink_step(&self) -> bool {
        self.ids().any(|id| self.get_mut(id).shrink_step())
    }

    /// Returns whether many keys of some store need a checkpoint before they can be spilled.
    pub(crate) fn wants_pages(&self) -> bool {
        self.ids().any(|id| self.get(id).wants_pages())
    }

    /// Divides a checkpoint's allowance among these stores. Those with a corrupt page go first.
    pub(crate) fn choose_bases(&self, mut ids: Vec<StoreId>, mut allowance: Allowance) {
        ids.sort_by_key(|id| !self.get(*id).has_corrupt_pages());
        for id in ids {
            let mut store = self.get_mut(id);
            store.choose_bases(allowance);
            allowance.room = allowance.room.saturating_sub(store.chosen_bytes());
            allowance.usual = allowance.usual.saturating_sub(store.chosen_bytes());
        }
    }

    fn closed(&self) -> &RefCell<Store> {
        let shards = Shards::of_default(1);
        self.closed.get_or_init(|| RefCell::new(new_store(shards, 0, Eviction::Fifo)))
    }
}

impl StoreSet for Stores {
    fn for_each_store(&self, visit: &mut dyn FnMut(&Store)) {
        visit(&self.default.borrow());
        self.others.for_each_value(visit);
    }
}

/// Creates an empty store that is backed by the log and tracks its changes for checkpoints.
pub(crate) fn new_store(shards: Shards, memory_bytes_max: u64, eviction: Eviction) -> Store {
    let tier = Tier::BackedByLog;
    let mut store =
        Store::new(StoreOptions { tier, memory_bytes_max, eviction, slot_of: slots::slot });
    store.allow_extended_spill();
    if shards.are_ranges() {
        store.enable_ordered_index();
        store.allow_ordered_spill();
    }
    store.track_changes(&shards.groups().map(|group| shards.slots_of(group)).collect::<Vec<_>>());
    store
}
