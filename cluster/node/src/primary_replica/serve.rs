//! Serves the requests of other nodes.
//!
//! **Invariant.** A request is executed at most once, only in the epoch that it names, and never after
//! a later request of its sender that names one of its keys.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_core::placement::slots;
use evenkeel_core::planted::PlantedBug;
use evenkeel_core::primary_replica::Process;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::peer::primary_replica::{Request, Requests};
use evenkeel_wire::reply::{Protocol, Reply, write_bulk, write_null};

use super::PrimaryReplica;
use super::keyspace::Keyspace;
use super::uncommitted::Recipient;
use super::work::Work;
use crate::context::now;
use crate::encoding;
use crate::evaluation::REPLY_SIZE_MAX;

/// A peer's requests are refused while this many bytes of replies are queued for it.
const QUEUED_REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A larger encoded reply might not fit into a frame with the others of its round.
const RESPONSE_BYTES_MAX: usize = REPLY_SIZE_MAX + 512 * 1024;

/// A larger `Served::buffer` is freed after use.
const RETAINED_BYTES_MAX: usize = 16 * 1024;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Served {
    /// The run id and the latest request id of each node that has sent requests.
    latest: RefCell<BTreeMap<ReplicaId, (u64, u64)>>,
    /// The node from which each node's latest frame arrived: itself or a relay.
    last_hops: RefCell<BTreeMap<ReplicaId, ReplicaId>>,
    /// An empty buffer for encoding a reply.
    buffer: Cell<Vec<u8>>,
}

impl Served {
    /// Returns where to send the responses for a node.
    pub(super) fn next_hop(&self, to: ReplicaId) -> ReplicaId {
        self.last_hops.borrow().get(&to).copied().unwrap_or(to)
    }
}

impl PrimaryReplica {
    pub(super) fn on_requests(
        self: &Rc<Self>,
        from: ReplicaId,
        last_hop: ReplicaId,
        requests: Requests,
    ) {
        self.served.last_hops.borrow_mut().insert(from, last_hop);
        let Requests { run_id, requests } = requests;
        let keys =
            requests.iter().filter_map(|it| Some((it.keyspace as u16, &it.arguments.get(1)?[..])));
        self.prefetch(keys);
        // One reading of the clock serves all lease checks, because every request arrived before it.
        let (from, now) = (Process { node: from, run_id }, now());
        let mut latest = self.served.latest.borrow_mut();
        let latest = latest.entry(from.node).or_default();
        for request in requests {
            let id = request.id;
            if latest.0 == run_id
                && id <= latest.1
                && !PlantedBug::ForwardedRequestRepeated.is_planted()
            {
                Probe::RequestDuplicated.reach();
                continue;
            }
            *latest = (run_id, id);
            let stop_count = self.context.long_work().stop_count();
            match self.peers.queued_reply_bytes(last_hop) {
                bytes
                    if self.serve(from, request, bytes < QUEUED_REPLY_BYTES_MAX, now).is_some() => {
                }
                _ if stop_count != self.context.long_work().stop_count() => {
                    self.refuse_in_turn(from, id)
                }
                // A peer that reads nothing gets no refusals either, and times out.
                bytes if bytes < 4 * RESPONSE_BYTES_MAX => self.respond(from, id, None),
                _ => (),
            }
        }
    }

    pub(super) fn has_space_for_replies(&self, to: ReplicaId) -> bool {
        self.peers.queued_reply_bytes(self.served.next_hop(to)) < QUEUED_REPLY_BYTES_MAX
    }

    /// A long request cannot wait here, because later ones would overtake it. So its retry is delayed.
    fn refuse_in_turn(self: &Rc<Self>, from: Process, id: u64) {
        let (this, turn) = (Rc::clone(self), self.context.long_work().wait());
        drop(runtime::spawn(async move {
            let _turn = runtime::timeout(this.context.config().request_timeout / 4, turn).await;
            this.respond(from, id, None);
        }));
    }

    /// Adds a reply, or a refusal, to the responses of this round.
    pub(super) fn respond(&self, to: Process, id: u64, reply: Option<&Reply>) {
        let mut buffer = self.served.buffer.take();
        if let Some(reply) = reply {
            encoding::reply::append(reply, &mut buffer);
        }
        if RESPONSE_BYTES_MAX < buffer.len() {
            buffer = encoding::reply::encode(&ErrorKind::ReplyTooLarge.reply(""));
        }
        assert!(buffer.is_empty() == reply.is_none(), "only a refusal is an empty response");
        self.respond_encoded(to, id, buffer);
    }

    #[inline]
    fn respond_encoded(&self, to: Process, id: u64, mut buffer: Vec<u8>) {
        self.outbox.borrow_mut().add_response(to, id, &buffer);
        if buffer.capacity() <= RETAINED_BYTES_MAX {
            buffer.clear();
            self.served.buffer.set(buffer);
        }
        self.end_round_soon();
    }

    /// Executes a peer's request. Returns `None` to refuse it.
    fn serve(&self, from: Process, request: Request, has_space: bool, now: Micros) -> Option<()> {
        let keyspace = self.keyspace(KeyspaceId(request.keyspace.try_into().ok()?))?;
        let shard = keyspace.shard(request.shard.try_into().ok()?);
        let (id, is_current) =
            (request.id, self.core.borrow().primary_of(shard)?.epoch == request.epoch);
        if let [name, key] = &request.arguments[..]
            && has_space
            && is_current
            && name.eq_ignore_ascii_case(b"get")
            && key.len() <= KEY_SIZE_MAX
            && self.serve_get((from, id), &keyspace, shard, key, now).is_some()
        {
            return Some(());
        }
        match Work::decode(request) {
            Ok(Work::Step(step)) if has_space || step.is_urgent() => {
                self.submit(&keyspace, (shard, Work::Step(step)), Recipient::Peer(from, id), now)?;
            }
            _ if !has_space || !is_current => return None,
            Ok(work) if work.is_within(|key| keyspace.shard_of(slots::slot(key)) == shard) => {
                self.submit(&keyspace, (shard, work), Recipient::Peer(from, id), now)?;
            }
            other => {
                let foreign =
                    || ErrorKind::CrossSlot.error("a forwarded request has keys of another shard");
                self.respond(from, id, Some(&other.err().unwrap_or_else(foreign).into()));
            }
        }
        Some(())
    }

    /// Fast path for `GET`, which builds no `Work` or `Reply`. Returns `None` if nothing was done.
    #[inline]
    fn serve_get(
        &self,
        (from, id): (Process, u64),
        keyspace: &Keyspace,
        shard: ShardId,
        key: &[u8],
        now: Micros,
    ) -> Option<()> {
        let slot = Some(slots::slot(key)).filter(|slot| keyspace.shard_of(*slot) == shard)?;
        let mut buffer = self.served.buffer.take();
        self.get_committed(keyspace, slot, key, now, |value| match value {
            Some(value) => write_bulk(value, &mut buffer),
            None => write_null(Protocol::Resp3, &mut buffer),
        })?;
        self.respond_encoded(from, id, buffer);
        Some(())
    }
}
