//! The writes that a leader has proposed but not yet applied. New writes are evaluated on top of
//! them, so the leader does not wait for one commit before it proposes the next.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use hashbrown::hash_map::EntryRef;

use crate::evaluation::hidden_keys::is_hidden;

/// An empty overlay keeps room for this many keys.
const RETAINED_KEY_COUNT: usize = 64;

/// The newest unapplied write to each key.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct Overlay {
    keys: HashMap<Bytes, PendingWrite, FixedState>,
    /// For each hash slot, the newest unapplied entry that deletes one of its keys; see
    /// `watch_token`.
    pending_deletes: BTreeMap<u16, LogIndex>,
}

/// An unapplied write to one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingWrite {
    pub(crate) index: LogIndex,
    /// The value, its expiry time and its type, or `None` for a delete.
    pub(crate) value: Option<(Bytes, u64, ValueType)>,
}

impl Overlay {
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&PendingWrite> {
        self.keys.get(key)
    }

    /// Returns the keys whose newest pending write is a put, in no particular order.
    pub(crate) fn puts(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().filter(|(_, write)| write.value.is_some()).map(|(key, _)| &key[..])
    }

    /// Returns the keys with a pending write, in no particular order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.keys()
    }

    pub(crate) fn push(&mut self, key: Bytes, write: PendingWrite) {
        if write.value.is_none() && !is_hidden(&key) {
            self.note_pending_delete(&key, write.index);
        }
        // `insert` would keep the old key, which shares the buffer of its whole command.
        self.keys.remove(&key);
        self.keys.insert(key, write);
    }

    /// Records that the entry at `index` will delete the key.
    pub(crate) fn note_pending_delete(&mut self, key: &[u8], index: LogIndex) {
        self.pending_deletes.insert(slots::slot(key), index);
    }

    /// Returns the newest unapplied entry that deletes a key in this hash slot.
    pub(crate) fn pending_delete(&self, slot: u16) -> Option<LogIndex> {
        self.pending_deletes.get(&slot).copied()
    }

    /// Returns the newest unapplied entry that may change the key's `WATCH` token.
    pub(crate) fn last_token_change(&self, key: &[u8]) -> Option<LogIndex> {
        self.newest(key).map(|write| write.index).max(self.pending_delete(slots::slot(key)))
    }

    /// Forgets the key's pending writes up to `upto`, which have been applied or never will be.
    pub(crate) fn remove_upto(&mut self, key: &[u8], upto: LogIndex) {
        if !self.pending_deletes.is_empty() {
            let slot = slots::slot(key);
            if self.pending_delete(slot).is_some_and(|last| last <= upto) {
                self.pending_deletes.remove(&slot);
            }
        }
        if let EntryRef::Occupied(write) = self.keys.entry_ref(key)
            && write.get().index <= upto
        {
            write.remove();
        }
        if self.keys.is_empty() {
            self.keys.shrink_to(RETAINED_KEY_COUNT);
        }
    }
}
