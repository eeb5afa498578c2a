//! `FLUSHDB`, `DBSIZE` and `KEYS` within a transaction, in a keyspace with one shard.
//!
//! **Invariant.** They see the applied keys, with the unapplied writes and those of the transaction on top.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::batch::operation_size_max;
use evenkeel_engine::limits::RECORD_PAYLOAD_SIZE_MAX;
use evenkeel_wire::glob;
use evenkeel_wire::reply::Reply;

use super::{Buffer, Destination, execute};
use crate::command::scan::is_listed;
use crate::command::{AllKeys, OwnedInvocation};
use crate::evaluation::hidden_keys::is_hidden;
use crate::long_work;

/// The keys of a shard that has all hash slots.
pub(crate) trait StoredKeys {
    /// Returns the number of applied keys.
    fn count(&self) -> usize;

    /// Returns whether `count` includes a key.
    fn contains(&self, key: &[u8]) -> bool;

    /// Returns the applied keys that match a pattern. An error ends the transaction.
    fn matching(&self, pattern: &[u8]) -> Result<Vec<Bytes>, Reply>;

    /// Returns the keys with unapplied writes, in order.
    fn unapplied(&self) -> Vec<Bytes>;
}

/// Returns the command's reply. An error ends the transaction.
pub(super) fn evaluate(request: AllKeys<'_>, buffer: &mut Buffer<'_>) -> Result<Reply, Reply> {
    let Some(stored) = buffer.environment.stored_keys else { return Err(not_in_transaction()) };
    match request {
        AllKeys::DbSize => count(stored, buffer).map(|count| Reply::Integer(count as i64)),
        AllKeys::Keys { pattern } => {
            Ok(Reply::Array(list(stored, buffer, pattern)?.into_iter().map(Reply::Bulk).collect()))
        }
        AllKeys::FlushDb => flush(stored, buffer).map(|()| Reply::OK),
        _ => Err(not_in_transaction()),
    }
}

pub(crate) fn not_in_transaction() -> Reply {
    Reply::error("ERR a command over all keys cannot be part of this transaction")
}

fn count(stored: &dyn StoredKeys, buffer: &mut Buffer<'_>) -> Result<usize, Reply> {
    let mut changed = changed_keys(stored, buffer)?;
    changed.retain(|key, _| is_listed(key, None));
    let live_count = changed.values().filter(|is_live| **is_live).count();
    if buffer.effects.is_flushed {
        return Ok(live_count);
    }
    let replaced_count = changed.keys().filter(|key| stored.contains(key)).count();
    Ok((stored.count() + live_count).saturating_sub(replaced_count))
}

fn list(
    stored: &dyn StoredKeys,
    buffer: &mut Buffer<'_>,
    pattern: &[u8],
) -> Result<Vec<Bytes>, Reply> {
    let changed = changed_keys(stored, buffer)?;
    let mut keys = Vec::new();
    if !buffer.effects.is_flushed {
        buffer.usage.add_elements(stored.count() * long_work::ITEM_SIZE)?;
        keys = stored.matching(pattern)?;
        keys.retain(|key| !changed.contains_key(key));
    }
    let live = changed.into_iter().filter_map(|(key, is_live)| is_live.then_some(key));
    keys.extend(live.filter(|key| is_listed(key, Some(pattern)) && glob::matches(pattern, key)));
    Ok(keys)
}

fn flush(stored: &dyn StoredKeys, buffer: &mut Buffer<'_>) -> Result<(), Reply> {
    if let Destination::Memory { .. } = buffer.environment.destination {
        buffer.flush_memory();
        return Ok(());
    }
    // A log has no record for a flush, so each key needs a delete.
    let too_many = |count: usize| {
        Reply::error(format!(
            "ERR FLUSHDB in a transaction must delete all {count} keys in one log entry of \
             {RECORD_PAYLOAD_SIZE_MAX} bytes: send it by itself, or use a primary-replica keyspace"
        ))
    };
    if RECORD_PAYLOAD_SIZE_MAX / operation_size_max(1, 0) < stored.count() {
        return Err(too_many(stored.count()));
    }
    let keys = list(stored, buffer, b"*")?;
    if RECORD_PAYLOAD_SIZE_MAX < keys.iter().map(|key| operation_size_max(key.len(), 0)).sum() {
        return Err(too_many(keys.len()));
    }
    buffer.flush_by_deletes(keys)
}

/// Returns the keys whose state may differ from the applied one, and whether each exists.
fn changed_keys(
    stored: &dyn StoredKeys,
    buffer: &mut Buffer<'_>,
) -> Result<BTreeMap<Bytes, bool>, Reply> {
    let now_ms = buffer.environment.now_ms;
    let mut changed = BTreeMap::new();
    // As reads, these become conditions of the entry.
    for key in stored.unapplied().into_iter().filter(|key| !is_hidden(key)) {
        if !PlantedBug::FlushMissesUnapplied.is_planted() {
            let reply = execute(&OwnedInvocation::of(&[b"EXISTS", &key]), buffer)?;
            changed.insert(key, reply == Reply::Integer(1));
        }
    }
    for (key, effects) in buffer.effects.keys.iter().filter(|(key, _)| !is_hidden(key)) {
        changed.extend(effects.exists_after_write(now_ms).map(|exists| (key.clone(), exists)));
    }
    buffer.usage.add_elements(buffer.effects.keys.len() * long_work::ITEM_SIZE)?;
    Ok(changed)
}
