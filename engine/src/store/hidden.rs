//! Tracks hidden keys (see `ValueType`), so that the caller can leave them out of its counts, and can
//! find the chunks of a removed root without reading any value. It does the same for transfer keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};

use super::Store;
use super::ordered_index::{KeyRange, OrderedIndex};
use crate::ValueType;

/// The start of every transfer key: an ordinary key that holds a value while a node moves it in parts.
pub const TRANSFER_PREFIX: &[u8] = b"\0evenkeel-transfer:";

#[derive(Default)]
pub(super) struct HiddenKeys {
    /// With their slots. It may still list keys that were flushed.
    transfers: BTreeSet<(u16, Box<[u8]>)>,
    keys: OrderedIndex,
    slots: BTreeMap<u16, Counts>,
    /// The slots that have more owners than roots.
    with_orphans: BTreeSet<u16>,
}

#[derive(Default, PartialEq, Eq)]
struct Counts {
    roots: usize,
    owners: usize,
    chunks: usize,
}

impl HiddenKeys {
    #[inline]
    pub(super) fn add(&mut self, slot: u16, key: &[u8], value_type: ValueType) {
        if value_type.is_hidden() {
            self.keys.insert(key);
        } else if key.starts_with(TRANSFER_PREFIX) {
            self.transfers.insert((slot, key.into()));
        }
        self.count(slot, value_type, |count| *count += 1);
    }

    #[inline]
    pub(super) fn remove(&mut self, slot: u16, key: &[u8], value_type: ValueType) {
        if value_type.is_hidden() {
            self.keys.remove(key);
        } else if key.starts_with(TRANSFER_PREFIX) {
            self.transfers.remove(&(slot, key.into()));
        }
        self.count(slot, value_type, |count| *count -= 1);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.keys.bytes()
    }

    #[inline]
    fn count(&mut self, slot: u16, value_type: ValueType, change: impl FnOnce(&mut usize)) {
        if !value_type.is_hidden() && !value_type.has_chunks() {
            return;
        }
        let counts = self.slots.entry(slot).or_default();
        change(match value_type {
            ValueType::OWNER => &mut counts.owners,
            _ if value_type.is_hidden() => &mut counts.chunks,
            _ => &mut counts.roots,
        });
        match counts.roots < counts.owners {
            true => self.with_orphans.insert(slot),
            false => self.with_orphans.remove(&slot),
        };
        if *counts == Counts::default() {
            self.slots.remove(&slot);
        }
    }
}

impl Store {
    /// Returns the number of hidden keys in these slots. `len` and `len_in` include them.
    pub(crate) fn hidden_len(&self, slots: Range<u16>) -> usize {
        self.hidden.slots.range(slots).map(|(_, counts)| counts.owners + counts.chunks).sum()
    }

    /// Like `hidden_len`, and adds the transfer keys. Clients see neither kind.
    pub fn internal_len(&self, slots: Range<u16>) -> usize {
        let transfers = self.hidden.transfers.iter().filter(|(slot, _)| slots.contains(slot));
        let present = transfers.filter(|(slot, key)| self.peek_unspilled(*slot, key).is_some());
        present.count() + self.hidden_len(slots)
    }

    /// Returns those of the slots that have more owners than roots.
    pub fn slots_with_orphans(&self, slots: Range<u16>) -> impl Iterator<Item = u16> {
        self.hidden.with_orphans.range(slots).copied()
    }

    /// Visits the hidden keys of a range in byte order. `walk_range` leaves them out.
    pub fn walk_hidden(
        &self,
        range: KeyRange<'_>,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) {
        self.hidden.keys.walk(range, false, &mut visit);
    }
}
