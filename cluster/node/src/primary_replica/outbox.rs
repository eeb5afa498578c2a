//! Collects the entries, requests and responses for each peer, so that a round sends at most one
//! frame of each kind.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::ReplicaId;
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::primary_replica::{Process, Round};
use evenkeel_wire::limits::FRAME_BODY_SIZE_MAX;
use evenkeel_wire::peer::primary_replica::{Entry, Request, Response};

/// A round ends early when one of its frames reaches this size, in bytes.
const FRAME_BYTES: usize = 128 * 1024;

/// A batch takes no more entries beyond this size, in bytes. Only a transaction that copies large
/// values gets there. The batch is then dropped, and the replica sees a gap.
const BATCH_BYTES_MAX: usize = FRAME_BODY_SIZE_MAX - 1024;

/// The approximate encoded size of a request or response without its data, in bytes.
const OVERHEAD_BYTES: usize = 32;

#[derive(Default)]
pub(super) struct Outbox {
    streams: BTreeMap<ReplicaId, Stream>,
    requests: BTreeMap<ReplicaId, Frame<Request>>,
    /// By node and run id.
    responses: BTreeMap<(ReplicaId, u64), Frame<Response>>,
    is_full: bool,
}

#[derive(Default)]
struct Stream {
    entries: BytesMut,
    /// The round and the size of each unacknowledged batch that has entries.
    in_flight: VecDeque<(Round, usize)>,
    in_flight_bytes: usize,
}

#[derive(Default)]
struct Frame<T> {
    items: Vec<T>,
    size: usize,
}

impl Outbox {
    /// Returns whether the round should end now.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    #[inline]
    pub(super) fn add_entry(&mut self, to: ReplicaId, keyspace: KeyspaceId, entry: &Entry<'_>) {
        let entries = &mut self.streams.entry(to).or_default().entries;
        if entries.len() <= BATCH_BYTES_MAX {
            entry.encode(keyspace.0, entries);
        }
        self.is_full |= FRAME_BYTES <= entries.len();
    }

    /// Returns the bytes of a node's entries that are unsent or unacknowledged.
    #[inline]
    pub(super) fn backlog(&self, to: ReplicaId) -> usize {
        self.streams.get(&to).map_or(0, |stream| stream.entries.len() + stream.in_flight_bytes)
    }

    pub(super) fn with_unsent_entries(&self) -> Vec<ReplicaId> {
        self.streams.iter().filter(|(_, it)| !it.entries.is_empty()).map(|(to, _)| *to).collect()
    }

    /// Removes and returns a node's unsent entries. Returns `None` if they do not fit into a frame.
    pub(super) fn take_batch(&mut self, to: ReplicaId, round: Round) -> Option<Bytes> {
        let stream = self.streams.entry(to).or_default();
        let entries = match stream.entries.len() {
            0 => return Some(Bytes::new()),
            size if size < 2 * FRAME_BYTES => stream.entries.split(),
            _ => std::mem::take(&mut stream.entries), // Do not keep a large buffer.
        };
        stream.in_flight.push_back((round, entries.len()));
        stream.in_flight_bytes += entries.len();
        (entries.len() <= BATCH_BYTES_MAX).then(|| entries.freeze())
    }

    pub(super) fn acknowledge(&mut self, from: ReplicaId, round: Round) {
        let Some(stream) = self.streams.get_mut(&from) else { return };
        while let Some(&(_, size)) = stream.in_flight.front().filter(|(sent, _)| *sent <= round) {
            stream.in_flight.pop_front();
            stream.in_flight_bytes -= size;
        }
    }

    pub(super) fn close_stream(&mut self, to: ReplicaId) {
        self.streams.remove(&to);
    }

    /// Adds a request whose arguments have `size` bytes.
    pub(super) fn add_request(&mut self, to: ReplicaId, request: Request, size: usize) {
        self.is_full |= self.requests.entry(to).or_default().add(request, size);
    }

    pub(super) fn add_response(&mut self, to: Process, response: Response) {
        let size = response.reply.len();
        let frame = self.responses.entry((to.node, to.run_id)).or_default();
        self.is_full |= frame.add(response, size);
    }

    /// Removes and returns all requests and responses.
    pub(super) fn end_round(
        &mut self,
    ) -> (
        impl Iterator<Item = (ReplicaId, Vec<Request>)> + use<>,
        impl Iterator<Item = (Process, Vec<Response>)> + use<>,
    ) {
        self.is_full = false;
        let requests = std::mem::take(&mut self.requests).into_iter();
        let responses = std::mem::take(&mut self.responses).into_iter();
        (
            requests.map(|(to, frame)| (to, frame.items)),
            responses.map(|((node, run_id), it)| (Process { node, run_id }, it.items)),
        )
    }
}

impl<T> Frame<T> {
    /// Returns whether the frame is full.
    fn add(&mut self, item: T, size: usize) -> bool {
        self.items.push(item);
        self.size += OVERHEAD_BYTES + size;
        FRAME_BYTES <= self.size
    }
}
