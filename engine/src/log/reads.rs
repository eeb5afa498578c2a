//! Reads from the device: how many at a time, what to do with a wrong answer.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::{Event, Located, ReadTicket};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Operation, Ticket};
use crate::error::ReadError;
use crate::format::{Place, record};
use crate::keys::DataKey;
use crate::limits::{CHUNK_HEADER_SIZE, READ_COUNT_MAX};
use crate::location::GRANULE_SIZE;
use crate::{Location, Vicinity};

/// Buffers of this size are used again, in bytes: a record smaller than a block lies in one or two.
const SPARE_SIZE: usize = 2 * BLOCK_SIZE;

// A granule that a record begins in has nothing of its chunk's header.
const _: () = assert!(CHUNK_HEADER_SIZE.is_multiple_of(GRANULE_SIZE as usize));

/// Which record is wanted.
#[derive(Debug, Clone, Copy)]
pub(super) enum Sought {
    At(Location),
    Near(Vicinity),
}

/// A read that the device is to answer.
#[derive(Debug, Clone)]
pub(super) struct Read {
    pub(super) ticket: ReadTicket,
    pub(super) sought: Sought,
    /// The bytes that have it.
    pub(super) span: Location,
    /// Whose record it must be.
    pub(super) incarnation: u64,
    /// What opens it, in a folder that is encrypted.
    pub(super) key: Option<Rc<DataKey>>,
    retried: bool,
}

/// Invariant: at most `READ_COUNT_MAX` are in flight.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: VecDeque<Read>,
    flying: BTreeMap<Ticket, Read>,
    /// Of reads that have ended, so never more than were in flight at once: a new one would have to be cleared.
    spares: Vec<Buffer>,
    pub(super) retries: u64,
}

impl Sought {
    /// Its segment, and where in that it begins at the earliest.
    pub(super) fn start(self) -> (u32, u32) {
        match self {
            Sought::At(Location { segment, offset, .. })
            | Sought::Near(Vicinity { segment, offset, .. }) => (segment, offset),
        }
    }

    /// The bytes that have it. `None`: a segment of this size has no such.
    pub(super) fn span(self, segment_size: u64) -> Option<Location> {
        let (segment, offset) = self.start();
        let left = segment_size.checked_sub(offset.into())?;
        let size = match self {
            Sought::At(location) => u64::from(location.size),
            Sought::Near(near) => left.min(u64::from(near.size_max) + u64::from(GRANULE_SIZE - 1)),
        };
        (1..=left).contains(&size).then_some(Location { segment, offset, size: size as u32 })
    }

    /// The record, out of the bytes from its `start` on.
    pub(super) fn find(
        self,
        bytes: &[u8],
        incarnation: u64,
        key: Option<&DataKey>,
    ) -> Result<Located, ReadError> {
        let (segment, first) = self.start();
        let decode = |skipped: u32| {
            let (bytes, offset) = (bytes.get(skipped as usize..).unwrap_or(&[]), first + skipped);
            record::decode(bytes, Place { incarnation, segment, offset })
                .map(|frame| (offset, frame))
        };
        let (offset, frame) = match self {
            Sought::At(location) => match decode(0) {
                Ok(found @ (_, frame)) if frame.size == location.size as usize => found,
                Ok(_) => return Err(self.damaged("another record lies here".to_owned())),
                Err(error) => return Err(self.damaged(error.to_string())),
            },
            // From behind: what is before the record a client has chosen, and it may look like one.
            Sought::Near(_) => (0..GRANULE_SIZE)
                .rev()
                .find_map(|skipped| decode(skipped).ok())
                .filter(|(_, frame)| GRANULE_SIZE as usize <= frame.size)
                .ok_or_else(|| self.damaged("no record begins here".to_owned()))?,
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
            Sought::At(_) => Event::Read { ticket, result: result.map(|found| found.payload) },
            Sought::Near(_) => Event::Located { ticket, result },
        }
    }
}

impl Reads {
    pub(super) fn add(
        &mut self,
        ticket: ReadTicket,
        (sought, span): (Sought, Location),
        incarnation: u64,
        key: Option<Rc<DataKey>>,
    ) {
        self.waiting.push_back(Read { ticket, sought, span, incarnation, key, retried: false });
    }

    /// Whether whoever can wait may read.
    pub(super) fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.flying.len() < READ_COUNT_MAX / 4
    }

    /// Whether somebody is about to read in this segment.
    pub(super) fn touches(&self, segment: u32) -> bool {
        let mut all = self.waiting.iter().chain(self.flying.values());
        all.any(|read| read.span.segment == segment)
    }

    /// What to submit next, if anything may be.
    pub(super) fn next(&mut self) -> Option<(Read, Operation)> {
        if READ_COUNT_MAX <= self.flying.len() {
            return None;
        }
        let read = self.waiting.pop_front()?;
        let (start, size) = blocks(read.span);
        let spare = self.spares.pop_if(|_| size <= SPARE_SIZE);
        let buffer = spare.unwrap_or_else(|| Buffer::zeroed(size.max(SPARE_SIZE)));
        let buffer = buffer.resized(size).expect("either has room for it");
        let area = Area::Segment(read.span.segment);
        Some((read, Operation::Read { area, offset: start, buffer }))
    }

    pub(super) fn submitted(&mut self, ticket: Ticket, read: Read) {
        self.flying.insert(ticket, read);
    }

    /// The answer to a read, unless it is to be asked once more. `None` too if it is not a read.
    pub(super) fn complete(
        &mut self,
        completion: Completion,
    ) -> Option<(Read, Result<Located, ReadError>)> {
        let read = self.flying.remove(&completion.ticket)?;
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
    completion.result.as_ref().map_err(|error| read.sought.damaged(error.to_string()))?;
    let buffer = completion.buffer.as_ref().expect("a read gives its buffer back");
    let bytes = &buffer[read.span.offset as usize % BLOCK_SIZE..][..read.span.size as usize];
    read.sought.find(bytes, read.incarnation, read.key.as_deref())
}

/// The blocks that hold a record.
fn blocks(location: Location) -> (u64, usize) {
    let start = location.offset as usize / BLOCK_SIZE * BLOCK_SIZE;
    let end = location.offset as usize + location.size as usize;
    (start as u64, end.next_multiple_of(BLOCK_SIZE) - start)
}
