//! Copies a shard's keys to a replica in bounded steps.
//!
//! A refill shares the stream with the shard's writes and always sends a key's current value, so
//! the last entry for a key is the newest one.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Input;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{ChunkTable, Rank, Store, Value};
use evenkeel_wire::peer::primary_replica::Entry;

use super::host::Host;
use super::hot_keys::TOUCH_COUNT;
use super::keyspace::Keyspace;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

/// A refill pauses while a replica has not acknowledged this many bytes. Writes and heartbeats then
/// wait behind no more than this.
pub(super) const WINDOW_BYTES: usize = 512 * 1024;
/// One step queues the copies of at most this many chunk tables.
const TABLE_COUNT_MAX: usize = 64;

/// The unfinished refills, each with the position of its next key.
pub(super) type Refills = BTreeMap<(ReplicaId, ShardId), Option<(u16, Rank)>>;

impl Host {
    pub(super) fn start_refill(&self, id: ShardId, to: ReplicaId, epoch: u64) {
        let entry = Entry::Refill { shard: id.shard, epoch };
        self.outbox.borrow_mut().add_entry(to, id.keyspace, &entry);
        if let Some(keyspace) = self.keyspaces.borrow().get(&id.keyspace) {
            self.copy_history(keyspace, id, to);
        }
        self.refills.borrow_mut().insert((to, id), None);
        self.large_writes.borrow_mut().skip(id, to);
        self.table_copies.borrow_mut().abandon(|node, shard| (node, shard) == (to, id));
        self.wakeup.wake();
    }

    /// Copies keys until a frame is full. Returns whether more can be copied right away.
    pub(super) fn continue_refills(&self) -> bool {
        let refills: Vec<_> = self.refills.borrow().iter().map(|(it, next)| (*it, *next)).collect();
        for ((to, id), next) in refills {
            if !self.may_copy(to, id) || self.table_copies.borrow().has(to, id) {
                continue;
            }
            let is_wanted = self.core.borrow().followers(id).any(|node| node == to);
            let keyspace = self.keyspaces.borrow().get(&id.keyspace).cloned().filter(|_| is_wanted);
            if let Some(next) = keyspace.and_then(|it| self.copy_keys(&it, id, to, next)) {
                self.refills.borrow_mut().insert((to, id), Some(next));
                self.step(Input::Copied(to));
                return true;
            }
            self.refills.borrow_mut().remove(&(to, id));
            self.step(Input::Refilled(id, to));
        }
        false
    }

    /// Copies a table that was renamed to a key which a refill has passed, from one which it had not.
    pub(super) fn refill_if_renamed(&self, id: ShardId, store: &Store, table: u64) {
        let Some(keys) = store.table(table).and_then(|it| Some([it.former_key()?, it.key()?]))
        else {
            return;
        };
        let [old, new] = keys.map(|key| (slots::slot(key), store.rank(key)));
        for ((to, _), next) in self.refills.borrow().iter().filter(|(it, _)| it.1 == id) {
            if next.is_some_and(|next| new < next && next <= old) {
                self.table_copies.borrow_mut().add(*to, id, table);
            }
        }
    }

    /// Returns whether keys or chunks of a shard may be added to a node's batch now.
    pub(super) fn may_copy(&self, to: ReplicaId, id: ShardId) -> bool {
        self.outbox.borrow().backlog(to) < WINDOW_BYTES && !self.large_writes.borrow().has(id)
    }

    /// Adds a key's own value to a node's batch, and tells whether the key has been read.
    pub(super) fn copy_key(
        &self,
        store: &Store,
        to: ReplicaId,
        id: ShardId,
        slot: u16,
        key: &[u8],
    ) {
        assert!(!self.large_writes.borrow().has(id), "no key is copied between a write's parts");
        let Some((found, value_type)) = store.peek_typed(slot, key) else { return };
        let Value::Memory(value) = found.value else { return };
        let mut outbox = self.outbox.borrow_mut();
        outbox.add_entry(
            to,
            id.keyspace,
            &Entry::put(key, value, value_type.to_byte(), found.expires_at_ms),
        );
        if store.is_hot(slot, key) {
            (0..TOUCH_COUNT).for_each(|_| outbox.add_entry(to, id.keyspace, &Entry::Touch { key }));
        }
    }

    /// Adds a shard's keys from `next` on to a node's batch. Returns where to continue, or `None`
    /// after the last key.
    fn copy_keys(
        &self,
        keyspace: &Keyspace,
        id: ShardId,
        to: ReplicaId,
        next: Option<(u16, Rank)>,
    ) -> Option<(u16, Rank)> {
        let store = keyspace.cache().store();
        let slots = keyspace.slots_of(id.shard);
        if store.is_empty() {
            return None;
        }

        let (first_slot, mut first_rank) = next.unwrap_or((slots.start, Rank::default()));
        let mut is_step_over = false;
        let mut table_count = 0;

        for slot in first_slot..slots.end {
            let first_rank = std::mem::take(&mut first_rank);
            if store.len_in(slot) == 0 {
                continue;
            }
            let mut last_rank = None;
            for (rank, key, found) in store.keys_from(slot, first_rank) {
                if (self.outbox.borrow().is_full() || is_step_over) && last_rank != Some(rank) {
                    Probe::RefillPaused.reach();
                    return Some((slot, rank));
                }

                let Value::Memory(value) = found.value else { continue };
                if let Some(table) = ChunkTable::id_in(value, store.value_type(slot, key)) {
                    self.table_copies.borrow_mut().add(to, id, table);
                    table_count += 1;
                } else {
                    self.copy_key(&store, to, id, slot, key);
                }
                last_rank = Some(rank);
                is_step_over =
                    TABLE_COUNT_MAX <= table_count || buggify_at(BuggifyPoint::KeyByKey, "refill");
            }
        }
        (table_count != 0).then_some((slots.end, Rank::default()))
    }
}
