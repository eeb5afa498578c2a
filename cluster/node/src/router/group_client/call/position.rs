//! Keeps the attempts of a request in the order of its connection's pipeline.

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use tokio::sync::oneshot;

use crate::context::Outlook;
use crate::placement::Placement;
use crate::request::pipeline::{Caller, LogicalTime, Permit, ReadInterval};
use crate::task::Task;

/// A request's place among the others of its connection.
pub(crate) struct Position {
    /// When the latest attempt looked up its keys, in the connection's logical time.
    pub(super) interval: ReadInterval,
    /// The read has been retried once while earlier reads were still running.
    retried_early: bool,
    /// The pipeline permit. `None` for an internal request, and for one part of a command whose
    /// permit covers all parts.
    pub(crate) permit: Option<Permit>,
    /// The client connection. `None` for a request that the node makes itself.
    pub(super) caller: Option<Caller>,
    /// For a batch, in place of `permit` and `caller`.
    pub(super) members: Vec<Member>,
}

/// The place of one write of a batch.
pub(crate) struct Member {
    pub(crate) permit: Permit,
    pub(crate) caller: Caller,
    /// The batch has no earlier write of its connection and hash slot.
    pub(crate) is_first: bool,
}

impl Position {
    pub(super) fn new(group: u32) -> Position {
        Position {
            interval: ReadInterval::at(group, 0),
            retried_early: false,
            permit: None,
            caller: None,
            members: Vec::new(),
        }
    }

    /// Returns whether a reply is already known to be possibly stale, so that the read is retried
    /// at once. This happens only once: otherwise each read of a long pipeline could cause another
    /// retry of all reads after it.
    pub(super) fn retries_early(&mut self) -> bool {
        let may_be_stale = |permit: &Permit| permit.may_be_stale(self.interval);
        self.permit.as_ref().is_some_and(may_be_stale)
            && !std::mem::replace(&mut self.retried_early, true)
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = &Caller> {
        self.caller.iter().chain(self.members.iter().map(|it| &it.caller))
    }

    /// Returns since when all callers have been queued.
    pub(super) fn queued_us(&self) -> Option<u64> {
        let mut times = self.callers().map(|caller| caller.queued_us);
        let first = times.next()??;
        times.try_fold(first, |latest, time| Some(latest.max(time?)))
    }

    pub(super) fn outlook(&self, placement: &Placement) -> Outlook {
        Outlook {
            has_client: self.callers().any(|caller| caller.order.client().is_connected()),
            quorum_heard_us: placement.quorum_heard_us(self.interval.group),
        }
    }

    pub(super) fn record_reply_of(&mut self, leader: ReplicaId) {
        self.interval.remote_reply = Some((leader, self.tick()));
    }

    /// Tells the pipeline whether the write is in this node's log. Later writes to the same hash
    /// slot wait for that.
    pub(super) fn set_logged(&self, is_logged: bool) {
        for permit in self.permit.iter().chain(self.members.iter().map(|it| &it.permit)) {
            permit.set_logged(is_logged);
        }
    }

    /// Returns whether an earlier write of the connection to the same hash slot is still running.
    /// That write may yet be retried, and this request must not overtake it.
    pub(super) fn has_earlier_write(&self) -> bool {
        self.permit.as_ref().is_some_and(Permit::has_earlier_write)
            || self.members.iter().any(|it| it.is_first && it.permit.has_earlier_write())
    }

    /// Returns whether this is a client's own command, and its connection is given up. The steps of a transaction
    /// have no permit, and go on.
    pub(super) fn is_given_up(&self) -> bool {
        self.permit.is_some() && self.callers().any(|caller| caller.order.client().is_given_up())
    }

    /// Returns whether earlier reads of the connection are still running.
    pub(super) fn has_earlier_reads(&self) -> bool {
        self.permit.as_ref().is_some_and(Permit::has_earlier_reads)
    }

    /// See `Permit::wait_for_earlier_reads`.
    pub(super) fn wait_for_earlier_reads(&self) -> Option<oneshot::Receiver<()>> {
        self.permit.as_ref().and_then(Permit::wait_for_earlier_reads)
    }

    /// Records the read interval and returns whether the reply may be sent. See
    /// `Permit::finish_read`.
    pub(super) fn finish_read(&self, task: &Task, is_write: bool) -> bool {
        // One part of a multi-part read only reports its interval. `Router::run_job` checks the
        // order for the whole command.
        if let Some(parts) = self.caller.as_ref().and_then(|caller| caller.parts.as_ref()) {
            let groups = match task {
                Task::Range { groups, .. } => groups.as_slice(),
                _ => &[self.interval.group],
            };
            parts
                .borrow_mut()
                .extend(groups.iter().map(|&group| ReadInterval { group, ..self.interval }));
        }
        is_write || self.permit.as_ref().is_none_or(|permit| permit.finish_read(self.interval))
    }

    /// Resets the read interval to now, because the keys are looked up at this point.
    pub(super) fn restart_interval(&mut self) {
        self.interval = ReadInterval::at(self.interval.group, self.tick());
    }

    /// Extends the read interval to now: the reply may reflect any state since the interval began.
    pub(super) fn extend_interval(&mut self) {
        self.interval.end = self.tick();
        if PlantedBug::LateReplyTreatedAsFresh.is_planted() {
            self.interval.start = self.interval.end;
        }
    }

    /// Returns whether a remote leader has replied to this connection since the read interval
    /// began.
    pub(super) fn has_remote_reply(&self) -> bool {
        self.caller
            .as_ref()
            .is_some_and(|caller| caller.order.has_remote_reply_since(self.interval.start))
    }

    pub(super) fn tick(&self) -> LogicalTime {
        self.caller.as_ref().map_or(0, |caller| caller.order.tick())
    }
}
