//! Consecutive `GET`s of a Paxos or Raft keyspace that share one place in their pipeline.
//!
//! Each takes effect when it reaches its leader, which serves it at once under its lease or refuses it. All reads of a
//! group go to the same node, in order, so they need no intervals. So do those of all groups, where the connection has
//! one order for all keys. After a refusal, that read and all later ones
//! become ordinary reads.
//!
//! **Invariant.** A reply is held until all earlier reads have theirs.

use std::collections::VecDeque;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::{Caller, Entry, Kind, Phase, PipelineOrder, Slots, State};
use crate::diagnostics::buggify::batch_limit;
use crate::request::slice::{Hold, Responder, Ticket};

/// Another kind of read waits for the sliced ones. The connection's next `GET`s are then not sliced, because a
/// pipeline that mixes both would take two round trips.
const SKIPPED_COUNT: usize = 256;
/// An idle connection keeps room for this many reads.
const RETAINED_READ_COUNT: usize = 32;

/// Where a read is served.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadTarget {
    pub(crate) group: u32,
    pub(crate) leader: ReplicaId,
    /// The reads of other groups must not overtake it either.
    pub(crate) orders_all_keys: bool,
}

/// A read in flight.
pub(crate) struct SlicedRead {
    order: PipelineOrder,
    responder: Responder,
}

/// A read that must start again as an ordinary one.
pub(crate) struct RepeatedRead {
    pub(crate) group: u32,
    pub(crate) caller: Caller,
    pub(crate) entry: Entry,
    pub(crate) responder: Responder,
}

#[derive(Debug, Default)]
pub(super) struct SlicedReads {
    /// Oldest first. The first has no reply. Together they count as one command of their phase.
    held: VecDeque<HeldRead>,
    /// The number of further reads that are not sliced.
    skipped_count: usize,
}

#[derive(Debug)]
struct HeldRead {
    target: ReadTarget,
    started_us: u64,
    hold: Hold,
}

impl SlicedReads {
    /// Records that an ordinary read has to wait.
    pub(super) fn note_other_read(&mut self) {
        if !self.held.is_empty() {
            self.skipped_count = batch_limit(SKIPPED_COUNT, "reads-after-mixed-pipeline");
        }
    }

    /// Returns the node that has the unfinished reads which a read of this group must follow.
    #[inline]
    fn leader_of(&self, group: u32) -> Option<ReplicaId> {
        let latest = self
            .held
            .iter()
            .rfind(|read| read.target.orders_all_keys || read.target.group == group);
        latest.map(|read| read.target.leader)
    }
}

impl PipelineOrder {
    /// Returns whether a read of a group may be answered now, without a place in the pipeline.
    #[inline]
    pub(crate) fn may_read_at_once(&self, group: u32) -> bool {
        let state = self.state.borrow();
        let is_idle = state.unfinished == 0;
        state.may_slice_reads() && (is_idle || state.sliced_reads.leader_of(group).is_none())
    }

    /// Returns whether a read would have to wait for no other kind of command.
    pub(crate) fn may_slice_reads(&self) -> bool {
        self.state.borrow().may_slice_reads()
    }

    /// Adds a `GET` to the sliced reads. Returns `None` if it must be an ordinary read.
    #[inline]
    pub(crate) fn add_sliced_read(
        &self,
        target: ReadTarget,
        arguments: List<'_>,
        now_us: u64,
    ) -> Option<(Ticket, SlicedRead)> {
        let mut state = self.state.borrow_mut();
        if state.sliced_reads.skipped_count != 0 {
            state.sliced_reads.skipped_count -= 1;
            return None;
        }
        let earlier_leader = state.sliced_reads.leader_of(target.group);
        if !state.may_slice_reads() || earlier_leader.is_some_and(|it| it != target.leader) {
            return None;
        }

        if state.sliced_reads.held.is_empty() {
            state.join(Phase::SlicedReads);
        }
        let (ticket, responder) = self.add_to_slice(Some(arguments));
        let read = HeldRead { target, started_us: now_us, hold: responder.hold() };
        state.sliced_reads.held.push_back(read);
        Some((ticket, SlicedRead { order: self.clone(), responder }))
    }

    /// Passes on the replies that wait for no earlier read. The last one ends the phase.
    #[inline]
    fn release_sliced_reads(&self) {
        let mut state = self.state.borrow_mut();
        let held = &mut state.sliced_reads.held;
        if held.is_empty() {
            return;
        }
        while held.pop_front_if(|read| read.hold.has_reply()).is_some() {}

        if held.is_empty() {
            held.shrink_to(RETAINED_READ_COUNT);
            state.unfinished -= 1;
            state.admit_waiters(&self.state);
        }
    }
}

impl State {
    #[inline]
    fn may_slice_reads(&self) -> bool {
        self.queue.is_empty() && self.may_join(Phase::SlicedReads)
    }
}

impl SlicedRead {
    #[inline]
    pub(crate) fn responder(&self) -> &Responder {
        &self.responder
    }

    #[inline]
    pub(crate) fn answer(self, reply: Reply) {
        self.responder.answer(reply);
        self.order.release_sliced_reads();
    }

    /// Like `answer`, for the reply of another node.
    #[inline]
    pub(crate) fn answer_encoded(self, encoded: &[u8], now_us: u64) {
        self.responder.answer_encoded(encoded);
        self.order.record_remote_reply(now_us);
        self.order.release_sliced_reads();
    }

    /// Turns all unfinished sliced reads of the connection into ordinary ones, unless that has happened to this one.
    pub(crate) fn repeat(self) -> Vec<RepeatedRead> {
        if !self.responder.is_held() {
            return Vec::new();
        }
        let caller = Caller::new(&self.order);
        let mut state = self.order.state.borrow_mut();
        assert!(
            state.phase == Some(Phase::SlicedReads) && state.unfinished == 1,
            "the phase lasts while a sliced read has no reply"
        );

        let mut held = std::mem::take(&mut state.sliced_reads.held);
        if PlantedBug::LaterSlicedReadKept.is_planted() {
            held.truncate(1);
        }
        state.unfinished = 0;
        let later = std::mem::take(&mut state.queue);
        drop(state);

        let repeat = |HeldRead { target, started_us, hold }| {
            let slots =
                if target.orders_all_keys { Slots::Shard(target.group) } else { Slots::None };
            let entry = self.order.enter(Kind::Read, slots);
            let queued_us = caller.queued_us.or(Some(started_us));
            let caller = Caller { queued_us, ..caller.clone() };
            RepeatedRead { group: target.group, caller, entry, responder: hold.repeat() }
        };
        let repeated = held.into_iter().map(repeat).collect();

        let mut state = self.order.state.borrow_mut();
        state.queue.extend(later);
        state.admit_waiters(&self.order.state);
        repeated
    }
}
