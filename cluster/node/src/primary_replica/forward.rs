//! Forwards requests to the primaries on other nodes, and serves the requests of other nodes.
//!
//! **Invariant.** A request is sent once and executed at most once, and only in the epoch that it
//! names. It counts as refused only if it was certainly not executed.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{KeyspaceId, Primary, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::primary_replica::Process;
use evenkeel_wire::command::{OwnedCommand, parse};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::peer::messages::Watch;
use evenkeel_wire::peer::primary_replica::{
    Message, QueuedCommand, Request, Requests, Response, Responses,
};
use evenkeel_wire::reply::Reply;
use tokio::sync::oneshot;

use super::PrimaryReplica;
use super::keyspace::Keyspace;
use super::primary::Work;
use super::uncommitted::Recipient;
use crate::command::{self, REPLY_SIZE_MAX};
use crate::encoding;
use crate::router::transaction;

/// Maximum number of requests that wait for another node. Further ones wait here.
const IN_FLIGHT_COUNT_MAX: usize = 65_536;

/// A peer's requests are refused while this many bytes of replies are queued for it.
const QUEUED_REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A larger encoded reply might not fit into a frame with the others of its round.
const RESPONSE_BYTES_MAX: usize = REPLY_SIZE_MAX + 512 * 1024;

/// The result of a forwarded request. If its channel closes instead, the outcome is unknown.
pub(super) enum Forwarded {
    Reply(Reply),
    /// The request was not executed and never will be.
    Refused,
}

#[derive(Default)]
pub(super) struct Forwards {
    last_id: u64,
    in_flight: BTreeMap<u64, InFlight>,
    /// The highest map epoch that a response has reported.
    newest_map_epoch: u64,
    /// The run id and the latest request id of each node that has sent requests.
    received: BTreeMap<ReplicaId, (u64, u64)>,
}

struct InFlight {
    to: Process,
    shard: ShardId,
    epoch: u64,
    deadline_us: u64,
    sender: oneshot::Sender<Forwarded>,
}

impl Forwards {
    pub(super) fn sent_count(&self) -> u64 {
        self.last_id
    }

    pub(super) fn newest_map_epoch(&self) -> u64 {
        self.newest_map_epoch
    }

    fn finish(&mut self, id: u64, result: Forwarded) {
        if let Some(request) = self.in_flight.remove(&id) {
            let _disconnected = request.sender.send(result);
        }
    }

    /// Records a request. Returns `false` for a duplicate.
    fn record_received(&mut self, from: Process, id: u64) -> bool {
        let latest = self.received.entry(from.node).or_default();
        let is_new = latest.0 != from.run_id || latest.1 < id;
        if is_new {
            *latest = (from.run_id, id);
        }
        is_new
    }
}

impl PrimaryReplica {
    /// Sends a request to the process `to`, which is the shard's primary in `epoch`. Returns `None`
    /// if too many are in flight.
    pub(super) fn forward(
        &self,
        (to, epoch): (Process, u64),
        shard: ShardId,
        work: &Work,
        deadline_us: u64,
    ) -> Option<oneshot::Receiver<Forwarded>> {
        let mut forwards = self.forwards.borrow_mut();
        if IN_FLIGHT_COUNT_MAX <= forwards.in_flight.len() {
            return None;
        }
        forwards.last_id += 1;
        let (id, (sender, receiver)) = (forwards.last_id, oneshot::channel());
        forwards.in_flight.insert(id, InFlight { to, shard, epoch, deadline_us, sender });
        drop(forwards);
        let (keyspace, shard) = (shard.keyspace.0.into(), shard.shard.into());
        let request = Request { id, keyspace, shard, epoch, ..encode(work) };
        let size = size(&request);
        self.outbox.borrow_mut().add_request(to.node, request, size);
        self.end_round_soon();
        Some(receiver)
    }

    /// Gives up the requests whose deadline has passed, or whose primary has stopped running and
    /// was replaced. After a handover, the former primary still answers.
    pub(super) fn abandon_forwards(&self, now: Micros) {
        let core = self.core.borrow();
        self.forwards.borrow_mut().in_flight.retain(|_, request| {
            let is_current = |primary: &Primary| primary.epoch == request.epoch;
            now.0 < request.deadline_us
                && (core.primary_of(request.shard).is_some_and(is_current)
                    || core.is_running(request.to, now))
        });
    }

    /// Sends the requests and responses of this round.
    pub(super) fn send_forwarded(&self) {
        let (requests, responses) = self.outbox.borrow_mut().end_round();
        for (to, requests) in requests {
            let message = Message::Requests(Requests { run_id: self.me.run_id, requests });
            if !self.peers.send_primary_replica(to, &message)
                && let Message::Requests(Requests { requests, .. }) = message
            {
                let mut forwards = self.forwards.borrow_mut();
                requests.iter().for_each(|request| forwards.finish(request.id, Forwarded::Refused));
            }
        }
        for (Process { node, run_id }, responses) in responses {
            let responses = Responses { run_id, map_epoch: self.map_epoch.get(), responses };
            self.peers.send_primary_replica(node, &Message::Responses(responses));
        }
    }

    pub(super) fn on_responses(&self, responses: Responses) {
        if responses.run_id != self.me.run_id {
            return;
        }
        let mut forwards = self.forwards.borrow_mut();
        forwards.newest_map_epoch = forwards.newest_map_epoch.max(responses.map_epoch);
        for Response { id, reply } in responses.responses {
            let result = match reply.is_empty() {
                true => Forwarded::Refused,
                false => Forwarded::Reply(encoding::reply::decode(&reply)),
            };
            forwards.finish(id, result);
        }
    }

    pub(super) fn on_requests(&self, from: ReplicaId, requests: Requests) {
        let from = Process { node: from, run_id: requests.run_id };
        for request in requests.requests {
            let id = request.id;
            if !self.forwards.borrow_mut().record_received(from, id) {
                continue;
            }
            match self.peers.queued_reply_bytes(from.node) {
                ..QUEUED_REPLY_BYTES_MAX if self.serve(from, request).is_some() => (),
                // A peer that reads nothing gets no refusals either, and times out.
                bytes if bytes < 4 * RESPONSE_BYTES_MAX => self.respond(from, id, None),
                _ => (),
            }
        }
    }

    /// Adds a reply, or a refusal, to the responses of this round.
    pub(super) fn respond(&self, to: Process, id: u64, reply: Option<&Reply>) {
        let mut reply = reply.map(encoding::reply::encode).unwrap_or_default();
        if RESPONSE_BYTES_MAX < reply.len() {
            reply = encoding::reply::encode(&ErrorKind::ReplyTooLarge.reply(""));
        }
        self.outbox.borrow_mut().add_response(to, Response { id, reply: reply.into() });
        self.end_round_soon();
    }

    /// Executes a peer's request. Returns `None` to refuse it.
    fn serve(&self, from: Process, request: Request) -> Option<()> {
        let keyspace = self.keyspace(KeyspaceId(request.keyspace.try_into().ok()?))?;
        let shard = keyspace.shard(request.shard.try_into().ok()?);
        self.core.borrow().primary_of(shard).filter(|primary| primary.epoch == request.epoch)?;
        let (id, work) = (request.id, decode(request));
        if is_within(&keyspace, shard, &work) {
            let executed = self.execute_work(&keyspace, shard, &work)?;
            self.hold(shard, executed, Recipient::Peer(from, id));
        } else {
            let error = ErrorKind::CrossSlot.reply("a forwarded request has keys of another shard");
            self.respond(from, id, Some(&error));
        }
        Some(())
    }
}

/// Returns whether all keys of a request are in one shard.
fn is_within(keyspace: &Keyspace, shard: ShardId, work: &Work) -> bool {
    let is_within = |slot| keyspace.shard_of(slot) == shard;
    match work {
        Work::Command(owned) => parse(&owned.arguments())
            .is_ok_and(|command| command::keys(&command).map(slots::slot).all(is_within)),
        Work::Transaction { commands, watches } => {
            transaction::slots_of(commands, watches).is_ok_and(|it| it.into_iter().all(is_within))
        }
    }
}

fn encode(work: &Work) -> Request {
    match work {
        Work::Command(owned) => {
            Request { arguments: owned.arguments.clone(), ..Request::default() }
        }
        Work::Transaction { commands, watches } => {
            let queued =
                |owned: &OwnedCommand| QueuedCommand { arguments: owned.arguments.clone() };
            let watch =
                |(key, version): &(Bytes, u64)| Watch { key: key.clone(), version: *version };
            let commands = commands.iter().map(queued).collect();
            Request { commands, watches: watches.iter().map(watch).collect(), ..Request::default() }
        }
    }
}

fn decode(Request { arguments, commands, watches, .. }: Request) -> Work {
    if !arguments.is_empty() {
        return Work::Command(OwnedCommand { arguments });
    }
    Work::Transaction {
        commands: commands.into_iter().map(|it| OwnedCommand { arguments: it.arguments }).collect(),
        watches: watches.into_iter().map(|watch| (watch.key, watch.version)).collect(),
    }
}

/// Returns an upper bound on the encoded size of a request's arguments, in bytes.
fn size(request: &Request) -> usize {
    let queued = request.commands.iter().flat_map(|command| &command.arguments);
    let watched = request.watches.iter().map(|watch| &watch.key);
    let all = request.arguments.iter().chain(queued).chain(watched);
    all.map(|bytes| bytes.len() + command::VALUE_FRAMING_SIZE).sum()
}
