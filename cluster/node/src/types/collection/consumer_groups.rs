//! The consumer groups of a stream as the items of its second tree.
//!
//! | item | key | value |
//! | --- | --- | --- |
//! | group | 0, name | number, entries read + 1, last delivered id |
//! | consumer | 1, group number, 0, name | number, time seen, time active + 1 |
//! | pending entry | 1, group number, 1, id | consumer number, time, deliveries, consumer name |
//! | the same, by consumer | 1, group number, 2, consumer number, id | empty |
//!
//! Numbers are varints, and an optional one is 0 if absent. The tree's ranks give all counts.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;

use super::elements::{ELEMENT_OVERHEAD, read_items, remove};
use super::leaf::Key;
use super::stream::Id;
use super::tree_node::{put_number, take_number};
use super::{Collection, Element, Result, damaged, each};

const GROUPS: u8 = 0;
const IN_GROUP: u8 = 1;
const CONSUMERS: u64 = 0;
const PENDING: u64 = 1;
const BY_CONSUMER: u64 = 2;

#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    pub(crate) name: Bytes,
    pub(crate) number: u64,
    pub(crate) last_id: Id,
    /// How many entries were added up to `last_id`, if that is known.
    pub(crate) read_count: Option<u64>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Consumer {
    pub(crate) name: Bytes,
    pub(crate) number: u64,
    /// When it last asked for entries.
    pub(crate) seen_ms: u64,
    /// When it last got one.
    pub(crate) active_ms: Option<u64>,
}

/// An entry that was delivered and not acknowledged.
pub(crate) struct Pending {
    pub(crate) id: Id,
    pub(crate) consumer: Bytes,
    consumer_number: u64,
    pub(crate) delivered_ms: u64,
    pub(crate) delivery_count: u64,
}

impl Group {
    pub(crate) fn export(&self) -> Element {
        let value =
            join(&[], &[self.number, encode_optional(self.read_count)], &self.last_id.encode());
        Element::pair(join(&[GROUPS], &[], &self.name), value)
    }

    fn decode(name: &[u8], mut value: &[u8]) -> Option<Group> {
        let [number, read_count] = [(); 2].map(|()| take_number(&mut value));
        let name = Bytes::copy_from_slice(name);
        let last_id = Id::take(&mut value)?;
        Some(Group { name, number: number?, last_id, read_count: read_count?.checked_sub(1) })
    }

    fn consumer_key(&self, name: &[u8]) -> Vec<u8> {
        join(&[IN_GROUP], &[self.number, CONSUMERS], name)
    }

    fn pending_key(&self, consumer_number: Option<u64>, id: Id) -> Vec<u8> {
        match consumer_number {
            Some(number) => join(&[IN_GROUP], &[self.number, BY_CONSUMER, number], &id.encode()),
            None => join(&[IN_GROUP], &[self.number, PENDING], &id.encode()),
        }
    }
}

impl Consumer {
    pub(crate) fn export(&self, group: &Group) -> Element {
        let numbers = [self.number, self.seen_ms, encode_optional(self.active_ms)];
        Element::pair(group.consumer_key(&self.name), join(&[], &numbers, &[]))
    }

    pub(crate) fn delivery(&self, id: Id, delivered_ms: u64, delivery_count: u64) -> Pending {
        Pending {
            id,
            consumer: self.name.clone(),
            consumer_number: self.number,
            delivered_ms,
            delivery_count,
        }
    }

    fn decode(name: &[u8], mut value: &[u8]) -> Option<Consumer> {
        let [number, seen_ms, active_ms] = [(); 3].map(|()| take_number(&mut value));
        let name = Bytes::copy_from_slice(name);
        Some(Consumer {
            name,
            number: number?,
            seen_ms: seen_ms?,
            active_ms: active_ms?.checked_sub(1),
        })
    }
}

impl Pending {
    pub(crate) fn export(&self, group: &Group) -> [Element; 2] {
        let numbers = [self.consumer_number, self.delivered_ms, self.delivery_count];
        [
            Element::pair(group.pending_key(None, self.id), join(&[], &numbers, &self.consumer)),
            Element::pair(group.pending_key(Some(self.consumer_number), self.id), Bytes::new()),
        ]
    }

    fn decode(id: Id, mut value: &[u8]) -> Option<Pending> {
        let [number, time_ms, count] = [(); 3].map(|()| take_number(&mut value));
        let consumer = Bytes::copy_from_slice(value);
        Some(Pending {
            id,
            consumer,
            consumer_number: number?,
            delivered_ms: time_ms?,
            delivery_count: count?,
        })
    }
}

impl Collection<'_, '_> {
    pub(crate) fn group(&mut self, name: &[u8]) -> Result<Option<Group>> {
        self.find(&join(&[GROUPS], &[], name), |value| Group::decode(name, value))
    }

    pub(crate) fn groups(&mut self) -> Result<Vec<Group>> {
        self.list(vec![GROUPS], Group::decode)
    }

    pub(crate) fn remove_group(&mut self, group: &Group) -> Result<()> {
        let ranks = self.ranks_with(join(&[IN_GROUP], &[group.number], &[]))?;
        self.members.remove(&mut self.chunks, ranks)?;
        self.remove_items([group.export()])
    }

    pub(crate) fn consumer(&mut self, group: &Group, name: &[u8]) -> Result<Option<Consumer>> {
        self.find(&group.consumer_key(name), |value| Consumer::decode(name, value))
    }

    pub(crate) fn consumers(&mut self, group: &Group) -> Result<Vec<Consumer>> {
        self.list(group.consumer_key(&[]), Consumer::decode)
    }

    pub(crate) fn consumer_count(&mut self, group: &Group) -> Result<usize> {
        Ok(self.ranks_with(group.consumer_key(&[]))?.len())
    }

    /// Returns the number of its pending entries, which are removed too.
    pub(crate) fn remove_consumer(&mut self, group: &Group, consumer: &Consumer) -> Result<usize> {
        let ranks = self.pending_ranks(group, Some(consumer), Id::MIN..=Id::MAX)?;
        self.charge(ranks.len() * 8 * ELEMENT_OVERHEAD)?;
        let all = each(read_items(&mut self.members, &mut self.chunks, ranks.clone())?, |it| {
            let key = group.pending_key(None, Id::at_end_of(&it.name).ok_or_else(damaged)?);
            let (rank, found) = self.members.find(&mut self.chunks, Key::whole(&key))?;
            found.map(|_| rank).ok_or_else(damaged)
        })?;
        if !all.is_sorted_by(|one, next| one < next) {
            return Err(damaged());
        }
        let runs = all.chunk_by(|one, next| one + 1 == *next).map(|it| it[0]..it[0] + it.len());
        let runs = Vec::from_iter(runs.chain([ranks]));
        self.charge(runs.len() * 32 * ELEMENT_OVERHEAD)?;
        each(runs.into_iter().rev(), |it| self.members.remove(&mut self.chunks, it))?;
        self.remove_items([consumer.export(group)])?;
        Ok(all.len())
    }

    pub(crate) fn pending(&mut self, group: &Group, id: Id) -> Result<Option<Pending>> {
        self.find(&group.pending_key(None, id), |value| Pending::decode(id, value))
    }

    /// Returns ranks for `pending_at`. They are valid until the next change.
    pub(crate) fn pending_ranks(
        &mut self,
        group: &Group,
        consumer: Option<&Consumer>,
        ids: RangeInclusive<Id>,
    ) -> Result<Range<usize>> {
        let key = |id: &Id| group.pending_key(consumer.map(|it| it.number), *id);
        self.ranks_between([key(ids.start()), join(&key(ids.end()), &[], &[0])])
    }

    pub(crate) fn pending_at(
        &mut self,
        group: &Group,
        ranks: Range<usize>,
    ) -> Result<Vec<Pending>> {
        each(read_items(&mut self.members, &mut self.chunks, ranks)?, |it| {
            let id = Id::at_end_of(&it.name).ok_or_else(damaged)?;
            let found = if it.value.is_empty() {
                self.pending(group, id)?
            } else {
                Pending::decode(id, &it.value)
            };
            found.ok_or_else(damaged)
        })
    }

    /// Takes the entry from the consumer that has it, if any.
    pub(crate) fn put_pending(&mut self, group: &Group, pending: &Pending) -> Result<()> {
        if let Some(old) = self.pending(group, pending.id)? {
            let [_, by_consumer] = old.export(group);
            self.remove_items([by_consumer])?;
        }
        self.extend(&pending.export(group))
    }

    /// Returns whether the entry was pending.
    pub(crate) fn remove_pending(&mut self, group: &Group, id: Id) -> Result<bool> {
        let Some(pending) = self.pending(group, id)? else { return Ok(false) };
        self.remove_items(pending.export(group)).map(|()| true)
    }

    fn find<T>(&mut self, key: &[u8], decode: impl Fn(&[u8]) -> Option<T>) -> Result<Option<T>> {
        self.members
            .find(&mut self.chunks, Key::whole(key))?
            .1
            .map(|it| decode(it).ok_or_else(damaged))
            .transpose()
    }

    fn list<T>(
        &mut self,
        prefix: Vec<u8>,
        decode: fn(&[u8], &[u8]) -> Option<T>,
    ) -> Result<Vec<T>> {
        let name_start = prefix.len();
        let ranks = self.ranks_with(prefix)?;
        each(read_items(&mut self.members, &mut self.chunks, ranks)?, |it| {
            it.name.get(name_start..).and_then(|name| decode(name, &it.value)).ok_or_else(damaged)
        })
    }

    /// A prefix ends with a varint, whose last byte is below 128.
    fn ranks_with(&mut self, prefix: Vec<u8>) -> Result<Range<usize>> {
        let mut end = prefix.clone();
        end[prefix.len() - 1] += 1;
        self.ranks_between([prefix, end])
    }

    fn ranks_between(&mut self, keys: [Vec<u8>; 2]) -> Result<Range<usize>> {
        let ranks = each(keys, |key| Ok(self.members.find(&mut self.chunks, Key::whole(&key))?.0))?;
        Ok(ranks[0].min(ranks[1])..ranks[1])
    }

    fn remove_items(&mut self, items: impl IntoIterator<Item = Element>) -> Result<()> {
        self.is_changed = true;
        let items = Vec::from_iter(items);
        remove(&mut self.members, &mut self.chunks, items.iter().map(|it| Key::whole(&it.name)))
    }
}

fn join(head: &[u8], numbers: &[u64], tail: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(head.len() + 6 * numbers.len() + tail.len());
    bytes.extend_from_slice(head);
    numbers.iter().for_each(|it| put_number(*it, &mut bytes));
    bytes.extend_from_slice(tail);
    bytes
}

fn encode_optional(number: Option<u64>) -> u64 {
    number.map_or(0, |it| it.saturating_add(1))
}
