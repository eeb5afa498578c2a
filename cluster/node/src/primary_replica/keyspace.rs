//! This node's part of one primary-replica keyspace: a store for all shards that it holds.
//!
//! **Invariant.** A `Keyspace` has one layout. Another number of shards replaces it, and only the store stays.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{Acks, KeyspaceEntry, KeyspaceId, ShardId};
use evenkeel_core::placement::slots::SlotLayout;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::{ChunkTable, Rank, Value};
use evenkeel_wire::peer::primary_replica::{MissingTables, TableChange};

use super::across_shards::{Decisions, Intents, Participations};
use super::hot_keys::ReportedReads;
use super::incoming::Incoming;
use super::key_ages::KeyAges;
use super::locks::Locks;
use super::receipts::Receipts;
use crate::cache::LocalCache;
use crate::context::now;
use crate::diagnostics::observe::digest;

/// A repair evicts at most one part in this many of the budget, which holds this node's own shards too.
const REPAIR_PARTS: u64 = 4;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Keyspace {
    id: KeyspaceId,
    layout: SlotLayout,
    /// See `Resharding::layout_epoch`.
    layout_epoch: u64,
    is_sync: Cell<bool>,
    is_replicated: Cell<bool>,
    /// The map epoch at which `acks async` last ended, or 0.
    async_until: Cell<u64>,
    cache: Rc<LocalCache>,
    reported_reads: RefCell<ReportedReads>,
    incoming: RefCell<Incoming>,
    locks: RefCell<Locks>,
    key_ages: RefCell<KeyAges>,
    participations: RefCell<Participations>,
    intents: RefCell<Intents>,
    decisions: RefCell<Decisions>,
    receipts: RefCell<Receipts>,
    /// By shard.
    terms: Box<[Cell<Term>]>,
}

/// The shard that a request is for, in a form that outlasts a change of the layout.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) shard: ShardId,
    /// The epoch of a map in which the shard has that number.
    pub(super) map_epoch: u64,
    /// One of its hash slots.
    pub(super) slot: u16,
}

/// What this node has seen of a shard's primaries.
#[derive(Clone, Copy, Default)]
struct Term {
    epoch: u64,
    /// The latest epoch whose primary may lack earlier committed writes.
    last_loss: u64,
    /// The primary is on this node.
    is_local: bool,
    /// The epoch at which the history of this node's copy begins, if it has one.
    history_start: Option<u64>,
}

impl Term {
    fn merge(self, other: Term) -> Term {
        let history_starts = self.history_start.zip(other.history_start);
        Term {
            epoch: self.epoch.max(other.epoch),
            last_loss: self.last_loss.max(other.last_loss),
            is_local: self.is_local && other.is_local,
            history_start: history_starts.map(|(one, other)| one.max(other)),
        }
    }
}

impl Keyspace {
    pub(super) fn new(entry: &KeyspaceEntry, cache: Rc<LocalCache>) -> Rc<Keyspace> {
        let id = entry.id;
        let shard_count = entry.shards.len() as u16;
        let terms = vec![Cell::default(); entry.shards.len()].into();
        Rc::new(Keyspace {
            id,
            layout: entry.layout(),
            layout_epoch: entry.resharding.layout_epoch,
            is_sync: Cell::new(entry.acks == Acks::Sync),
            is_replicated: Cell::default(),
            async_until: Cell::new(0),
            reported_reads: RefCell::default(),
            incoming: RefCell::default(),
            locks: RefCell::default(),
            key_ages: RefCell::default(),
            participations: RefCell::default(),
            intents: RefCell::default(),
            decisions: RefCell::default(),
            receipts: RefCell::new(Receipts::new(shard_count)),
            cache,
            terms,
        })
    }

    /// Returns the successor of this keyspace in the layout of `entry`. `alter` must follow.
    ///
    /// It needs no intents or decisions: no shard had a prepared transaction when the layout changed.
    pub(super) fn resharded(&self, entry: &KeyspaceEntry) -> Rc<Keyspace> {
        for shard in 0..self.shard_count() {
            self.incoming().abandon(&mut self.cache.store_mut(), shard);
        }

        let new = Keyspace::new(entry, Rc::clone(&self.cache));
        new.is_sync.set(self.is_sync());
        new.async_until.set(self.async_until.get());

        for (shard, term) in (0..).zip(&new.terms) {
            let sources = self.layout.shards_of(new.slots_of(shard));
            let terms = sources.clone().map(|source| self.terms[usize::from(source)].get());
            term.set(terms.reduce(Term::merge).expect("each slot had a shard"));

            for source in sources.filter(|_| !PlantedBug::ReceiptsNotResharded.is_planted()) {
                new.receipts().inherit(shard, &self.receipts(), source);
            }
        }
        new
    }

    pub(super) fn alter(&self, entry: &KeyspaceEntry, map_epoch: u64, me: ReplicaId) {
        self.is_replicated.set(1 < entry.replicas);
        let primaries = entry.shards.iter().flat_map(|it| &it.primary);
        for ((shard, term), new) in (0..).zip(&self.terms).zip(primaries) {
            let Term { epoch, last_loss, history_start, .. } = term.get();
            if new.epoch != epoch {
                if !PlantedBug::LeaseOutlivesPrimary.is_planted() {
                    self.cache.end_leases_in(self.slots_of(shard));
                }
                if new.node == me {
                    self.key_ages().record_promotion(now().0);
                }
                self.incoming().abandon(&mut self.cache.store_mut(), shard);
            }
            let is_kept = new.epoch == epoch || new.inherited_epoch == epoch;
            term.set(Term {
                epoch: new.epoch,
                is_local: new.node == me,
                last_loss: if is_kept { last_loss } else { new.epoch },
                history_start,
            });
        }
        if !self.is_sync.replace(entry.acks == Acks::Sync) {
            self.async_until.set(map_epoch);
        }
    }

    /// Returns whether a write at this map epoch may have been acknowledged before its commit.
    pub(super) fn may_be_async_at(&self, map_epoch: u64) -> bool {
        !self.is_sync() || map_epoch < self.async_until.get()
    }

    /// Returns whether a shard's primary may lack a write that was acknowledged at this map epoch.
    pub(super) fn may_have_lost(&self, shard: u16, map_epoch: u64) -> bool {
        let Term { epoch, last_loss, .. } = self.terms[usize::from(shard)].get();
        map_epoch < if self.may_be_async_at(map_epoch) { epoch } else { last_loss }
    }

    /// Returns the epoch of a shard's primary.
    #[inline]
    pub(super) fn epoch_of(&self, shard: u16) -> u64 {
        self.terms[usize::from(shard)].get().epoch
    }

    pub(super) fn history_start(&self, shard: u16) -> Option<u64> {
        self.terms[usize::from(shard)].get().history_start
    }

    /// Returns whether this node's copy of a shard has all that was committed from this epoch on.
    pub(super) fn has_history_since(&self, shard: u16, epoch: u64) -> bool {
        self.history_start(shard).is_some_and(|start| start <= epoch)
    }

    /// Records that this node's copy of a shard has all that was committed from this epoch on.
    pub(super) fn extend_history(&self, shard: u16, epoch: u64) {
        let history_start = Some(self.history_start(shard).map_or(epoch, |it| it.min(epoch)));
        self.terms[usize::from(shard)].update(|term| Term { history_start, ..term });
    }

    /// Must be called when this node gives up its copy of a shard. A flush keeps the history.
    pub(super) fn clear_history(&self, shard: u16) {
        self.terms[usize::from(shard)].update(|term| Term { history_start: None, ..term });
        self.receipts().clear(shard);
        self.decisions().clear(shard);
    }

    #[inline]
    pub(super) fn receipts(&self) -> RefMut<'_, Receipts> {
        self.receipts.borrow_mut()
    }

    pub(super) fn is_sync(&self) -> bool {
        self.is_sync.get()
    }

    /// Returns whether a write normally waits for a replica.
    #[inline]
    pub(super) fn waits_for_replicas(&self) -> bool {
        self.is_sync() && self.is_replicated.get()
    }

    /// Returns whether the map has a hash slot's primary on this node.
    #[inline]
    pub(super) fn is_primary(&self, slot: u16) -> bool {
        self.is_primary_of(self.shard_of(slot).shard)
    }

    #[inline]
    pub(super) fn is_primary_of(&self, shard: u16) -> bool {
        self.terms[usize::from(shard)].get().is_local
    }

    pub(super) fn cache(&self) -> &LocalCache {
        &self.cache
    }

    #[inline]
    pub(super) fn reported_reads(&self) -> RefMut<'_, ReportedReads> {
        self.reported_reads.borrow_mut()
    }

    pub(super) fn incoming(&self) -> RefMut<'_, Incoming> {
        self.incoming.borrow_mut()
    }

    #[inline]
    pub(super) fn locks(&self) -> RefMut<'_, Locks> {
        self.locks.borrow_mut()
    }

    pub(super) fn key_ages(&self) -> RefMut<'_, KeyAges> {
        self.key_ages.borrow_mut()
    }

    pub(super) fn participations(&self) -> RefMut<'_, Participations> {
        self.participations.borrow_mut()
    }

    pub(super) fn intents(&self) -> RefMut<'_, Intents> {
        self.intents.borrow_mut()
    }

    pub(super) fn decisions(&self) -> RefMut<'_, Decisions> {
        self.decisions.borrow_mut()
    }

    /// Returns the number of a shard's keys that prepared transactions have in intents.
    pub(super) fn prepared_key_count(&self, shard: u16) -> usize {
        self.intents().key_count(shard)
    }

    /// Returns whether the outcome of a transaction waits for its shard to take a write.
    pub(super) fn has_unfinished_transactions(&self) -> bool {
        self.participations().has_unfinished() || self.intents().has_unfinished()
    }

    pub(super) fn shard(&self, shard: u16) -> ShardId {
        ShardId { keyspace: self.id, shard }
    }

    pub(super) fn target(&self, shard: ShardId) -> Target {
        Target { shard, map_epoch: self.layout_epoch, slot: self.slots_of(shard.shard).start }
    }

    #[inline]
    pub(super) fn layout_epoch(&self) -> u64 {
        self.layout_epoch
    }

    pub(super) fn id(&self) -> KeyspaceId {
        self.id
    }

    pub(super) fn shard_count(&self) -> u16 {
        self.layout.shard_count()
    }

    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        (0..self.shard_count()).map(|shard| self.shard(shard))
    }

    #[inline]
    pub(super) fn shard_of(&self, slot: u16) -> ShardId {
        self.shard(self.layout.shard_of(slot))
    }

    pub(super) fn slots_of(&self, shard: u16) -> Range<u16> {
        self.layout.slots_of(shard)
    }

    /// See `Node::cached_items`.
    pub(super) fn items(&self, shard: u16) -> BTreeMap<Vec<u8>, (u64, u64)> {
        let store = self.cache.store();
        let mut items = BTreeMap::new();
        let slots = if store.is_empty() { 0..0 } else { self.slots_of(shard) };
        for slot in slots.filter(|it| store.len_in(*it) != 0) {
            for (_, key, found) in store.keys_from(slot, Rank::default()) {
                let Value::Memory(value) = found.value else { continue };
                let of_root = digest(store.value_type(slot, key).to_byte().into(), value);
                let chunks =
                    store.table_of(slot, key).into_iter().flat_map(|it| it.range(0..u64::MAX));
                let digest =
                    chunks.fold(of_root, |sum, (number, chunk)| digest(sum ^ number, chunk));
                items.insert(key.to_vec(), (digest, found.expires_at_ms));
            }
        }
        items
    }

    /// Deletes the keys of a shard. The store frees their memory in the background.
    pub(super) fn discard(&self, shard: u16) {
        let mut store = self.cache.store_mut();
        self.incoming().abandon(&mut store, shard);
        self.intents().clear_copies(shard);
        if !store.is_empty() {
            store.flush_slots(self.slots_of(shard));
        }
    }

    /// Stores a key that the primary sent. If it must not be evicted, it is kept even beyond the budget,
    /// because the primary has accepted it. Returns `false` if that failed.
    pub(super) fn put(
        &self,
        slot: u16,
        key: &[u8],
        value: (&[u8], ValueType),
        expires_at_ms: u64,
    ) -> bool {
        if let Some(id) = ChunkTable::id_in(value.0, value.1)
            && !self.incoming().accepts_root(&mut self.cache.store_mut(), id, expires_at_ms)
        {
            self.cache.store_mut().remove(slot, key);
            return true;
        }
        self.reported_reads().record_write(key, value.0);
        self.cache.put_copy(slot, key, value, expires_at_ms)
    }

    /// Applies a change that the primary sent.
    pub(super) fn change_table(&self, shard: u16, id: u64, change: TableChange<'_>) {
        self.reported_reads().record_change(change);
        self.incoming().change_table(&mut self.cache.store_mut(), shard, id, change);
    }

    /// See `Incoming::end_batch`.
    pub(super) fn end_batch(&self) -> MissingTables {
        let store = &mut *self.cache.store_mut();
        let lacks_kept_table = self.incoming().lacks_kept_table();
        let ids = self.incoming().end_batch(store);
        let budget = store.memory_bytes_max();
        let bytes_max = match lacks_kept_table {
            true => u64::MAX,
            false => {
                budget.saturating_sub(store.bytes_used()).saturating_add(budget / REPAIR_PARTS)
            }
        };
        MissingTables { keyspace: self.id.0.into(), ids, bytes_max }
    }
}
