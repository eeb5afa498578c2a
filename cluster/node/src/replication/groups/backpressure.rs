//! Drops incoming entries that this node has no disk space or memory for.
//!
//! A failed append ends the process, and the core cannot refuse an entry once it has accepted it.
//! So entries are dropped before they reach the core. To the sender this looks like packet loss,
//! and the other replicas continue without this node.

use std::rc::Rc;

use evenkeel_core::consensus::{Ballot, Entry, Input, LogIndex, Message, Payload, ReplicaId};
use evenkeel_core::raft::Terms;
use evenkeel_core::replica::Algorithm;
use evenkeel_engine::compaction;
use evenkeel_engine::limits::{PENDING_SIZE_MAX, RECORD_OVERHEAD_MAX};

use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::transport::payload_size;

/// A stalled group takes no more entries once this many are committed but not applied.
const STALLED_ENTRY_COUNT_MAX: u64 = 4_096;

/// A smaller entry is proposed without a look at the memory.
const LARGE_ENTRY_SIZE: usize = 32 * 1024;
/// So is any entry while no more than this many bytes are unapplied, so that writes always go on.
const UNCHECKED_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// An entry is copied into the log's buffer, the messages to the followers and the store.
const COPY_COUNT: u64 = 4;

impl Groups {
    /// Returns whether the process can hold the copies of a new entry. Those of the unapplied entries may not all
    /// have been made yet.
    pub(crate) fn has_memory_for(&self, entry_size: usize) -> bool {
        let memory = self.context.work_memory();
        if entry_size < LARGE_ENTRY_SIZE || !memory.has_limit() {
            return true;
        }

        let unapplied_bytes = self.storage.unapplied_bytes();
        unapplied_bytes <= UNCHECKED_BYTES_MAX
            || memory.has_room(COPY_COUNT * entry_size as u64 + unapplied_bytes, 0)
    }

    /// Returns whether the process can hold a leader's entries. Those for a replica that catches up arrive faster
    /// than the memory pool measures.
    fn has_memory_to_accept(&self, payloads: &[Payload]) -> bool {
        let memory = self.context.work_memory();
        let size = || payloads.iter().map(payload_size).sum();
        !memory.has_limit()
            || memory.may_keep(size())
            || self.storage.engine().pending_bytes() as u64 <= UNCHECKED_BYTES_MAX
    }

    /// Passes a peer's message to a group, without the entries that the log has no space for.
    pub(crate) fn receive(
        self: &Rc<Self>,
        number: u32,
        from: ReplicaId,
        mut message: Message,
        terms: Terms,
    ) {
        if let Message::Accept { ballot, after, payloads, .. } = &mut message {
            if !self.has_memory_to_accept(payloads) {
                payloads.clear();
            }
            self.trim_to_free_space(number, *ballot, after.next(), payloads);
        }
        if let Message::Promise { accepted, .. } = &message
            && !self.has_space_for(number, accepted)
        {
            return; // Treated as lost, so that a replica which has these entries becomes leader.
        }
        self.step_with(number, Input::Receive { from, message }, terms);
    }

    /// Truncates the payloads of an `Accept` to those that fit. `first` is the index of the first
    /// payload.
    pub(crate) fn trim_to_free_space(
        &self,
        number: u32,
        ballot: Ballot,
        first: LogIndex,
        payloads: &mut Vec<Payload>,
    ) {
        let is_unready = |group: &Group| group.is_receiving_copy() || self.is_far_behind(group);
        if self.storage.is_backlogged() || is_unready(&self.get(number)) {
            return payloads.clear();
        }
        if self.storage.engine().free_space() == u64::MAX {
            return; // No limit is known.
        }

        let segment = self.storage.engine().segment_size();
        let mut headroom = self.quota.headroom().to_move;
        if headroom < compaction::HEADROOM_DELETE_SEGMENTS * segment {
            self.quota.count_deferred(payloads.len() as u64);
            if !self.replaces_unapplied(number, ballot, first) {
                return payloads.clear();
            }
            self.quota.grant_checkpoint_space();
            headroom = self.quota.headroom().to_move;
        }
        if headroom < compaction::HEADROOM_DELETE_SEGMENTS * segment {
            return payloads.clear(); // The device is full, so no space could be granted.
        }

        // An entry takes up to twice its size now, and as much again is reserved for appending it
        // again at the next checkpoint.
        let mut left = (headroom - compaction::HEADROOM_DELETE_SEGMENTS * segment) / 4;
        let fitting = payloads.iter().take_while(|payload| {
            let size = (payload_size(payload) + RECORD_OVERHEAD_MAX) as u64;
            let fits = size <= left;
            left = left.saturating_sub(size);
            fits
        });
        let count = fitting.count().max(1); // One record is small relative to the headroom.
        payloads.truncate(count);
    }

    /// Whether the log has space for this replica's unapplied entries and for those in a peer's
    /// `Promise`. A candidate must append all of them if it wins, so without the space it must not
    /// win.
    pub(crate) fn has_space_for(&self, number: u32, accepted: &[Entry]) -> bool {
        if !self.can_reappend_unapplied(number) {
            return false;
        }
        let group = self.get(number);
        let new_entries = accepted.iter().filter(|entry| !group.unapplied.contains(entry.slot));
        let sizes = new_entries.map(|entry| payload_size(&entry.payload) + RECORD_OVERHEAD_MAX);
        let least = compaction::HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size();
        4 * sizes.sum::<usize>() as u64 <= self.quota.headroom().to_move.saturating_sub(least)
    }

    /// Whether the device has space to append the group's unapplied entries again. That space is
    /// reserved, but the device can fill up unexpectedly, and a failed append ends the process.
    pub(crate) fn can_reappend_unapplied(&self, number: u32) -> bool {
        let group = self.get(number);
        !self.storage.engine().device_lacks_space_for(group.unapplied.sizes())
    }

    /// Whether a stalled group must stop taking entries. Unapplied entries stay in memory, so their
    /// number and size are bounded.
    pub(crate) fn is_far_behind(&self, group: &Group) -> bool {
        group.is_stalled()
            && (group.machine.applied.0 + STALLED_ENTRY_COUNT_MAX <= group.stall.commit.0
                || PENDING_SIZE_MAX as u64 <= self.storage.unapplied_bytes()
                || self.context.work_memory().is_exhausted())
    }

    /// Whether the entry at `index` would replace an unapplied entry of an older ballot.
    ///
    /// Such an entry gets space beyond the limit. Unapplied entries reserve space until they are
    /// applied, which requires the new leader's values. If those were dropped, a full log would
    /// stay full.
    fn replaces_unapplied(&self, number: u32, ballot: Ballot, index: LogIndex) -> bool {
        let group = self.get(number);
        let is_older = |entry: &Entry| entry.ballot.round < ballot.round;
        // In Raft, such entries stay, and are committed with the new leader's first entry.
        let is_raft = group.core.algorithm() == Algorithm::Raft;
        let index = if is_raft { index.min(group.core.last()) } else { index };
        group.unapplied.contains(index) && group.core.entry(index).is_some_and(is_older)
    }
}
