//! Reads records and values from this node's log.
//!
//! A record is read and verified as a whole, and the record of an `MSET` can hold thousands of
//! values. `begin_reads` therefore reads a record once for all values that are needed from it.

use bytes::Bytes;
use evenkeel_core::consensus::Micros;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{ApproximateLocation, Located, Location, Piece, ReadError, ReadTicket};
use tokio::sync::oneshot;

use crate::context::now;
use crate::storage::Storage;

/// A record read in flight.
pub(crate) type PendingRead<T = Bytes> = oneshot::Receiver<Result<T, ReadError>>;

/// The channel that receives the result of a read.
pub(super) enum ReadSender {
    Payload(oneshot::Sender<Result<Bytes, ReadError>>),
    Record(oneshot::Sender<Result<Located, ReadError>>),
}

/// A record read in flight, with the indexes of the needed operations and a caller's tag for each.
pub(crate) struct SharedRead<T> {
    location: Location,
    read: PendingRead,
    wanted: Vec<(u32, T)>,
}

impl Storage {
    /// Reads the value of operation `index` in a record. Returns `None` if the record is corrupt.
    pub(crate) async fn read_value(&self, location: Location, index: u32) -> Option<Bytes> {
        value_in(&payload(self.begin_read(location)).await?, index)
    }

    /// Starts to read the record at `location`.
    pub(crate) fn begin_read(&self, location: Location) -> PendingRead {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine_mut().read(location);
        self.pending_reads.borrow_mut().insert(ticket, (ReadSender::Payload(sender), now()));
        receiver
    }

    /// Starts to read the record of a spilled key, of which only the approximate location is known.
    pub(super) fn begin_locate(&self, vicinity: ApproximateLocation) -> PendingRead<Located> {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine_mut().locate(vicinity);
        self.pending_reads.borrow_mut().insert(ticket, (ReadSender::Record(sender), now()));
        receiver
    }

    /// Records the completion of a read and returns the channel for its result.
    pub(super) fn end_read(
        &self,
        ticket: ReadTicket,
        error: Option<&ReadError>,
    ) -> Option<ReadSender> {
        self.last_read.set(now());
        if let Some(error) = error
            && let Some(suppressed) = self.read_errors.admit(now().0)
        {
            tracing::error!(%error, suppressed, "a record on disk is damaged");
        }
        let (sender, started) = self.pending_reads.borrow_mut().remove(&ticket)?;
        let duration_us = now().since(started).0;
        self.device_read_us.borrow_mut().record(duration_us);
        self.read_latency.borrow_mut().record(1, duration_us);
        Some(sender)
    }

    /// Starts up to `count` record reads for the next value pointers in `pointers`. Adjacent
    /// pointers into one record share a read, so they should be sorted. Returns an empty vector at
    /// the end.
    pub(crate) fn begin_reads<T>(
        &self,
        pointers: &mut impl Iterator<Item = ((Location, u32), T)>,
        count: usize,
    ) -> Vec<SharedRead<T>> {
        let mut reads: Vec<SharedRead<T>> = Vec::new();
        while reads.len() < count
            && let Some(((location, index), tag)) = pointers.next()
        {
            match reads.last_mut().filter(|last| last.location == location) {
                Some(last) => last.wanted.push((index, tag)),
                None => {
                    let read = self.begin_read(location);
                    let wanted = vec![(index, tag)];
                    reads.push(SharedRead { location, read, wanted });
                }
            }
        }
        reads
    }

    /// Returns the start time of the oldest read in flight.
    pub(crate) fn oldest_read(&self) -> Option<Micros> {
        self.pending_reads.borrow().values().next().map(|(_, started)| *started)
    }

    /// Starts to read a segment sequentially, from an offset.
    pub(crate) fn begin_scan(&self, segment: u32, offset: u64) -> oneshot::Receiver<Piece> {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine_mut().scan(segment, offset);
        self.scans.borrow_mut().insert(ticket, sender);
        receiver
    }
}

impl<T> SharedRead<T> {
    /// Waits for the record and returns each tag with its value, or `None` if the record is
    /// corrupt.
    pub(crate) async fn values(self) -> Vec<(T, Option<Bytes>)> {
        let payload = payload(self.read).await;
        let batch = payload.as_ref().and_then(|payload| Batch::decode(payload).ok());
        let operations: Vec<Operation<'_>> = batch.iter().flat_map(Batch::operations).collect();
        let value_of = |(index, tag)| (tag, operations.get(index as usize).and_then(value));
        self.wanted.into_iter().map(value_of).collect()
    }
}

/// Waits for a read. Returns `None` if it failed.
pub(crate) async fn payload<T>(read: PendingRead<T>) -> Option<T> {
    read.await.ok()?.ok()
}

/// Returns the value of operation `index` in a record.
fn value_in(payload: &[u8], index: u32) -> Option<Bytes> {
    value(&Batch::decode(payload).ok()?.operation(index)?)
}

/// Returns a copy of the operation's value, so that it does not keep the whole record in memory.
fn value(operation: &Operation<'_>) -> Option<Bytes> {
    match operation {
        Operation::Put { value, .. } => Some(Bytes::copy_from_slice(value)),
        Operation::Delete { .. } => None,
    }
}

#[cfg(test)]
mod tests;
