//! HEADER

use evenkeel_core::consensus::{Input, LogIndex, Message};

use crate::diagnostics::bugs::{Bug, planted};
use crate::replication::group::Group;

/// As `StateMachine::discarded_upto`: nobody knows how much.
pub(crate) const UNKNOWN_LOSS: LogIndex = LogIndex(u64::MAX);

/// How far a group has come in this life.
#[derive(Default)]
pub(crate) struct Repair {
    /// No promise that it has forgotten was of so high a round.
    pub(super) fence: Option<u64>,
    /// Its leader is being asked.
    is_asking: bool,
}

impl Group {
    /// Whether this replica does not know what it has lost.
    pub(crate) fn has_unknown_loss(&self) -> bool {
        self.machine.discarded_upto == UNKNOWN_LOSS
    }

    /// Whether a leader may be one to whom it must not listen any more.
    pub(crate) fn awaits_fence(&self) -> bool {
        self.has_unknown_loss() && self.repair.fence.is_none()
    }

    /// Whether log repair should ask the leader now. If so, `end_repair_query` must follow.
    pub(crate) fn begin_repair_query(&mut self) -> bool {
        // On a node that is no voter, no leader passes the fence until it becomes one.
        let is_passed = self.repair.fence.is_none_or(|fence| fence < self.core.promised().round);
        let is_due = self.has_unknown_loss() && is_passed && !self.repair.is_asking;
        self.repair.is_asking |= is_due;
        is_due
    }

    pub(crate) fn end_repair_query(&mut self) {
        self.repair.is_asking = false;
    }

    /// Makes the replica vote again with what it has, on the operator's decision.
    pub(crate) fn abandon_repair(&mut self) {
        self.machine.discarded_upto = LogIndex(0);
    }
}

impl Group {
    /// Whether this replica lacks what it had given up.
    pub(crate) fn is_missing_accepted_entries(&self) -> bool {
        self.machine.applied < self.machine.discarded_upto
    }

    /// Whether an input asks for a part in an election that this replica cannot take: see the module's text.
    pub(crate) fn must_ignore(&self, input: &Input) -> bool {
        let discarded_upto = self.machine.discarded_upto;
        if !self.is_missing_accepted_entries() {
            return false;
        }
        let nacks = self.has_unknown_loss() && planted(Bug::DamagedEntryNacked);
        match input {
            Input::Tick | Input::Transfer(_) => true,
            Input::Receive {
                message: Message::PrePrepare { .. } | Message::Prepare { .. },
                ..
            } if nacks => false,
            Input::Receive { .. } if self.awaits_fence() && !planted(Bug::LostPromiseBroken) => {
                true
            }
            Input::Receive { message, .. } => match message {
                // Who knows chosen what is up to there asks for nothing of it.
                Message::PrePrepare { commit, .. } => *commit < discarded_upto,
                Message::Prepare { from, .. } => *from <= discarded_upto,
                Message::TakeOver { .. } => true,
                _ => false,
            },
            _ => false,
        }
    }
}
