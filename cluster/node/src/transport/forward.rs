//! The client side of request forwarding: sends a request to another node and waits for its reply.
//!
//! An unanswered request is sent again under the same id. After that, a refusal no longer proves
//! that the request was not executed, so it is reported as `ForwardResult::Lost`.
//!
//! Only the replicas of a group hear of its next leader. Any other node gives up on a leader that has
//! sent nothing for an election timeout, and then asks them.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::paxos::timing::Timing;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::Message as Frame;
use evenkeel_wire::peer::messages::{ForwardOutcome, ForwardReply};
use evenkeel_wire::reply::Reply;

use self::wire::{encode_request, from_outcome};
use crate::api::NodeStatus;
use crate::task::{Request, Unserved, is_capacity_error};
use crate::transport::{Peers, PendingRequests};

pub(super) mod wire;

/// Time to wait for a reply before sending the request again. The reply may be lost, or the peer
/// may have failed. See also `admission::QUEUED_US_MAX`.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_millis(1000);

/// Sends requests to other nodes and matches replies to them.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Forwarder {
    peers: Rc<Peers>,
    in_flight: PendingRequests<PendingForward, (ForwardOutcome, IsLate)>,
    deadlines: runtime::Deadlines,
    /// A leader that has left a request unanswered for this long, and sent nothing else, has failed.
    silence_us_max: u64,
}

/// A forwarded request in flight.
struct PendingForward {
    group: u32,
    to: ReplicaId,
    /// Only the group's leader can serve the request.
    needs_leader: bool,
    /// The request was sent more than once.
    was_retried: bool,
}

/// See `ForwardReply::is_late`. Also true for the reply to a request that was sent more than once.
pub(crate) type IsLate = bool;

/// The result of a forwarded request.
pub(crate) enum ForwardResult {
    Reply(Reply),
    Unserved(Unserved),
    /// No usable reply arrived. The request may or may not have been executed.
    Lost,
}

impl Forwarder {
    pub(crate) fn new(peers: &Rc<Peers>, timing: &Timing) -> Rc<Forwarder> {
        Rc::new(Forwarder {
            peers: Rc::clone(peers),
            in_flight: PendingRequests::default(),
            deadlines: runtime::Deadlines::default(),
            silence_us_max: timing.election_max.0,
        })
    }

    /// Sends a request to the presumed leader of its group and waits for the result until
    /// `deadline`.
    pub(crate) async fn forward(
        &self,
        leader: ReplicaId,
        request: &Request,
        deadline: u64,
    ) -> ForwardResult {
        self.forward_in_order(leader, request, deadline).await.0
    }

    /// Like `forward`, but also returns whether the reply is late, for callers that keep pipeline
    /// order.
    pub(crate) async fn forward_in_order(
        &self,
        leader: ReplicaId,
        request: &Request,
        deadline: u64,
    ) -> (ForwardResult, IsLate) {
        let needs_leader = request.task.needs_leader();
        let gives_up = needs_leader && !PlantedBug::SilentLeaderAwaited.is_planted();
        let silence_us_max = if gives_up { self.silence_us_max } else { u64::MAX };
        let mut now_us = runtime::clock::monotonic_us();
        if silence_us_max <= self.peers.unanswered_us(leader, now_us) {
            return (ForwardResult::Unserved(Unserved::NotLeader(None)), false);
        }

        let group = request.group;
        let pending = PendingForward { group, to: leader, needs_leader, was_retried: false };
        let (id, mut receiver) = self.in_flight.register(pending);
        let _guard =
            (!PlantedBug::LostAnswerAwaited.is_planted()).then(|| self.in_flight.guard(id));
        if !self.send_forward(id, leader, request, request.is_retry) {
            return (ForwardResult::Unserved(Unserved::Busy), false);
        }

        let mut was_retried = false;
        let mut resend_us = now_us + REPLY_TIMEOUT.as_micros() as u64;
        loop {
            let busy_us = self.peers.busy_us(leader);
            let silent_us = self.peers.expect_answer(leader, now_us).saturating_add(silence_us_max);
            let wake_us = deadline.min(resend_us).min(silent_us);
            match self.deadlines.timeout_at(wake_us, &mut receiver).await {
                Ok(Ok((outcome, is_late))) => {
                    let result = from_outcome(outcome).after_retry(was_retried);
                    return (result, is_late || was_retried);
                }
                Ok(Err(_)) => return (ForwardResult::Lost, false),
                Err(_) => now_us = runtime::clock::monotonic_us(),
            }
            if wake_us == deadline || silence_us_max <= self.peers.unanswered_us(leader, now_us) {
                return (ForwardResult::Lost, false);
            }

            // The leader may be evaluating this request. Its sum is gone if it has left the cluster.
            resend_us += self.peers.busy_us(leader).saturating_sub(busy_us);
            if wake_us < resend_us {
                continue;
            }

            // The reply may only be delayed, and may hold data that cannot be produced again, such as
            // the result of `GETDEL`. Resend under the same id and accept the first reply; see
            // `handle_reply`.
            was_retried = true;
            resend_us = now_us + REPLY_TIMEOUT.as_micros() as u64;
            self.in_flight.with(id, |pending| pending.was_retried = true);
            if !self.peers.is_responsive(leader) || !self.send_forward(id, leader, request, true) {
                return (ForwardResult::Lost, false);
            }
        }
    }

    /// Passes a reply to the task that waits for it. Returns the reply if there is no such task.
    pub(crate) fn handle_reply(&self, answer: ForwardReply) -> Option<ForwardReply> {
        if answer.retry_may_differ
            && self.in_flight.with(answer.id, |pending| pending.was_retried) == Some(true)
            && !PlantedBug::FirstAnswerCounts.is_planted()
        {
            return None; // A retry is in flight, and its reply is the final one.
        }
        let Some(sender) = self.in_flight.remove(answer.id) else { return Some(answer) };
        if let Some(outcome) = answer.outcome {
            let _gone = sender.send((outcome, answer.is_late));
        }
        None
    }

    /// Fails the requests that wait for a former leader of `group`, which may never reply. Their
    /// outcome is unknown.
    pub(crate) fn leader_changed(&self, group: u32, leader: ReplicaId) {
        self.in_flight.retain(|pending| {
            !pending.needs_leader || pending.group != group || pending.to == leader
        });
    }

    /// Fills in this module's fields of the node's status.
    pub(crate) fn report(&self, status: &mut NodeStatus) {
        status.forwards_awaited = self.in_flight.len();
    }

    /// Queues a request. This is a separate function so that the future of `forward` does not hold
    /// the frame while it waits.
    fn send_forward(&self, id: u64, leader: ReplicaId, request: &Request, is_retry: bool) -> bool {
        let mut forward = Box::new(encode_request(id, request, self.peers.map_epoch()));
        forward.is_retry = is_retry && 0 < forward.session;
        self.peers.send(leader, &Frame::Forward(forward))
    }
}

impl ForwardResult {
    /// Accounts for retries: a refusal applies to one attempt only, so after a retry the outcome is
    /// unknown.
    fn after_retry(self, was_retried: bool) -> ForwardResult {
        match self {
            ForwardResult::Reply(reply) if was_retried && is_capacity_error(&reply) => {
                ForwardResult::Lost
            }
            ForwardResult::Unserved(_) if was_retried => ForwardResult::Lost,
            answer => answer,
        }
    }
}
