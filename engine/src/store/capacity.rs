//! How much memory an item needs, and whether the budget has it.

use super::item::{HEADER_SIZE_MAX, Header, ValuePointer};
use super::ordered_index::OrderedIndex;
use super::{Store, Tier, arena, deadlines};
use crate::Location;

impl Store {
    /// Returns whether a key and value of these sizes in bytes would be kept. They must fit into
    /// the budget, beside the keys that the policy does not evict.
    pub fn fits(&self, key_size: usize, value_size: usize) -> bool {
        let ordered_index =
            if self.is_ordered() { OrderedIndex::entry_size_max(key_size) } else { 0 };
        let size = Store::item_size_max(key_size, value_size) + ordered_index;
        let taken = match self.may_fill_up() {
            true if self.is_out_of_addresses() => return false,
            true => self.kept_bytes(),
            false if self.is_shrinking() => 0, // The policy's history shrinks too.
            false => self.policy.bytes(),
        };
        taken.saturating_add(size) <= self.memory_bytes_max
    }

    /// Returns the part of the budget beside `kept_bytes`, which is negative beyond it. Returns `None`
    /// if the store is out of addresses.
    pub fn bytes_free(&self) -> Option<i128> {
        let free = i128::from(self.memory_bytes_max) - i128::from(self.kept_bytes());
        (!self.is_out_of_addresses()).then_some(free)
    }

    /// Returns whether a store that `may_fill_up` has no address for another item, and cannot evict for one.
    pub(super) fn is_out_of_addresses(&self) -> bool {
        self.arena.is_out_of_addresses() && !(self.spares_keys() && self.arena.resident_len() != 0)
    }

    /// Returns the memory of an item in a `MemoryOnly` store, without spare capacity, in bytes.
    pub fn item_size(key: &[u8], value_size: usize, expires_at_ms: u64) -> u64 {
        let pointer = ValuePointer { location: Location::default(), operation: 0 };
        let header = Header::new(key, value_size, 0, expires_at_ms, pointer);
        let item = arena::taken_by(header.item_size(Tier::MemoryOnly, true)) + size_of::<u64>();
        item as u64 + u64::from(expires_at_ms != 0) * deadlines::ENTRY_BYTES
    }

    /// Returns the maximum memory for a key and value of these sizes, in bytes. Includes the index
    /// and expiry entries but not the ordered index.
    pub fn item_size_max(key_size: usize, value_size: usize) -> u64 {
        // An index word plus a run's spare capacity.
        let index = 24;
        arena::taken_by(HEADER_SIZE_MAX + key_size + value_size) as u64
            + index
            + deadlines::ENTRY_BYTES
    }
}
