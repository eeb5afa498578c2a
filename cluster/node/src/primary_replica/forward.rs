//! Forwards requests to the primaries on other nodes, in one frame for each node and round. If the
//! link to a primary is broken, a third node relays the frames.
//!
//! **Invariant.** A request is sent once. It counts as refused only if it was certainly not executed. It is not
//! reported as settled while it is in flight or in doubt.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{Primary, ShardId};
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::peer::primary_replica::{EncodedWork, FrameBuilder, Response, Responses};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::host::Host;
use super::outbox::{FRAME_BYTES, find_or_push, send_frame};
use super::replies::IN_DOUBT;
use crate::context::{Deadline, Feature, now};
use crate::encoding;
use crate::task::step::is_conflict;
use crate::transport::PendingRequests;

/// Maximum number of requests that wait for another node. Further ones wait here.
const IN_FLIGHT_COUNT_MAX: usize = 65_536;

/// A request that may be sent again is given up after this time, if that is less than the request timeout.
const READ_TIMEOUT_US: u64 = 700_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    /// Also a short step of a transaction.
    Read,
    Write,
    /// It gets this many request timeouts.
    LongStep(u64),
}

/// The result of a forwarded request. If its channel closes instead, the outcome is unknown and stays so.
pub(super) enum Forwarded {
    Reply(Reply),
    /// The request was not executed and never will be.
    Refused,
    /// The same, because of a lock.
    Locked,
    /// A write may have been executed. Sending it again tells.
    InDoubt(Doubt),
}

/// The attempt at a write whose outcome is unknown. While this exists, the primaries keep the receipt.
pub(super) struct Doubt {
    pub(super) id: u64,
    /// The shard's epoch that the attempt named.
    pub(super) epoch: u64,
    all: Rc<RefCell<BTreeSet<u64>>>,
}

impl Drop for Doubt {
    fn drop(&mut self) {
        self.all.borrow_mut().remove(&self.id);
    }
}

impl RequestKind {
    #[inline]
    pub(super) fn of(is_write: bool) -> RequestKind {
        if is_write { RequestKind::Write } else { RequestKind::Read }
    }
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
    /// The id of each `Doubt`.
    doubts: Rc<RefCell<BTreeSet<u64>>>,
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
    leaves_receipt: bool,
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
            doubts: Rc::default(),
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
        kind: RequestKind,
        deadline: Deadline,
    ) -> Option<oneshot::Receiver<Forwarded>> {
        if IN_FLIGHT_COUNT_MAX <= self.in_flight.len() || self.host.context.is_closing() {
            return None;
        }
        let timeouts = self.host.context.timeouts();
        let sent_us = timeouts.running_us(self.host.wakeup.round_time().0);
        let leaves_receipt =
            kind == RequestKind::Write && self.host.context.supports(Feature::Receipts);
        let is_cheap_to_repeat =
            kind == RequestKind::Read || leaves_receipt && work.size() < FRAME_BYTES;
        let timeout_us_max = if is_cheap_to_repeat { READ_TIMEOUT_US } else { u64::MAX };
        let count = if let RequestKind::LongStep(count) = kind { count } else { 1 };
        let timeout_us = (count * timeouts.request_timeout_us()).min(timeout_us_max);
        let (lost_at_us, cap_us) = (sent_us + timeout_us, deadline.cap_us());
        let sent = Sent { route, leaves_receipt, sent_us, timeout_us, lost_at_us, cap_us };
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
        for RequestFrame { to, ids, mut frame } in self.frames.take() {
            if host.context.supports(Feature::Receipts) {
                frame.set_settled_below(self.settled_below());
            }
            let next = host.relay_to(to, now()).unwrap_or(to);
            if !send_frame(&host.peers, host.me.node, next, to, frame) {
                ids.iter().for_each(|id| self.in_flight.complete(*id, Forwarded::Refused));
            }
        }
    }

    /// Returns the lowest id of a request that may still be repeated.
    pub(super) fn settled_below(&self) -> u64 {
        let in_doubt = self.doubts.borrow().first().copied();
        let in_doubt = in_doubt.filter(|_| !PlantedBug::DoubtReportedAsSettled.is_planted());
        self.in_flight.lowest_id().min(in_doubt.unwrap_or(u64::MAX))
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
                IN_DOUBT => match self.in_flight.with(id, |sent| self.doubt(id, sent)).flatten() {
                    Some(doubt) => doubt,
                    None => {
                        self.in_flight.remove(id);
                        continue;
                    }
                },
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
        let is_awaited = |sent: &mut Sent| {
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
        };
        self.in_flight.complete_unless(is_awaited, |id, sent| self.doubt(id, sent));
    }

    /// Returns the result of a request whose outcome is unknown, if it can be repeated.
    fn doubt(&self, id: u64, sent: &Sent) -> Option<Forwarded> {
        sent.leaves_receipt.then(|| {
            self.doubts.borrow_mut().insert(id);
            Forwarded::InDoubt(Doubt { id, epoch: sent.route.epoch, all: Rc::clone(&self.doubts) })
        })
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
