//! The keys of a whole store, for the commands over all keys within a transaction.

use std::cell::Cell;

use bytes::Bytes;
use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_engine::store::Store;
use evenkeel_wire::reply::Reply;

use crate::command::AllKeys;
use crate::command::transaction::StoredKeys;
use crate::state_machine::key_scan;
use crate::state_machine::overlay::Overlay;
use crate::state_machine::view::{Missing, is_expired};

/// A listing keeps all keys in memory until it ends, so it reloads at most this many spilled ones.
const SPILLED_COUNT_MAX: usize = 128 * 1024;

pub(crate) struct ShardKeys<'a> {
    store: &'a Store,
    overlay: Option<&'a Overlay>,
    /// Returns the time by which keys have expired.
    time_ms: &'a dyn Fn() -> u64,
    missing: Cell<Option<Missing>>,
}

impl<'a> ShardKeys<'a> {
    pub(crate) fn new(
        store: &'a Store,
        overlay: Option<&'a Overlay>,
        time_ms: &'a dyn Fn() -> u64,
    ) -> ShardKeys<'a> {
        ShardKeys { store, overlay, time_ms, missing: Cell::new(None) }
    }

    /// Fails if the results so far are invalid, because keys must be reloaded first.
    pub(crate) fn check(&self) -> Result<(), Missing> {
        self.missing.take().map_or(Ok(()), Err)
    }
}

impl StoredKeys for ShardKeys<'_> {
    fn count(&self) -> usize {
        key_scan::count(self.store, 0..SLOT_COUNT, (self.time_ms)())
    }

    fn contains(&self, key: &[u8]) -> bool {
        let slot = slots::slot(key);
        if self.store.may_be_spilled(slot, key) {
            let mut keys = match self.missing.take() {
                Some(Missing::KeysOnly(keys)) => keys,
                _ => Vec::new(),
            };
            keys.push(Bytes::copy_from_slice(key));
            self.missing.set(Some(Missing::KeysOnly(keys)));
            return false;
        }
        let found = self.store.peek(slot, key);
        found.is_some_and(|found| !is_expired(found.expires_at_ms, (self.time_ms)()))
    }

    fn matching(&self, pattern: &[u8]) -> Result<Vec<Bytes>, Reply> {
        if SPILLED_COUNT_MAX < self.store.spilled_len() {
            return Err(Reply::error(format!(
                "ERR more than {SPILLED_COUNT_MAX} keys are on disk only: send KEYS before or after \
                 all writes of the transaction"
            )));
        }
        let request = AllKeys::Keys { pattern };
        match key_scan::evaluate(request, self.store, 0..SLOT_COUNT, (self.time_ms)(), None) {
            Ok((Reply::Array(keys), _)) => {
                let to_key = |key| if let Reply::Bulk(key) = key { Some(key) } else { None };
                Ok(keys.into_iter().filter_map(to_key).collect())
            }
            Ok((error, _)) => Err(error),
            Err(missing) => {
                self.missing.set(Some(missing));
                Err(Reply::error("ERR internal error: keys must be reloaded"))
            }
        }
    }

    fn unapplied(&self) -> Vec<Bytes> {
        let mut keys = Vec::from_iter(self.overlay.into_iter().flat_map(Overlay::keys).cloned());
        keys.sort_unstable();
        keys
    }
}
