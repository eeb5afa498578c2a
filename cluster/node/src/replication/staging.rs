//! Proposals that wait for their core's next step, so that one step takes all writes that are ready.
//!
//! The engine's task submits them just before it starts a write, so they miss no flush.
//!
//! **Invariant.** A staged proposal gets the log index that was predicted for it, because it is
//! submitted before any other input of its group.

use std::cell::{Cell, RefCell};
use std::task::Waker;

use bytes::Bytes;
use evenkeel_core::consensus::{LogIndex, ProposalId, Refusal};
use evenkeel_core::replica::Replica;

/// The staged proposals of one group.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Staged {
    proposals: Vec<(ProposalId, Bytes)>,
    size: u64,
}

/// The groups that may have staged proposals.
#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct StagedGroups {
    numbers: RefCell<Vec<u32>>,
    /// Bytes that may still be staged before the next `take`.
    budget: Cell<usize>,
    submitter: Cell<Option<Waker>>,
}

impl Staged {
    pub(super) fn push(
        &mut self,
        core: &Replica,
        id: ProposalId,
        payload: Bytes,
    ) -> Result<LogIndex, Refusal> {
        let size = self.size + payload.len() as u64;
        let index = core.check_proposals(self.count() + 1, size)?;
        self.proposals.push((id, payload));
        self.size = size;
        Ok(index)
    }

    /// Returns whether `push` would take this many proposals of this total size.
    pub(super) fn has_space(&self, core: &Replica, count: u64, size: u64) -> bool {
        core.check_proposals(self.count() + count, self.size + size).is_ok()
    }

    pub(super) fn count(&self) -> u64 {
        self.proposals.len() as u64
    }

    pub(super) fn take(&mut self) -> Vec<(ProposalId, Bytes)> {
        std::mem::take(self).proposals
    }
}

impl StagedGroups {
    /// Adds a group. The first one of a batch sets the budget.
    pub(super) fn add(&self, number: u32, budget: impl FnOnce() -> usize) {
        let mut numbers = self.numbers.borrow_mut();
        if numbers.is_empty() {
            self.budget.set(budget());
            self.submitter.take().into_iter().for_each(Waker::wake);
        }
        numbers.push(number);
    }

    /// Returns whether the budget covers `size` more bytes, and deducts them if so.
    pub(super) fn try_charge(&self, size: usize) -> bool {
        self.budget.get().checked_sub(size).inspect(|left| self.budget.set(*left)).is_some()
    }

    /// Ends the batch. The next one wakes `submitter`.
    pub(super) fn take(&self, submitter: &Waker) -> Vec<u32> {
        self.submitter.set(Some(submitter.clone()));
        self.numbers.take()
    }
}
