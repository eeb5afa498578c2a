//! Copies a shard's keys to a replica in bounded steps, and applies the batches that arrive here.
//!
//! A refill shares the stream with the shard's writes and always sends a key's current value, so
//! the last entry for a key is the newest one.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::{Input, Process};
use evenkeel_core::probes::Probe;
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_engine::store::{Rank, Value};
use evenkeel_wire::peer::primary_replica::{self as wire, Entries, Entry};

use super::hot_keys::TOUCH_COUNT;
use super::keyspace::Keyspace;
use super::{PrimaryReplica, messages};
use crate::diagnostics::buggify::{BuggifyPoint, buggify};

/// A refill pauses while a replica has not acknowledged this many bytes. Writes and heartbeats then
/// wait behind no more than this.
pub(super) const WINDOW_BYTES: usize = 512 * 1024;

/// The unfinished refills, each with the position of its next key.
pub(super) type Refills = BTreeMap<(ReplicaId, ShardId), Option<(u16, Rank)>>;

impl PrimaryReplica {
    pub(super) fn start_refill(&self, id: ShardId, to: ReplicaId, epoch: u64) {
        let entry = Entry::Refill { shard: id.shard, epoch };
        self.outbox.borrow_mut().add_entry(to, id.keyspace, &entry);
        self.refills.borrow_mut().insert((to, id), None);
        self.wake();
    }

    /// Copies keys until a frame is full. Returns whether more can be copied right away.
    pub(super) fn continue_refills(&self) -> bool {
        let refills: Vec<_> = self.refills.borrow().iter().map(|(it, next)| (*it, *next)).collect();
        for ((to, id), next) in refills {
            if WINDOW_BYTES <= self.outbox.borrow().backlog(to) {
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

    /// `map_epoch` is that of the sender's map.
    pub(super) fn on_batch(&self, from: ReplicaId, batch: wire::Batch, map_epoch: u64) {
        let (batch, entries) = messages::decode_batch(batch);
        if !Entries::new(&entries).all(|entry| entry.is_ok_and(|(_, entry)| is_valid(&entry))) {
            return tracing::warn!("a peer sent a malformed replication batch");
        }
        if !self.step(Input::Batch(from, batch)) {
            return;
        }
        let from = Process { node: from, run_id: batch.sender };
        self.prefetch(Entries::new(&entries).flatten().filter_map(|(id, entry)| match entry {
            Entry::Put { key, .. } | Entry::Delete { key } | Entry::Touch { key } => {
                Some((id, key))
            }
            _ => None,
        }));
        let keyspaces = self.keyspaces.borrow();
        for (id, entry) in Entries::new(&entries).flatten() {
            if let Some(keyspace) = keyspaces.get(&KeyspaceId(id)) {
                self.apply(keyspace, (from, map_epoch), entry);
            }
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
        let (store, mut outbox) = (keyspace.cache().store(), self.outbox.borrow_mut());
        if store.is_empty() {
            return None;
        }
        let (slots, sends_touches) = (keyspace.slots_of(id.shard), self.is_upgraded());
        let (first_slot, mut first_rank) = next.unwrap_or((slots.start, Rank::default()));
        let mut is_step_over = false;
        for slot in first_slot..slots.end {
            let first_rank = std::mem::take(&mut first_rank);
            if store.len_in(slot) == 0 || keyspace.is_discarded(slot) {
                continue;
            }
            let mut last_rank = None;
            for (rank, key, found) in store.keys_from(slot, first_rank) {
                if (outbox.is_full() || is_step_over) && last_rank != Some(rank) {
                    Probe::RefillPaused.reach();
                    return Some((slot, rank));
                }
                (last_rank, is_step_over) = (Some(rank), buggify(BuggifyPoint::KeyByKey));
                if let Value::Memory(value) = found.value {
                    let entry = Entry::put(
                        key,
                        value,
                        store.value_type(slot, key).to_byte(),
                        found.expires_at_ms,
                    );
                    outbox.add_entry(to, id.keyspace, &entry);
                }
                if sends_touches && store.is_hot(slot, key) {
                    let touch = Entry::Touch { key };
                    (0..TOUCH_COUNT).for_each(|_| outbox.add_entry(to, id.keyspace, &touch));
                }
            }
        }
        None
    }

    fn apply(&self, keyspace: &Keyspace, (from, map_epoch): (Process, u64), entry: Entry<'_>) {
        let follows = |id: ShardId| {
            let follows = self.core.borrow().follows(id, from);
            if !follows {
                self.step(Input::Unexpected(from, id));
            }
            // The sender may have been replaced since it wrote the entry, and have got the shard back.
            let is_late = follows && map_epoch < keyspace.epoch_of(id.shard);
            follows && (!is_late || PlantedBug::LateBatchApplied.is_planted())
        };
        let slot_of = |key| Some(slots::slot(key)).filter(|it| follows(keyspace.shard_of(*it)));
        match entry {
            Entry::Put { key, value, expires_at_ms }
            | Entry::PutTyped { key, value, expires_at_ms, .. } => {
                let byte =
                    if let Entry::PutTyped { value_type, .. } = entry { value_type } else { 0 };
                if let Some(slot) = slot_of(key)
                    && !keyspace.put(slot, key, (value, ValueType::from_byte(byte)), expires_at_ms)
                {
                    // This copy is incomplete, so it must leave the in-sync set.
                    self.step(Input::Unexpected(from, keyspace.shard_of(slot)));
                }
            }
            Entry::Delete { key } => {
                if let Some(slot) = slot_of(key) {
                    keyspace.cache().store_mut().remove(slot, key);
                }
            }
            Entry::Touch { key } => _ = keyspace.cache().store_mut().touch(slots::slot(key), key),
            Entry::Clear { shard } if follows(keyspace.shard(shard)) => {
                self.discard(keyspace.shard(shard));
            }
            Entry::Refill { shard, epoch } => {
                self.step(Input::Refill(from, keyspace.shard(shard), epoch));
            }
            _ => (),
        }
    }
}

fn is_valid(entry: &Entry<'_>) -> bool {
    match entry {
        Entry::Put { key, value, .. } | Entry::PutTyped { key, value, .. } => {
            key.len() <= KEY_SIZE_MAX && value.len() <= VALUE_SIZE_MAX
        }
        _ => true,
    }
}
