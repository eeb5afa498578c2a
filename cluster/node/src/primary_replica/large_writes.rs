//! Collects the entries of one write. A large write is sent in parts, between the entries of other shards
//! and the heartbeats, and a replica applies it when it has the last.
//!
//! **Invariant.** No other write or copy of a shard is sent between the parts.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::ShardId;
use evenkeel_core::primary_replica::{Input, Round};
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::primary_replica::{Entry, TableChange};

use super::host::Host;
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

/// A part ends with the entry that reaches this size, in bytes.
pub(super) const PART_BYTES: usize = 256 * 1024;
/// A write with fewer full parts is sent in one batch.
const PART_COUNT_MIN: usize = 6;
/// Above this backlog, in bytes, only one part is in flight.
const WINDOW_BYTES: usize = 2 * 1024 * 1024;

/// The encoded entries of the write that is being executed.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct WriteEntries {
    full: Vec<Bytes>,
    last: BytesMut,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct LargeWrites(BTreeMap<ShardId, LargeWrite>);

struct LargeWrite {
    parts: Vec<Bytes>,
    /// For each node that lacks parts, how many it was sent, and the round of the last.
    sent: BTreeMap<ReplicaId, (usize, Round)>,
}

impl WriteEntries {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.last.is_empty()
    }

    #[inline]
    pub(super) fn add(&mut self, id: ShardId, entry: &Entry<'_>) {
        entry.encode(id.keyspace.0, &mut self.last);
        if PART_BYTES <= self.last.len()
            || 512 <= self.last.len() && buggify_at(BuggifyPoint::KeyByKey, "write-parts")
        {
            self.full.push(std::mem::take(&mut self.last).freeze());
        }
    }

    pub(super) fn add_change(&mut self, id: ShardId, table: u64, change: TableChange<'_>) {
        self.add(id, &Entry::Table { shard: id.shard, id: table, change });
    }
}

impl LargeWrites {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, id: ShardId) -> bool {
        self.0.contains_key(&id)
    }

    /// Stops sending to a node whose copy will be refilled.
    pub(super) fn skip(&mut self, id: ShardId, node: ReplicaId) {
        self.0.entry(id).and_modify(|write| _ = write.sent.remove(&node));
    }

    pub(super) fn abandon(&mut self, id: ShardId) {
        self.0.remove(&id);
    }
}

impl Host {
    /// Passes the collected entries to a shard's replicas.
    pub(super) fn send_write(&self, id: ShardId) {
        assert!(!self.large_writes.borrow().has(id), "a write waits for all parts of a large one");
        let WriteEntries { full, last } = &mut *self.write_entries.borrow_mut();
        if full.len() < PART_COUNT_MIN {
            let mut outbox = self.outbox.borrow_mut();
            for to in self.core.borrow().followers(id) {
                full.iter().for_each(|part| outbox.add_encoded(to, part));
                outbox.add_encoded(to, last);
            }
            full.clear();
            return last.clear();
        }
        Probe::WriteSentInParts.reach();
        full.push(std::mem::take(last).freeze());
        let sent = self.core.borrow().followers(id).map(|node| (node, (0, 0))).collect();
        self.large_writes
            .borrow_mut()
            .0
            .insert(id, LargeWrite { parts: std::mem::take(full), sent });
        self.step(Input::LargeWriteBegun(id));
        self.wakeup.wake();
    }

    /// Adds the next part for each node that has space for it. Returns whether there was any.
    pub(super) fn continue_large_writes(&self) -> bool {
        let mut inputs = Vec::new();
        let core = self.core.borrow();

        self.large_writes.borrow_mut().0.retain(|id, LargeWrite { parts, sent }| {
            let mut outbox = self.outbox.borrow_mut();
            sent.retain(|to, _| core.followers(*id).any(|node| node == *to));
            sent.retain(|&to, (count, round)| {
                let has_space = outbox.backlog(to) < WINDOW_BYTES
                    && !buggify_at(BuggifyPoint::KeyByKey, "write-window");
                let is_idle =
                    *round <= core.acknowledged(to) && outbox.backlog(to) < 4 * WINDOW_BYTES;
                if has_space || is_idle {
                    let index = *count as u32;
                    let entries = &parts[*count];
                    (*count, *round) = (*count + 1, core.round());
                    let is_last = *count == parts.len();
                    outbox.add_entry(
                        to,
                        id.keyspace,
                        &Entry::Part { shard: id.shard, index, is_last, entries },
                    );
                    inputs.push(Input::Copied(to));
                }
                *count < parts.len()
            });
            inputs.extend(sent.is_empty().then_some(Input::LargeWriteEnded(*id)));
            !sent.is_empty()
        });

        drop(core);
        let has_progress = !inputs.is_empty();
        inputs.into_iter().for_each(|input| _ = self.step(input));
        has_progress
    }
}
