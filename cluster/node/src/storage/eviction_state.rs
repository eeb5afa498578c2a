//! The state that eviction shares with the admission of writes, with compaction, and with the leaders that hear from
//! other replicas.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_runtime::clock::monotonic_us;

/// A pause of puts ends after this time unless it is renewed, so a replica that fails cannot block writes.
const PAUSE_US: u64 = 100_000;
/// The limit that a replica has reported holds for this long.
const LIMIT_US: u64 = 10_000_000;

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct EvictionState {
    /// For each keyspace, the monotonic time until which its puts wait.
    paused_until_us: RefCell<BTreeMap<KeyspaceId, u64>>,
    is_exhausted: Cell<bool>,
    /// The lowest recent limit of a replica that is out of space, and the monotonic time at which it ends.
    shard_bytes_max: Cell<Option<(u64, u64)>>,
    /// The new and the former segments of the cached values that compaction has copied.
    copies: RefCell<BTreeSet<(u32, u32)>>,
}

impl EvictionState {
    /// Makes the puts of a keyspace wait for a moment, because they outrun eviction on some replica.
    pub(crate) fn pause_puts(&self, keyspace: KeyspaceId) {
        self.pause_puts_for(keyspace, PAUSE_US);
    }

    /// Makes the puts of a keyspace wait for at least this long.
    pub(crate) fn pause_puts_for(&self, keyspace: KeyspaceId, duration_us: u64) {
        let mut paused = self.paused_until_us.borrow_mut();
        let until_us = paused.entry(keyspace).or_default();
        *until_us = (*until_us).max(monotonic_us() + duration_us);
    }

    #[inline]
    pub(super) fn is_paused(&self, keyspace: KeyspaceId) -> bool {
        let mut paused = self.paused_until_us.borrow_mut();
        if !paused.is_empty() {
            let now_us = monotonic_us();
            paused.retain(|_, until_us| now_us < *until_us);
        }
        paused.contains_key(&keyspace)
    }

    /// Records whether this node needs room and finds no key to evict. Puts are then refused as usual.
    pub(crate) fn set_exhausted(&self, is_exhausted: bool) {
        self.is_exhausted.set(is_exhausted);
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.get()
    }

    pub(crate) fn note_copied(&self, from: u32, to: u32) {
        self.copies.borrow_mut().insert((to, from));
    }

    /// Returns the new and the former segments of the copies since the last call.
    pub(crate) fn take_copies(&self) -> BTreeSet<(u32, u32)> {
        self.copies.take()
    }

    /// Records that another replica has room for only this many bytes in each of its shards.
    pub(crate) fn limit_shards(&self, bytes_max: u64) {
        if self.shard_bytes_max().is_none_or(|known| bytes_max <= known) {
            self.shard_bytes_max.set(Some((bytes_max, monotonic_us() + LIMIT_US)));
        }
    }

    pub(crate) fn shard_bytes_max(&self) -> Option<u64> {
        let (bytes_max, until_us) = self.shard_bytes_max.get()?;
        (monotonic_us() < until_us).then_some(bytes_max)
    }
}
