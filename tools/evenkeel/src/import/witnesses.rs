//! Finds out whether a flush has emptied an imported database, which its report does not say.
//!
//! **Invariant.** A *witness* is a key that was copied and has not been reported since. If it still exists, its database
//! was not flushed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel_rdb::Key;

/// Number of witnesses for each database.
const COUNT_MAX: usize = 64;

/// It has an entry for each database from which a key was copied.
#[derive(Default)]
pub(super) struct Witnesses(BTreeMap<u64, BTreeSet<Bytes>>);

impl Witnesses {
    pub(super) fn add(&mut self, key: &Key) {
        if key.expires_at_ms != Some(0) {
            let keys = self.0.entry(key.database).or_default();
            keys.extend((keys.len() < COUNT_MAX).then(|| key.name.clone().into()));
        }
    }

    pub(super) fn remove_reported(&mut self, reported: &BTreeSet<Bytes>) {
        self.0.values_mut().for_each(|keys| keys.retain(|key| !reported.contains(key)));
    }

    pub(super) fn of_mut(&mut self, database: u64) -> Option<&mut BTreeSet<Bytes>> {
        self.0.get_mut(&database)
    }

    /// Returns whether each database that had keys still has a witness.
    pub(super) fn are_complete(&self) -> bool {
        self.0.values().all(|keys| !keys.is_empty())
    }
}
