//! Segments that are known or suspected to be corrupt.
//!
//! Readers report a segment here, the scrubber checks and repairs it, and compaction skips it in
//! the meantime.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::Notify;

/// The segments that the scrubber must check or could not repair.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct Damage {
    /// Segments to check ahead of the regular pass.
    suspects: RefCell<BTreeSet<u32>>,
    /// Number of values that could not be repaired, by segment.
    unrepaired: RefCell<BTreeMap<u32, u64>>,
    scrubber: Notify,
}

impl Damage {
    /// Reports a segment in which a read failed, or that compaction could not empty.
    pub(crate) fn suspect(&self, segment: u32) {
        if !self.unrepaired.borrow().contains_key(&segment) {
            self.suspects.borrow_mut().insert(segment);
            self.wake_scrubber();
        }
    }

    /// Returns the segments that may hold unreadable values.
    pub(crate) fn corrupt_segments(&self) -> BTreeSet<u32> {
        let unrepaired = self.unrepaired.borrow();
        let suspects = self.suspects.borrow();
        unrepaired.keys().chain(suspects.iter()).copied().collect()
    }

    pub(crate) fn next_suspect(&self) -> Option<u32> {
        self.suspects.borrow().first().copied()
    }

    pub(crate) fn clear_suspect(&self, segment: u32) {
        self.suspects.borrow_mut().remove(&segment);
    }

    /// Returns the number of values that could not be repaired.
    pub(crate) fn unrepaired_count(&self) -> u64 {
        self.unrepaired.borrow().values().sum()
    }

    /// Sets the number of unrepaired values in a segment and returns the previous number.
    pub(crate) fn set_unrepaired(&self, segment: u32, count: u64) -> u64 {
        let mut unrepaired = self.unrepaired.borrow_mut();
        let before = match count {
            0 => unrepaired.remove(&segment),
            count => unrepaired.insert(segment, count),
        };
        before.unwrap_or(0)
    }

    /// Queues every segment with unrepaired values for another check.
    pub(crate) fn retry_unrepaired(&self) {
        self.suspects.borrow_mut().extend(self.unrepaired.borrow().keys());
    }

    pub(crate) fn wake_scrubber(&self) {
        self.scrubber.notify_one();
    }

    /// Completes after a call of `wake_scrubber`.
    pub(crate) fn woken(&self) -> impl Future<Output = ()> {
        self.scrubber.notified()
    }
}
