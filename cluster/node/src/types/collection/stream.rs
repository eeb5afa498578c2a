//! The entries of a stream as the items of its first tree. `consumer_groups` describes the second.
//!
//! ```text
//! key:    the id: milliseconds (8), sequence number (8), both big-endian
//! value:  each field and each value: its size (varint), its bytes
//! state:  the last id (16), the greatest deleted id (16), entries ever added, numbers in use (varints)
//! ```
#![expect(clippy::big_endian_bytes, reason = "ids sort as bytes")]

use std::fmt;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::chunks::ELEMENT_SIZE_MAX;
use super::elements::{ELEMENT_OVERHEAD, REBUILD_LEN_MIN, read_items};
use super::leaf::{Key, take_item};
use super::tree_node::{put_number, put_sized, take_number, take_sized};
use super::{Collection, Element, Result, damaged, each};
use crate::diagnostics::thresholds;
use crate::evaluation::VALUE_FRAMING_SIZE;

/// The first byte of the name of an exported entry. The keys of the second tree start with other bytes.
const ENTRY: u8 = b'e';
/// The name of the exported state.
const STATE: u8 = b's';
/// Bounds the size of an entry in a reply, without its fields and values.
const ENTRY_OVERHEAD: usize = 3 * VALUE_FRAMING_SIZE + 41;

/// The milliseconds in the upper half, and the sequence number in the lower.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) u128);

/// What the root of a stream holds besides its trees.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct State {
    pub(crate) last_id: Id,
    /// Trimming does not change it.
    pub(crate) max_deleted_id: Id,
    pub(crate) added_count: u64,
    /// The number of the latest group or consumer.
    last_number: u64,
}

pub(crate) struct Entry {
    pub(crate) id: Id,
    /// Each field is followed by its value.
    pub(crate) fields: Vec<Bytes>,
}

impl Id {
    pub(crate) const MIN: Id = Id(0);
    pub(crate) const MAX: Id = Id(u128::MAX);

    pub(crate) fn new(ms: u64, sequence: u64) -> Id {
        Id(u128::from(ms) << u64::BITS | u128::from(sequence))
    }

    pub(crate) fn ms(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    pub(crate) fn next(self) -> Option<Id> {
        self.0.checked_add(1).map(Id)
    }

    /// Returns all greater ids.
    pub(crate) fn after(self) -> RangeInclusive<Id> {
        self.next().map_or(Id::MAX..=Id::MIN, |next| next..=Id::MAX)
    }

    pub(super) fn encode(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<Id> {
        Id::at_end_of(bytes.split_off(..size_of::<Id>())?)
    }

    pub(super) fn at_end_of(key: &[u8]) -> Option<Id> {
        key.last_chunk().map(|it| Id(u128::from_be_bytes(*it)))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.ms(), self.0 as u64)
    }
}

impl State {
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number = self.last_number.wrapping_add(1);
        self.last_number
    }

    pub(crate) fn export(&self) -> Element {
        Element::pair(vec![STATE], self.encode())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = [self.last_id.encode(), self.max_deleted_id.encode()].concat();
        put_number(self.added_count, &mut bytes);
        put_number(self.last_number, &mut bytes);
        bytes
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<State> {
        let last_id = Id::take(bytes)?;
        let max_deleted_id = Id::take(bytes)?;
        Some(State {
            last_id,
            max_deleted_id,
            added_count: take_number(bytes)?,
            last_number: take_number(bytes)?,
        })
    }
}

impl Entry {
    /// Bounds the size of the entry in a reply, in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of_fields(self.fields.iter().map(|it| &it[..]))
    }

    pub(crate) fn export<'f>(id: Id, fields: impl Iterator<Item = &'f [u8]>) -> Element {
        let mut value = Vec::new();
        fields.for_each(|it| put_sized(it, &mut value));
        Element::pair([&[ENTRY][..], &id.encode()].concat(), value)
    }
}

impl Collection<'_, '_> {
    pub(crate) fn state(&self) -> State {
        self.state
    }

    pub(crate) fn state_mut(&mut self) -> &mut State {
        self.is_changed = true;
        &mut self.state
    }

    /// Returns the ranks of the entries with these ids.
    pub(crate) fn ranks_of(&mut self, ids: RangeInclusive<Id>) -> Result<Range<usize>> {
        let mut rank = |id: Option<Id>| match id {
            Some(Id::MIN) => Ok(0),
            Some(id) if id <= self.state.last_id => {
                Ok(self.ordered.find(&mut self.chunks, Key::whole(&id.encode()))?.0)
            }
            _ => Ok(self.len()),
        };
        let ranks = each([Some(*ids.start()), ids.end().next()], &mut rank)?;
        Ok(ranks[0].min(ranks[1])..ranks[1])
    }

    pub(crate) fn entries(&mut self, ranks: Range<usize>) -> Result<Vec<Entry>> {
        each(
            read_items(&mut self.ordered, &mut self.chunks, ranks)?,
            |Element { name, value, .. }| {
                let fields = Vec::from_iter(fields_in(&value).map(|it| value.slice_ref(it)));
                self.charge(fields.len() * ELEMENT_OVERHEAD)?;
                Ok(Entry { id: Id::at_end_of(&name).ok_or_else(damaged)?, fields })
            },
        )
    }

    pub(crate) fn entry(&mut self, id: Id) -> Result<Option<Entry>> {
        let ranks = self.ranks_of(id..=id)?;
        Ok(self.entries(ranks)?.pop())
    }

    /// Returns `Id::MIN` if there is no such entry.
    pub(crate) fn id_at(&mut self, rank: usize) -> Result<Id> {
        let mut id = None;
        self.ordered.visit(&mut self.chunks, rank..rank + 1, &mut |mut item, _| {
            take_item(&mut item).map(|(key, _)| id = Id::at_end_of(key))
        })?;
        Ok(id.unwrap_or_default())
    }

    /// Removes the oldest entries. If few items remain, those are copied instead.
    pub(crate) fn trim(&mut self, count: usize) -> Result<()> {
        let kept = count..self.item_count();
        if 4 * kept.len() + thresholds::REBUILD_LENGTH.or(REBUILD_LEN_MIN) < count
            && kept.len() * self.element_size_max <= 4 * ELEMENT_SIZE_MAX
        {
            let kept = self.export(kept)?;
            self.clear();
            return self.extend(&kept);
        }
        self.remove_entries(0..count)
    }

    pub(crate) fn remove_entries(&mut self, ranks: Range<usize>) -> Result<()> {
        self.is_changed |= !ranks.is_empty();
        self.ordered.remove(&mut self.chunks, ranks)
    }

    /// Returns the state, and the items with these ranks in both trees together.
    pub(super) fn export_stream(&mut self, ranks: Range<usize>) -> Result<Vec<Element>> {
        let len = self.len();
        let entries = read_items(
            &mut self.ordered,
            &mut self.chunks,
            ranks.start.min(len)..ranks.end.min(len),
        )?;
        let others = ranks.start.saturating_sub(len)..ranks.end.saturating_sub(len);
        let others = read_items(&mut self.members, &mut self.chunks, others)?;
        let tag = |it: Element| Element::pair([&[ENTRY], &it.name[..]].concat(), it.value);
        Ok(entries.into_iter().map(tag).chain(others).chain([self.state.export()]).collect())
    }

    /// Puts an exported item.
    pub(super) fn put_in_stream(&mut self, name: &[u8], mut value: &[u8]) -> Result<()> {
        match name {
            [STATE] => State::take(&mut value).map(|it| *self.state_mut() = it).ok_or_else(damaged),
            [ENTRY, id @ ..] if id.len() == size_of::<Id>() => {
                self.admit(size_of_fields(fields_in(value)).max(value.len()))?;
                self.ordered.put(&mut self.chunks, id, value)
            }
            _ => {
                self.admit(name.len() + value.len())?;
                self.members.put(&mut self.chunks, name, value)
            }
        }
    }
}

fn fields_in(mut value: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_sized(&mut value))
}

fn size_of_fields<'f>(fields: impl Iterator<Item = &'f [u8]>) -> usize {
    ENTRY_OVERHEAD + fields.map(|it| VALUE_FRAMING_SIZE + it.len()).sum::<usize>()
}
