//! Tracks when each value of the type `WITH_TIMER` needs the caller's attention.
//!
//! The timers are not stored. That of a value which is only on disk is due at once, and the caller then sets it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Store;

/// The memory of a timer besides its key, in bytes.
const ENTRY_BYTES: u64 = 96;

#[derive(Default)]
pub(super) struct Timers {
    by_key: BTreeMap<Arc<[u8]>, u64>,
    by_slot: BTreeSet<(u16, u64, Arc<[u8]>)>,
    /// The earliest time of each slot, so that the slots of other leaders cost little to skip.
    earliest_ms: BTreeMap<u16, u64>,
    bytes: u64,
}

impl Timers {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Removes all timers. The result frees one entry at a time.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = ()> + use<> {
        let Timers { by_key, by_slot, .. } = std::mem::take(self);
        by_key.into_iter().map(drop).chain(by_slot.into_iter().map(drop))
    }

    pub(super) fn add(&mut self, slot: u16, key: &[u8], value: Option<&[u8]>) {
        let at_ms = value.and_then(<[u8]>::last_chunk).map_or(0, |it| u64::from_le_bytes(*it));
        self.set(slot, key, Some(at_ms));
    }

    pub(super) fn set(&mut self, slot: u16, key: &[u8], at_ms: Option<u64>) {
        if self.by_key.get(key).copied() == at_ms {
            return;
        }
        let size = ENTRY_BYTES + key.len() as u64;
        if let Some((key, old_ms)) = self.by_key.remove_entry(key) {
            self.by_slot.remove(&(slot, old_ms, key));
            self.bytes -= size;
        }
        if let Some(at_ms) = at_ms {
            let key = Arc::from(key);
            self.by_key.insert(Arc::clone(&key), at_ms);
            self.by_slot.insert((slot, at_ms, key));
            self.bytes += size;
        }
        let first_ms = self.until(slot, u64::MAX).next().map(|it| it.0);
        match first_ms {
            Some(at_ms) => self.earliest_ms.insert(slot, at_ms),
            None => self.earliest_ms.remove(&slot),
        };
    }

    fn until(&self, slot: u16, time_ms: u64) -> impl Iterator<Item = (u64, &[u8])> {
        let later = self.by_slot.range((slot, 0, Arc::default())..);
        later.take_while(move |it| it.0 == slot && it.1 <= time_ms).map(|it| (it.1, &*it.2))
    }
}

impl Store {
    /// Returns the keys whose timers are due, in the accepted slots. The slot that has waited longest comes first.
    pub fn due_timers(
        &self,
        now_ms: u64,
        accepts: impl Fn(u16) -> bool,
    ) -> impl Iterator<Item = &[u8]> {
        let all = self.timers.earliest_ms.iter().map(|(slot, at_ms)| (*at_ms, *slot));
        let mut due = Vec::from_iter(all.filter(|&(at_ms, slot)| at_ms <= now_ms && accepts(slot)));
        due.retain(|(_, slot)| self.len_in(*slot) != 0);
        due.sort_unstable();
        due.into_iter().flat_map(move |(_, slot)| {
            let keys = self.timers.until(slot, now_ms).map(|(_, key)| key);
            keys.filter(move |key| {
                self.flushed.len() == 0 || self.peek_unspilled(slot, key).is_some()
            })
        })
    }

    /// Changes a key's timer, if it has one, until its value is stored again.
    pub fn update_timer(&mut self, key: &[u8], update: impl FnOnce(u64) -> u64) {
        let at_ms = self.timers.by_key.get(key).copied().map(update);
        self.timers.set((self.slot_of)(key), key, at_ms);
    }
}
