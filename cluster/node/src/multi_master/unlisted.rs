//! Counts the keys without a value that are too many to list in memory, as when a replica is cut off for long.
//!
//! A purge finds them by reading the keys of their hash slots.
//!
//! **Invariant.** The context of a hash slot contains that of each of its unlisted keys.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use evenkeel_engine::version::VersionVector;

/// A hash slot whose context keeps growing takes no keys in one of this many purges, so that the next can read it.
const WAITS_PER_PAUSE: u32 = 4;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Unlisted {
    by_slot: RefCell<BTreeMap<u16, InSlot>>,
    count: Cell<usize>,
    /// The hash slot after the last one that a purge has read.
    next_slot: Cell<u16>,
}

#[derive(Default, evenkeel_derive::Tables)]
struct InSlot {
    count: usize,
    context: VersionVector,
    /// The number of purges in a row for which the context was too recent.
    wait_count: u32,
}

impl Unlisted {
    pub(super) fn count(&self) -> usize {
        self.count.get()
    }

    pub(super) fn count_in(&self, slot: u16) -> usize {
        self.by_slot.borrow().get(&slot).map_or(0, |in_slot| in_slot.count)
    }

    /// Returns the hash slots that have such keys, in the order in which a purge should read them.
    pub(super) fn slots(&self) -> Vec<u16> {
        let by_slot = self.by_slot.borrow();
        let next_slot = self.next_slot.get();
        by_slot
            .range(next_slot..)
            .chain(by_slot.range(..next_slot))
            .map(|(slot, _)| *slot)
            .collect()
    }

    pub(super) fn note_read(&self, slot: u16) {
        self.next_slot.set(slot + 1);
        self.by_slot.borrow_mut().entry(slot).and_modify(|in_slot| in_slot.wait_count = 0);
    }

    pub(super) fn note_wait(&self, slot: u16) {
        self.by_slot.borrow_mut().entry(slot).and_modify(|in_slot| in_slot.wait_count += 1);
    }

    pub(super) fn is_paused(&self, slot: u16) -> bool {
        let wait_count = self.by_slot.borrow().get(&slot).map_or(0, |in_slot| in_slot.wait_count);
        wait_count % WAITS_PER_PAUSE == WAITS_PER_PAUSE - 1
    }

    pub(super) fn context_of(&self, slot: u16) -> Option<VersionVector> {
        self.by_slot.borrow().get(&slot).map(|in_slot| in_slot.context.clone())
    }

    pub(super) fn add(&self, slot: u16, context: &VersionVector) {
        let mut by_slot = self.by_slot.borrow_mut();
        let in_slot = by_slot.entry(slot).or_default();
        in_slot.count += 1;
        in_slot.context.join(context);
        self.count.update(|count| count + 1);
    }

    /// Does nothing if the hash slot has none, as before the replica has read its keys.
    pub(super) fn remove_one(&self, slot: u16) {
        let mut by_slot = self.by_slot.borrow_mut();
        let Some(in_slot) = by_slot.get_mut(&slot) else { return };
        assert!((1..=self.count()).contains(&in_slot.count), "a listed slot has some of the keys");

        in_slot.count -= 1;
        self.count.update(|count| count - 1);
        if in_slot.count == 0 {
            by_slot.remove(&slot);
        }
    }

    pub(super) fn remove_all(&self, slot: u16) {
        if let Some(in_slot) = self.by_slot.borrow_mut().remove(&slot) {
            self.count.update(|count| count - in_slot.count);
        }
    }
}
