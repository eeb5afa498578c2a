//! What a running command tells its pipeline.

use std::rc::Rc;

use evenkeel_core::planted::PlantedBug;
use tokio::sync::oneshot;

use super::slot_queues::Stage;
use super::{Entry, Kind, Permit, Phase, ReadInterval, Waiter};

impl Permit {
    /// Records that the write is in an open batch, until `set_logged`. Returns whether it is the first of its
    /// hash slot there.
    pub(crate) fn set_batched(&self, batch: u64) -> bool {
        let mut state = self.state.borrow_mut();
        let previous = state.slot_queues.set(self.id, &self.slots, Stage::Batched(batch));
        state.unblock(&self.slots, &self.state);
        previous != Some(Stage::Batched(batch))
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.state.borrow().client.as_ref().is_some_and(|client| client.is_given_up())
    }

    pub(crate) fn may_run(&self, kind: Kind) -> bool {
        self.state.borrow().slot_queues.allow(self.id, kind, &self.slots)
    }

    /// Makes a write that has not started wait again, unless it may still run.
    pub(crate) fn enter_again(mut self, kind: Kind) -> Entry {
        if self.may_run(kind) {
            return Entry::Now(self);
        }
        let (sender, receiver) = oneshot::channel();
        let slots = std::mem::take(&mut self.slots);
        let mut state = self.state.borrow_mut();
        state.unfinished += 1; // This permit's drop subtracts one.
        state.slot_queues.set(self.id, &slots, Stage::Waiting);
        state
            .blocked
            .insert(self.id, Waiter { phase: Phase::of(kind, &slots), kind, slots, sender });
        Entry::Later(receiver)
    }

    pub(crate) fn shares_queue_with(&self, other: &Permit) -> bool {
        Rc::ptr_eq(&self.state, &other.state) && self.slots == other.slots
    }

    /// Records that the write has a position in this node's replication log, or has lost it.
    pub(crate) fn set_logged(&self, is_logged: bool) {
        if !self.is_read() {
            let mut state = self.state.borrow_mut();
            let stage = if is_logged { Stage::Logged } else { Stage::Writing };
            state.slot_queues.set(self.id, &self.slots, stage);
            state.unblock(&self.slots, &self.state);
        }
    }

    /// Returns whether an earlier write to one of this write's hash slots is still running.
    pub(crate) fn has_earlier_write(&self) -> bool {
        !self.is_read() && self.state.borrow().slot_queues.has_earlier(self.id, &self.slots)
    }

    /// Returns whether this permit is of `Kind::Read`.
    pub(crate) fn is_read(&self) -> bool {
        self.read_id.is_some()
    }

    /// Returns whether this is a read, and reads that started earlier are still running.
    pub(crate) fn has_earlier_reads(&self) -> bool {
        self.read_id.is_some_and(|id| self.state.borrow().reads[0].0 < id)
    }

    /// Returns a receiver that completes when all earlier reads have finished, or when one of them
    /// has to be retried. Returns `None` if no earlier read is running.
    pub(crate) fn wait_for_earlier_reads(&self) -> Option<oneshot::Receiver<()>> {
        let read_id = self.read_id.filter(|_| self.has_earlier_reads())?;
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.borrow_mut();
        let own = state.position_of_read(read_id);
        state.reads[own].1 = Some(sender);
        Some(receiver)
    }

    /// Records this read's interval and returns whether its reply may be sent. Call it when the
    /// read has its reply and all earlier reads have finished.
    ///
    /// Returns `false` if an earlier read may have seen a newer state, in which case the caller
    /// must retry. The retry makes the buffered replies of later reads of the group stale too, so
    /// the waiting reads are woken and can retry concurrently.
    pub(crate) fn finish_read(&self, interval: ReadInterval) -> bool {
        if self.finish_read_parts(&[interval]) {
            return true;
        }
        let mut state = self.state.borrow_mut();
        let retry = ReadInterval::at(interval.group, state.tick());
        state.finished_reads.add(retry);
        for waker in state.reads.iter_mut().filter_map(|(_, waker)| waker.take()) {
            let _cancelled = waker.send(());
        }
        false
    }

    /// Like `finish_read` for a multi-part read, but does not wake the waiting reads.
    pub(crate) fn finish_read_parts(&self, parts: &[ReadInterval]) -> bool {
        let is_in_order = !parts.iter().any(|part| self.may_be_stale(*part));
        let mut state = self.state.borrow_mut();
        if 1 < state.reads.len() {
            parts.iter().for_each(|part| state.finished_reads.add(*part));
        }
        is_in_order
    }

    /// Returns whether a finished read may have seen a newer state than a read with this interval.
    /// If so, `finish_read` is certain to fail for it.
    pub(crate) fn may_be_stale(&self, interval: ReadInterval) -> bool {
        self.state.borrow().finished_reads.may_be_newer_than(interval)
            && !PlantedBug::PipelinedReadRegresses.is_planted()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.state.borrow_mut();
        state.leave(self.id, &self.slots);
        if let Some(read_id) = self.read_id {
            state.remove_read(read_id);
        }
        state.unblock(&self.slots, &self.state);
        state.admit_waiters(&self.state);
    }
}
