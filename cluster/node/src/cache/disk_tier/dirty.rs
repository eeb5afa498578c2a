//! Tracks the keys that clients change while the disk tier loads the previous process's data. Their
//! copies on disk are stale and are invalidated before the tier is used.

use std::collections::BTreeSet;

use evenkeel_engine::flash::{KeyFilter, KeyHash};

use crate::diagnostics::thresholds;

/// Maximum number of changed keys that are tracked exactly.
const EXACT_COUNT_MAX: usize = 20_000;

/// The keys that have changed: the recent ones exactly, and older ones in a filter.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct DirtyKeys {
    pub(super) recent: BTreeSet<KeyHash>,
    pub(super) filter: Option<KeyFilter>,
    /// The keyspace was cleared.
    pub(super) is_cleared: bool,
}

impl DirtyKeys {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.recent.insert(KeyHash::of(key));
        if thresholds::DIRTY_KEYS.or(EXACT_COUNT_MAX) < self.recent.len() {
            let filter = self.filter.get_or_insert_default();
            std::mem::take(&mut self.recent).into_iter().for_each(|hash| filter.add(hash));
        }
    }
}
