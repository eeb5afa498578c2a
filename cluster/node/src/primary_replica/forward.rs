//! Forwards requests to the primaries on other nodes, in one frame for each node and round. If the
//! link to a primary is broken, a third node relays the frames.
//!
//! **Invariant.** A request is sent once. It counts as refused only if it was certainly not executed.

use std::cell::Cell;
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{Primary, ShardId};
use evenkeel_core::primary_replica::Process;
use evenkeel_core::probes::Probe;
use evenkeel_wire::peer::primary_replica::{
    EncodedWork, FrameBuilder, Message, Relayed, Response, Responses,
};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::PrimaryReplica;
use super::outbox::RequestFrame;
use crate::encoding;
use crate::task::step::is_conflict;
use crate::transport::PendingRequests;

/// Maximum number of requests that wait for another node. Further ones wait here.
const IN_FLIGHT_COUNT_MAX: usize = 65_536;

/// A read is given up, and may be sent again, if its reply does not arrive within this time.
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
pub(super) struct Route {
    pub(super) shard: ShardId,
    pub(super) epoch: u64,
    pub(super) primary: Process,
}

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Forwards {
    /// The route of each request, and the deadline of this attempt.
    in_flight: PendingRequests<(Route, Micros), Forwarded>,
    sent_count: Cell<u64>,
    /// The highest map epoch that a response has reported.
    newest_map_epoch: Cell<u64>,
}

impl Forwards {
    /// Gives the requests with matching routes more time.
    pub(super) fn postpone(&self, duration: Micros, matches: impl Fn(&Route) -> bool) {
        self.in_flight.retain(|(route, deadline)| {
            if matches(route) {
                *deadline = deadline.plus(duration);
            }
            true
        });
    }

    pub(super) fn sent_count(&self) -> u64 {
        self.sent_count.get()
    }

    pub(super) fn newest_map_epoch(&self) -> u64 {
        self.newest_map_epoch.get()
    }
}

impl PrimaryReplica {
    /// Returns `None` if the primary is on this node or is not running.
    #[inline]
    pub(super) fn route(&self, shard: ShardId, now: Micros) -> Option<Route> {
        let core = self.core.borrow();
        let entry = core.primary_of(shard).filter(|primary| primary.node != self.me.node)?;
        let primary = Process::of(entry);
        self.is_reachable(primary, now).then_some(Route { shard, epoch: entry.epoch, primary })
    }

    #[inline]
    pub(super) fn is_reachable(&self, process: Process, now: Micros) -> bool {
        let core = self.core.borrow();
        core.is_running(process, now) || core.relay_to(process.node, now).is_some()
    }

    /// Sends a request at the end of the round. Returns `None` if too many are in flight.
    #[inline]
    pub(super) fn forward(
        &self,
        route: Route,
        work: &EncodedWork,
        is_write: bool,
        deadline_us: u64,
    ) -> Option<oneshot::Receiver<Forwarded>> {
        if IN_FLIGHT_COUNT_MAX <= self.forwards.in_flight.len() || self.context.is_closing() {
            return None;
        }
        let until_us = if is_write { u64::MAX } else { self.round_time().0 + READ_TIMEOUT_US };
        let (id, receiver) =
            self.forwards.in_flight.register((route, Micros(deadline_us.min(until_us))));
        self.forwards.sent_count.update(|count| count + 1);
        self.outbox.borrow_mut().add_request(self.me.run_id, route, id, work);
        self.end_round_soon();
        Some(receiver)
    }

    /// Gives up the requests whose deadline has passed, or whose primary has stopped running and
    /// was replaced. After a handover, the former primary still answers.
    pub(super) fn abandon_forwards(&self, now: Micros) {
        let core = self.core.borrow();
        self.forwards.in_flight.retain(|(route, deadline)| {
            let is_current = |primary: &Primary| primary.epoch == route.epoch;
            let is_current = core.primary_of(route.shard).is_some_and(is_current);
            if !is_current && core.is_indirect(route.primary.node) {
                // The voters do not tell whether the node has restarted.
                deadline.0 = deadline.0.min(now.0.saturating_add(READ_TIMEOUT_US));
            }
            now < *deadline && (is_current || core.is_running(route.primary, now))
        });
    }

    /// Sends the requests and responses of this round.
    pub(super) fn send_forwarded(&self, now: Micros) {
        let (requests, responses) = self.outbox.borrow_mut().end_round();
        for RequestFrame { to, ids, frame } in requests {
            let next = self.relay_to(to, now).unwrap_or(to);
            if !self.send_frame(next, to, frame) {
                ids.iter().for_each(|id| self.forwards.in_flight.complete(*id, Forwarded::Refused));
            }
        }
        for (to, mut frame) in responses {
            frame.set_map_epoch(self.map_epoch.get());
            self.send_frame(self.served.next_hop(to.node), to.node, frame);
        }
    }

    /// Handles a frame for this node, or passes it on once.
    pub(super) fn on_relayed(self: &Rc<Self>, sender: ReplicaId, relayed: Relayed) {
        let (from, to) = (ReplicaId(relayed.from), ReplicaId(relayed.to));
        if to != self.me.node {
            if from == sender {
                Probe::RequestRelayed.reach();
                self.peers.send_primary_replica(to, &Message::Relayed(relayed));
            }
        } else if self.placement.map().node(from).is_some() {
            match relayed.into_message() {
                Some(Message::Requests(requests)) => self.on_requests(from, sender, requests),
                Some(Message::Responses(responses)) => self.on_responses(responses),
                _ => tracing::debug!("ignored an unexpected frame"),
            }
        }
    }

    fn relay_to(&self, node: ReplicaId, now: Micros) -> Option<ReplicaId> {
        let core = self.core.borrow();
        match core.is_indirect(node) && self.peers.is_cut_off_from(node) {
            true => core.intermediary_for(node, now),
            false => core.relay_to(node, now),
        }
    }

    fn send_frame(&self, next: ReplicaId, to: ReplicaId, frame: FrameBuilder) -> bool {
        match next == to {
            true => self.peers.send_forwarded(to, &frame),
            false => {
                self.peers.send_primary_replica(next, &frame.into_relayed(self.me.node.0, to.0))
            }
        }
    }

    pub(super) fn on_responses(&self, responses: Responses) {
        if responses.run_id != self.me.run_id {
            return;
        }
        self.forwards.newest_map_epoch.update(|epoch| epoch.max(responses.map_epoch));
        for Response { id, reply } in responses.responses {
            let result = match &reply[..] {
                [] => Forwarded::Refused,
                b"+OK\r\n" => Forwarded::Reply(Reply::OK),
                _ => Forwarded::of(encoding::reply::decode(&reply)),
            };
            self.forwards.in_flight.complete(id, result);
        }
    }
}
