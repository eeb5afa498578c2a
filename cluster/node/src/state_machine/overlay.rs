//! HEADER

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::LogIndex;
use evenkeel_core::placement::slots;

/// The newest of the leader's uncommitted writes to each key: what it will be once they are applied.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    keys: BTreeMap<Bytes, PendingWrite>,
    /// Hash slot → the newest of the uncommitted entries that will take a key of it away; see `token_of`.
    vanishing: BTreeMap<u16, LogIndex>,
}

/// One uncommitted write of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingWrite {
    pub(crate) slot: LogIndex,
    /// `None`: deleted.
    pub(crate) value: Option<(Bytes, u64)>,
}

impl Overlay {
    pub(crate) fn newest(&self, key: &[u8]) -> Option<&PendingWrite> {
        self.keys.get(key)
    }

    /// The keys that will have values.
    pub(crate) fn puts(&self) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().filter(|(_, write)| write.value.is_some()).map(|(key, _)| &key[..])
    }

    pub(crate) fn push(&mut self, key: Bytes, write: PendingWrite) {
        if write.value.is_none() {
            self.note_pending_delete(&key, write.slot);
        }
        // The old key goes too: it shares its memory with the command that it came with.
        self.keys.remove(&key);
        self.keys.insert(key, write);
    }

    /// An entry at this slot will take the key away.
    pub(crate) fn note_pending_delete(&mut self, key: &[u8], slot: LogIndex) {
        self.vanishing.insert(slots::slot(key), slot);
    }

    /// The newest uncommitted entry that will take a key of this hash slot away.
    pub(crate) fn vanishing(&self, slot: u16) -> Option<LogIndex> {
        self.vanishing.get(&slot).copied()
    }

    /// Forgets what has been applied, or never will be.
    pub(crate) fn settle(&mut self, key: &[u8], upto: LogIndex) {
        if !self.vanishing.is_empty() {
            let slot = slots::slot(key);
            if self.vanishing(slot).is_some_and(|last| last <= upto) {
                self.vanishing.remove(&slot);
            }
        }
        if self.keys.get(key).is_some_and(|write| write.slot <= upto) {
            self.keys.remove(key);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.vanishing.clear();
    }
}
