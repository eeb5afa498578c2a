//! Entries that are chosen and cannot be applied yet, because keys of theirs may be shelved (`shelving`).
//!
//! The names are asked for as soon as an entry is appended, so they mostly come while it is flushed and sent around. If
//! not, its group stalls: it goes on accepting, and applies when they are there.
//!
//! **Invariant.** A leader that is stalled answers no read. Other replicas may have applied what it has not, and have told
//! clients of it.

use std::collections::VecDeque;

use evenkeel_core::consensus::{LogIndex, ReadId};

use crate::diagnostics::bugs::{Bug, planted};
use crate::replication::group::{Group, ReadOutcome};

/// What a group knows of that.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    /// So far the core has said that entries are chosen.
    pub(super) chosen: LogIndex,
    /// Reads that may be answered when a slot is applied, in order.
    reads: VecDeque<(LogIndex, ReadId)>,
    pub(super) is_fetching: bool,
}

impl Group {
    pub(crate) fn is_stalled(&self) -> bool {
        self.machine.applied < self.stall.chosen
    }

    /// The core lets a read be answered once this slot is applied.
    pub(crate) fn allow_read(&mut self, id: ReadId, slot: LogIndex) {
        self.stall.reads.push_back((slot, id));
        self.release_reads();
    }

    pub(crate) fn release_reads(&mut self) {
        let applied = self.machine.applied;
        let is_due = |(slot, _): &mut _| *slot <= applied || planted(Bug::StalledReadAnswered);
        while let Some((_, id)) = self.stall.reads.pop_front_if(is_due) {
            if let Some(sender) = self.reads.remove(&id) {
                let _gone = sender.send(ReadOutcome::Ready);
            }
        }
    }
}
