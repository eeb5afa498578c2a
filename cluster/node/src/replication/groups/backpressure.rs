//! HEADER

use std::rc::Rc;

use evenkeel_core::consensus::{
    Ballot, Consensus, Entry, Input, LogIndex, Message, Payload, ReplicaId,
};
use evenkeel_engine::compaction;
use evenkeel_engine::limits::{PENDING_SIZE_MAX, RECORD_OVERHEAD_MAX};

use crate::replication::group::Group;
use crate::replication::groups::Groups;
use crate::transport::payload_size;

/// A group that is stalled with so many entries takes no more.
const BEHIND_COUNT_MAX: u64 = 4_096;

impl Groups {
    /// Drops those of a leader's values, from slot `first` on, that there is no room for, as if the network had
    /// lost them: the others go on without this node.
    pub(crate) fn trim_to_free_space(
        &self,
        number: u32,
        ballot: Ballot,
        first: LogIndex,
        payloads: &mut Vec<Payload>,
    ) {
        if self.storage.is_backlogged() || self.is_far_behind(&self.get(number)) {
            return payloads.clear();
        }
        if self.storage.engine().free_space() == u64::MAX {
            return; // Nothing is known to limit it.
        }
        let segment = self.storage.engine().segment_size();
        let mut room = self.quota.room().to_move;
        if room < compaction::HEADROOM_DELETE_SEGMENTS * segment {
            self.quota.count_deferred(payloads.len() as u64);
            if !self.replaces_open(number, ballot, first) {
                return payloads.clear();
            }
            self.quota.grant_room();
            room = self.quota.room().to_move;
        }
        if room < compaction::HEADROOM_DELETE_SEGMENTS * segment {
            return payloads.clear(); // The disk itself has none.
        }
        // Whatever is taken costs twice its size now, at worst, and twice again what is owed.
        let mut left = (room - compaction::HEADROOM_DELETE_SEGMENTS * segment) / 4;
        let fitting = payloads.iter().take_while(|payload| {
            let size = (payload_size(payload) + RECORD_OVERHEAD_MAX) as u64;
            let fits = size <= left;
            left = left.saturating_sub(size);
            fits
        });
        let count = fitting.count().max(1); // A record is small beside what is left.
        payloads.truncate(count);
    }

    /// Whether a leader's value takes the place of one that is not applied. What is open holds back room until it
    /// is applied, and that needs its leader's values: without them a full log would stay as it is.
    fn replaces_open(&self, number: u32, ballot: Ballot, slot: LogIndex) -> bool {
        let group = self.get(number);
        let is_older = |entry: &Entry| entry.ballot < ballot;
        group.unapplied.has(slot) && group.core.entry(slot).is_some_and(is_older)
    }

    /// Whether there is room for what another replica has accepted, and for what is open here. A candidate
    /// writes all of it if it wins; without room for that it had better not.
    pub(crate) fn has_space_for(&self, number: u32, accepted: &[Entry]) -> bool {
        if !self.can_reappend_unapplied(number) {
            return false;
        }
        let group = self.get(number);
        let news = accepted.iter().filter(|entry| !group.unapplied.has(entry.slot));
        let sizes = news.map(|entry| payload_size(&entry.payload) + RECORD_OVERHEAD_MAX);
        let least = compaction::HEADROOM_MOVE_SEGMENTS * self.storage.engine().segment_size();
        4 * sizes.sum::<usize>() as u64 <= self.quota.room().to_move.saturating_sub(least)
    }

    /// Whether a group's open entries can be appended once more. A device that fills up without notice leaves less
    /// room than was counted on, and an append that is refused ends the process.
    pub(crate) fn can_reappend_unapplied(&self, number: u32) -> bool {
        let group = self.get(number);
        !self.storage.engine().device_lacks_space_for(group.unapplied.sizes())
    }

    /// Whether so much waits for names that no more may come: it is all in memory.
    pub(crate) fn is_far_behind(&self, group: &Group) -> bool {
        group.is_stalled()
            && (group.machine.applied.0 + BEHIND_COUNT_MAX <= group.stall.chosen.0
                || PENDING_SIZE_MAX as u64 <= self.storage.unapplied_bytes())
    }

    /// Passes a peer's message to a group, without the entries that the log has no space for.
    pub(crate) fn receive(self: &Rc<Self>, number: u32, from: ReplicaId, mut message: Message) {
        if let Message::Accept { ballot, after, payloads, .. } = &mut message {
            self.trim_to_free_space(number, *ballot, after.next(), payloads);
        }
        if let Message::Promise { accepted, .. } = &message
            && !self.has_space_for(number, accepted)
        {
            return; // Treated as lost, so that a replica which has these entries becomes leader.
        }
        self.step(number, Input::Receive { from, message });
    }
}
