//! Sets of hash slots.

use evenkeel_core::placement::slots::SLOT_COUNT;

/// A set of hash slots. On the wire it has one bit for each, or no bytes if it is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, evenkeel_derive::Tables)]
pub struct SlotSet(Vec<u8>);

impl SlotSet {
    pub fn contains(&self, slot: u16) -> bool {
        has_slot(&self.0, slot)
    }

    pub fn insert(&mut self, slot: u16) {
        self.0.resize(usize::from(SLOT_COUNT / 8), 0);
        self.0[usize::from(slot / 8)] |= 1 << (slot % 8);
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn remove(&mut self, slot: u16) {
        if let Some(byte) = self.0.get_mut(usize::from(slot / 8)) {
            *byte &= !(1 << (slot % 8));
        }
    }
}

/// Returns whether an encoded `SlotSet` has a slot.
pub(crate) fn has_slot(encoded: &[u8], slot: u16) -> bool {
    encoded.get(usize::from(slot / 8)).is_some_and(|byte| byte & 1 << (slot % 8) != 0)
}
