//! Copies chunk tables to replicas in steps: for a refill, or to repair a replica that lacks a table which
//! a write has changed.
//!
//! A copy shares the stream with the table's writes, and sends each chunk in its current state. It follows
//! the table's id, so a rename does not disturb it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Input;
use evenkeel_core::probes::Probe;
use evenkeel_engine::store::{ChunkTable, Store};
use evenkeel_wire::peer::primary_replica::{Entry, MissingTables, TableChange};

use super::host::Host;
use super::keyspace::Keyspace;
use crate::context::now;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

/// Repairs take at most 16 MB a second, because a replica may evict a table again and again.
const REPAIR_BYTES_PER_US: u64 = 16;
const REPAIR_BURST: Micros = Micros(1_000_000);
/// Further requests for evictable tables of a shard are ignored. The replica repeats them after the next write.
const REPAIR_COUNT_MAX: usize = 1024;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct TableCopies {
    /// No queue is empty.
    queues: BTreeMap<(ReplicaId, ShardId), VecDeque<TableCopy>>,
    /// When the repairs so far would end at the permitted rate.
    repairs_end: Micros,
}

struct TableCopy {
    id: u64,
    /// The chunks that remain, once the copy has begun. Writes bring those with higher numbers.
    numbers: Option<Range<u64>>,
}

impl TableCopies {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn has(&self, to: ReplicaId, shard: ShardId) -> bool {
        self.queues.contains_key(&(to, shard))
    }

    /// Returns `false` if the table is queued already.
    pub(super) fn add(&mut self, to: ReplicaId, shard: ShardId, id: u64) -> bool {
        let queue = self.queues.entry((to, shard)).or_default();
        let is_new = queue.iter().all(|copy| copy.id != id);
        queue.extend(is_new.then_some(TableCopy { id, numbers: None }));
        is_new
    }

    pub(super) fn abandon(&mut self, is_ended: impl Fn(ReplicaId, ShardId) -> bool) {
        self.queues.retain(|(to, shard), _| !is_ended(*to, *shard));
    }
}

impl Host {
    pub(super) fn on_missing_tables(&self, from: ReplicaId, missing: &MissingTables) {
        let Some(keyspace) = self.keyspace(KeyspaceId(missing.keyspace as u16)) else { return };
        let store = keyspace.cache().store();
        let mut copies = self.table_copies.borrow_mut();
        for &id in &missing.ids {
            let Some((table, key)) = find(&store, id) else { continue };
            let slot = slots::slot(key);
            let shard = keyspace.shard_of(slot);
            // The replica may never ask again for a key that it must keep.
            let is_kept =
                store.peek(slot, key).is_some_and(|found| store.keeps(found.expires_at_ms));
            let is_due = match self.refills.borrow().get(&(from, shard)) {
                Some(next) => is_kept && next.is_some_and(|next| (slot, store.rank(key)) < next),
                None => {
                    is_kept
                        || copies
                            .queues
                            .get(&(from, shard))
                            .is_none_or(|it| it.len() < REPAIR_COUNT_MAX)
                }
            };
            if is_due
                && table.bytes() <= missing.bytes_max
                && self.core.borrow().followers(shard).any(|node| node == from)
                && copies.add(from, shard, id)
            {
                Probe::TableRepaired.reach();

                self.wakeup.wake();
            }
        }
    }

    /// Copies chunks until a frame is full. Returns whether more can be copied right away.
    pub(super) fn continue_table_copies(&self) -> bool {
        let mut copies = self.table_copies.borrow_mut();
        copies.abandon(|to, shard| !self.core.borrow().followers(shard).any(|node| node == to));
        let repairs_end = copies.repairs_end;

        // A repair counts as a write, so that it cannot arrive after a value of the next primary.
        let input_for =
            |&(to, shard): &(ReplicaId, ShardId)| match self.refills.borrow().get(&(to, shard)) {
                _ if !self.may_copy(to, shard) => None,
                // This lets writes arrive between the steps of a small copy.
                _ if buggify_at(BuggifyPoint::KeyByKey, "table-copy-backlog")
                    && 1024 < self.outbox.borrow().backlog(to) =>
                {
                    None
                }
                Some(_) => Some(Input::Copied(to)),
                None if now().plus(REPAIR_BURST) < repairs_end => None,
                None => self
                    .core
                    .borrow()
                    .serving(shard, now())?
                    .accepts_writes
                    .then_some(Input::Wrote(shard)),
            };

        let next =
            copies.queues.iter_mut().find_map(|(it, queue)| Some((input_for(it)?, *it, queue)));
        let Some((input, (to, shard), queue)) = next else { return false };
        let Some(keyspace) = self.keyspaces.borrow().get(&shard.keyspace).cloned() else {
            return false;
        };

        assert!(!queue.is_empty(), "a queue is removed with its last copy");
        let backlog = self.outbox.borrow().backlog(to);
        while queue.front_mut().is_some_and(|copy| self.copy_chunks(&keyspace, to, shard, copy)) {
            queue.pop_front();
        }
        if queue.is_empty() {
            copies.queues.remove(&(to, shard));
        }

        if let Input::Wrote(_) = input {
            let bytes = (self.outbox.borrow().backlog(to) - backlog) as u64;
            copies.repairs_end = repairs_end.max(now()).plus(Micros(bytes / REPAIR_BYTES_PER_US));
        }

        drop(copies);
        self.step(input);
        true
    }

    /// Returns whether the copy has ended.
    fn copy_chunks(
        &self,
        keyspace: &Keyspace,
        to: ReplicaId,
        shard: ShardId,
        TableCopy { id, numbers }: &mut TableCopy,
    ) -> bool {
        assert!(
            !self.large_writes.borrow().has(shard),
            "no chunk is copied between a write's parts"
        );
        let store = keyspace.cache().store();
        let send = |change: TableChange<'_>| {
            let entry = Entry::Table { shard: shard.shard, id: *id, change };
            self.outbox.borrow_mut().add_entry(to, shard.keyspace, &entry);
        };
        let Some((table, key)) = find(&store, *id) else {
            send(TableChange::CancelCopy);
            return true;
        };
        let numbers = numbers.get_or_insert_with(|| {
            send(TableChange::BeginCopy { version: table.version() });
            0..table.range(0..u64::MAX).next_back().map_or(0, |(last, _)| last + 1)
        });
        for (number, bytes) in table.range(numbers.clone()) {
            send(TableChange::Put { number, bytes });
            numbers.start = number + 1;
            if self.outbox.borrow().is_full()
                || buggify_at(BuggifyPoint::KeyByKey, "table-copy-step")
            {
                return false;
            }
        }
        send(TableChange::EndCopy { version: table.version() });
        self.copy_key(&store, to, shard, slots::slot(key), key);
        true
    }
}

/// Returns a table with its key, unless it is open.
fn find(store: &Store, id: u64) -> Option<(&ChunkTable, &[u8])> {
    let table = store.table(id)?;
    Some((table, table.key()?))
}
