//! Empties hash slots of a store at once, and frees their memory in steps.
//!
//! Each slot has a small generation number, and an item has that of its slot when it was written.
//! A flush advances the number, which turns the slot's items into *flushed* items. They stay in the
//! index and count against the budget, until a sweep over the arena, an eviction or a write of the
//! same key removes them. If a flush leaves no key at all, the store's structures are replaced
//! instead. The old ones no longer count against the budget, and take only a deallocation to free.
//! A store that is backed by a log has no generations, and can only be replaced as a whole.
//!
//! Invariant: no lookup, iteration, key count or listener sees a flushed item, and no key has both a
//! flushed and a current item.

use std::collections::BTreeMap;
use std::ops::Range;

use super::arena::Queue;
use super::item::{self, GENERATION_COUNT};
use super::spill_table::SpillTable;
use super::{RECLAIMED_COUNT_MAX, SLOT_COUNT, SLOTS_PER_GROUP, Store, Tier};
use crate::index::{ItemAddress, Tag};

/// The work of one step, about a millisecond. The unit is one entry of a B-tree freed.
const STEP_WORK_MAX: usize = 32 * 1024;
/// The work of examining an item, and of removing one from the index.
const EXAMINED_WORK: usize = 4;
const REMOVED_WORK: usize = 32;
/// The work of freeing one allocation of a replaced structure.
const ALLOCATION_WORK: usize = 16;
/// The sweep of one segment frees at least this many bytes if all its items are flushed, unless it
/// has one large item.
const SWEPT_BYTES: u64 = 32 * 1024;

#[derive(Default)]
pub(super) struct Flushed {
    /// By slot. Empty until the first flush.
    generations: Vec<u8>,
    /// The slots that have flushed items.
    slots: BTreeMap<u16, FlushedSlot>,
    len: usize,
    /// The arena segment that the sweep examines next.
    next_segment: usize,
    /// The replaced structures. Each call of `next` frees a part, and returns the work done.
    replaced: Vec<Box<dyn Iterator<Item = usize>>>,
}

#[derive(Default)]
struct FlushedSlot {
    len: usize,
    /// The number of earlier generations that may still have items.
    generation_count: u8,
}

impl Flushed {
    /// Returns the number of flushed items.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) fn len_in(&self, slot: u16) -> usize {
        if self.len == 0 { 0 } else { self.slots.get(&slot).map_or(0, |flushed| flushed.len) }
    }

    /// Returns the generation of a slot's current items.
    #[inline]
    pub(super) fn generation(&self, slot: u16) -> u8 {
        self.generations.get(usize::from(slot)).copied().unwrap_or(0)
    }

    /// Counts the removal of a flushed item.
    pub(super) fn remove(&mut self, slot: u16) {
        let flushed = self.slots.get_mut(&slot).expect("every flushed item is counted");
        flushed.len -= 1;
        self.len -= 1;
        if flushed.len == 0 {
            self.slots.remove(&slot);
        }
    }

    /// Flushes the `len` current items of a slot. Returns `false` if the next generation is in use.
    fn add(&mut self, slot: u16, len: usize) -> bool {
        let flushed = self.slots.entry(slot).or_default();
        if flushed.generation_count == GENERATION_COUNT - 1 {
            return false;
        }
        flushed.generation_count += 1;
        flushed.len += len;
        self.len += len;
        self.generations.resize(SLOT_COUNT.into(), 0);
        let generation = &mut self.generations[usize::from(slot)];
        *generation = (*generation + 1) % GENERATION_COUNT;
        true
    }

    /// Forgets all flushed items, because the store has dropped them.
    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.len = 0;
    }

    /// Keeps a structure that frees itself part by part. `work` is the work for one part.
    fn free_later(&mut self, parts: impl Iterator<Item = ()> + 'static, work: usize) {
        self.replaced.push(Box::new(parts.map(move |()| work)));
    }
}

impl Store {
    /// Like `clear_slots`, in a time that does not depend on the number of keys. The caller then
    /// calls `shrink_step` until it returns `false`, which frees the memory.
    ///
    /// In a store that is backed by a log, that holds only for all slots.
    pub fn flush_slots(&mut self, slots: Range<u16>) {
        if slots == (0..SLOT_COUNT) {
            self.segment_usage.cleared_all();
            self.spill_table = SpillTable::default();
            self.replace_structures();
            return self.reset();
        } else if self.tier == Tier::BackedByLog {
            return self.clear_slots(slots);
        }

        for slot in slots {
            let len = self.len_in(slot);
            if len == 0 {
                continue;
            }
            // The ordered index and the list of hidden keys cannot tell flushed keys from others.
            let is_listed = self.is_ordered() || self.internal_len(slot..slot + 1) != 0;
            if is_listed || !self.flushed.add(slot, len) {
                self.clear_slots(slot..slot + 1);
                continue;
            }
            self.group_lens[usize::from(slot) / SLOTS_PER_GROUP] -= len;
            let removals = &mut self.removals[usize::from(slot)];
            *removals = removals.wrapping_add(1);
        }
        // An open table has no key yet, and may belong to another slot.
        if self.is_empty() && self.flushed.len() != 0 && self.open_tables().next().is_none() {
            self.replace_structures();
        }
    }

    /// Returns the number of flushed items that an iteration over a slot has to skip.
    pub fn flushed_len_in(&self, slot: u16) -> usize {
        self.flushed.len_in(slot)
    }

    #[inline]
    pub(super) fn is_flushed(&self, slot: u16, address: ItemAddress) -> bool {
        self.flushed.len() != 0
            && item::generation(self.arena.item(address)) != self.flushed.generation(slot)
    }

    /// Removes a key's item if it is flushed.
    #[inline]
    pub(super) fn drop_if_flushed(&mut self, slot: u16, tag: Tag, key: &[u8]) {
        if self.flushed.len() != 0
            && let Some(address) = self.find_item(slot, tag, key)
            && self.is_flushed(slot, address)
        {
            self.drop_key(slot, tag, address);
        }
    }

    /// Removes the oldest item of a queue if it is flushed. Returns whether there was one.
    pub(super) fn drop_oldest_flushed(&mut self) -> bool {
        self.flushed.len() != 0
            && [Queue::Young, Queue::Main, Queue::Spared].into_iter().any(|queue| {
                self.arena.oldest(queue).is_some_and(|address| self.drop_flushed_at(address))
            })
    }

    /// Does a bounded amount of work to make `bytes` bytes of the budget free.
    pub(super) fn reclaim_flushed(&mut self, bytes: u64) {
        let wanted = self.bytes_used().min(self.memory_bytes_max).saturating_sub(bytes);
        for _ in 0..RECLAIMED_COUNT_MAX as u64 + bytes / SWEPT_BYTES {
            if self.flushed.len() == 0 || self.bytes_used() <= wanted {
                return;
            }
            self.sweep_segment();
        }
    }

    /// Frees some of the memory of flushed keys. Returns whether more remains.
    pub(super) fn free_flushed_step(&mut self) -> bool {
        let mut work = 0;
        while work < STEP_WORK_MAX {
            if let Some(parts) = self.flushed.replaced.last_mut() {
                match parts.next() {
                    Some(done) => work += done,
                    None => drop(self.flushed.replaced.pop()),
                }
            } else if self.flushed.len() != 0 {
                work += self.sweep_segment();
            } else {
                return false;
            }
        }
        true
    }

    /// Removes the flushed items of the next segment, and returns the work done. Compaction may move
    /// an item to a segment that has been examined, so the sweep starts over after the last one.
    fn sweep_segment(&mut self) -> usize {
        let number = self.flushed.next_segment % self.arena.segment_count();
        self.flushed.next_segment = number + 1;
        let bytes_before = self.tables.bytes();
        let mut work = EXAMINED_WORK;
        for address in self.arena.items_in(number) {
            work += if self.drop_flushed_at(address) { REMOVED_WORK } else { EXAMINED_WORK };
        }
        let freed_table_kib = (bytes_before - self.tables.bytes()) / 1024;
        self.compact_step();
        work + freed_table_kib as usize
    }

    /// Removes an item if it is flushed, and returns whether it was.
    pub(super) fn drop_flushed_at(&mut self, address: ItemAddress) -> bool {
        let key = self.key(address);
        let slot = (self.slot_of)(key);
        let is_flushed = self.is_flushed(slot, address);
        if is_flushed {
            self.drop_key(slot, Tag::of(self.hash(key)), address);
        }
        is_flushed
    }

    /// Empties the store, and leaves the deallocation to `free_flushed_step`.
    fn replace_structures(&mut self) {
        if self.index.len() == 0 {
            return;
        }
        let flushed = &mut self.flushed;
        flushed.free_later(self.index.take_all(), ALLOCATION_WORK);
        flushed.free_later(self.deadlines.take_all(), 1);
        flushed.free_later(self.timers.take_all(), EXAMINED_WORK);
        flushed.free_later(self.tables.take_all(), ALLOCATION_WORK);
        flushed.free_later(self.arena.take_all(), ALLOCATION_WORK);
        self.clear_structures();
    }
}

#[cfg(test)]
mod tests;
