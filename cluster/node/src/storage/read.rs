//! Values out of this node's log.
//!
//! A record is read and checked as a whole, and that of an `MSET` has thousands of values: who wants several of them reads
//! it once.

use bytes::Bytes;
use evenkeel_core::consensus::Micros;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{ApproximateLocation, Located, Location, Piece, ReadError, ReadTicket};
use tokio::sync::oneshot;

use crate::context::now;
use crate::storage::Storage;

/// A record on its way from the disk.
pub(crate) type PendingRead<T = Bytes> = oneshot::Receiver<Result<T, ReadError>>;

/// Who waits for one.
pub(super) enum ReadSender {
    Payload(oneshot::Sender<Result<Bytes, ReadError>>),
    Record(oneshot::Sender<Result<Located, ReadError>>),
}

/// A record on its way, and who wants which of its operations.
pub(crate) struct SharedRead<T> {
    location: Location,
    read: PendingRead,
    wanted: Vec<(u32, T)>,
}

impl Storage {
    /// The value at one operation of one record. `None`: its bytes are damaged.
    pub(crate) async fn read_value(&self, location: Location, index: u32) -> Option<Bytes> {
        let payload = payload(self.begin_read(location)).await?;
        value(&Batch::decode(&payload).ok()?.operation(index)?)
    }

    /// Asks for the record at a place.
    pub(crate) fn begin_read(&self, location: Location) -> PendingRead {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine_mut().read(location);
        self.disk_reads.borrow_mut().insert(ticket, (ReadSender::Payload(sender), now()));
        receiver
    }

    /// The same for that of a shelved key.
    pub(crate) fn begin_locate(&self, vicinity: ApproximateLocation) -> PendingRead<Located> {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine_mut().locate(vicinity);
        self.disk_reads.borrow_mut().insert(ticket, (ReadSender::Record(sender), now()));
        receiver
    }

    /// The disk has answered: who is to hear of that.
    pub(super) fn end_read(
        &self,
        ticket: ReadTicket,
        error: Option<&ReadError>,
    ) -> Option<ReadSender> {
        self.disk_read.set(now());
        if let Some(error) = error
            && let Some(untold) = self.read_errors.admit(now().0)
        {
            tracing::error!(%error, untold, "a record on disk is damaged");
        }
        let (sender, since) = self.disk_reads.borrow_mut().remove(&ticket)?;
        self.device_read_us.borrow_mut().record(now().since(since).0);
        Some(sender)
    }

    /// Asks for the next so many records of `homes`, which had best be in order. None: there are no more.
    pub(crate) fn begin_reads<T>(
        &self,
        homes: &mut impl Iterator<Item = ((Location, u32), T)>,
        count: usize,
    ) -> Vec<SharedRead<T>> {
        let mut reads: Vec<SharedRead<T>> = Vec::new();
        while reads.len() < count
            && let Some(((location, index), whose)) = homes.next()
        {
            match reads.last_mut().filter(|last| last.location == location) {
                Some(last) => last.wanted.push((index, whose)),
                None => {
                    let (read, wanted) = (self.begin_read(location), vec![(index, whose)]);
                    reads.push(SharedRead { location, read, wanted });
                }
            }
        }
        reads
    }

    /// The start time of the oldest read in flight.
    pub(crate) fn oldest_read(&self) -> Option<Micros> {
        self.disk_reads.borrow().values().next().map(|(_, since)| *since)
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
    /// Everybody's value. `None`: its bytes are damaged.
    pub(crate) async fn values(self) -> Vec<(T, Option<Bytes>)> {
        let payload = payload(self.read).await;
        let batch = payload.as_ref().and_then(|payload| Batch::decode(payload).ok());
        let operations: Vec<Operation<'_>> = batch.iter().flat_map(Batch::operations).collect();
        let of = |(index, whose)| (whose, operations.get(index as usize).and_then(value));
        self.wanted.into_iter().map(of).collect()
    }
}

/// `None`: it is damaged.
pub(crate) async fn payload<T>(read: PendingRead<T>) -> Option<T> {
    read.await.ok()?.ok()
}

/// A copy: it must not keep all of its record in memory.
fn value(operation: &Operation<'_>) -> Option<Bytes> {
    match operation {
        Operation::Put { value, .. } => Some(Bytes::copy_from_slice(value)),
        Operation::Delete { .. } => None,
    }
}

#[cfg(test)]
mod tests;
