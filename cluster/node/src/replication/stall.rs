//! The state of a group whose committed entries cannot be applied yet because their keys may be
//! spilled, or a large flush waits for its turn.
//!
//! A stalled group continues to accept entries, and applies them once `groups::apply` has reloaded
//! the keys.
//!
//! **Invariant.** A stalled leader serves no read from its lease, and delays a confirmed read until
//! its read index is applied. Other replicas may have applied later entries and shown them to
//! clients.

use std::collections::VecDeque;

use evenkeel_core::consensus::{LogIndex, ReadId};
use evenkeel_core::planted::PlantedBug;

use crate::replication::group::{Group, ReadOutcome};

/// The commit index of a group, and the work that waits for the applied index to reach it.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct Stall {
    /// The commit index that the core last reported.
    pub(super) commit: LogIndex,
    /// Confirmed reads with their read indexes, in order.
    reads: VecDeque<(LogIndex, ReadId)>,
    /// A task is reloading spilled keys for this group.
    pub(super) is_reloading: bool,
    pub(super) flush_turn: FlushTurn,
}

/// See `groups::flush_turns`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushTurn {
    #[default]
    None,
    Awaited,
    Granted,
}

impl Group {
    /// Whether a committed entry is not applied yet.
    pub(crate) fn is_stalled(&self) -> bool {
        self.machine.applied < self.stall.commit
    }

    /// Queues a read that the core has confirmed. It is served once `index` is applied.
    pub(crate) fn allow_read(&mut self, id: ReadId, index: LogIndex) {
        self.stall.reads.push_back((index, id));
        self.release_reads();
    }

    /// Wakes the queued reads whose read index is applied.
    pub(crate) fn release_reads(&mut self) {
        let applied = self.machine.applied;
        let is_due =
            |(index, _): &mut _| *index <= applied || PlantedBug::StalledReadAnswered.is_planted();
        while let Some((_, id)) = self.stall.reads.pop_front_if(is_due) {
            if let Some(sender) = self.reads.remove(&id) {
                let _gone = sender.send(ReadOutcome::Ready);
            }
        }
    }
}
