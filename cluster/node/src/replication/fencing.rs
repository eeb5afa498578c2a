//! Keeps a replica that has lost or discarded accepted entries out of elections.
//!
//! A replica discards its data when its shard moves away or to make space for a snapshot, and loses
//! data when its log is corrupt. After corruption it may also have lost a promise, so it ignores
//! all messages until it has set a fence above any ballot that it can have promised (see
//! `recovery::log_repair`).
//!
//! **Invariant.** A quorum may have depended on the missing entries. Until the replica has applied
//! up to `StateMachine::discarded_upto` again, it does not campaign, and it answers only candidates
//! that know those entries to be committed.

use evenkeel_core::consensus::{Input, LogIndex, Message};
use evenkeel_core::planted::PlantedBug;

use crate::replication::group::Group;

/// The value of `StateMachine::discarded_upto` while it is unknown which entries were lost.
pub(crate) const UNKNOWN_LOSS: LogIndex = LogIndex(u64::MAX);

/// Progress of a group's log repair. It is not persisted.
#[derive(Default)]
pub(crate) struct Repair {
    /// A round higher than any promise that the replica may have lost.
    pub(super) fence: Option<u64>,
    /// A query to the leader is in flight.
    is_querying: bool,
}

impl Group {
    /// Whether the log was corrupt and the replica does not know yet which entries it lost.
    pub(crate) fn has_unknown_loss(&self) -> bool {
        self.machine.discarded_upto == UNKNOWN_LOSS
    }

    /// Whether the fence is not set yet. Until it is, following any leader could break a lost
    /// promise.
    pub(crate) fn awaits_fence(&self) -> bool {
        self.has_unknown_loss() && self.repair.fence.is_none()
    }

    /// Returns whether log repair should query the leader now. If so, `end_repair_query` must
    /// follow.
    pub(crate) fn begin_repair_query(&mut self) -> bool {
        // Once fenced, wait until a leader has a ballot above the fence. If this node is not a
        // voter, that does not happen until it becomes one.
        let is_passed = self.repair.fence.is_none_or(|fence| fence < self.core.promised().round);
        let is_due = self.has_unknown_loss() && is_passed && !self.repair.is_querying;
        self.repair.is_querying |= is_due;
        is_due
    }

    pub(crate) fn end_repair_query(&mut self) {
        self.repair.is_querying = false;
    }

    /// Lets the replica vote again with the entries that it has. Used only on the operator's
    /// request.
    pub(crate) fn abandon_repair(&mut self) {
        self.machine.discarded_upto = LogIndex(0);
    }

    /// Whether the replica has not yet received again all entries that it discarded or lost.
    pub(crate) fn is_missing_accepted_entries(&self) -> bool {
        self.machine.applied < self.machine.discarded_upto
    }

    /// Whether `input` must be dropped to keep this module's invariant.
    pub(crate) fn must_ignore(&self, input: &Input) -> bool {
        let discarded_upto = self.machine.discarded_upto;
        if !self.is_missing_accepted_entries() && !self.is_receiving_copy() {
            return false;
        }
        let nacks = self.has_unknown_loss() && PlantedBug::DamagedEntryNacked.is_planted();
        match input {
            Input::Tick | Input::Transfer(_) => true,
            Input::Receive {
                message: Message::PrePrepare { .. } | Message::Prepare { .. },
                ..
            } if nacks => false,
            Input::Receive { .. }
                if self.awaits_fence() && !PlantedBug::LostPromiseBroken.is_planted() =>
            {
                true
            }
            Input::Receive { message, .. } => match message {
                // A candidate that has committed the missing entries does not ask for them.
                Message::PrePrepare { commit, .. } => *commit < discarded_upto,
                Message::Prepare { from, .. } => *from <= discarded_upto,
                Message::TakeOver { .. } => true,
                _ => false,
            },
            _ => false,
        }
    }
}
