//! The state of a replica that receives a live copy; see `snapshot::receive::live_copy`.
//!
//! **Invariant.** With a partial copy, the store has keys that the replica's empty state does not account for. So the
//! replica takes no entries and does not campaign. It still votes, as any replica that has discarded its data does.

use evenkeel_core::consensus::{Configuration, LogIndex};
use evenkeel_core::raft;

use crate::replication::group::Group;
use crate::state_machine::StateMachine;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) enum IncomingCopy {
    #[default]
    None,
    Partial,
    Complete(Box<CompleteCopy>),
}

/// The state that belongs to the keys of a complete copy.
#[derive(Clone, evenkeel_derive::Tables)]
pub(crate) struct CompleteCopy {
    pub(crate) machine: StateMachine,
    pub(crate) configuration: Configuration,
}

impl Group {
    /// Must be called right after the replica has discarded its data.
    pub(crate) fn begin_copy(&mut self) {
        assert!(self.core.last() == LogIndex(0) && !self.is_leader(), "the replica is empty");
        self.incoming_copy = IncomingCopy::Partial;
    }

    /// Makes the next checkpoint record the copy.
    pub(crate) fn finish_copy(&mut self, copy: CompleteCopy) {
        assert!(self.installing, "no entry may change the keys of the copy");
        self.incoming_copy = IncomingCopy::Complete(Box::new(copy));
    }

    /// Must be called once the keys of a partial copy are removed, which needs `begin_install`.
    pub(crate) fn abandon_copy(&mut self) {
        assert!(matches!(self.incoming_copy, IncomingCopy::Partial), "a complete copy stays");
        self.incoming_copy = IncomingCopy::None;
        self.installing = false;
    }

    pub(crate) fn is_receiving_copy(&self) -> bool {
        !matches!(self.incoming_copy, IncomingCopy::None)
    }

    /// Whether the keys are being changed in a way that no checkpoint may record.
    pub(crate) fn blocks_checkpoint(&self) -> bool {
        self.installing && self.complete_copy().is_none()
    }

    /// Whether a complete copy replaces all entries, as one of another Raft term does.
    pub(crate) fn are_entries_replaced(&self) -> bool {
        let Some(CompleteCopy { machine, .. }) = self.complete_copy() else { return false };
        let entry = self.core.entry(machine.applied);
        entry.is_none_or(|entry| raft::conflicts(entry.ballot, raft::stamp(machine.term)))
    }

    pub(crate) fn complete_copy(&self) -> Option<&CompleteCopy> {
        match &self.incoming_copy {
            IncomingCopy::Complete(copy) => Some(copy),
            IncomingCopy::None | IncomingCopy::Partial => None,
        }
    }
}
