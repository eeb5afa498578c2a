//! Commands over all keys of a local keyspace.

use evenkeel_core::placement::slots::SLOT_COUNT;
use evenkeel_engine::store::Store;
use evenkeel_runtime as runtime;
use evenkeel_wire::command::KeyRange;
use evenkeel_wire::reply::Reply;

use super::{LocalCache, Origin, not_in_memory};
use crate::api::KEYSPACE_CACHE;
use crate::command::AllKeys;
use crate::command::scan::is_listed;
use crate::state_machine::{Fetched, is_expired, key_scan, no_ordered_index_error, read_range};

/// Maximum number of keys that `RANDOMKEY` draws to find one that has not expired.
const RANDOM_TRIES_MAX: usize = 64;

impl LocalCache {
    pub(super) fn evaluate_on_all_keys(
        &self,
        store: &mut Store,
        command: AllKeys<'_>,
        now_ms: u64,
    ) -> Reply {
        match command {
            AllKeys::DbSize => {
                Reply::Integer((store.len() - store.internal_len(0..SLOT_COUNT)) as i64)
            }
            AllKeys::RandomKey => {
                let mut keys = (0..RANDOM_TRIES_MAX)
                    .filter_map(|_| store.random_key(runtime::random_u64()))
                    .filter(|(_, key)| is_listed(key, None))
                    .filter(|(slot, key)| {
                        store
                            .peek(*slot, key)
                            .is_some_and(|found| !is_expired(found.expires_at_ms, now_ms))
                    });
                keys.next().map_or(Reply::Null, |(_, key)| Reply::bulk(key))
            }
            AllKeys::FlushDb | AllKeys::FlushAll => {
                store.flush_slots(0..SLOT_COUNT);
                self.record_clear();
                Reply::OK
            }
            AllKeys::KeyRange(range) => self.key_range(store, &range, now_ms),
            _ => {
                key_scan::evaluate(command, store, 0..SLOT_COUNT, now_ms, None)
                    .expect("keys of `cache` are never spilled")
                    .0
            }
        }
    }

    /// Returns the reply to `KEYRANGE`. All keys of `cache` are local.
    fn key_range(&self, store: &Store, range: &KeyRange<'_>, now_ms: u64) -> Reply {
        if !store.is_ordered() {
            return match &self.origin {
                Origin::Configuration { node } => no_ordered_index_error(KEYSPACE_CACHE, node),
                Origin::Catalog { name, .. } => no_key_range_error(name),
            };
        }
        match read_range(store, range, usize::MAX, &Fetched::default(), |_| Some(now_ms)) {
            Ok(part) => part.reply(range),
            Err(_) => not_in_memory(),
        }
    }
}

/// Returns the reply to `KEYRANGE` in a keyspace of the catalog.
pub(crate) fn no_key_range_error(name: &str) -> Reply {
    Reply::error(format!("ERR the keyspace `{name}` does not keep its keys in order: use SCAN"))
}
