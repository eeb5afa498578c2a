//! The stores of the catalog's in-memory keyspaces: the `local` ones, and this node's part of the
//! `primary-replica` ones.
//!
//! **Invariant.** Every access first applies the current placement map, so a caller never sees a
//! dropped keyspace, old settings, or a local key from before a `FLUSHALL` that the map records.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::placement::PlacementMap;
use evenkeel_core::placement::catalog::{KeyspaceId, Mode};
use evenkeel_core::placement::slots::SLOT_COUNT;

use crate::cache::LocalCache;
use crate::context::NodeContext;
use crate::placement::Placement;
use crate::pubsub::ChangeFeed;

/// The in-memory keyspaces of the catalog.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct MemoryKeyspaces {
    context: Rc<NodeContext>,
    placement: Rc<Placement>,
    feed: Rc<ChangeFeed>,
    built_in: Rc<LocalCache>,
    /// The epoch and the flush count of the map that `stores` reflects.
    map_epoch: Cell<u64>,
    flush_count: Cell<u64>,
    stores: RefCell<BTreeMap<KeyspaceId, Rc<LocalCache>>>,
    /// The stores of dropped keyspaces, until their memory is freed.
    dropped: RefCell<Vec<Rc<LocalCache>>>,
}

impl MemoryKeyspaces {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        placement: &Rc<Placement>,
        feed: &Rc<ChangeFeed>,
        built_in: &Rc<LocalCache>,
    ) -> Rc<MemoryKeyspaces> {
        Rc::new(MemoryKeyspaces {
            context: Rc::clone(context),
            placement: Rc::clone(placement),
            feed: Rc::clone(feed),
            built_in: Rc::clone(built_in),
            map_epoch: Cell::default(),
            flush_count: Cell::default(),
            stores: RefCell::default(),
            dropped: RefCell::default(),
        })
    }

    /// Returns the store of a keyspace, or `None` if the map has no such keyspace.
    #[inline]
    pub(crate) fn get(&self, id: KeyspaceId) -> Option<Rc<LocalCache>> {
        self.refresh();
        self.stores.borrow().get(&id).cloned()
    }

    /// Returns all keyspaces in memory. `cache` has no id.
    pub(crate) fn all(&self) -> Vec<(Option<KeyspaceId>, Rc<LocalCache>)> {
        self.refresh();
        let mut all = vec![(None, Rc::clone(&self.built_in))];
        all.extend(self.stores.borrow().iter().map(|(id, cache)| (Some(*id), Rc::clone(cache))));
        all
    }

    /// Returns the memory that all stores use, in bytes.
    pub(crate) fn bytes_used(&self) -> u64 {
        self.stores.borrow().values().map(|cache| cache.store().bytes_used()).sum()
    }

    /// Removes a batch of expired keys from the first store that has many, and all expired keys
    /// from those before it. Returns whether more may remain.
    pub(crate) fn expire_keys(&self) -> bool {
        self.refresh();
        self.stores.borrow().values().any(|cache| cache.expire_keys())
    }

    /// Frees some memory of dropped keyspaces, flushed keys or a lowered budget. Returns whether
    /// more remains.
    pub(crate) fn shrink_step(&self) -> bool {
        self.refresh();
        self.dropped.borrow_mut().retain(|cache| cache.store_mut().shrink_step());
        !self.dropped.borrow().is_empty()
            || self.stores.borrow().values().any(|cache| cache.store_mut().shrink_step())
    }

    /// Applies the placement map if it has changed.
    #[inline]
    pub(crate) fn refresh(&self) {
        let map = self.placement.map();
        if self.map_epoch.replace(map.epoch()) != map.epoch() {
            self.apply(&map);
        }
    }

    fn apply(&self, map: &PlacementMap) {
        self.built_in.apply_settings();
        let catalog = map.catalog();
        let mut stores = self.stores.borrow_mut();
        let is_flushed = self.flush_count.replace(catalog.flush_count()) < catalog.flush_count();
        for (_, cache) in stores.extract_if(.., |id, _| catalog.get(*id).is_none()) {
            cache.store_mut().flush_slots(0..SLOT_COUNT);
            self.dropped.borrow_mut().push(cache);
        }
        for entry in catalog.keyspaces().iter().filter(|entry| !entry.mode.is_durable()) {
            let cache = stores
                .entry(entry.id)
                .or_insert_with(|| LocalCache::of_catalog(&self.context, entry, &self.feed));
            cache.apply_settings();
            if is_flushed && entry.mode == Mode::Local {
                cache.clear_memory();
            }
        }
    }
}
