//! Decides what the sender of a live copy reads next: the keys that a scan of the shard has not reached, and those
//! behind it that have changed.
//!
//! ```text
//!  hash slots of the shard
//!  ├────── sent ───────┼────────────── remaining ─────────────┤
//!        ▲ a write here marks its key to be sent again
//! ```
//!
//! Unlike a `SnapshotView`, it refers to no old value, so the log needs no pin between two parts.
//!
//! **Invariant.** Once the cursor `is_finished`, its parts in their order amount to the present keys of the shard.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::store::{Rank, Store};

use super::snapshot_view::{ViewEntry, capture};

/// Approximate memory use of a changed key in addition to its bytes. Every key counts this much in a part.
const KEY_OVERHEAD: usize = 128;
/// The cursor fails when the changed keys take more memory than this.
const CHANGED_KEY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The progress of one live copy through a shard.
#[derive(Debug)]
pub(crate) struct CopyCursor {
    /// The hash slots that have not been read. In the first one, only the keys from `rank` on remain.
    remaining: Range<u16>,
    rank: Rank,
    /// The keys behind the scan that have changed since they were sent, with the sizes of their values.
    changed: BTreeMap<Bytes, usize>,
    changed_key_bytes: usize,
    changed_value_bytes: usize,
    has_failed: bool,
}

/// The present state of some keys. No key occurs twice.
#[derive(Debug, Default)]
pub(crate) struct CopyPart {
    pub(crate) entries: Vec<ViewEntry>,
    pub(crate) deleted_keys: Vec<Bytes>,
}

impl CopyCursor {
    pub(crate) fn new(slots: Range<u16>) -> CopyCursor {
        CopyCursor {
            remaining: slots,
            rank: Rank::default(),
            changed: BTreeMap::new(),
            changed_key_bytes: 0,
            changed_value_bytes: 0,
            has_failed: false,
        }
    }

    /// Marks the keys of an entry that is being applied, if they have been sent.
    pub(crate) fn note_changes(&mut self, batch: &Batch<'_>, store: &Store) {
        for operation in batch.operations() {
            let (key, value_size) = match operation {
                Operation::Put { key, value, .. } => (key, value.len()),
                Operation::Delete { .. } if PlantedBug::LiveCopyMissesDeletes.is_planted() => {
                    continue;
                }
                Operation::Delete { key } => (key, 0),
            };
            if !self.has_failed && (slots::slot(key), store.rank(key)) < self.position() {
                self.mark(key, value_size);
            }
        }

        if CHANGED_KEY_BYTES_MAX < self.changed_key_bytes {
            self.invalidate();
        }
    }

    /// Makes the cursor fail, and frees its memory.
    pub(crate) fn invalidate(&mut self) {
        *self = CopyCursor { has_failed: true, ..CopyCursor::new(0..0) };
    }

    /// Returns whether the shard's keys were replaced, or too many have changed to be remembered.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns the next hash slot of the scan, unless that has ended.
    pub(crate) fn next_slot(&self) -> Option<u16> {
        self.remaining.clone().next()
    }

    /// Returns whether nothing remains to be sent.
    pub(crate) fn is_finished(&self) -> bool {
        !self.has_failed && self.remaining.is_empty() && self.changed.is_empty()
    }

    /// Returns the size of the changes that wait to be sent.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.changed_key_bytes + self.changed_value_bytes
    }

    /// Returns the first changed keys: about `bytes` of them with their values, and at least one if there is any.
    pub(crate) fn next_changed_keys(&self, bytes: usize) -> Vec<Bytes> {
        let mut taken_bytes = 0;
        let next = self.changed.iter().take_while(|(key, value_size)| {
            let has_room = taken_bytes < bytes;
            taken_bytes += KEY_OVERHEAD + key.len() + **value_size;
            has_room
        });
        next.map(|(key, _)| key.clone()).collect()
    }

    /// Adds about `bytes` of the changed keys to a part. Leaves out those that must be reloaded first.
    pub(crate) fn take_changes(&mut self, store: &Store, bytes: usize, part: &mut CopyPart) {
        for key in self.next_changed_keys(bytes) {
            let slot = slots::slot(&key);
            if store.may_be_spilled(slot, &key) {
                continue;
            }

            self.changed_value_bytes -= self.changed.remove(&key).expect("the key has changed");
            self.changed_key_bytes -= KEY_OVERHEAD + key.len();
            match store.peek(slot, &key) {
                Some(found) => part.entries.push(capture(slot, &key, &found, store)),
                None => part.deleted_keys.push(key),
            }
        }
    }

    /// Adds about `bytes` of the remaining keys to a part. Stops at a bucket that must be reloaded first.
    pub(crate) fn scan(&mut self, store: &Store, bytes: usize, part: &mut CopyPart) {
        let mut taken_bytes = 0;
        while let Some(slot) = self.next_slot().filter(|slot| store.spilled_in_bucket(*slot) == 0) {
            let mut last_rank = None;
            for (rank, key, found) in store.keys_from(slot, self.rank) {
                // The position cannot lie between two keys of one rank.
                if bytes <= taken_bytes && last_rank != Some(rank) {
                    self.rank = rank;
                    return;
                }

                last_rank = Some(rank);
                taken_bytes += KEY_OVERHEAD + key.len() + found.size as usize;
                part.entries.push(capture(slot, key, &found, store));
            }

            self.remaining.start += 1;
            self.rank = Rank::default();
        }
    }

    fn position(&self) -> (u16, Rank) {
        (self.remaining.start, self.rank)
    }

    fn mark(&mut self, key: &[u8], value_size: usize) {
        match self.changed.insert(Bytes::copy_from_slice(key), value_size) {
            Some(old_size) => self.changed_value_bytes -= old_size,
            None => self.changed_key_bytes += KEY_OVERHEAD + key.len(),
        }
        self.changed_value_bytes += value_size;
    }
}

#[cfg(test)]
mod tests;
