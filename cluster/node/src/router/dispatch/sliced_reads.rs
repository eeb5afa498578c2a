//! Starts and serves the `GET`s that share a place in their pipeline; see `pipeline::sliced_reads`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::consensus::Micros;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::placement::slots;
use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_wire::peer::primary_replica::EncodedWork;
use evenkeel_wire::reply::Reply;

use super::{Job, Lookup, Router};
use crate::api::{Execution, Ticket};
use crate::command::{Invocation, OwnedInvocation};
use crate::config::ClusterMode;
use crate::context::Shards;
use crate::diagnostics::buggify::{BuggifyPoint, batch_limit, buggify_sometimes};
use crate::request::pipeline::{Kind, PipelineOrder, ReadTarget, RepeatedRead, SlicedRead};
use crate::router::cold_value::{ColdValue, ValueLocation, WAIT_MAX};
use crate::task::{Request, Task};

/// A refusal costs a round trip, and is likely to recur. So this many reads are then forwarded as ordinary ones.
const SKIPPED_COUNT: usize = 256;
/// Maximum size of the values that are being read from disk for other nodes, in bytes.
const PEER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Gets a value, or `None` if it could not be read.
type Respond = Box<dyn FnOnce(Option<Bytes>)>;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct SlicedReads {
    /// The number of further reads that are not forwarded in a slice.
    skipped_count: Cell<usize>,
    /// The reads from disk that have begun in this round. One task waits for all of them.
    cold: RefCell<Vec<(ColdValue, Reader)>>,
    peer_bytes: Cell<usize>,
}

/// Who waits for a value from disk.
enum Reader {
    Client(SlicedRead),
    Peer(Respond),
}

impl Router {
    /// Starts a `GET` in its connection's slice, and calls `forward` if another node must serve it. Returns `None` if
    /// it must be an ordinary read.
    #[inline]
    pub(crate) fn get_in_slice(
        self: &Rc<Self>,
        shards: Shards,
        command: &Invocation<'_>,
        order: &PipelineOrder,
        now: Micros,
        forward: impl FnOnce(ReadTarget, SlicedRead),
    ) -> Option<Ticket> {
        if shards.are_ranges() || self.context.orders_reads_by_key() || order.reads_replicas() {
            return None;
        }
        let key = command.as_get()?;
        let slot = command.slot_of(key);
        let group = shards.group_of(slot);
        let leader =
            self.groups.leader_of(group).or_else(|| self.client.last_live_leader(group))?;

        let is_local = self.context.is_self(leader);
        if !is_local && !self.may_forward_in_slice() {
            return None;
        }
        let target =
            ReadTarget { group, leader, orders_all_keys: order.orders_all_keys(&self.context) };
        if !is_local {
            let (ticket, read) = order.add_sliced_read(target, command.arguments, now.0)?;
            forward(target, read);
            return Some(ticket);
        }

        let to_reply = |value: Option<&[u8]>| value.map_or(Reply::Null, Reply::bulk);
        let found =
            order.may_slice_reads().then(|| self.get_as_leader(group, slot, key, to_reply))??;
        let (ticket, read) = order.add_sliced_read(target, command.arguments, now.0)?;
        match found {
            Lookup::Taken(reply) => read.answer(reply),
            Lookup::OnDisk(location) => self.read_from_disk(location, Reader::Client(read)),
        }
        Some(ticket)
    }

    /// Starts a read that was not served again as an ordinary one, with all later ones of its connection.
    pub(crate) fn repeat_reads(self: &Rc<Self>, read: SlicedRead) {
        self.sliced_reads.skipped_count.set(batch_limit(SKIPPED_COUNT, "reads-after-refusal"));
        for RepeatedRead { group, caller, entry, responder } in read.repeat() {
            Probe::SlicedReadsRepeated.reach();
            let command = OwnedInvocation::parse(EncodedWork::arguments_of(&responder.request()));
            let task = Task::Command(command.expect("the command was valid when it was encoded"));
            match self.start_job(Job::One(Request::new(group, task)), Kind::Read, caller, entry) {
                Execution::Done(reply) => responder.answer(reply),
                Execution::Pending(reply) => drop(runtime::spawn(responder.answer_with(reply))),
            }
        }
    }

    /// Looks up the key of another node's `GET`. Returns `None` if that node must send it as an ordinary read.
    #[inline]
    pub(crate) fn get_for_peer<T>(
        &self,
        keyspace: KeyspaceId,
        key: &[u8],
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<Lookup<T>> {
        let shards = self.context.shards(keyspace);
        let is_served = shards.count != 0 && !shards.are_ranges();
        if !is_served || buggify_sometimes(BuggifyPoint::KeyByKey, "sliced-read-refused") {
            return None;
        }

        let slot = slots::slot(key);
        let found = self.get_as_leader(shards.group_of(slot), slot, key, take)?;
        Probe::SlicedReadServed.reach();
        Some(found)
    }

    /// Reads the value that `get_for_peer` has located. Returns `None` if too much is being read.
    pub(crate) fn read_for_peer(
        self: &Rc<Self>,
        location: ValueLocation,
        respond: Respond,
    ) -> Option<()> {
        let bytes = self.sliced_reads.peer_bytes.get() + location.size;
        (bytes <= PEER_BYTES_MAX).then(|| {
            self.sliced_reads.peer_bytes.set(bytes);
            self.read_from_disk(location, Reader::Peer(respond));
        })
    }

    #[inline]
    fn may_forward_in_slice(&self) -> bool {
        let skipped_count = &self.sliced_reads.skipped_count;
        skipped_count.replace(skipped_count.get().saturating_sub(1)) == 0
            && self.context.config().mode != ClusterMode::Redirect
    }

    #[inline]
    fn get_as_leader<T>(
        &self,
        number: u32,
        slot: u16,
        key: &[u8],
        take: impl FnOnce(Option<&[u8]>) -> T,
    ) -> Option<Lookup<T>> {
        let group = self.groups.get(number);
        self.look_up(&group, slot, key, self.time_under_lease(&group)?, take)
    }

    fn read_from_disk(self: &Rc<Self>, location: ValueLocation, reader: Reader) {
        let mut cold = self.sliced_reads.cold.borrow_mut();
        if cold.is_empty() {
            // A new task runs after the connections that are ready now.
            drop(runtime::spawn(Rc::clone(self).finish_cold_reads()));
        }
        cold.push((location.read(&self.storage), reader));
    }

    async fn finish_cold_reads(self: Rc<Self>) {
        let timeouts = self.context.timeouts();
        let limit = timeouts.after(WAIT_MAX);
        for (cold, reader) in self.sliced_reads.cold.take() {
            let size = cold.location.size;
            match (reader, cold.finish(&self.storage, timeouts, limit).await) {
                (Reader::Client(read), Some(value)) => read.answer(Reply::Bulk(value)),
                (Reader::Client(read), None) => self.repeat_reads(read),
                (Reader::Peer(respond), value) => {
                    self.sliced_reads.peer_bytes.update(|bytes| bytes - size);
                    respond(value);
                }
            }
        }
    }
}
