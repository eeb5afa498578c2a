//! Value reads from the disk tier. Each takes one device read and verifies the full key.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::Bytes;

use super::key_index::{Fingerprint, ItemLocation, Span};
use super::page::Address;
use super::position::Position;
use super::stream::{Item, KEY_PAGES_MAX, Search, Stream};
use super::tombstones::Tombstone;
use super::work::Purpose;
use super::{Event, Flash, Found, ReadTicket, State};
use crate::ValueType;
use crate::bugs::{Bug, planted};
use crate::disk::{Area, BLOCK_SIZE, Buffer, Completion, Operation};
use crate::keys::DataKey;
use crate::limits::READ_COUNT_MAX;

/// A pending device read.
pub(super) struct Reading {
    ticket: ReadTicket,
    /// `None` if the read is for the key itself.
    key: Option<Box<[u8]>>,
    wanted: Wanted,
    /// The position of the value when the read was requested.
    position: Position,
    segment: u16,
    address: Address,
    page_count: usize,
    cipher: Option<Rc<DataKey>>,
}

/// The queued reads and the number in flight.
#[derive(Default)]
pub(super) struct Reads {
    last: u64,
    waiting: VecDeque<Reading>,
    in_flight: usize,
    /// The types of completed reads that found no string.
    types: BTreeMap<ReadTicket, ValueType>,
}

/// The index's information about an item.
#[derive(Clone, Copy)]
struct Wanted {
    fingerprint: Fingerprint,
    /// The hash mask; see `Options::hash_mask`.
    mask: u64,
    span: Span,
}

/// The result of searching the pages.
enum Outcome {
    Found(Found, ValueType),
    /// The key is in place of the value.
    Key(Found, ValueType),
    FalsePositive,
    Damaged,
}

impl Outcome {
    /// Finds the item by fingerprint and compares keys, because the item may belong to another key.
    fn of(stream: &Stream, page: u32, wanted: Wanted, key: Option<&[u8]>) -> Outcome {
        let Wanted { fingerprint, mask, span } = wanted;
        let is_match = |item: &Item<'_>| Fingerprint::of(item.key, mask) == fingerprint;
        let Some(key) = key else {
            let Search::Found(item) = stream.find_last_key(page, is_match) else {
                return Outcome::Damaged;
            };
            let value = Bytes::copy_from_slice(item.key);
            let expires_at_ms = item.expires_at_ms;
            return Outcome::Key(Found { value, expires_at_ms }, item.value_type);
        };
        match stream.find_last(page, span, is_match) {
            Search::Found(item) if item.key == key || planted(Bug::FingerprintTakenForKey) => {
                Outcome::Found(
                    Found {
                        value: Bytes::copy_from_slice(item.value),
                        expires_at_ms: item.expires_at_ms,
                    },
                    item.value_type,
                )
            }
            Search::Found(_) | Search::Absent => Outcome::FalsePositive,
            Search::Broken => Outcome::Damaged,
        }
    }
}

impl Flash {
    /// Returns the type of the value in an `Event::Read`. A user of `admit_typed` must call this once for
    /// each such event.
    pub fn take_type(&mut self, ticket: ReadTicket) -> ValueType {
        self.reads.types.remove(&ticket).unwrap_or_default()
    }

    pub(super) fn begin_read(
        &mut self,
        fingerprint: Fingerprint,
        location: ItemLocation,
        key: Option<&[u8]>,
    ) -> ReadTicket {
        self.reads.last += 1;
        let ticket = ReadTicket(self.reads.last);
        let page = u32::from(location.page);
        let wanted = Wanted { fingerprint, mask: self.options.hash_mask, span: location.span };
        let filling = self.filling.iter().find(|filling| filling.segment == location.segment);
        if let Some(stream) = filling.and_then(|filling| filling.pending(page)) {
            let outcome = Outcome::of(stream, page, wanted, key);
            self.complete_read(ticket, fingerprint, self.position_of(location), outcome);
            return ticket;
        }
        let state = &self.segment_states[&location.segment];
        let left = (self.writer.page_count - page) as usize;
        let page_count_max = if key.is_some() { left } else { left.min(KEY_PAGES_MAX) };
        self.reads.waiting.push_back(Reading {
            ticket,
            key: key.map(Box::from),
            wanted,
            position: self.position_of(location),
            segment: location.segment,
            address: Address { tier_id: self.writer.tier_id, generation: state.generation, page },
            page_count: location.span.pages().min(page_count_max),
            cipher: state.key.clone(),
        });
        ticket
    }

    pub(super) fn start_reads(&mut self) {
        while self.reads.in_flight < READ_COUNT_MAX
            && let Some(reading) = self.reads.waiting.pop_front()
        {
            let operation = Operation::Read {
                area: Area::Segment(reading.segment.into()),
                offset: u64::from(reading.address.page) * BLOCK_SIZE as u64,
                buffer: Buffer::zeroed(reading.page_count * BLOCK_SIZE),
            };
            self.reads.in_flight += 1;
            self.status.device_reads += 1;
            self.submit(operation, Purpose::Read(reading));
        }
    }

    pub(super) fn end_read(&mut self, reading: &Reading, completion: &Completion) {
        self.reads.in_flight -= 1;
        let Reading { ticket, wanted, position, .. } = *reading;
        let outcome = match (&completion.result, &completion.buffer) {
            (Ok(()), Some(pages)) => {
                let stream = Stream::read(pages, reading.address, reading.cipher.as_deref());
                Outcome::of(&stream, reading.address.page, wanted, reading.key.as_deref())
            }
            _ => Outcome::Damaged,
        };
        self.complete_read(ticket, wanted.fingerprint, position, outcome);
    }

    /// Completes all queued reads as misses.
    pub(super) fn fail_reads(&mut self) {
        for reading in std::mem::take(&mut self.reads.waiting) {
            self.events.push(Event::Read { ticket: reading.ticket, found: None });
        }
    }

    fn complete_read(
        &mut self,
        ticket: ReadTicket,
        fingerprint: Fingerprint,
        position: Position,
        outcome: Outcome,
    ) {
        let location = self
            .key_index
            .get(fingerprint)
            .filter(|location| self.position_of(*location) == position);
        let found = match (location, outcome) {
            (Some(_), Outcome::Key(found, value_type)) => {
                self.record_type(ticket, value_type);
                Some(found)
            }
            (Some(location), Outcome::Found(found, value_type)) => {
                self.record_type(ticket, value_type);
                self.status.hits += 1;
                if !location.used {
                    self.key_index.put(fingerprint, ItemLocation { used: true, ..location });
                }
                Some(found)
            }
            (Some(_), Outcome::Damaged) => {
                self.status.damaged += 1;
                self.invalidate_unreadable(fingerprint, position);
                None
            }
            // The item was removed during the read, or another key has the same fingerprint.
            (None, _) | (Some(_), Outcome::FalsePositive) => {
                self.status.false_positives += 1;
                None
            }
        };
        self.events.push(Event::Read { ticket, found });
    }

    fn record_type(&mut self, ticket: ReadTicket, value_type: ValueType) {
        if value_type != ValueType::STRING {
            self.reads.types.insert(ticket, value_type);
        }
    }

    /// Invalidates an unreadable item. It might be readable after a restart, when the key may have
    /// another value.
    fn invalidate_unreadable(&mut self, fingerprint: Fingerprint, position: Position) {
        if self.state == State::NotYetValid {
            self.unlink(fingerprint);
        }
        let _number = self.tombstones.add(Tombstone::Key(fingerprint, position));
    }
}
