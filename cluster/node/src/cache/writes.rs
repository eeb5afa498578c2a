//! Applies the writes of a command to a keyspace in memory, if they fit into its budget.

use std::collections::BTreeSet;

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::flash::KeyHash;
use evenkeel_engine::store::{ChunkTable, Eviction, Store};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::table_writes::{TableListener, TableWrites};
use super::{LocalCache, Origin, remove_if_expired};
use crate::evaluation::Update;
use crate::evaluation::hidden_keys::is_hidden;

impl LocalCache {
    /// Fails with the error reply unless the new values fit beside the old ones.
    pub(super) fn check_space(
        &self,
        store: &mut Store,
        writes: &[Update<'_>],
        tables: &TableWrites,
        may_add: impl Fn() -> bool,
    ) -> Result<(), Reply> {
        // Consumers may exceed the budget by a quarter, because they are what frees it.
        let has_margin = |store: &Store| store.kept_bytes() / 5 * 4 < store.memory_bytes_max();
        if store.eviction_policy().spares_keys() && only_make_evictable(store, writes) {
            return Ok(());
        } else if !tables.is_empty() {
            let has_space =
                !store.may_fill_up() && tables.size_max(store, writes) <= store.table_bytes_max();
            return if has_space || !may_add() && has_margin(store) {
                Ok(())
            } else {
                self.check_tables(store, writes, tables)
            };
        }
        if let Some(size) = too_large(store, writes) {
            store.reclaim(memory_needed(writes));
            let is_exempt = store.may_fill_up() && !may_add() && has_margin(store);
            if !is_exempt && too_large(store, writes).is_some() && !only_shrink(store, writes) {
                return Err(self.out_of_memory(store, size));
            }
        }
        Ok(())
    }

    /// Like `check_space`, if the store will have no other keys.
    pub(super) fn check_space_after_flush(
        &self,
        store: &mut Store,
        writes: &[Update<'_>],
        tables: &TableWrites,
    ) -> Result<(), Reply> {
        if !store.may_fill_up() {
            return self.check_space(store, writes, tables, || true);
        }
        let size_of = |write: &Update<'_>| {
            let value = write.value.as_ref()?;
            Some(Store::item_size(&write.key, value.len(), write.expires_at_ms))
        };
        let of_tables = tables.sizes(store, writes).into_iter().map(|(_, new)| new);
        let size: u64 = writes.iter().filter(is_of_key).filter_map(size_of).chain(of_tables).sum();
        match size <= store.memory_bytes_max() {
            true => Ok(()),
            false => Err(self.out_of_memory(store, size as usize)),
        }
    }

    /// A table is changed in place, so only its growth needs space.
    fn check_tables(
        &self,
        store: &mut Store,
        writes: &[Update<'_>],
        tables: &TableWrites,
    ) -> Result<(), Reply> {
        let refused_size = if store.may_fill_up() {
            (0 < growth(store, writes, tables) && !fit_in_place(store, writes, tables)).then_some(0)
        } else {
            let sizes = tables.sizes(store, writes);
            let grown = sizes.iter().find(|(old, new)| store.table_bytes_max().max(*old) < *new);
            grown.map(|(_, new)| *new as usize).or_else(|| too_large(store, writes))
        };
        refused_size.map_or(Ok(()), |size| Err(self.out_of_memory(store, size)))
    }

    /// `hashes` covers the keys of the writes. `slot` is that of all of them, if they have one.
    pub(super) fn apply_writes(
        &self,
        store: &mut Store,
        writes: &[Update<'_>],
        slot: Option<u16>,
        (tables, listener): (TableWrites, &mut TableListener<'_>),
        hashes: impl FnOnce() -> BTreeSet<KeyHash>,
    ) {
        let writes = tables.apply(store, writes, listener);
        let has_several = writes.clone().nth(1).is_some();
        let write_all = || {
            for write in writes {
                if self.feed.is_wanted() && write.value.is_some() {
                    remove_if_expired(store, &write.key, self.context.wall_ms()); // This reports the expiry.
                }
                self.apply_write(store, slot.unwrap_or_else(|| slots::slot(&write.key)), write);
            }
        };
        match has_several {
            true => self.disk_tier.while_changing(hashes, write_all),
            false => write_all(),
        }
        tables.finish(store);
    }

    pub(super) fn apply_write(
        &self,
        store: &mut Store,
        slot: u16,
        &Update { ref key, ref value, value_type, expires_at_ms, .. }: &Update<'_>,
    ) {
        let key = &key[..];
        self.disk_tier.record_change(key);
        let Some(value) = value.as_deref() else {
            store.remove(slot, key);
            return;
        };

        store.put_beyond_budget(
            slot,
            key,
            (value, value_type),
            self.record_put((value, value_type)),
            expires_at_ms,
        );
        if value_type.with_chunks(false) != ValueType::STRING && self.feed.has_blocked_clients() {
            self.feed.report_elements(self.number, key);
        }
    }

    fn out_of_memory(&self, store: &Store, size: usize) -> Reply {
        let name = self.name();
        let memory_bytes_max = store.memory_bytes_max();
        let is_configured = matches!(self.origin, Origin::Configuration { .. })
            && self.context.settings().altered(self.number) == Default::default();
        let (mut budget, eviction) = match is_configured {
            true => ("keyspaces.cache.memory_max".to_owned(), "keyspaces.cache.eviction"),
            false => (format!("evenkeel keyspace alter {name} --memory-max"), "--eviction"),
        };
        if self.context.settings().is_limited_by_pool(&self.settings(), memory_bytes_max) {
            budget = "node.memory_max".to_owned();
        }
        match store.eviction() {
            // The message starts with the Redis text, which clients match on.
            Eviction::None => ErrorKind::OutOfMemory.reply(format_args!(
                "command not allowed when used memory > 'maxmemory': the keyspace `{name}` is \
                 limited to {memory_bytes_max} bytes (`{budget}`) and eviction is disabled \
                 (`{eviction}`)"
            )),
            _ if store.may_fill_up() => ErrorKind::OutOfMemory.reply(format_args!(
                "command not allowed when used memory > 'maxmemory': the keyspace `{name}` is \
                 limited to {memory_bytes_max} bytes (`{budget}`) and evicts no key without a TTL \
                 (`{eviction}`)"
            )),
            _ => ErrorKind::OutOfMemory.reply(format_args!(
                "the key and value ({size} bytes) do not fit the keyspace `{name}`, which is \
                 limited to {memory_bytes_max} bytes (`{budget}`)"
            )),
        }
    }
}

/// Returns whether a keyspace that may fill up has space for a transaction's writes once it has
/// freed the values that they replace. The writes of one key are adjacent.
pub(super) fn fit_in_place(store: &mut Store, writes: &[Update<'_>], tables: &TableWrites) -> bool {
    let growth = growth(store, writes, tables);
    // The index may have to grow too.
    let needed = growth + if 0 < growth { Store::item_size_max(0, 0).into() } else { 0 };
    let Some(free) = store.bytes_free().filter(|_| store.may_fill_up()) else {
        return false;
    };
    store.reclaim((needed - free).max(0) as u64);
    store.bytes_free().is_some_and(|free| needed <= free)
}

/// Returns by how many bytes the writes change the memory that eviction cannot free, if it must
/// not free the written keys.
fn growth(store: &Store, writes: &[Update<'_>], tables: &TableWrites) -> i128 {
    let growth_of = |Update { key, value, expires_at_ms, .. }: &Update<'_>| {
        let new =
            value.as_ref().map_or(0, |value| Store::item_size(key, value.len(), *expires_at_ms));
        let kept = store.peek(slots::slot(key), key).filter(|old| store.keeps(old.expires_at_ms));
        let old = kept.map_or(0, |old| {
            Store::item_size(key, old.size as usize, old.expires_at_ms) + table_size(store, key)
        });
        i128::from(new) - i128::from(old)
    };
    let last_writes = writes.chunk_by(|one, other| one.key == other.key).filter_map(<[_]>::last);
    let new_tables = tables.sizes(store, writes).into_iter().map(|(_, new)| i128::from(new));
    last_writes.filter(is_of_key).map(growth_of).chain(new_tables).sum()
}

/// Returns the size of the writes that do not fit, or `None` if all fit. They must all fit
/// beside the keys that are not evicted.
fn too_large(store: &Store, writes: &[Update<'_>]) -> Option<usize> {
    let puts = puts(writes);
    if let Some((key_size, value_size)) =
        puts.clone().find(|(key, value)| !store.fits(*key, *value))
    {
        return Some(key_size + value_size);
    }
    let free = store.memory_bytes_max().saturating_sub(store.kept_bytes());
    let fits = !store.may_fill_up() || memory_needed(writes) <= free;
    (!fits).then(|| puts.map(|(key_size, value_size)| key_size + value_size).sum())
}

/// Returns an upper bound on the memory that `writes` use, in bytes.
fn memory_needed(writes: &[Update<'_>]) -> u64 {
    puts(writes).map(|(key_size, value_size)| Store::item_size_max(key_size, value_size)).sum()
}

/// Returns the key size and value size of each put.
fn puts(writes: &[Update<'_>]) -> impl Iterator<Item = (usize, usize)> + Clone {
    writes
        .iter()
        .filter(is_of_key)
        .filter_map(|write| Some((write.key.len(), write.value.as_ref()?.len())))
}

/// Returns whether the writes only delete keys and shrink collections, which a full keyspace must allow.
fn only_shrink(store: &Store, writes: &[Update<'_>]) -> bool {
    let size_before =
        |key: &[u8]| store.peek(slots::slot(key), key).map_or(0, |found| found.size as usize);
    let shrinks = |it: &Update<'_>| {
        it.value.as_ref().is_none_or(|value| {
            it.value_type != ValueType::STRING
                && value.len() < size_before(&it.key) + table_size(store, &it.key) as usize
        })
    };
    store.may_fill_up() && writes.iter().filter(is_of_key).all(shrinks)
}

/// Returns whether each write gives a key a TTL and no larger value, which is the way out of a cache that is
/// full of keys without one.
fn only_make_evictable(store: &Store, writes: &[Update<'_>]) -> bool {
    writes.iter().all(|write| {
        is_of_key(&write)
            && write.expires_at_ms != 0
            && store.peek_typed(slots::slot(&write.key), &write.key).is_some_and(
                |(old, old_type)| {
                    old_type == write.value_type
                        && write
                            .value
                            .as_ref()
                            .is_some_and(|value| value.len() <= old.size as usize)
                },
            )
    })
}

fn table_size(store: &Store, key: &[u8]) -> u64 {
    store.table_of(slots::slot(key), key).map_or(0, ChunkTable::bytes)
}

fn is_of_key(write: &&Update<'_>) -> bool {
    !is_hidden(&write.key)
}
