//! Values out of this node's log.
//!
//! A record is read and checked as a whole, and that of an `MSET` has thousands of values: who wants several of them reads
//! it once.

use std::rc::Rc;

use bytes::Bytes;
use evenkeel_core::bugs::{Bug, planted};
use evenkeel_core::consensus::Input;
use evenkeel_engine::batch::{Batch, Operation};
use evenkeel_engine::{Located, Location, ReadError, ReadTicket, Vicinity};
use tokio::sync::oneshot;

use crate::driver::now;
use crate::node::Node;

/// A record on its way from the disk.
pub(crate) type PendingRead<T = Bytes> = oneshot::Receiver<Result<T, ReadError>>;

/// Who waits for one.
pub(crate) enum ReadSender {
    Payload(oneshot::Sender<Result<Bytes, ReadError>>),
    Record(oneshot::Sender<Result<Located, ReadError>>),
}

/// A record on its way, and who wants which of its operations.
pub(crate) struct SharedRead<T> {
    location: Location,
    read: PendingRead,
    wanted: Vec<(u32, T)>,
}

impl Node {
    /// The value at one operation of one record. `None`: its bytes are damaged.
    pub(crate) async fn read_value(&self, location: Location, index: u32) -> Option<Bytes> {
        let payload = payload(self.begin_read(location)).await?;
        value(&Batch::decode(&payload).ok()?.operation(index)?)
    }

    /// Asks for the record at a place.
    pub(crate) fn begin_read(&self, location: Location) -> PendingRead {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine.borrow_mut().read(location);
        self.disk_reads.borrow_mut().insert(ticket, (ReadSender::Payload(sender), now()));
        receiver
    }

    /// The same for that of a shelved key.
    pub(crate) fn begin_locate(&self, vicinity: Vicinity) -> PendingRead<Located> {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.engine.borrow_mut().locate(vicinity);
        self.disk_reads.borrow_mut().insert(ticket, (ReadSender::Record(sender), now()));
        receiver
    }

    /// The disk has answered: who is to hear of that.
    pub(crate) fn end_read(
        &self,
        ticket: ReadTicket,
        error: Option<&ReadError>,
    ) -> Option<ReadSender> {
        self.disk_read.set(now());
        if let Some(error) = error
            && let Some(untold) = self.scrub.reports.admit(now().0)
        {
            tracing::error!(%error, untold, "a record on disk is damaged");
        }
        let (sender, since) = self.disk_reads.borrow_mut().remove(&ticket)?;
        self.metrics.device_read_us.borrow_mut().record(now().since(since).0);
        Some(sender)
    }

    /// Hands over the shards whose requests wait for a disk that answers nothing. Their cores would notice only if they
    /// had something to write.
    pub(crate) fn notice_hung_reads(self: &Rc<Node>) {
        let Some(since) = self.disk_reads.borrow().values().next().map(|(_, since)| *since) else {
            return;
        };
        let heard = self.disk_reported.get().max(self.disk_read.get());
        if now().since(since.max(heard)) <= self.config.timing.election_max
            || planted(Bug::HungLeaderBeatsOn)
        {
            return;
        }
        for (number, group) in (0..).zip(&self.groups) {
            if 1 < Rc::strong_count(&group.borrow().deposed) || group.borrow().is_stalled() {
                self.step(number, Input::Transfer(None));
            }
        }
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
