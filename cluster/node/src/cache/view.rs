//! The keys and chunks of a keyspace in memory, as an evaluation sees them.

use std::cell::Cell;

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use evenkeel_engine::store::{Found, Lookup, Store, Value};

use super::disk_tier::fetched::FetchedValues;
use crate::context::TtlSettings;
use crate::evaluation::{Chunking, Seen, View};

pub(super) struct CacheView<'a> {
    pub(super) store: &'a Store,
    /// Values fetched from the disk tier for keys that are not in memory.
    pub(super) fetched: &'a FetchedValues,
    pub(super) chunking: Chunking,
    pub(super) ttls: TtlSettings,
    /// The first lookup with a known hash slot, which is that of a command's first key.
    pub(super) first_lookup: Cell<Option<Lookup>>,
}

impl CacheView<'_> {
    #[inline]
    fn seen(&self, lookup: Lookup, key: &[u8]) -> (Seen<'_>, ValueType) {
        match self.store.found_by(lookup) {
            Some((
                Found { value: Value::Memory(value), version, expires_at_ms, .. },
                value_type,
            )) => (Seen::Present { version, expires_at_ms, value }, value_type),
            _ => self.fetched.seen(key),
        }
    }
}

impl View for CacheView<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.seen(self.store.look_up(slots::slot(key), key), key)
    }

    fn get_in_slot(&self, slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        let lookup = self.store.look_up(slot, key);
        self.first_lookup.update(|first| first.or(Some(lookup)));
        self.seen(lookup, key)
    }

    fn table_chunk(&self, id: u64, number: u64) -> Option<&[u8]> {
        self.store.table(id)?.get(number)
    }

    fn chunking(&self) -> Chunking {
        self.chunking
    }

    fn needs_versions(&self) -> bool {
        false
    }

    fn frequency(&self, key: &[u8]) -> Option<u8> {
        self.store.frequency(key)
    }

    fn fetch_totals(&self) -> (u32, usize) {
        (self.fetched.round_count, self.fetched.size())
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.ttls.jitter_percent
    }

    fn default_ttl_ms(&self) -> u64 {
        self.ttls.default_ms
    }
}
