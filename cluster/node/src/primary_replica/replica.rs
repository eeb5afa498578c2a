//! Applies the batches that arrive from primaries.

use std::collections::BTreeMap;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::{Input, Process};
use evenkeel_engine::ValueType;
use evenkeel_engine::limits::{KEY_SIZE_MAX, VALUE_SIZE_MAX};
use evenkeel_wire::peer::primary_replica::{self as wire, Entries, Entry, Message};

use super::host::Host;
use super::keyspace::Keyspace;
use super::messages;
use super::receipts::Origin;
use crate::context::now;
use crate::protocol_events::{ProtocolEvent, StreamEvent};

pub(super) fn on_batch(host: &Host, from: ReplicaId, batch: wire::Batch) {
    let map_epoch = batch.map_epoch;
    let (batch, entries) = messages::decode_batch(batch);
    if !are_valid(&entries, false) {
        return tracing::warn!("a peer sent a malformed replication batch");
    }
    if !host.step(Input::Batch(from, batch)) {
        return;
    }
    let from = Process { node: from, run_id: batch.sender };
    let applied = StreamEvent::Applied { primary: from, replica: host.me, round: batch.round };
    ProtocolEvent::Stream(applied).emit();
    host.prefetch(Entries::new(&entries).flatten().filter_map(|(id, entry)| match entry {
        Entry::Put { key, .. } | Entry::Delete { key } | Entry::Touch { key } => Some((id, key)),
        _ => None,
    }));
    let keyspaces = host.keyspaces.borrow();
    let mut with_tables = BTreeMap::new();
    for (id, entry) in Entries::new(&entries).flatten() {
        // The entries of a former layout belong to no write that a copy of this one lacks.
        let keyspace = keyspaces.get(&KeyspaceId(id));
        if let Some(keyspace) = keyspace.filter(|keyspace| keyspace.layout_epoch() <= map_epoch) {
            if matches!(entry, Entry::Table { .. } | Entry::Part { .. }) {
                with_tables.insert(id, keyspace);
            }
            apply(host, keyspace, from, map_epoch, entry);
        }
    }
    for missing in with_tables.values().map(|keyspace| keyspace.end_batch()) {
        if !missing.ids.is_empty() {
            host.send_in_stream(from.node, &Message::MissingTables(missing), now());
        }
    }
}

fn apply(host: &Host, keyspace: &Keyspace, from: Process, map_epoch: u64, entry: Entry<'_>) {
    let follows = |id: ShardId| {
        let follows = host.core.borrow().follows(id, from);
        if !follows {
            host.step(Input::Unexpected(from, id));
        }
        // The sender may have been replaced since it wrote the entry, and have got the shard back.
        let is_late = follows && map_epoch < keyspace.epoch_of(id.shard);
        follows && (!is_late || PlantedBug::LateBatchApplied.is_planted())
    };

    let slot_of = |key| Some(slots::slot(key)).filter(|it| follows(keyspace.shard_of(*it)));
    match entry {
        Entry::Put { key, value, expires_at_ms }
        | Entry::PutTyped { key, value, expires_at_ms, .. } => {
            let byte = if let Entry::PutTyped { value_type, .. } = entry { value_type } else { 0 };
            if let Some(slot) = slot_of(key)
                && !keyspace.put(slot, key, (value, ValueType::from_byte(byte)), expires_at_ms)
            {
                // This copy is incomplete, so it must leave the in-sync set.
                host.step(Input::Unexpected(from, keyspace.shard_of(slot)));
            }
        }
        Entry::Delete { key } => {
            if let Some(slot) = slot_of(key) {
                keyspace.cache().store_mut().remove(slot, key);
            }
        }
        Entry::Touch { key } => _ = keyspace.cache().store_mut().touch(slots::slot(key), key),
        Entry::Clear { shard } if follows(keyspace.shard(shard)) => keyspace.discard(shard),
        Entry::Table { shard, id, change } if follows(keyspace.shard(shard)) => {
            keyspace.change_table(shard, id, change);
        }
        Entry::Part { shard, index, is_last, entries } if follows(keyspace.shard(shard)) => {
            let Some(parts) = keyspace.incoming().add_part(shard, index, is_last, entries) else {
                host.step(Input::Unexpected(from, keyspace.shard(shard)));
                return;
            };
            for part in parts {
                for (_, entry) in Entries::new(&part).flatten() {
                    apply(host, keyspace, from, map_epoch, entry);
                }
            }
        }
        Entry::Refill { shard, epoch } => {
            host.step(Input::Refill(from, keyspace.shard(shard), epoch));
            // A `History` follows only if the primary has one.
            if host.core.borrow().follows(keyspace.shard(shard), from) {
                keyspace.extend_history(shard, keyspace.epoch_of(shard));
            }
        }
        other => apply_to_history(keyspace, other, follows),
    }
}

/// Applies an entry that changes no key.
#[inline]
fn apply_to_history(keyspace: &Keyspace, entry: Entry<'_>, follows: impl Fn(ShardId) -> bool) {
    let follows = |shard| follows(keyspace.shard(shard));
    match entry {
        Entry::Receipt { .. } if PlantedBug::ReceiptNotReplicated.is_planted() => (),
        Entry::Receipt { shard, node, run_id, id, floor, reply } if follows(shard) => {
            keyspace.receipts().add(shard, &Origin::of_entry(node, run_id, id, floor), reply);
        }
        Entry::History { shard, since_epoch } if follows(shard) => {
            keyspace.extend_history(shard, since_epoch);
        }
        Entry::EndIntent { shard, transaction } if follows(shard) => {
            keyspace.intents().remove_copy(shard, transaction);
        }
        Entry::Intent { shard, transaction, piece } if follows(shard) => {
            keyspace.intents().add_piece(shard, transaction, piece, keyspace.cache().wall_ms());
        }
        Entry::Decision { shards: [_, ..], .. }
            if PlantedBug::DecisionNotReplicated.is_planted() => {}
        Entry::Decision { shard, transaction, shards } if follows(shard) => {
            keyspace.decisions().set(shard, transaction, shards);
        }
        _ => (),
    }
}

fn are_valid(entries: &[u8], is_in_part: bool) -> bool {
    Entries::new(entries).all(|entry| match entry {
        Ok((_, Entry::Put { key, value, .. } | Entry::PutTyped { key, value, .. })) => {
            key.len() <= KEY_SIZE_MAX && value.len() <= VALUE_SIZE_MAX
        }
        Ok((_, Entry::Part { entries, .. })) => !is_in_part && are_valid(entries, true),
        other => other.is_ok(),
    })
}
