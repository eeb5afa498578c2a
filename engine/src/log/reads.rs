//! Record reads from the device: concurrency limit, verification and one retry.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::{Event, Located, ReadTicket};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Operation, Ticket};
use crate::error::ReadError;
use crate::format::{DiskAddress, record};
use crate::keys::DataKey;
use crate::limits::{CHUNK_HEADER_SIZE, READ_COUNT_MAX};
use crate::location::GRANULE_SIZE;
use crate::{ApproximateLocation, Location};

/// Size of reusable read buffers, in bytes. A record smaller than a block spans at most two blocks.
const SPARE_SIZE: usize = 2 * BLOCK_SIZE;

// The granule in which a record starts never overlaps the chunk header.
const _: () = assert!(CHUNK_HEADER_SIZE.is_multiple_of(GRANULE_SIZE as usize));

/// The record to read.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReadTarget {
    At(Location),
    Near(ApproximateLocation),
}

/// A pending device read.
#[derive(Debug, Clone)]
pub(super) struct Read {
    pub(super) ticket: ReadTicket,
    pub(super) target: ReadTarget,
    /// The byte range that contains the record.
    pub(super) span: Location,
    /// The incarnation that must have written the record.
    pub(super) incarnation: u64,
    /// The data key, if the directory is encrypted.
    pub(super) key: Option<Rc<DataKey>>,
    retried: bool,
}

/// The queue of device reads. Invariant: at most `READ_COUNT_MAX` are in flight.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: VecDeque<Read>,
    in_flight: BTreeMap<Ticket, Read>,
    /// Buffers of finished reads, reused to avoid zeroing new ones. Their number is bounded by the
    /// reads in flight.
    spares: Vec<Buffer>,
    pub(super) retries: u64,
}

impl ReadTarget {
    /// Returns the segment and the earliest offset at which the record can start.
    pub(super) fn start(self) -> (u32, u32) {
        match self {
            ReadTarget::At(Location { segment, offset, .. })
            | ReadTarget::Near(ApproximateLocation { segment, offset, .. }) => (segment, offset),
        }
    }

    /// Returns the byte range that contains the record, or `None` if it is outside a segment of
    /// this size.
    pub(super) fn span(self, segment_size: u64) -> Option<Location> {
        let (segment, offset) = self.start();
        let left = segment_size.checked_sub(offset.into())?;
        let size = match self {
            ReadTarget::At(location) => u64::from(location.size),
            ReadTarget::Near(near) => {
                left.min(u64::from(near.size_max) + u64::from(GRANULE_SIZE - 1))
            }
        };
        (1..=left).contains(&size).then_some(Location { segment, offset, size: size as u32 })
    }

    /// Decodes the record from `bytes`, which begin at `start`.
    pub(super) fn find(
        self,
        bytes: &[u8],
        incarnation: u64,
        key: Option<&DataKey>,
    ) -> Result<Located, ReadError> {
        let (segment, first) = self.start();
        let decode = |skipped: u32| {
            let bytes = bytes.get(skipped as usize..).unwrap_or(&[]);
            let offset = first + skipped;
            record::decode(bytes, DiskAddress { incarnation, segment, offset })
                .map(|frame| (offset, frame))
        };
        let (offset, frame) = match self {
            ReadTarget::At(location) => match decode(0) {
                Ok(found @ (_, frame)) if frame.size == location.size as usize => found,
                Ok(_) => return Err(self.damaged("the record has an unexpected size".to_owned())),
                Err(error) => return Err(self.damaged(error.to_string())),
            },
            // Search backwards: the bytes before the record are client data and may imitate a
            // record.
            ReadTarget::Near(_) => (0..GRANULE_SIZE)
                .rev()
                .find_map(|skipped| decode(skipped).ok())
                .filter(|(_, frame)| GRANULE_SIZE as usize <= frame.size)
                .ok_or_else(|| self.damaged("no record starts at this offset".to_owned()))?,
        };
        let location = Location { segment, offset, size: frame.size as u32 };
        let position = frame.stored().position;
        let opened = frame.open(key).map_err(|error| self.damaged(error.to_string()))?;
        Ok(Located { location, position, payload: opened.into_bytes() })
    }

    pub(super) fn damaged(self, cause: String) -> ReadError {
        let (segment, offset) = self.start();
        ReadError::Damaged { segment, offset, cause }
    }

    pub(super) fn event(self, ticket: ReadTicket, result: Result<Located, ReadError>) -> Event {
        match self {
            ReadTarget::At(_) => Event::Read { ticket, result: result.map(|found| found.payload) },
            ReadTarget::Near(_) => Event::Located { ticket, result },
        }
    }
}

impl Reads {
    pub(super) fn add(
        &mut self,
        ticket: ReadTicket,
        (target, span): (ReadTarget, Location),
        incarnation: u64,
        key: Option<Rc<DataKey>>,
    ) {
        self.waiting.push_back(Read { ticket, target, span, incarnation, key, retried: false });
    }

    /// Returns whether the read load is low enough for background scans.
    pub(super) fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.len() < READ_COUNT_MAX / 4
    }

    /// Returns whether a queued or in-flight read targets this segment.
    pub(super) fn touches(&self, segment: u32) -> bool {
        let mut all = self.waiting.iter().chain(self.in_flight.values());
        all.any(|read| read.span.segment == segment)
    }

    /// Returns the next read to submit, if the concurrency limit allows one.
    pub(super) fn next(&mut self) -> Option<(Read, Operation)> {
        if READ_COUNT_MAX <= self.in_flight.len() {
            return None;
        }
        let read = self.waiting.pop_front()?;
        let (start, size) = blocks(read.span);
        let spare = self.spares.pop_if(|_| size <= SPARE_SIZE);
        let buffer = spare.unwrap_or_else(|| Buffer::zeroed(size.max(SPARE_SIZE)));
        let buffer = buffer.resized(size).expect("the buffer is large enough");
        let area = Area::Segment(read.span.segment);
        Some((read, Operation::Read { area, offset: start, buffer }))
    }

    pub(super) fn submitted(&mut self, ticket: Ticket, read: Read) {
        self.in_flight.insert(ticket, read);
    }

    /// Processes a completion and returns the read's result. Returns `None` if the read is retried
    /// or the completion is not for a read.
    pub(super) fn complete(
        &mut self,
        completion: Completion,
    ) -> Option<(Read, Result<Located, ReadError>)> {
        let read = self.in_flight.remove(&completion.ticket)?;
        let result = verified(&read, &completion);
        self.spares.extend(completion.buffer.filter(|buffer| buffer.capacity() == SPARE_SIZE));
        if result.is_err() && !read.retried {
            self.retries += 1;
            self.waiting.push_front(Read { retried: true, ..read });
            return None;
        }
        Some((read, result))
    }
}

fn verified(read: &Read, completion: &Completion) -> Result<Located, ReadError> {
    completion.result.as_ref().map_err(|error| read.target.damaged(error.to_string()))?;
    let buffer = completion.buffer.as_ref().expect("a read returns its buffer");
    let bytes = &buffer[read.span.offset as usize % BLOCK_SIZE..][..read.span.size as usize];
    read.target.find(bytes, read.incarnation, read.key.as_deref())
}

/// Returns the offset and size of the blocks that hold a record.
fn blocks(location: Location) -> (u64, usize) {
    let start = location.offset as usize / BLOCK_SIZE * BLOCK_SIZE;
    let end = location.offset as usize + location.size as usize;
    (start as u64, end.next_multiple_of(BLOCK_SIZE) - start)
}
