//! The elements of a collection as the items of its trees.
//!
//! | tree | key | value |
//! | --- | --- | --- |
//! | list | empty | the element |
//! | hash | hash of the field (4), field | an optional TTL (see `field_ttls`), serial number (varint), value |
//! | set | hash of the member (4), member | empty |
//! | sorted set | score (8), member | empty |
//! | its members | hash of the member (4), member | score (8) |
//!
//! The hash gives a scan a numeric cursor that stays valid. Hashes and scores sort as bytes.

#![expect(clippy::big_endian_bytes, reason = "numbers in keys sort as bytes")]

use std::ops::Range;

use bytes::Bytes;
use evenkeel_engine::limits::VALUE_SIZE_MAX;
use evenkeel_wire::number::parse_integer;
use smallvec::SmallVec;

use super::chunks::{Chunks, ELEMENT_SIZE_MAX};
use super::compact::{self, Compact};
use super::field_ttls::split_expiry;
use super::leaf::{Edit, Key, take_item};
use super::tree::Tree;
use super::tree_node::{put_number, put_sized, take_number};
use super::{Collection, Kind, Result, damaged, each, too_large};
use crate::diagnostics::observe::digest;
use crate::diagnostics::thresholds;
use crate::evaluation::past_limit;

/// Up to this length, `all` has the order that clients know from small collections in Redis.
const ORDERED_LEN_MAX: usize = 512;
/// What an element counts against the limit of a command beyond its stored bytes.
pub(super) const ELEMENT_OVERHEAD: usize = 24;

/// If more elements are removed and few remain, those are copied instead.
pub(super) const REBUILD_LEN_MIN: usize = 1024;

/// From this many new elements on, their size is checked before they are sorted.
const CHECKED_COUNT_MIN: usize = 16 * 1024;

/// A compact collection is expanded for a command that would otherwise compare more pairs of names.
const COMPARISONS_MAX: usize = 8 * 1024;

/// As `Key::index`, these tell a member's two places in the order of scores apart.
pub(super) const OLD: u32 = 0;
pub(super) const NEW: u32 = 1;

pub(super) type Keys<'k, const N: usize> = SmallVec<Key<'k, N>, 4>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Element {
    /// The field, the member, or the element of a list.
    pub(crate) name: Bytes,
    pub(crate) value: Bytes,
    /// Each member of a set has the score 1. A field has its serial number.
    pub(crate) score: f64,
}

impl Element {
    /// Returns the number by which a hash or set orders the element.
    pub(crate) fn order(&self) -> u32 {
        hash(&self.name)
    }

    pub(super) fn pair(name: impl Into<Bytes>, value: impl Into<Bytes>) -> Element {
        Element { name: name.into(), value: value.into(), score: 0.0 }
    }
}

impl<'v, 'a> Collection<'v, 'a> {
    pub(crate) fn len(&self) -> usize {
        self.compact.as_ref().map_or(self.ordered.len(), Compact::len)
    }

    /// Like `len`, but it also counts the items of consumer groups.
    pub(crate) fn item_count(&self) -> usize {
        self.len() + if self.kind == Kind::Stream { self.members.len() } else { 0 }
    }

    /// Returns some of those items, in a form from which `extend` builds a copy.
    pub(crate) fn export(&mut self, ranks: Range<usize>) -> Result<Vec<Element>> {
        match self.kind {
            Kind::Stream => self.export_stream(ranks),
            _ if ranks.len() == self.len() => self.all(),
            _ => self.read(ranks),
        }
    }

    /// Returns a bound on the size of each element, in bytes.
    pub(crate) fn element_size_max(&self) -> usize {
        self.compact.as_ref().map_or(self.element_size_max, Compact::element_size_max)
    }

    /// Returns whether a command that can stop early should do so.
    pub(crate) fn has_read_much(&self) -> bool {
        self.chunks.has_read_much()
    }

    /// Counts bytes that the command copies or compares against its limit.
    pub(crate) fn charge(&self, size: usize) -> Result<()> {
        self.chunks.charge(size)
    }

    pub(crate) fn read(&mut self, ranks: Range<usize>) -> Result<Vec<Element>> {
        if let Some(compact) = &self.compact {
            self.charge(ranks.len() * ELEMENT_OVERHEAD)?;
            return compact.read(ranks);
        }
        let kind = self.kind;
        read(&mut self.ordered, &mut self.chunks, ranks, |key, value| match kind {
            Kind::List => Some((value, &[], 0.0)),
            Kind::Stream => Some((key, value, 0.0)),
            Kind::SortedSet => {
                key.split_first_chunk().map(|(score, name)| (name, &[][..], decode_score(*score)))
            }
            Kind::Hash | Kind::Set => decode_named(kind, key, value),
        })
    }

    pub(crate) fn all(&mut self) -> Result<Vec<Element>> {
        let stored = self.read(0..self.len())?;
        let mut all = self.without_expired(stored)?;
        match self.kind {
            _ if ORDERED_LEN_MAX < all.len() => (),
            Kind::Hash => all.sort_by(|one, other| one.score.total_cmp(&other.score)),
            Kind::Set => all.sort_by_cached_key(|it| (parse_integer(&it.name), it.name.clone())),
            Kind::List | Kind::SortedSet | Kind::Stream => (),
        }
        Ok(all)
    }

    /// Like `all`, but a large sorted set is in the order of `Element::order` too.
    pub(crate) fn all_by_name(&mut self) -> Result<Vec<Element>> {
        if self.len() <= ORDERED_LEN_MAX {
            return self.all();
        } else if !self.has_stale_members() {
            return Ok(self.scan(0, self.len())?.0);
        }
        let mut all = self.all()?;
        all.sort_by_cached_key(|member| (member.order(), member.name.clone()));
        Ok(all)
    }

    /// Estimates the size of all elements from the first few, in bytes.
    pub(crate) fn estimate_size(&mut self) -> Result<usize> {
        let sample = self.read(0..self.len().min(8))?;
        let size: usize = sample.iter().map(|it| it.name.len() + it.value.len() + 8).sum();
        Ok(size * (self.len() + self.members.len()) / sample.len().max(1))
    }

    /// Returns about `count` elements from a cursor on, and the next cursor or 0.
    pub(crate) fn scan(&mut self, cursor: u64, count: usize) -> Result<(Vec<Element>, u64)> {
        let (page, next) = self.scan_stored(cursor, count)?;
        let page = self.without_expired(page)?;
        Ok((self.without_stale(page)?, next))
    }

    /// Like `scan`, but with stale members.
    pub(super) fn scan_stored(&mut self, cursor: u64, count: usize) -> Result<(Vec<Element>, u64)> {
        self.expand()?;
        let kind = self.kind;
        let (tree, chunks) = self.by_name();
        let len = tree.len();
        let rank_of =
            |tree: &mut Tree<'v>, chunks: &mut Chunks<'v, 'a>, cursor: u64| match u32::try_from(
                cursor,
            ) {
                Ok(hash) => {
                    tree.find(chunks, Key::whole(&hash.to_be_bytes())).map(|(rank, _)| rank)
                }
                Err(_) => Ok(len),
            };
        let read = |tree: &mut Tree<'v>, chunks: &mut Chunks<'v, 'a>, ranks| {
            read(tree, chunks, ranks, |key, value| decode_named(kind, key, value))
        };
        let start = rank_of(tree, chunks, cursor)?;
        let mut page = read(tree, chunks, start..len.min(start + count))?;
        let next = page.last().map_or(u64::MAX, |it| u64::from(hash(&it.name)) + 1);
        let end = rank_of(tree, chunks, next)?;
        page.extend(read(tree, chunks, start + page.len()..end)?);
        Ok((page, if end < len { next } else { 0 }))
    }

    /// Returns the ranks at which a list has an element.
    pub(crate) fn positions(&mut self, ranks: Range<usize>, element: &[u8]) -> Result<Vec<usize>> {
        if let Some(compact) = &self.compact {
            return compact.positions(ranks, element);
        }
        let mut found = Vec::new();
        let mut next = ranks.clone();
        self.ordered.visit(&mut self.chunks, ranks, &mut |mut items, count| {
            for rank in next.by_ref().take(count) {
                found.extend((take_item(&mut items)?.1 == element).then_some(rank));
            }
            Ok(())
        })?;
        self.charge(found.len() * ELEMENT_OVERHEAD).map(|()| found)
    }

    /// Returns the value and the score of a field or member.
    pub(crate) fn get(&mut self, name: &[u8]) -> Result<Option<(&[u8], f64)>> {
        if self.has_stale_members() && self.is_stale(name)?
            || self.has_expired_fields() && self.field_expiry(name)?.is_none()
        {
            Ok(None)
        } else {
            self.get_stored(name)
        }
    }

    /// Like `get`, but also finds a stale member.
    pub(super) fn get_stored(&mut self, name: &[u8]) -> Result<Option<(&[u8], f64)>> {
        let kind = self.kind;
        if let Some(compact) = &mut self.compact {
            self.chunks.charge(compact.len())?;
            return compact.get(name);
        }
        let tree = if kind == Kind::SortedSet { &mut self.members } else { &mut self.ordered };
        tree.find(&mut self.chunks, name_key(name, 0))?
            .1
            .map(|it| decode_value(kind, it).ok_or_else(damaged))
            .transpose()
    }

    pub(crate) fn score(&mut self, name: &[u8]) -> Result<Option<f64>> {
        Ok(self.get(name)?.map(|(_, score)| score))
    }

    /// Returns how many members of a sorted set precede this score and name.
    pub(crate) fn rank(&mut self, score: f64, name: &[u8]) -> Result<usize> {
        if let Some(compact) = &self.compact {
            return compact.rank(score, name);
        }
        Ok(self.ordered.find(&mut self.chunks, score_key(score, name, 0))?.0)
    }

    /// Inserts elements into a list.
    pub(crate) fn insert<'e>(
        &mut self,
        mut rank: usize,
        elements: impl IntoIterator<Item = &'e [u8]>,
    ) -> Result<()> {
        let mut elements = elements.into_iter();
        while let Some(compact) = &mut self.compact {
            let Some(element) = elements.next() else { return Ok(()) };
            Collection::check_element_size(element.len()).map_err(past_limit)?;
            compact.insert(rank, element)?;
            (rank, self.is_changed) = (rank + 1, true);
            if compact.is_too_large() {
                self.expand()?;
            }
        }
        let mut items = Vec::with_capacity(64);
        let mut count = 0;
        for element in elements {
            self.admit(element.len())?;
            put_sized(&[], &mut items);
            put_sized(element, &mut items);
            count += 1;
        }
        self.ordered.insert(&mut self.chunks, rank, (items, count))
    }

    /// Reads, sets or removes fields or members, in one pass over each tree. `decide` gets the index
    /// of each name and its score, and puts a value with a score. Only equal names keep their order.
    pub(crate) fn edit<'e>(
        &mut self,
        names: impl IntoIterator<Item = &'e [u8]>,
        mut decide: impl FnMut(usize, Option<f64>) -> Result<Edit<(&'e [u8], f64)>>,
    ) -> Result<()> {
        let mut names = names.into_iter().zip(0..);
        if COMPARISONS_MAX < names.size_hint().0.saturating_mul(self.len()) {
            self.expand()?;
        }

        while let Some(compact) = &mut self.compact {
            let Some((name, index)) = names.next() else { return Ok(()) };
            let size = compact.edit(name, |score| decide(index as usize, score))?;
            let is_outgrown = compact.is_too_large() || compact::LEN_MAX <= index as usize;
            size.map_or(Ok(()), |size| self.admit(size))?;
            if is_outgrown {
                self.expand()?;
            }
        }

        let mut keys = Keys::from_iter(names.map(|(name, at)| name_key(name, at)));
        keys.sort_unstable();
        self.remove_stale(keys.iter().map(|key| key.tail))?;

        let kind = self.kind;
        let first_serial = self.added_count.wrapping_add(1);
        let mut by_score = Keys::new();
        let mut size_max = None;
        let tree = if kind == Kind::SortedSet { &mut self.members } else { &mut self.ordered };

        let by_name = tree.edit(&mut self.chunks, &keys, &mut |equal, stored, target| {
            let old = stored.map(|it| decode_value(kind, it).ok_or_else(damaged)).transpose()?;
            let old = old.map(|(_, score)| score);
            let name = equal[0].tail;
            let mut new = old;
            let mut value = None;

            for key in equal {
                match decide(key.index as usize, new)? {
                    Edit::Put(_) if kind == Kind::Set => new = Some(1.0),
                    Edit::Put((bytes, score)) if kind == Kind::Hash => {
                        (new, value) = (Some(score), Some(bytes))
                    }
                    Edit::Put((_, score)) => {
                        // A score that changes and changes back is still a write.
                        value = value.or((new != Some(score)).then_some(&[][..]));
                        new = Some(score);
                    }
                    Edit::Remove => new = None,
                    Edit::Keep => (),
                }
            }

            if new == old && value.is_none() {
                return Ok(Edit::Keep);
            }
            size_max = size_max.max(Some(name.len() + value.map_or(0, <[u8]>::len)));
            if kind == Kind::SortedSet {
                by_score.extend(old.map(|score| score_key(score, name, OLD)));
                by_score.extend(new.map(|score| score_key(score, name, NEW)));
                target.extend(score_key(new.unwrap_or(0.0), &[], 0).head);
            } else if let Some(value) = value {
                let next = first_serial.wrapping_add(equal[0].index.into());
                let serial = old.map_or(next, |serial| serial as u64);
                self.added_count = self.added_count.max(serial);
                target.reserve(value.len() + 5);
                put_number(serial, target);
                target.extend_from_slice(value);
            }
            Ok(if new.is_some() { Edit::Put(()) } else { Edit::Remove })
        });

        size_max.map_or(Ok(()), |size| self.admit(size))?;
        if by_score.is_empty() {
            return by_name;
        }

        by_score.sort_unstable();
        let moved = self.ordered.edit(&mut self.chunks, &by_score, &mut |equal, _, _| {
            Ok(if equal.iter().any(|key| key.index == NEW) { Edit::Put(()) } else { Edit::Remove })
        });
        each([by_name, moved], |result| result).map(drop)
    }

    /// Returns the score of each name.
    pub(crate) fn scores<'e>(
        &mut self,
        names: impl ExactSizeIterator<Item = &'e [u8]>,
    ) -> Result<Vec<Option<f64>>> {
        let mut scores = vec![None; names.len()];
        self.edit(names, |index, score| {
            scores[index] = score;
            Ok(Edit::Keep)
        })?;
        Ok(scores)
    }

    /// Sets a field or member. Returns whether it is new.
    pub(crate) fn put(&mut self, name: &[u8], value: &[u8]) -> Result<bool> {
        self.put_all(1, |_| (name, value, 0.0)).map(|count| count == 1)
    }

    /// Sets `count` fields or members, or appends to a list. Returns how many are new.
    pub(crate) fn put_all<'e>(
        &mut self,
        count: usize,
        get: impl Fn(usize) -> Fields<'e>,
    ) -> Result<usize> {
        let names = (0..count).map(|index| get(index).0);
        if self.earliest_ms != 0 {
            self.edit_ttls(names.clone(), |_, _| Edit::Put(0))?;
        }
        let len = self.len();
        if CHECKED_COUNT_MIN <= count && !self.chunks.are_allowed() {
            check_packed_size(self.kind, names.clone())?;
        }
        match self.kind {
            Kind::List => self.insert(len, names)?,
            Kind::Stream => drop(each((0..count).map(&get), |(name, value, _)| {
                self.put_in_stream(name, value)
            })?),
            _ => self.edit(names, |index, _| {
                let (_, value, score) = get(index);
                Ok(Edit::Put((value, score)))
            })?,
        }
        Ok(self.len().saturating_sub(len))
    }

    pub(crate) fn extend(&mut self, elements: &[Element]) -> Result<()> {
        self.charge(elements.len() * ELEMENT_OVERHEAD)?;
        let fields = |index: usize| {
            let Element { name, value, score } = &elements[index];
            (&name[..], &value[..], *score)
        };
        self.put_all(elements.len(), fields).map(drop)
    }

    /// Removes fields or members. Returns how many existed.
    pub(crate) fn remove_all<'e>(
        &mut self,
        names: impl IntoIterator<Item = &'e [u8]>,
    ) -> Result<usize> {
        if self.earliest_ms != 0 {
            let mut count = 0;
            self.edit_ttls(names, |_, _| {
                count += 1;
                Edit::Remove
            })?;
            return Ok(count);
        }
        let len = self.len();
        self.edit(names, |_, _| Ok(Edit::Remove)).map(|()| len - self.len())
    }

    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) -> Result<()> {
        self.is_changed |= !ranks.is_empty();
        let kept_count = self.len() - ranks.len();
        let keeps_few = 4 * kept_count + thresholds::REBUILD_LENGTH.or(REBUILD_LEN_MIN)
            < ranks.len()
            && kept_count * (self.element_size_max + ELEMENT_OVERHEAD) <= ELEMENT_SIZE_MAX;
        if ranks.is_empty() {
            return Ok(());
        } else if let Some(compact) = &mut self.compact {
            return compact.remove(ranks);
        } else if kept_count == 0 || keeps_few {
            let kept = each(
                [0..ranks.start, ranks.end..self.len()].into_iter().filter(|it| !it.is_empty()),
                |it| self.read(it),
            )?;
            self.clear();
            return self.extend(&kept.concat());
        } else if self.kind == Kind::SortedSet && self.may_leave_stale(ranks.len()) {
            self.chunks.leave_garbage();
        } else if self.kind == Kind::SortedSet {
            self.chunks.begin_removal();
            let removed = self.read(ranks.clone())?;
            remove(
                &mut self.members,
                &mut self.chunks,
                removed.iter().map(|it| name_key(&it.name, 0)),
            )?;
        }
        self.ordered.remove(&mut self.chunks, ranks)
    }

    /// Tells that the command will change the collection more than once.
    pub(crate) fn expect_several_changes(&self) {
        self.chunks.end_direct_searches();
    }

    /// The chunks are deleted in the background, so later elements need another id.
    pub(super) fn clear(&mut self) {
        (self.compact, self.ordered, self.members) = Default::default();
        (self.chunks.id, self.earliest_ms) = Default::default();
    }

    pub(crate) fn check_element_size(size: usize) -> std::result::Result<(), String> {
        if ELEMENT_SIZE_MAX < size {
            return Err(format!(
                "ERR an element is {size} bytes, at most {ELEMENT_SIZE_MAX} are allowed"
            ));
        }
        Ok(())
    }

    pub(super) fn admit(&mut self, size: usize) -> Result<()> {
        Collection::check_element_size(size).map_err(past_limit)?;
        (self.is_changed, self.element_size_max) = (true, self.element_size_max.max(size));
        Ok(())
    }

    fn by_name(&mut self) -> (&mut Tree<'v>, &mut Chunks<'v, 'a>) {
        (
            if self.kind == Kind::SortedSet { &mut self.members } else { &mut self.ordered },
            &mut self.chunks,
        )
    }
}

/// The name, the value and the score of an element.
type Fields<'i> = (&'i [u8], &'i [u8], f64);

fn read<'v>(
    tree: &mut Tree<'v>,
    chunks: &mut Chunks<'v, '_>,
    ranks: Range<usize>,
    decode: impl for<'i> Fn(&'i [u8], &'i [u8]) -> Option<Fields<'i>>,
) -> Result<Vec<Element>> {
    let count = ranks.len();
    chunks.charge(count * ELEMENT_OVERHEAD)?;
    let mut elements = Vec::with_capacity(count);
    tree.visit(chunks, ranks, &mut |items, count| {
        // The elements of a leaf share one allocation.
        let shared = Bytes::copy_from_slice(items);
        let rest = &mut &shared[..];
        for _ in 0..count {
            let (key, value) = take_item(rest)?;
            let (name, value, score) = decode(key, value).ok_or_else(damaged)?;
            elements.push(Element {
                name: shared.slice_ref(name),
                value: shared.slice_ref(value),
                score,
            });
        }
        if rest.is_empty() { Ok(()) } else { Err(damaged()) }
    })?;
    if elements.len() == count { Ok(elements) } else { Err(damaged()) }
}

/// Fails if the distinct names alone exceed a value. A name whose hash was seen before does not count.
fn check_packed_size<'e>(kind: Kind, mut names: impl Iterator<Item = &'e [u8]>) -> Result<()> {
    let mut seen = vec![0_u8; 1 << 17];
    let mut size = 0;
    names.try_for_each(|name| {
        let hash = hash(name);
        let byte = &mut seen[(hash >> 15) as usize];
        let bit = 1 << (hash & 7);
        if *byte & bit == 0 || kind == Kind::List {
            size += name.len() + 2;
        }
        *byte |= bit;
        if size <= VALUE_SIZE_MAX { Ok(()) } else { Err(too_large(kind, size)) }
    })
}

/// Returns the items as they are stored, with each key as the name.
pub(super) fn read_items<'v>(
    tree: &mut Tree<'v>,
    chunks: &mut Chunks<'v, '_>,
    ranks: Range<usize>,
) -> Result<Vec<Element>> {
    read(tree, chunks, ranks, |key, value| Some((key, value, 0.0)))
}

pub(super) fn remove<'v, 'k, const N: usize>(
    tree: &mut Tree<'v>,
    chunks: &mut Chunks<'v, '_>,
    keys: impl IntoIterator<Item = Key<'k, N>>,
) -> Result<()> {
    let mut keys = Keys::from_iter(keys);
    keys.sort_unstable();
    tree.edit(chunks, &keys, &mut |_, _, _| Ok(Edit::Remove))
}

fn decode_named<'i>(kind: Kind, key: &'i [u8], value: &'i [u8]) -> Option<Fields<'i>> {
    let (value, score) = decode_value(kind, value)?;
    Some((key.get(size_of::<u32>()..)?, value, score))
}

fn decode_value(kind: Kind, mut value: &[u8]) -> Option<(&[u8], f64)> {
    match kind {
        Kind::Hash => {
            value = split_expiry(value)?.1;
            take_number(&mut value).map(|serial| (value, serial as f64))
        }
        Kind::SortedSet => Some((&[], decode_score(*value.first_chunk()?))),
        Kind::Set | Kind::List | Kind::Stream => Some((&[], 1.0)),
    }
}

fn hash(name: &[u8]) -> u32 {
    (digest(0, name) >> u32::BITS) as u32
}

pub(super) fn name_key(tail: &[u8], index: u32) -> Key<'_, 4> {
    Key { head: hash(tail).to_be_bytes(), tail, index }
}

pub(super) fn score_key(score: f64, tail: &[u8], index: u32) -> Key<'_, 8> {
    let bits = (score + 0.0).to_bits(); // The addition turns -0 into 0.
    Key { head: (if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes(), tail, index }
}

fn decode_score(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits >> 63 == 1 { bits & !(1 << 63) } else { !bits })
}
