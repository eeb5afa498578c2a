//! Serves the requests that other nodes forward to this one. `transport::Forwarder` is the sending
//! side.
//!
//! **Invariant.** The outcomes `NotLeader` and `UnknownSession` mean that this copy of the request
//! had no effect. If its outcome is unknown, the reply is `Busy`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::ReplicaId;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{
    Busy, Forward, ForwardOutcome, ForwardReply, NotLeader, StaleEpoch, UnknownSession,
};
use evenkeel_wire::reply::Reply;

use self::admission::{AdmittedRequest, Queue};
use crate::context::{DEFAULT_ID, NodeContext, PLACEMENT_GROUP, keyspace_of};
use crate::encoding::reply;
use crate::replication::{Attempt, Groups, ProposalResult, Recipient, to_response};
use crate::router::local::LocalExecutor;
use crate::router::local::read_validation::ReadVersions;
use crate::router::reply_size::ReplySizes;
use crate::state_machine::{Outcome, SessionLookup};
use crate::task::{Request, Task, Unserved, value_lost};
use crate::transport::{Peers, decode_request};

mod admission;

/// Maximum number of forwarded requests that are running or queued.
pub(crate) const SERVED_COUNT_MAX: usize = 16_384;

/// Serves the requests that other nodes forward to this one.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct ForwardServer {
    context: Rc<NodeContext>,
    peers: Rc<Peers>,
    groups: Rc<Groups>,
    local: Rc<LocalExecutor>,
    reply_sizes: Rc<ReplySizes>,
    /// Number of requests that are running or queued.
    in_flight_count: Cell<usize>,
    /// Queued requests, by sender.
    queues: RefCell<BTreeMap<ReplicaId, Queue>>,
}

impl ForwardServer {
    pub(crate) fn new(
        context: &Rc<NodeContext>,
        peers: &Rc<Peers>,
        groups: &Rc<Groups>,
        local: &Rc<LocalExecutor>,
        reply_sizes: &Rc<ReplySizes>,
    ) -> Rc<ForwardServer> {
        Rc::new(ForwardServer {
            context: Rc::clone(context),
            peers: Rc::clone(peers),
            groups: Rc::clone(groups),
            local: Rc::clone(local),
            reply_sizes: Rc::clone(reply_sizes),
            in_flight_count: Cell::default(),
            queues: RefCell::default(),
        })
    }

    /// Handles a forwarded request. Rejects it at once if this node is overloaded, the sender's
    /// placement map is stale or the request is invalid.
    pub(crate) fn serve_forward(self: &Rc<Self>, from: ReplicaId, forward: Forward) {
        let id = forward.id;
        let rejection = if SERVED_COUNT_MAX <= self.in_flight_count.get() {
            Some(ForwardOutcome::Busy(Busy {}))
        } else if forward.map_epoch < self.peers.map_epoch() {
            let epoch = self.peers.map_epoch();
            Some(ForwardOutcome::StaleEpoch(StaleEpoch { epoch }))
        } else {
            None
        };
        let request = decode_request(forward).filter(|request| {
            let is_placement_change = matches!(request.task, Task::ChangePlacement(_));
            let is_for_any_group = matches!(request.task, Task::ReadIndex);
            let is_valid_target =
                is_for_any_group || is_placement_change == (request.group == PLACEMENT_GROUP);
            // A keyspace that this node has not opened yet has no leader here, and the sender retries.
            is_valid_target
                && (self.context.has_group(request.group)
                    || keyspace_of(request.group) != DEFAULT_ID)
        });
        let (Some(request), None) = (request, &rejection) else {
            let invalid = || ForwardOutcome::Failed("ERR invalid forwarded request".to_string());
            let outcome = Some(rejection.unwrap_or_else(invalid));
            let response = ForwardReply { id, outcome, ..ForwardReply::default() };
            self.peers.send(from, &Frame::ForwardReply(response));
            return;
        };
        self.admit(from, id, request);
    }

    /// Executes an admitted request. A proposal is answered by a callback when its result is known,
    /// so a task is spawned only for other kinds of waiting or for another attempt.
    fn serve_admitted(self: &Rc<Self>, admitted: AdmittedRequest) {
        let attempt = match self.local.first_try(&admitted.request) {
            Attempt::Answered(reply) => return self.send_result(&admitted, Ok(reply)),
            Attempt::Unserved(unserved) => return self.send_result(&admitted, Err(unserved)),
            Attempt::Proposed { result: index, .. } => {
                let mut group = self.groups.get_mut(admitted.request.group);
                if !group.is_pending(index) {
                    // The entry was applied within the step. A retry finds its reply in the session
                    // table.
                    return self.send_result(&admitted, Err(Unserved::OutcomeUnknown));
                }
                // A strong reference would form a cycle, because `self` holds the groups.
                let this = Rc::downgrade(self);
                let on_result = move |result| {
                    if let Some(this) = this.upgrade() {
                        this.reply_to_proposal(admitted, result);
                    }
                };
                group.set_recipient(index, Recipient::Peer(Box::new(on_result)));
                return;
            }
            Attempt::Confirming(receiver) => Attempt::Confirming(receiver),
            Attempt::AwaitingBarrier(receiver) => Attempt::AwaitingBarrier(receiver),
            Attempt::Fetch(missing) => Attempt::Fetch(missing),
            Attempt::AwaitingDisk(receiver) => Attempt::AwaitingDisk(receiver),
        };
        let read_set = self.local.read_set(&admitted.request, &attempt);
        drop(runtime::spawn(Rc::clone(self).serve_slow_path(admitted, Some((attempt, read_set)))));
    }

    /// Executes a request that has to wait, and replies. `first` is the attempt already made, if
    /// any.
    async fn serve_slow_path(
        self: Rc<Self>,
        mut admitted: AdmittedRequest,
        first: Option<(Attempt, ReadVersions)>,
    ) {
        let (first, read_set) =
            first.unwrap_or_else(|| (self.local.attempt(&admitted.request), ReadVersions::Unknown));
        let response = self.local.lead(&admitted.request, first);
        let response = runtime::timeout(self.context.config().request_timeout, response).await;
        admitted.is_late = admitted.request.request_id.is_none()
            && self.local.has_changed_since(&admitted.request, &read_set);
        self.send_result(&admitted, response.unwrap_or(Err(Unserved::OutcomeUnknown)));
    }

    /// Replies to a forwarded request whose proposal has a result, or evaluates it again if the
    /// proposal had no effect.
    fn reply_to_proposal(self: &Rc<Self>, mut admitted: AdmittedRequest, result: ProposalResult) {
        if let ProposalResult::Applied(Outcome::Applied(bytes) | Outcome::Repeated(bytes)) = result
        {
            return self.send_outcome(&admitted, ForwardOutcome::Reply(bytes), false);
        }
        match to_response(result) {
            Some(response) => self.send_result(&admitted, response),
            None => {
                // The sender may have resent the write by now. If that copy is applied first, this
                // one has no effect, so treat it as a retry.
                admitted.request.is_retry = admitted.request.request_id.is_some();
                drop(runtime::spawn(Rc::clone(self).serve_slow_path(admitted, None)));
            }
        }
    }

    /// Converts the result of a forwarded request to its wire outcome and sends it.
    fn send_result(&self, admitted: &AdmittedRequest, response: Result<Reply, Unserved>) {
        let Request { group, request_id: stamp, is_retry, .. } = admitted.request;
        let is_unapplied = |request_id| {
            let group = self.groups.get(group);
            group.machine().sessions.lookup(request_id) == SessionLookup::New
        };
        let retry_may_differ = response.is_ok() && !is_retry && stamp.is_some_and(is_unapplied);
        let outcome = match response {
            Ok(value) => ForwardOutcome::Reply(Bytes::from(reply::encode(&value))),
            Err(Unserved::NotLeader(leader)) => {
                let leader = leader.map(|leader| leader.0);
                ForwardOutcome::NotLeader(NotLeader { leader })
            }
            Err(Unserved::NoSession) => ForwardOutcome::UnknownSession(UnknownSession {}),
            Err(Unserved::ValueLost) => ForwardOutcome::Failed(value_lost().into()),
            // `NotLeader` would be wrong here: it tells the sender that the request had no effect.
            Err(Unserved::Busy | Unserved::Damaged | Unserved::OutcomeUnknown) => {
                ForwardOutcome::Busy(Busy {})
            }
        };
        self.send_outcome(admitted, outcome, retry_may_differ);
    }

    /// Sends the reply and ends the request. `retry_may_differ` is set for a write that was answered
    /// without a log entry, so that a retry of it could still take effect.
    fn send_outcome(
        &self,
        admitted: &AdmittedRequest,
        outcome: ForwardOutcome,
        retry_may_differ: bool,
    ) {
        self.in_flight_count.set(self.in_flight_count.get() - 1);
        let id = admitted.id;
        let is_late = admitted.is_late;
        let frame = |outcome| {
            let outcome = Some(outcome);
            Frame::ForwardReply(ForwardReply { id, outcome, retry_may_differ, is_late })
        };
        if self.peers.send_reply(&admitted.reservation, &frame(outcome)).is_err() {
            let error = ErrorKind::ReplyTooLarge.error(": request less data");
            let failed = frame(ForwardOutcome::Failed(error.into()));
            self.peers
                .send_reply(&admitted.reservation, &failed)
                .expect("a short error fits into a frame");
        }
    }

    /// Returns the number of forwarded requests that are running or queued.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight_count.get()
    }
}
