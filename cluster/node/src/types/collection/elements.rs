//! The elements of a collection as the items of its trees.
//!
//! | tree | key | value |
//! | --- | --- | --- |
//! | list | empty | the element |
//! | hash | hash of the field (4), field | serial number (varint), value |
//! | set | hash of the member (4), member | empty |
//! | sorted set | score (8), member | empty |
//! | its members | hash of the member (4), member | score (8) |
//!
//! The hash gives a scan a numeric cursor that stays valid. Hashes and scores sort as bytes.

#![expect(clippy::big_endian_bytes, reason = "numbers in keys sort as bytes")]

use std::ops::Range;

use bytes::Bytes;
use evenkeel_wire::number::parse_integer;
use smallvec::SmallVec;

use super::chunks::{Chunks, ELEMENT_SIZE_MAX};
use super::tree::{Position, Tree};
use super::tree_node::{put_number, take_number};
use super::{Collection, Kind, Result, damaged, each};
use crate::diagnostics::observe::digest;
use crate::evaluation::rejected;

/// Up to this length, `all` has the order that clients know from small collections in Redis.
const ORDERED_LEN_MAX: usize = 512;
/// What an element counts against the limit of a command beyond its stored bytes.
pub(super) const ELEMENT_OVERHEAD: usize = 24;

/// If more elements are removed and few remain, those are copied instead.
pub(super) const REBUILD_LEN_MIN: usize = 1024;

type Key = SmallVec<[u8; 64]>;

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
        self.ordered.len()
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
        self.element_size_max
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
        let kind = self.kind;
        read(&mut self.ordered, &self.chunks, ranks, |key, value| match kind {
            Kind::List => Some((value, &[], 0.0)),
            Kind::Stream => Some((key, value, 0.0)),
            Kind::SortedSet => {
                key.split_first_chunk().map(|(score, name)| (name, &[][..], decode_score(*score)))
            }
            Kind::Hash | Kind::Set => decode_named(kind, key, value),
        })
    }

    pub(crate) fn all(&mut self) -> Result<Vec<Element>> {
        let mut all = self.read(0..self.len())?;
        match self.kind {
            _ if ORDERED_LEN_MAX < all.len() => (),
            Kind::Hash => all.sort_by(|one, other| one.score.total_cmp(&other.score)),
            Kind::Set => all.sort_by_cached_key(|it| (parse_integer(&it.name), it.name.clone())),
            Kind::List | Kind::SortedSet | Kind::Stream => (),
        }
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
        let (kind, len) = (self.kind, self.len());
        let (tree, chunks) = self.by_name();
        let rank_of = |tree: &mut Tree<'v>, cursor: u64| match u32::try_from(cursor) {
            Ok(hash) => tree.find(chunks, &hash.to_be_bytes()).map(|(rank, _)| rank),
            Err(_) => Ok(len),
        };
        let read = |tree: &mut Tree<'v>, ranks| {
            read(tree, chunks, ranks, |key, value| decode_named(kind, key, value))
        };
        let start = rank_of(tree, cursor)?;
        let mut page = read(tree, start..len.min(start + count))?;
        let next = page.last().map_or(u64::MAX, |it| u64::from(hash(&it.name)) + 1);
        let end = rank_of(tree, next)?;
        page.extend(read(tree, start + page.len()..end)?);
        Ok((page, if end < len { next } else { 0 }))
    }

    /// Returns the ranks at which a list has an element.
    pub(crate) fn positions(&mut self, ranks: Range<usize>, element: &[u8]) -> Result<Vec<usize>> {
        let (mut found, mut next) = (Vec::new(), ranks.clone());
        self.ordered.visit(&self.chunks, ranks, &mut |_, it| {
            found.extend(next.next().filter(|_| it == element))
        })?;
        self.charge(found.len() * ELEMENT_OVERHEAD).map(|()| found)
    }

    /// Returns the value and the score of a field or member.
    pub(crate) fn get(&mut self, name: &[u8]) -> Result<Option<(&[u8], f64)>> {
        let kind = self.kind;
        let (tree, chunks) = self.by_name();
        tree.find(chunks, &name_key(name))?
            .1
            .map(|it| decode_value(kind, it).ok_or_else(damaged))
            .transpose()
    }

    pub(crate) fn score(&mut self, name: &[u8]) -> Result<Option<f64>> {
        Ok(self.get(name)?.map(|(_, score)| score))
    }

    /// Returns how many members of a sorted set precede this score and name.
    pub(crate) fn rank(&mut self, score: f64, name: &[u8]) -> Result<usize> {
        Ok(self.ordered.find(&self.chunks, &score_key(score, name))?.0)
    }

    /// Inserts an element into a list.
    pub(crate) fn insert(&mut self, rank: usize, element: &[u8]) -> Result<()> {
        self.admit(element.len())?;
        self.ordered.put(&mut self.chunks, Position::Rank(rank), element)
    }

    /// Sets a field or member, or appends to a list. Returns whether the element is new.
    pub(crate) fn put(&mut self, name: &[u8], value: &[u8], score: f64) -> Result<bool> {
        if self.kind == Kind::List {
            return self.insert(self.len(), name).map(|()| true);
        } else if self.kind == Kind::Stream {
            return self.put_in_stream(name, value).map(|()| true);
        }
        let (old, mut stored) = (self.score(name)?, Vec::new());
        match self.kind {
            Kind::Set if old.is_some() => return Ok(false),
            Kind::SortedSet if old == Some(score) => return Ok(false),
            _ => self.admit(name.len() + value.len())?,
        }
        if self.kind == Kind::Hash {
            self.added_count = self.added_count.wrapping_add(old.is_none().into());
            stored.reserve(value.len() + 5);
            put_number(old.map_or(self.added_count, |serial| serial as u64), &mut stored);
            stored.extend_from_slice(value);
        } else if self.kind == Kind::SortedSet {
            let removed = old.map_or(Ok(true), |old| {
                remove(&mut self.ordered, &mut self.chunks, &score_key(old, name))
            });
            let put =
                self.ordered.put(&mut self.chunks, Position::Key(&score_key(score, name)), &[]);
            each([removed.map(drop), put], |it| it)?;
            stored.extend(score_key(score, &[]));
        }
        let (tree, chunks) = self.by_name();
        tree.put(chunks, Position::Key(&name_key(name)), &stored).map(|()| old.is_none())
    }

    pub(crate) fn extend(&mut self, elements: &[Element]) -> Result<()> {
        // An insertion costs several times as much as a read.
        self.charge(elements.len() * 4 * ELEMENT_OVERHEAD)?;
        each(elements, |it| self.put(&it.name, &it.value, it.score).map(drop)).map(drop)
    }

    /// Removes a field or member. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> Result<bool> {
        if self.kind == Kind::SortedSet
            && let Some(score) = self.score(name)?
        {
            remove(&mut self.ordered, &mut self.chunks, &score_key(score, name))?;
        }
        let (tree, chunks) = self.by_name();
        remove(tree, chunks, &name_key(name)).inspect(|existed| self.is_changed |= existed)
    }

    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) -> Result<()> {
        self.is_changed |= !ranks.is_empty();
        let kept_count = self.len() - ranks.len();
        let keeps_few = 4 * kept_count + REBUILD_LEN_MIN < ranks.len()
            && kept_count * (self.element_size_max + ELEMENT_OVERHEAD) <= ELEMENT_SIZE_MAX;
        if ranks.is_empty() {
            return Ok(());
        } else if kept_count == 0 || keeps_few {
            let kept = each(
                [0..ranks.start, ranks.end..self.len()].into_iter().filter(|it| !it.is_empty()),
                |it| self.read(it),
            )?;
            self.clear();
            return self.extend(&kept.concat());
        } else if self.kind == Kind::SortedSet {
            self.charge(ranks.len() * 4 * ELEMENT_OVERHEAD)?;
            each(self.read(ranks.clone())?, |it| {
                remove(&mut self.members, &mut self.chunks, &name_key(&it.name))
            })?;
        }
        self.ordered.remove(&mut self.chunks, ranks)
    }

    /// The chunks are deleted in the background, so later elements need another id.
    pub(super) fn clear(&mut self) {
        (self.ordered, self.members, self.chunks.id) = Default::default();
    }

    pub(super) fn admit(&mut self, size: usize) -> Result<()> {
        if ELEMENT_SIZE_MAX < size {
            return Err(rejected(format!(
                "ERR an element is {size} bytes, at most {ELEMENT_SIZE_MAX} are allowed"
            )));
        }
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
    chunks: &Chunks<'v, '_>,
    ranks: Range<usize>,
    decode: impl for<'i> Fn(&'i [u8], &'i [u8]) -> Option<Fields<'i>>,
) -> Result<Vec<Element>> {
    let count = ranks.len();
    chunks.charge(count * ELEMENT_OVERHEAD)?;
    let mut elements = Vec::with_capacity(count);
    tree.visit(chunks, ranks, &mut |key, value| {
        elements.extend(decode(key, value).map(|(name, value, score)| {
            let [name, value] = [name, value].map(Bytes::copy_from_slice);
            Element { name, value, score }
        }));
    })?;
    if elements.len() == count { Ok(elements) } else { Err(damaged()) }
}

/// Returns the items as they are stored, with each key as the name.
pub(super) fn read_items<'v>(
    tree: &mut Tree<'v>,
    chunks: &Chunks<'v, '_>,
    ranks: Range<usize>,
) -> Result<Vec<Element>> {
    read(tree, chunks, ranks, |key, value| Some((key, value, 0.0)))
}

pub(super) fn remove<'v>(
    tree: &mut Tree<'v>,
    chunks: &mut Chunks<'v, '_>,
    key: &[u8],
) -> Result<bool> {
    let (rank, Some(_)) = tree.find(chunks, key)? else { return Ok(false) };
    tree.remove(chunks, rank..rank + 1).map(|()| true)
}

fn decode_named<'i>(kind: Kind, key: &'i [u8], value: &'i [u8]) -> Option<Fields<'i>> {
    let (value, score) = decode_value(kind, value)?;
    Some((key.get(size_of::<u32>()..)?, value, score))
}

fn decode_value(kind: Kind, mut value: &[u8]) -> Option<(&[u8], f64)> {
    match kind {
        Kind::Hash => take_number(&mut value).map(|serial| (value, serial as f64)),
        Kind::SortedSet => Some((&[], decode_score(*value.first_chunk()?))),
        Kind::Set | Kind::List | Kind::Stream => Some((&[], 1.0)),
    }
}

fn hash(name: &[u8]) -> u32 {
    (digest(0, name) >> u32::BITS) as u32
}

fn name_key(name: &[u8]) -> Key {
    let mut key = Key::from_slice(&hash(name).to_be_bytes());
    key.extend_from_slice(name);
    key
}

fn score_key(score: f64, name: &[u8]) -> Key {
    let bits = (score + 0.0).to_bits(); // The addition turns -0 into 0.
    let mut key =
        Key::from_slice(&(if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes());
    key.extend_from_slice(name);
    key
}

fn decode_score(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits >> 63 == 1 { bits & !(1 << 63) } else { !bits })
}
