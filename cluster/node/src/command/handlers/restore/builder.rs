//! Builds `RESTOREPART` commands from the elements of another store, in bounded memory.

use std::collections::VecDeque;

use bytes::Bytes;
use evenkeel_rdb::{self as rdb, StreamId};
use evenkeel_wire::command::OwnedCommand;

use super::{Expiring, Head, PART_LEN_MAX, PART_SIZE_MAX};
use crate::types::collection::consumer_groups::{Consumer, Group};
use crate::types::collection::stream::{Entry, Id, State};
use crate::types::collection::{ELEMENT_SIZE_MAX, Element, Kind};

/// Elements of this many bytes are sorted together, so that a part changes few chunks.
const SORTED_SIZE_MAX: usize = 32 * 1024 * 1024;

/// The milliseconds and the sequence number of an entry.
pub type EntryId = (u64, u64);

/// A collection whose elements are still arriving.
#[derive(Debug)]
pub struct PartBuilder {
    head: Head,
    if_absent: bool,
    /// The number of elements in earlier parts.
    offset: usize,
    waiting: VecDeque<Expiring>,
    waiting_size: usize,
    size: usize,
    is_too_large: bool,
    state: State,
    group: Group,
    consumer: Consumer,
}

impl PartBuilder {
    /// Returns `None` unless `type_name` is what `TYPE` returns for a collection.
    pub fn new(
        key: &[u8],
        type_name: &str,
        expires_at_ms: u64,
        if_absent: bool,
    ) -> Option<PartBuilder> {
        let head =
            Head { key: Bytes::copy_from_slice(key), kind: Kind::named(type_name)?, expires_at_ms };
        let (waiting, state, group, consumer) = Default::default();
        Some(PartBuilder {
            head,
            if_absent,
            offset: 0,
            waiting,
            waiting_size: 0,
            size: 0,
            is_too_large: false,
            state,
            group,
            consumer,
        })
    }

    /// Adds an element. Only a hash uses `value`, and only a sorted set `score`.
    pub fn add(&mut self, name: Vec<u8>, value: Vec<u8>, score: f64) {
        self.push(Element { name: name.into(), value: value.into(), score });
    }

    /// Adds an element of an RDB value.
    pub fn add_decoded(&mut self, element: rdb::Element, now_ms: u64) {
        use rdb::Element::{Bytes, Consumer, Entry, Field, Group, Pending, Scored, StreamState};
        let pair = |id: StreamId| (id.ms, id.sequence);
        match element {
            Bytes(element) => self.add(element, Vec::new(), 0.0),
            Field { expires_at_ms: Some(at_ms), .. } if at_ms <= now_ms => (),
            Field { name, value, expires_at_ms } => {
                self.add(name, value, 0.0);
                self.waiting.back_mut().expect("it was added").1 =
                    expires_at_ms.unwrap_or(0).min(i64::MAX as u64);
            }
            Scored { member, score } => self.add(member, Vec::new(), score),
            Entry { id, fields } => self.add_entry(pair(id), &fields),
            StreamState { last_id, added_count, max_deleted_id } => {
                self.set_ids(pair(last_id), added_count, pair(max_deleted_id))
            }
            Group { name, last_id, read_count } => self.add_group(name, pair(last_id), read_count),
            Consumer { name, seen_ms, active_ms } => self.add_consumer(name, seen_ms, active_ms),
            Pending { id, delivered_ms, delivery_count } => {
                self.add_pending(pair(id), delivered_ms, delivery_count)
            }
        }
    }

    /// Adds an entry to a stream. Each field is followed by its value.
    pub(crate) fn add_entry(&mut self, id: EntryId, fields: &[Vec<u8>]) {
        self.state.last_id = Id::new(id.0, id.1);
        self.push(Entry::export(self.state.last_id, fields.iter().map(Vec::as_slice)));
    }

    /// Sets what `XSETID` sets, after all entries.
    pub(crate) fn set_ids(&mut self, last: EntryId, added_count: u64, max_deleted: EntryId) {
        [self.state.last_id, self.state.max_deleted_id] =
            [last, max_deleted].map(|it| Id::new(it.0, it.1));
        self.state.added_count = added_count;
    }

    /// Adds a consumer group to a stream.
    pub(crate) fn add_group(&mut self, name: Vec<u8>, last: EntryId, read_count: Option<u64>) {
        let number = self.state.next_number();
        let last_id = Id::new(last.0, last.1);
        self.group = Group { name: name.into(), number, last_id, read_count };
        self.push(self.group.export());
    }

    /// Adds a consumer to the latest group.
    pub fn add_consumer(&mut self, name: Vec<u8>, seen_ms: u64, active_ms: Option<u64>) {
        self.consumer =
            Consumer { name: name.into(), number: self.state.next_number(), seen_ms, active_ms };
        self.push(self.consumer.export(&self.group));
    }

    /// Adds a pending entry to the latest consumer.
    pub(crate) fn add_pending(&mut self, id: EntryId, delivered_ms: u64, delivery_count: u64) {
        let pending = self.consumer.delivery(Id::new(id.0, id.1), delivered_ms, delivery_count);
        pending.export(&self.group).into_iter().for_each(|it| self.push(it));
    }

    /// Returns the bytes of all elements so far, without their framing.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns whether an element exceeds the size limit.
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// Returns the parts that are due. Once the collection `is_complete`, those are all that remain.
    pub fn take(&mut self, is_complete: bool) -> Vec<OwnedCommand> {
        let mut parts = Vec::new();
        let kind = self.head.kind;
        if !is_complete && self.waiting_size < SORTED_SIZE_MAX {
            return parts;
        } else if PART_LEN_MAX < self.waiting.len() && matches!(kind, Kind::Hash | Kind::Set) {
            self.waiting.make_contiguous().sort_by_cached_key(|it| it.0.order());
        }
        // The last part must have an element, unless it is the only part of a stream.
        let len = self.offset + self.waiting.len();
        let kept = usize::from(!is_complete);
        while kept < self.waiting.len() || kind == Kind::Stream && len == 0 && parts.is_empty() {
            let mut size = 0;
            let fitting =
                self.waiting.iter().take(PART_LEN_MAX.min(self.waiting.len() - kept)).take_while(
                    |(it, _)| {
                        size += size_of_element(it);
                        size <= PART_SIZE_MAX.max(size_of_element(it))
                    },
                );
            let count = fitting.count();
            let elements = self
                .waiting
                .drain(..count)
                .chain((kind == Kind::Stream).then(|| (self.state.export(), 0)));
            parts.push(self.head.part(self.offset..len, self.if_absent, elements.collect()));
            self.offset += count;
        }
        self.waiting_size = 0;
        parts
    }

    /// Returns all elements, instead of any part.
    pub(in crate::command) fn into_elements(mut self) -> Vec<Expiring> {
        self.waiting.extend((self.head.kind == Kind::Stream).then(|| (self.state.export(), 0)));
        self.waiting.into()
    }

    /// Returns a command that deletes the key if it lacks parts.
    pub fn cancellation(&self) -> OwnedCommand {
        Head { expires_at_ms: 1, ..self.head.clone() }.part(1..2, false, vec![Default::default()])
    }

    fn push(&mut self, element: Element) {
        self.is_too_large |= ELEMENT_SIZE_MAX < element.name.len() + element.value.len();
        self.waiting_size += size_of_element(&element);
        self.size += element.name.len() + element.value.len();
        self.waiting.push_back((element, 0));
    }
}

fn size_of_element(element: &Element) -> usize {
    size_of::<Element>() + element.name.len() + element.value.len()
}
