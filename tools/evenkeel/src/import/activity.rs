//! Tells a write to the imported data from an expiry, and from a write to a key of the same name in another database.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_runtime::clock;

use super::live::KeyCopy;

/// Bounds the memory. A key that was forgotten counts as written when it is reported again.
const KEY_COUNT_MAX: usize = 100_000;
/// A key that is gone this long before its expiry time was deleted. The source's clock may be ahead.
const CLOCK_MARGIN_MS: u64 = 1_000;

/// The latest copies of the keys that were reported recently, by database and key.
#[derive(Default)]
pub(super) struct Activity(BTreeMap<(u64, Bytes), KeyCopy>);

impl Activity {
    /// Records the copy of a reported key, or that it is absent. Returns whether a write has changed it.
    pub(super) fn record(&mut self, database: u64, key: &[u8], copy: Option<KeyCopy>) -> bool {
        if KEY_COUNT_MAX <= self.0.len() {
            self.0.clear();
        }
        let id = (database, Bytes::copy_from_slice(key));
        match copy {
            Some(copy) => self.0.insert(id, copy) != Some(copy),
            None => self.0.remove(&id).is_some_and(|old| {
                old.expires_at_s.is_none_or(|at_s| clock::wall_ms() + CLOCK_MARGIN_MS < at_s * 1000)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_value_or_an_early_end_is_a_write() {
        let mut activity = Activity::default();
        let copy = |digest, expires_at_s| Some(KeyCopy { digest, expires_at_s });
        for (database, copy, is_write) in [
            (0, None, false),
            (0, copy(1, None), true),
            (0, copy(1, None), false),
            (3, copy(1, None), true),
            (0, copy(2, None), true),
            (0, None, true),
            (0, copy(2, Some(5)), true),
            (0, None, false),
            (0, copy(2, Some(4_000_000_000)), true),
            (0, None, true),
        ] {
            assert_eq!(activity.record(database, b"k", copy), is_write, "{copy:?}");
        }
    }
}
