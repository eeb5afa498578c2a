//! Collects the entries for each replica, so that a round sends it at most one batch. Keeps each batch until it is
//! acknowledged.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};
use evenkeel_core::consensus::{Micros, ReplicaId};
use evenkeel_core::placement::catalog::KeyspaceId;
use evenkeel_core::primary_replica::{Batch, Round};
use evenkeel_wire::limits::FRAME_BODY_SIZE_MAX;
use evenkeel_wire::peer::primary_replica::{Entry, FrameBuilder, Message};

use super::messages;
use crate::transport::Peers;

/// A round ends early when one of its frames reaches this size, in bytes.
pub(super) const FRAME_BYTES: usize = 128 * 1024;

/// A batch takes no more entries beyond this size, in bytes. The batch is then dropped, and the replica sees a gap.
const BATCH_BYTES_MAX: usize = FRAME_BODY_SIZE_MAX - 1024;

/// The batches that follow a gap each report it. They cause one resend in this time, which lets that one arrive.
const RESEND_INTERVAL: Micros = Micros(400_000);

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Outbox {
    streams: BTreeMap<ReplicaId, Stream>,
    is_full: bool,
}

#[derive(Default, evenkeel_derive::Tables)]
struct Stream {
    entries: BytesMut,
    in_flight: VecDeque<SentBatch>,
    in_flight_bytes: usize,
    /// The first round of the latest resend, and its time.
    resent: Option<(Round, Micros)>,
}

/// A batch that is not acknowledged.
struct SentBatch {
    header: Batch,
    map_epoch: u64,
    entries: Bytes,
}

/// What to do about the batches that a replica lacks.
pub(super) enum Repair {
    Resend(Vec<Message>),
    /// The batch of this round does not fit into a frame.
    Impossible(Round),
}

impl SentBatch {
    /// Returns `None` if the entries do not fit into a frame.
    fn message(&self) -> Option<Message> {
        let fits = self.entries.len() <= BATCH_BYTES_MAX;
        fits.then(|| messages::encode_batch(self.header, self.entries.clone(), self.map_epoch))
    }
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

    /// Like `add_entry`, for entries that are encoded.
    #[inline]
    pub(super) fn add_encoded(&mut self, to: ReplicaId, encoded: &[u8]) {
        let entries = &mut self.streams.entry(to).or_default().entries;
        if entries.len() <= BATCH_BYTES_MAX {
            entries.extend_from_slice(encoded);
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

    /// Turns a node's unsent entries into a batch. Returns `None` if they do not fit into a frame.
    pub(super) fn take_batch(
        &mut self,
        to: ReplicaId,
        header: Batch,
        map_epoch: u64,
    ) -> Option<Message> {
        let stream = self.streams.entry(to).or_default();
        let entries = match stream.entries.len() {
            0 => Bytes::new(),
            size if size < 2 * FRAME_BYTES => stream.entries.split().freeze(),
            _ => std::mem::take(&mut stream.entries).freeze(), // Do not keep a large buffer.
        };
        assert!(
            stream.in_flight.back().is_none_or(|sent| sent.header.round < header.round),
            "a stream numbers its batches in order"
        );
        stream.in_flight_bytes += entries.len();
        let batch = SentBatch { header, map_epoch, entries };
        let message = batch.message();
        stream.in_flight.push_back(batch);
        message
    }

    /// Must be called before `acknowledge`. An acknowledgement of none of the batches in flight reports a gap.
    pub(super) fn repair(
        &mut self,
        from: ReplicaId,
        acknowledged: Round,
        now: Micros,
    ) -> Option<Repair> {
        let stream = self.streams.get_mut(&from)?;
        let first = stream.in_flight.front()?.header.round;
        let is_under_way =
            |(round, at): (Round, Micros)| round == first && now < at.plus(RESEND_INTERVAL);
        if first <= acknowledged || stream.resent.is_some_and(is_under_way) {
            return None;
        }
        stream.resent = Some((first, now));
        let messages = stream.in_flight.iter().map(|sent| sent.message().ok_or(sent.header.round));
        Some(messages.collect::<Result<_, _>>().map_or_else(Repair::Impossible, Repair::Resend))
    }

    pub(super) fn acknowledge(&mut self, from: ReplicaId, round: Round) {
        let Some(stream) = self.streams.get_mut(&from) else { return };
        while let Some(sent) = stream.in_flight.front().filter(|sent| sent.header.round <= round) {
            stream.in_flight_bytes -= sent.entries.len();
            stream.in_flight.pop_front();
        }
        assert!(
            !stream.in_flight.is_empty() || stream.in_flight_bytes == 0,
            "exactly the batches in flight are counted"
        );
    }

    pub(super) fn close_stream(&mut self, to: ReplicaId) {
        self.streams.remove(&to);
    }

    /// Must be called when a round ends.
    pub(super) fn end_round(&mut self) {
        self.is_full = false;
    }
}

/// Sends a frame of requests or responses for `to` to the node `next`, which may be a relay.
pub(super) fn send_frame(
    peers: &Peers,
    from: ReplicaId,
    next: ReplicaId,
    to: ReplicaId,
    frame: FrameBuilder,
) -> bool {
    match next == to {
        true => peers.send_forwarded(to, &frame),
        false => peers.send_primary_replica(next, &frame.into_relayed(from.0, to.0)),
    }
}

#[inline]
pub(super) fn find_or_push<T>(
    all: &mut Vec<T>,
    is_it: impl Fn(&T) -> bool,
    new: impl Fn() -> T,
) -> &mut T {
    let index = all.iter().position(is_it).unwrap_or(all.len());
    if index == all.len() {
        all.push(new());
    }
    &mut all[index]
}
