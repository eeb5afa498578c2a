//! Forwards requests to the primaries on other nodes, and sliced reads to the leaders, in one frame for each node and
//! round. If the link to that node is broken, a third one relays the frames.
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
use super::sliced::SlicedCommand;
use crate::context::{Deadline, now, shard_of};
use crate::encoding;
use crate::request::pipeline::{ReadTarget, SlicedRead};
use crate::router::Router;
use crate::task::step::is_conflict;
use crate::transport::InFlight;

/// Maximum number of requests that wait for another node. Further ones wait here.
const IN_FLIGHT_COUNT_MAX: usize = 65_536;

/// A request that may be sent again is given up after this time, if that is less than the request timeout.
const READ_TIMEOUT_US: u64 = 700_000;

/// Marks a request for a leader. No primary has this epoch.
pub(super) const NO_EPOCH: u64 = 0;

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
    /// The epoch of the map by which the attempt was routed.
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
    /// The epoch of the map that has this route.
    pub(super) map_epoch: u64,
    pub(super) primary: Process,
}

/// Sends requests to other nodes, and matches the responses to them.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct RemotePrimaries {
    host: Rc<Host>,
    router: Rc<Router>,
    in_flight: InFlight<Sent>,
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
    recipient: Recipient,
    leaves_receipt: bool,
    sent_us: u64,
    /// The request or its response counts as lost after this long without progress.
    timeout_us: u64,
    lost_at_us: u64,
    cap_us: u64,
}

/// What waits for the result of a request.
enum Recipient {
    Task(PrimaryRoute, oneshot::Sender<Forwarded>),
    Command(PrimaryRoute, SlicedCommand),
    Read(ReadTarget, SlicedRead),
}

struct RequestFrame {
    to: ReplicaId,
    ids: Vec<u64>,
    frame: FrameBuilder,
    /// Some requests are for a leader, whose silence ends them.
    has_reads: bool,
}

impl RemotePrimaries {
    pub(super) fn new(host: &Rc<Host>, router: &Rc<Router>) -> Rc<RemotePrimaries> {
        Rc::new(RemotePrimaries {
            host: Rc::clone(host),
            router: Rc::clone(router),
            // A response names the process that it is for, so the ids can be short.
            in_flight: InFlight::new(0),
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

    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    pub(super) fn newest_map_epoch(&self) -> u64 {
        self.newest_map_epoch.get()
    }

    /// Returns whether another request may be sent now.
    #[inline]
    pub(crate) fn has_room(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_COUNT_MAX && !self.host.context.is_closing()
    }

    /// Sends a request at the end of the round. Returns `None` if too many are in flight.
    pub(super) fn send(
        &self,
        route: PrimaryRoute,
        work: &EncodedWork,
        kind: RequestKind,
        deadline: Deadline,
    ) -> Option<oneshot::Receiver<Forwarded>> {
        if !self.has_room() {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let frame_size =
            self.add_to_frame(route.primary.node, route.shard, route.epoch, work.as_bytes());
        self.await_response(Recipient::Task(route, sender), kind, work.size(), deadline.cap_us());
        self.send_soon(frame_size);
        Some(receiver)
    }

    /// Like `send`, for the first attempt of a command. The caller checks `has_room`.
    #[inline]
    pub(super) fn send_sliced(&self, route: PrimaryRoute, command: SlicedCommand) {
        let work = command.responder.request();
        let frame_size = self.add_to_frame(route.primary.node, route.shard, route.epoch, &work);
        let size = work.len();
        drop(work);

        let kind = RequestKind::of(command.is_write);
        let cap_us = command.deadline.cap_us();
        self.await_response(Recipient::Command(route, command), kind, size, cap_us);
        self.send_soon(frame_size);
    }

    /// Like `send_sliced`, for the leader of a Paxos or Raft shard.
    #[inline]
    pub(crate) fn send_read(&self, target: ReadTarget, read: SlicedRead) {
        let shard = shard_of(target.group).expect("a key belongs to a shard");
        let frame_size =
            self.add_to_frame(target.leader, shard, NO_EPOCH, &read.responder().request());
        self.await_response(Recipient::Read(target, read), RequestKind::Read, 0, u64::MAX);
        self.send_soon(frame_size);
    }

    /// Returns a time in the current round; see `Wakeup::round_time`.
    #[inline]
    pub(crate) fn round_time(&self) -> Micros {
        self.host.wakeup.round_time()
    }

    /// Sends the requests of this round.
    pub(super) fn send_frames(&self) {
        let host = &self.host;
        for RequestFrame { to, ids, mut frame, has_reads } in self.frames.take() {
            frame.set_settled_below(self.settled_below());
            let next = host.relay_to(to, now()).unwrap_or(to);
            if !send_frame(&host.peers, host.me.node, next, to, frame) {
                let unsent = ids.iter().filter_map(|id| self.in_flight.remove(*id));
                unsent.for_each(|sent| self.complete(sent, Some(Forwarded::Refused)));
            } else if has_reads {
                host.peers.expect_answer(next, now().0);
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

        let now_us = now().0;
        for Response { id, reply } in &responses.responses {
            let Some(sent) = self.in_flight.remove(*id) else { continue };
            // An error may be a refusal.
            let is_reply = !matches!(reply.first(), None | Some(b'-' | b'?'));
            match sent.recipient {
                Recipient::Command(route, command) if is_reply => {
                    command.record_write(&self.host, &route);
                    command.responder.answer_encoded(reply);
                }
                Recipient::Read(_, read) if is_reply => read.answer_encoded(reply, now_us),
                _ => {
                    let result = match &reply[..] {
                        [] => Some(Forwarded::Refused),
                        IN_DOUBT => self.doubt(*id, &sent),
                        _ => Some(Forwarded::of(encoding::reply::decode(reply))),
                    };
                    self.complete(sent, result);
                }
            }
        }
    }

    /// Gives up the requests that seem lost, or whose primary has stopped running and was replaced. After a
    /// handover, the former primary still answers.
    ///
    /// A request does not seem lost while its node answers earlier ones, or while any node is computing.
    pub(super) fn abandon_lost(&self, now: Micros) {
        let host = &self.host;
        let answered_us = self.answered_us.take();
        let core = host.core.borrow();
        let timeouts = host.context.timeouts();
        let running_us = timeouts.running_us(now.0);
        let busy_us = timeouts.running_us(host.peers.watchdog().peer_busy_us());
        let is_awaited = |sent: &mut Sent| {
            let (node, may_answer) = match sent.recipient {
                Recipient::Task(route, _) | Recipient::Command(route, _) => {
                    let PrimaryRoute { shard, epoch, primary, .. } = route;
                    let is_current =
                        core.primary_of(shard).is_some_and(|it: &Primary| it.epoch == epoch);
                    if !is_current && core.is_indirect(primary.node) {
                        // The voters do not tell whether the node has restarted.
                        sent.cap_us = sent.cap_us.min(running_us + READ_TIMEOUT_US);
                    }
                    (primary.node, is_current || core.is_running(primary, now))
                }
                Recipient::Read(target, _) => (target.leader, self.may_still_lead(target, now)),
            };

            let is_queued = answered_us.get(&node).is_some_and(|us| *us <= sent.sent_us);
            let progress_us = if is_queued { running_us } else { busy_us };
            sent.lost_at_us = sent.lost_at_us.max(progress_us + sent.timeout_us);
            running_us < sent.lost_at_us.min(sent.cap_us)
                && may_answer
                && !host.context.is_closing()
        };
        let lost = self.in_flight.remove_unless(is_awaited);
        drop(core);

        for (id, sent) in lost {
            let result = self.doubt(id, &sent);
            self.complete(sent, result);
        }
    }

    /// Returns whether this node knows no other leader, and the leader has not been silent for an election timeout.
    fn may_still_lead(&self, ReadTarget { group, leader, .. }: ReadTarget, now: Micros) -> bool {
        let silence_us_max = self.host.context.config().timing.election_max.0;
        self.host.groups.leader_of(group).is_none_or(|known| known == leader)
            && self.host.peers.unanswered_us(leader, now.0) < silence_us_max
    }

    /// Passes on a result, or `None` if the outcome is unknown and stays so.
    fn complete(&self, sent: Sent, result: Option<Forwarded>) {
        match (sent.recipient, result) {
            (Recipient::Task(_, sender), Some(result)) => drop(sender.send(result)),
            (Recipient::Task(..), None) => (),
            (Recipient::Command(route, command), result) => command.finish(&route, result),
            (Recipient::Read(_, read), _) => self.router.repeat_reads(read),
        }
    }

    /// Returns the result of a request whose outcome is unknown, if it can be repeated.
    fn doubt(&self, id: u64, sent: &Sent) -> Option<Forwarded> {
        let (Recipient::Task(route, _) | Recipient::Command(route, _)) = &sent.recipient else {
            return None;
        };
        sent.leaves_receipt.then(|| {
            self.doubts.borrow_mut().insert(id);
            Forwarded::InDoubt(Doubt { id, epoch: route.map_epoch, all: Rc::clone(&self.doubts) })
        })
    }

    /// Adds the next request to its frame, and returns the frame's new size. `await_response` must follow.
    #[inline]
    fn add_to_frame(&self, to: ReplicaId, shard: ShardId, epoch: u64, work: &[u8]) -> usize {
        let mut frames = self.frames.borrow_mut();
        let new = || {
            let frame = FrameBuilder::requests(self.host.me.run_id);
            RequestFrame { to, ids: Vec::new(), frame, has_reads: false }
        };
        let request_frame = find_or_push(&mut frames, |frame| frame.to == to, new);

        let id = self.in_flight.next_id();
        let ids = &mut request_frame.ids;
        assert!(ids.last().is_none_or(|last| *last < id), "requests are sent in order, once each");
        ids.push(id);
        request_frame.has_reads |= epoch == NO_EPOCH;
        request_frame.frame.add_encoded_request(id, shard.keyspace.0, shard.shard, epoch, work);
        request_frame.frame.size()
    }

    /// Registers the request that was last added to a frame. It has `size` bytes.
    #[inline(always)]
    fn await_response(&self, recipient: Recipient, kind: RequestKind, size: usize, cap_us: u64) {
        let leaves_receipt = kind == RequestKind::Write;
        let is_cheap_to_repeat = kind == RequestKind::Read || leaves_receipt && size < FRAME_BYTES;

        let timeouts = self.host.context.timeouts();
        let timeout_us_max = if is_cheap_to_repeat { READ_TIMEOUT_US } else { u64::MAX };
        let count = if let RequestKind::LongStep(count) = kind { count } else { 1 };
        let timeout_us = (count * timeouts.request_timeout_us()).min(timeout_us_max);
        let sent_us = timeouts.running_us(self.round_time().0);
        let lost_at_us = sent_us + timeout_us;

        self.in_flight.insert(Sent {
            recipient,
            leaves_receipt,
            sent_us,
            timeout_us,
            lost_at_us,
            cap_us,
        });
        self.sent_count.update(|count| count + 1);
    }

    #[inline]
    fn send_soon(&self, frame_size: usize) {
        if frame_size < FRAME_BYTES { self.host.wakeup.wake() } else { self.send_frames() }
    }
}
