//! What clients change of the keyspace `cache` while a node looks what an earlier process has left of it on disk.

use std::collections::BTreeSet;

use evenkeel_engine::flash::{KeyFilter, KeyHash};

/// Of the keys that change while it is found out what an earlier process has left, so many are known exactly.
const CHANGED_COUNT_MAX: usize = 20_000;

/// Keys that have changed: the last of them, and those before.
#[derive(Default)]
pub(crate) struct Changed {
    pub(super) last: BTreeSet<KeyHash>,
    pub(super) crowd: Option<KeyFilter>,
    /// Somebody has emptied the keyspace.
    pub(super) are_all: bool,
}

impl Changed {
    pub(super) fn add(&mut self, key: &[u8]) {
        self.last.insert(KeyHash::of(key));
        if CHANGED_COUNT_MAX < self.last.len() {
            let crowd = self.crowd.get_or_insert_default();
            std::mem::take(&mut self.last).into_iter().for_each(|hash| crowd.add(hash));
        }
    }
}
