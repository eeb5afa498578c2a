//! Spares a node with tracking clients the changes in the hash slots where they have no keys.
//!
//! The node subscribes to all changes. Once many have been of no use, it declares the slots without tracked keys
//! *quiet*, and its peers leave them out. A read of a key opens its slot again, which takes a moment to reach them.
//!
//! **Invariant.** A key that is read while a peer may regard its slot as quiet is invalidated after all peers have
//! acknowledged that it is open.

use std::cell::{Cell, RefCell};

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::pubsub::{Change, Kind};

use super::Broker;
use crate::context::now;
use crate::diagnostics::buggify::batch_limit;
use crate::encoding::slot_set::SlotSet;
use crate::protocol_events::ProtocolEvent;

/// The slots are reviewed after this many changes in open slots that no client has read lately.
const UNUSED_CHANGE_COUNT_MAX: usize = 4_096;
/// Opened slots are announced at most this often, because each peer gets the whole set.
const ANNOUNCEMENT_PAUSE_US: u64 = 5_000;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct QuietSlots {
    /// The subscribers to changes that need only the slots of their tracked keys.
    partial_count: Cell<u64>,
    state: RefCell<State>,
}

#[derive(Default, evenkeel_derive::Tables)]
struct State {
    quiet: SlotSet,
    /// `quiet`, and the slots that a peer may still regard as quiet.
    uncovered: SlotSet,
    /// The slots that had tracked keys at the last review, or have been read since.
    in_use: SlotSet,
    /// Those that have been read since.
    read: SlotSet,
    unused_change_count: usize,
    /// The version of the subscriptions that has `quiet`, or `None` if that is still to be announced.
    version: Option<u64>,
    announced_us: u64,
    /// `uncovered` is larger than `quiet`.
    is_opening: bool,
}

impl Broker {
    /// Says that one more or one less of the subscribers to changes needs only the slots of its tracked keys. Call it
    /// after `subscribe_to_changes` adds that subscriber, and before that removes it.
    pub fn limit_to_tracked_slots(&self, is_added: bool) {
        let count = &self.quiet_slots.partial_count;
        count.set(if is_added { count.get() + 1 } else { count.get() - 1 });
        self.open_all_if_needed();
    }

    /// Call it before a client reads a tracked key in this slot. Returns `false` if a change may be missed until
    /// `Listener::on_slots_opening` says otherwise.
    pub fn open_slot(&self, slot: u16) -> bool {
        let mut state = self.quiet_slots.state.borrow_mut();
        state.in_use.insert(slot);
        state.read.insert(slot);
        if !state.uncovered.contains(slot) || PlantedBug::QuietSlotNotOpened.is_planted() {
            return true;
        }

        if state.quiet.contains(slot) {
            Probe::QuietSlotOpened.reach();
            state.quiet.remove(slot);
            state.is_opening = true;
            state.version = None;
        }
        let is_due = state.announced_us + ANNOUNCEMENT_PAUSE_US <= now().0;
        drop(state);

        if is_due {
            self.announce_quiet_slots();
        }
        false
    }
}

impl Broker {
    /// Opens all slots at once if a subscriber needs every change, so that `wait_for_peers` covers that.
    pub(super) fn open_all_if_needed(&self) {
        if self.may_have_quiet_slots() {
            return;
        }

        let mut state = self.quiet_slots.state.borrow_mut();
        state.in_use = SlotSet::default();
        state.read = SlotSet::default();
        if state.quiet == SlotSet::default() {
            return;
        }

        state.quiet = SlotSet::default();
        state.is_opening = true;
        state.version = None;
        drop(state);
        self.announce_quiet_slots();
    }

    /// Counts the changes from a peer that a quiet slot would have saved.
    pub(super) fn count_unused_changes(&self, changes: &[Change]) {
        if !self.may_have_quiet_slots() {
            return;
        }

        let state = &mut *self.quiet_slots.state.borrow_mut();
        let slots = changes.iter().filter_map(|change| change.key.as_deref().map(slots::slot));
        state.unused_change_count += slots.filter(|slot| !state.in_use.contains(*slot)).count();
    }

    pub(super) fn tick_quiet_slots(&self) {
        if self.quiet_slots.state.borrow().is_opening {
            self.announce_quiet_slots();
            // A peer that does not acknowledge must not leave stale values of the others in the caches.
            if !self.confirm_open_slots() {
                self.tell(|listener| listener.on_slots_opening(false));
            }
            return;
        }

        let unused_count = self.quiet_slots.state.borrow().unused_change_count;
        if unused_count != 0
            && self.may_have_quiet_slots()
            && batch_limit(UNUSED_CHANGE_COUNT_MAX, "quiet-slots") <= unused_count
        {
            self.review_slots();
        }
    }

    /// Ends the opening of slots once all peers know of it. Returns whether it has.
    pub(super) fn confirm_open_slots(&self) -> bool {
        let mut state = self.quiet_slots.state.borrow_mut();
        let is_acked = |version| self.streams.borrow().values().all(|it| it.has_acked(version));
        if !state.is_opening || !state.version.is_some_and(is_acked) {
            return false;
        }

        state.is_opening = false;
        state.uncovered = state.quiet.clone();
        ProtocolEvent::SlotsUncovered(&state.uncovered).emit();
        drop(state);
        self.tell(|listener| listener.on_slots_opening(true));
        true
    }

    /// Makes the slots quiet that have no tracked key, and have not been read since the last review.
    fn review_slots(&self) {
        let mut in_use = std::mem::take(&mut self.quiet_slots.state.borrow_mut().read);
        for listener in self.listeners.borrow().iter().filter_map(std::rc::Weak::upgrade) {
            listener.add_tracked_slots(&mut in_use);
        }
        let mut quiet = SlotSet::default();
        (0..SLOT_COUNT).filter(|slot| !in_use.contains(*slot)).for_each(|slot| quiet.insert(slot));

        Probe::SlotsMadeQuiet.reach();
        ProtocolEvent::SlotsUncovered(&quiet).emit();
        let state = State { uncovered: quiet.clone(), quiet, in_use, ..State::default() };
        self.quiet_slots.state.replace(state);
        self.announce_quiet_slots();
    }

    fn announce_quiet_slots(&self) {
        let mut state = self.quiet_slots.state.borrow_mut();
        if state.version.is_some() {
            return;
        }

        // The subscription replaces the one before it.
        let amount = i64::from(!state.quiet.encoded().is_empty());
        self.change_table(Kind::QuietSlots, &[state.quiet.encoded()], amount);
        state.version = Some(self.table_version.get());
        state.announced_us = now().0;
    }

    fn may_have_quiet_slots(&self) -> bool {
        let count = self.table.borrow().count(Kind::Changes, b"");
        count != 0 && count == self.quiet_slots.partial_count.get()
    }
}
