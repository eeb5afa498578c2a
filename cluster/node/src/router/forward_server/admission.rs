//! Admission control for forwarded requests.
//!
//! A small request can have a reply of megabytes, and a reply that does not fit the send queue
//! cannot be produced again: the value that `GETDEL` returned is already deleted. A request
//! therefore starts only after space for its reply is reserved in the send queue. Until then it is
//! queued, and so are the sender's later commands for that shard, so that writes enter its log in
//! arrival order. The space may be held by a request that waits for a lock, so commands for other
//! shards pass the queue, unless they would take much of the space themselves.
//!
//! **Invariant.** A queued request has had no effect, so it is always safe to reject it.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{Busy, ForwardOutcome, ForwardReply};

use crate::router::forward_server::ForwardServer;
use crate::task::{Request, Task};
use crate::transport::ReplyReservation;

/// A request that has been queued for longer is rejected. Its sender will soon consider the reply
/// lost, and the request must not be executed after that.
const QUEUED_US_MAX: u64 = 400_000;

/// Maximum total size of one peer's queued requests, in bytes. A single request may exceed it.
const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// How often a blocked queue is checked for requests that have waited too long.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Bytes reserved for a reply in addition to its values.
const REPLY_OVERHEAD: usize = 64;

/// A request that reserves more does not pass a queued one, which might otherwise never get its space.
const PASSING_BYTES_MAX: usize = 4 * 1024;

/// The queued requests of one peer, in arrival order.
#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct Queue {
    requests: VecDeque<QueuedRequest>,
    bytes: usize,
    /// The groups of all requests since the queue was last empty.
    groups: BTreeSet<u32>,
}

struct QueuedRequest {
    id: u64,
    request: Request,
    queued_at_us: u64,
}

/// The result of trying to admit the first request of a queue.
enum Next {
    Admitted(AdmittedRequest),
    /// There is no space for its reply yet.
    Blocked,
    /// The queue was empty and has been removed.
    Empty,
}

/// A forwarded request that has space reserved for its reply.
pub(crate) struct AdmittedRequest {
    pub(crate) id: u64,
    pub(crate) request: Request,
    /// The reserved space in the send queue to the requester.
    pub(crate) reservation: ReplyReservation,
    /// The read was delayed, and its keys may have changed since it arrived. See
    /// `ForwardReply::is_late`.
    pub(crate) is_late: bool,
}

impl Queue {
    /// Returns whether a later request, which reserves `size` bytes, must wait behind those in the queue.
    fn holds_up(&self, request: &Request, size: usize) -> bool {
        let may_pass = size <= PASSING_BYTES_MAX
            && !self.groups.contains(&request.group)
            && !PlantedBug::LargeReplyWaitsForAll.is_planted();
        is_order_sensitive(&request.task) && !may_pass
    }
}

impl ForwardServer {
    /// Starts a request if space for its reply can be reserved. Otherwise queues it, or rejects it
    /// if the queue is full.
    pub(super) fn admit(self: &Rc<Self>, from: ReplicaId, id: u64, request: Request) {
        self.in_flight_count.set(self.in_flight_count.get() + 1);
        let size = self.reservation_size(&request);
        let must_queue =
            self.queues.borrow().get(&from).is_some_and(|it| it.holds_up(&request, size));
        if !must_queue && let Some(reservation) = self.peers.reserve_reply(from, size) {
            return self.serve_admitted(AdmittedRequest {
                id,
                request,
                reservation,
                is_late: false,
            });
        }
        let mut queues = self.queues.borrow_mut();
        let is_first = !queues.contains_key(&from);
        let queue = queues.entry(from).or_default();
        let bytes = queue.bytes + request.size();
        if QUEUED_BYTES_MAX < bytes && !is_first {
            return self.reject(from, id);
        }
        queue.bytes = bytes;
        queue.groups.insert(request.group);
        let queued_at_us = runtime::clock::monotonic_us();
        queue.requests.push_back(QueuedRequest { id, request, queued_at_us });
        if is_first {
            drop(runtime::spawn(Rc::clone(self).drain_queue(from)));
        }
    }

    /// Admits one peer's queued requests as space becomes available, until the queue is empty.
    async fn drain_queue(self: Rc<Self>, from: ReplicaId) {
        loop {
            match self.admit_next(from) {
                Next::Admitted(admitted) => self.serve_admitted(admitted),
                Next::Blocked => {
                    let _space_or_timeout =
                        runtime::timeout(CHECK_INTERVAL, self.peers.reply_space_freed(from)).await;
                }
                Next::Empty => return,
            }
        }
    }

    fn admit_next(&self, from: ReplicaId) -> Next {
        let mut queues = self.queues.borrow_mut();
        let queue = queues.get_mut(&from).expect("the queue exists while its task runs");
        let oldest_us = queue.requests.front().map_or(0, |first| first.queued_at_us);
        if QUEUED_US_MAX < runtime::clock::monotonic_us().saturating_sub(oldest_us) {
            // Reject all of them, so that no request overtakes an earlier one.
            queue.requests.drain(..).for_each(|queued| self.reject(from, queued.id));
        }
        let Some(QueuedRequest { id, request, queued_at_us }) = queue.requests.pop_front() else {
            queues.remove(&from);
            return Next::Empty;
        };
        match self.peers.reserve_reply(from, self.reservation_size(&request)) {
            Some(reservation) => {
                queue.bytes -= request.size();
                Next::Admitted(AdmittedRequest { id, request, reservation, is_late: false })
            }
            None => {
                queue.requests.push_front(QueuedRequest { id, request, queued_at_us });
                Next::Blocked
            }
        }
    }

    /// Replies `Busy`, which makes the peer retry. If this reply is lost, the peer retries after a
    /// timeout.
    fn reject(&self, from: ReplicaId, id: u64) {
        self.in_flight_count.set(self.in_flight_count.get() - 1);
        let outcome = Some(ForwardOutcome::Busy(Busy {}));
        self.peers.send(
            from,
            &Frame::ForwardReply(ForwardReply { id, outcome, ..ForwardReply::default() }),
        );
    }

    fn reservation_size(&self, request: &Request) -> usize {
        // The requests that hold the space may wait for this step to release a lock.
        if matches!(&request.task, Task::Step(step) if step.reply_size() == 0) {
            return 0;
        }
        REPLY_OVERHEAD
            + match &request.task {
                Task::Command(_) | Task::Transaction(_) => self.reply_sizes.of_request(request),
                Task::Range { .. }
                | Task::InRange(_)
                | Task::BackupNext { .. }
                | Task::Value { .. } => VALUE_SIZE_MAX,
                Task::Step(step) => step.reply_size(),
                Task::FlushDb { .. }
                | Task::Evict(_)
                | Task::Versions(_)
                | Task::OpenSession { .. }
                | Task::ChangePlacement(_)
                | Task::Transfer(_)
                | Task::Describe
                | Task::ReadIndex
                | Task::BackupBegin { .. }
                | Task::BackupEnd { .. } => 0,
            }
    }
}

/// Returns whether a task can be part of a pipeline.
fn is_order_sensitive(task: &Task) -> bool {
    matches!(
        task,
        Task::Command(_)
            | Task::Transaction(_)
            | Task::FlushDb { .. }
            | Task::Range { .. }
            | Task::InRange(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::OwnedInvocation;

    #[test]
    fn only_a_small_command_for_another_shard_passes_the_queue() {
        let queue = Queue { groups: [1].into(), ..Queue::default() };
        let get = |group| Request::new(group, Task::Command(OwnedInvocation::of(&[b"GET", b"a"])));

        assert!(!queue.holds_up(&get(2), PASSING_BYTES_MAX));
        assert!(queue.holds_up(&get(2), PASSING_BYTES_MAX + 1));
        assert!(queue.holds_up(&get(1), REPLY_OVERHEAD));
        assert!(!queue.holds_up(&Request::new(1, Task::Describe), REPLY_OVERHEAD));
    }
}
