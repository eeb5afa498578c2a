//! Forwards requests to the primaries on other nodes, in one frame for each node and round. If the
//! link to a primary is broken, a third node relays the frames.
//!
//! **Invariant.** A request is sent once. It counts as refused only if it was certainly not executed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{Primary, ShardId};
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::peer::primary_replica::{EncodedWork, FrameBuilder, Response, Responses};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::host::Host;
use super::outbox::{FRAME_BYTES, find_or_push, send_frame};
use crate::context::{Deadline, now};
use crate::encoding;
use crate::task::step::is_conflict;
use crate::transport::PendingRequests;

/// Maximum number of requests that wait for another node. Further ones wait here.
const IN_FLIGHT_COUNT_MAX: usize = 65_536;

/// A request that may be sent again is given up after this time, if that is less than the request timeout.
const READ_TIMEOUT_US: u64 = 700_000;

/// The result of a forwarded request. If its channel closes instead, the outcome is unknown.
pub(super) enum Forwarded {
    Reply(Reply),
    /// The request was not executed and never will be.
    Refused,
    /// The same, because of a lock.
    Locked,
}

impl Forwarded {
    pub(super) fn of(reply: Reply) -> Forwarded {
        if is_conflict(&reply) { Forwarded::Locked } else { Forwarded::Reply(reply) }
    }
}

/// A shard's primary on another node.
#[derive(Clone, Copy)]
pub(super) struct PrimaryRoute {
    pub(super) shard: ShardId,
    pub(super) epoch: u64,
    pub(super) primary: Process,
}

/// Sends requests to other nodes, and matches the responses to them.
#[derive(evenkeel_derive::Tables)]
pub(super) struct RemotePrimaries {
    host: Rc<Host>,
    in_flight: PendingRequests<Sent, Forwarded>,
    /// The requests of this round.
    frames: RefCell<Vec<RequestFrame>>,
    /// For each node that has answered since the last tick, when the latest answered request was sent.
    answered_us: RefCell<BTreeMap<ReplicaId, u64>>,
    sent_count: Cell<u64>,
    /// The highest map epoch that a response has reported.
    newest_map_epoch: Cell<u64>,
}

/// A request in flight. Its times are running times.
struct Sent {
    route: PrimaryRoute,
    sent_us: u64,
    /// The request or its response counts as lost after this long without progress.
    timeout_us: u64,
    lost_at_us: u64,
    cap_us: u64,
}

struct RequestFrame {
    to: ReplicaId,
    ids: Vec<u64>,
    frame: FrameBuilder,
}

impl RemotePrimaries {
    pub(super) fn new(host: &Rc<Host>) -> Rc<RemotePrimaries> {
        Rc::new(RemotePrimaries {
            host: Rc::clone(host),
            in_flight: PendingRequests::default(),
            frames: RefCell::default(),
            answered_us: RefCell::default(),
            sent_count: Cell::default(),
            newest_map_epoch: Cell::default(),
        })
    }

    pub(super) fn sent_count(&self) -> u64 {
        self.sent_count.get()
    }

    pub(super) fn newest_map_epoch(&self) -> u64 {
        self.newest_map_epoch.get()
    }

    /// Sends a request at the end of the round. Returns `None` if too many are in flight.
    #[inline]
    pub(super) fn send(
        &self,
        route: PrimaryRoute,
        work: &EncodedWork,
        is_write: bool,
        deadline: Deadline,
    ) -> Option<oneshot::Receiver<Forwarded>> {
        if IN_FLIGHT_COUNT_MAX <= self.in_flight.len() || self.host.context.is_closing() {
            return None;
        }
        let timeouts = self.host.context.timeouts();
        let sent_us = timeouts.running_us(self.host.wakeup.round_time().0);
        let timeout_us_max = if is_write { u64::MAX } else { READ_TIMEOUT_US };
        let timeout_us = timeouts.request_timeout_us().min(timeout_us_max);
        let lost_at_us = sent_us + timeout_us;
        let sent = Sent { route, sent_us, timeout_us, lost_at_us, cap_us: deadline.cap_us() };
        let (id, receiver) = self.in_flight.register(sent);
        self.sent_count.update(|count| count + 1);
        if self.add_to_frame(route, id, work) < FRAME_BYTES {
            self.host.wakeup.wake();
        } else {
            self.send_frames();
        }
        Some(receiver)
    }

    /// Sends the requests of this round.
    pub(super) fn send_frames(&self) {
        let host = &self.host;
        for RequestFrame { to, ids, frame } in self.frames.take() {
            let next = host.relay_to(to, now()).unwrap_or(to);
            if !send_frame(&host.peers, host.me.node, next, to, frame) {
                ids.iter().for_each(|id| self.in_flight.complete(*id, Forwarded::Refused));
            }
        }
    }

    pub(super) fn on_responses(&self, from: ReplicaId, responses: Responses) {
        if responses.run_id != self.host.me.run_id {
            return;
        }
        self.newest_map_epoch.update(|epoch| epoch.max(responses.map_epoch));
        let last = responses.responses.last();
        if let Some(sent_us) =
            last.and_then(|last| self.in_flight.with(last.id, |sent| sent.sent_us))
        {
            let mut answered_us = self.answered_us.borrow_mut();
            let latest_us = answered_us.entry(from).or_default();
            *latest_us = sent_us.max(*latest_us);
        }
        for Response { id, reply } in responses.responses {
            let result = match &reply[..] {
                [] => Forwarded::Refused,
                b"+OK\r\n" => Forwarded::Reply(Reply::OK),
                _ => Forwarded::of(encoding::reply::decode(&reply)),
            };
            self.in_flight.complete(id, result);
        }
    }

    /// Gives up the requests that seem lost, or whose primary has stopped running and was replaced. After a
    /// handover, the former primary still answers.
    ///
    /// A request does not seem lost while its node answers earlier ones, or while any node is computing.
    pub(super) fn abandon_lost(&self, now: Micros) {
        let (host, answered_us) = (&self.host, self.answered_us.take());
        let (core, timeouts) = (host.core.borrow(), host.context.timeouts());
        let running_us = timeouts.running_us(now.0);
        let busy_us = timeouts.running_us(host.peers.watchdog().peer_busy_us());
        self.in_flight.retain(|sent| {
            let PrimaryRoute { shard, epoch, primary } = sent.route;
            let is_current = core.primary_of(shard).is_some_and(|it: &Primary| it.epoch == epoch);
            if !is_current && core.is_indirect(primary.node) {
                // The voters do not tell whether the node has restarted.
                sent.cap_us = sent.cap_us.min(running_us + READ_TIMEOUT_US);
            }
            let is_queued = answered_us.get(&primary.node).is_some_and(|us| *us <= sent.sent_us);
            let progress_us = if is_queued { running_us } else { busy_us };
            sent.lost_at_us = sent.lost_at_us.max(progress_us + sent.timeout_us);
            running_us < sent.lost_at_us.min(sent.cap_us)
                && (is_current || core.is_running(primary, now))
                && !host.context.is_closing()
        });
    }

    /// Returns the new size of the frame.
    #[inline]
    fn add_to_frame(&self, route: PrimaryRoute, id: u64, work: &EncodedWork) -> usize {
        let (to, mut frames) = (route.primary.node, self.frames.borrow_mut());
        let run_id = self.host.me.run_id;
        let new = || RequestFrame { to, ids: Vec::new(), frame: FrameBuilder::requests(run_id) };
        let RequestFrame { ids, frame, .. } =
            find_or_push(&mut frames, |frame| frame.to == to, new);
        assert!(ids.last().is_none_or(|last| *last < id), "requests are sent in order, once each");
        ids.push(id);
        frame.add_request(id, route.shard.keyspace.0, route.shard.shard, route.epoch, work);
        frame.size()
    }
}
