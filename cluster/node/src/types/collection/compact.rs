//! The encoding of a small hash, list, set or sorted set: its elements in a row, without a tree.
//!
//! ```text
//! value:    the number of elements (2, little-endian), the elements
//! element:  a name; in a hash also a value; in a sorted set also a score
//! each:     2 × size and the bytes,  or  2 × zigzag(integer) + 1     (varints)
//! ```
//!
//! A text is stored as an integer if it is the shortest decimal form of one. A score that is no integer has the 8
//! bytes of its `f64`, little-endian.
//!
//! A sorted set is ordered by score and member. A hash or set is in the order of insertion.
//! Stored bytes are untrusted, and are checked as far as a command reads them.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use evenkeel_wire::number::parse_integer;

use super::leaf::{Edit, LEAF_SIZE_MAX};
use super::tree_node::{put_number, take_number};
use super::{Element, Kind, Result, damaged};
use crate::diagnostics::thresholds;

/// A lookup reads the elements one by one, so a longer collection is a tree.
pub(super) const LEN_MAX: usize = 256;
/// Each change rewrites the whole value, as it does with a leaf.
pub(super) const SIZE_MAX: usize = LEAF_SIZE_MAX;

const HEAD_SIZE: usize = size_of::<u16>();
/// The integers that leave a bit for the tag.
const INTEGERS: Range<i64> = -(1 << 62)..1 << 62;
/// The capacity that a copy gets for new elements, in bytes.
const SPARE_SIZE: usize = 128;

pub(super) struct Compact<'v> {
    kind: Kind,
    len: usize,
    /// The head is brought up to date by `into_bytes`.
    bytes: Cow<'v, [u8]>,
    /// The text of the integer that `get` has returned last.
    text: itoa::Buffer,
}

/// A name, a value or a score, as it is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scalar<'b> {
    Integer(i64),
    Bytes(&'b [u8]),
}

/// An element as it is stored.
struct Stored<'b> {
    name: Scalar<'b>,
    /// The value or the score. It is empty in a list or set.
    second: Scalar<'b>,
    rank: usize,
    span: Range<usize>,
}

/// Reads the elements in order.
struct Cursor<'b> {
    rest: &'b [u8],
    size: usize,
    has_pairs: bool,
    rank: usize,
}

impl<'v> Compact<'v> {
    pub(super) fn new(kind: Kind) -> Compact<'v> {
        assert!(kind != Kind::Stream, "a stream is always a tree");
        Compact { kind, len: 0, bytes: Cow::Borrowed(&[0; HEAD_SIZE]), text: itoa::Buffer::new() }
    }

    pub(super) fn decode(kind: Kind, bytes: &'v [u8]) -> Option<Compact<'v>> {
        let len = usize::from(u16::from_le_bytes(*bytes.first_chunk()?));
        let is_valid = kind != Kind::Stream && (1..bytes.len()).contains(&len);
        is_valid.then(|| Compact { len, bytes: Cow::Borrowed(bytes), ..Compact::new(kind) })
    }

    /// Encodes distinct elements in the given order. Returns `None` if they exceed a limit.
    pub(super) fn of(kind: Kind, elements: &[Element]) -> Option<Compact<'v>> {
        let mut compact = Compact::new(kind);
        for Element { name, value, score } in elements {
            let end = compact.bytes.len();
            compact.replace(end..end, 0, Some((name, value, *score)));
            if compact.is_too_large() {
                return None;
            }
        }
        Some(compact)
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        let len = u16::try_from(self.len).expect("a longer collection is a tree");
        let mut bytes = self.bytes.into_owned();
        bytes[..HEAD_SIZE].copy_from_slice(&len.to_le_bytes());
        bytes
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_too_large(&self) -> bool {
        thresholds::COMPACT_LENGTH.or(LEN_MAX) < self.len || SIZE_MAX < self.bytes.len()
    }

    /// Returns the size of the largest name together with its value, as text.
    pub(super) fn element_size_max(&self) -> usize {
        let mut cursor = self.cursor();
        let mut size_max = 0;
        let mut text = itoa::Buffer::new();
        while let Ok(Some(stored)) = cursor.next() {
            let value_size =
                if self.kind == Kind::Hash { stored.second.text(&mut text).len() } else { 0 };
            size_max = size_max.max(stored.name.text(&mut text).len() + value_size);
        }
        size_max
    }

    /// Returns the value and the score of a field or member.
    pub(super) fn get(&mut self, name: &[u8]) -> Result<Option<(&[u8], f64)>> {
        let Some(stored) = Cursor::new(self.kind, &self.bytes).find(Scalar::of(name))? else {
            return Ok(None);
        };
        let value = if self.kind == Kind::Hash { stored.second.text(&mut self.text) } else { &[] };
        Ok(Some((value, stored.score(self.kind)?)))
    }

    pub(super) fn read(&self, ranks: Range<usize>) -> Result<Vec<Element>> {
        let mut cursor = self.cursor();
        cursor.skip(ranks.start)?;
        // The elements share one allocation.
        let mut texts = Vec::with_capacity(cursor.rest.len().min(SPARE_SIZE * ranks.len()));
        let mut ends = Vec::with_capacity(ranks.len());
        let mut text = itoa::Buffer::new();
        for _ in ranks {
            let stored = cursor.next()?.ok_or_else(damaged)?;
            texts.extend_from_slice(stored.name.text(&mut text));
            let name_end = texts.len();
            if self.kind == Kind::Hash {
                texts.extend_from_slice(stored.second.text(&mut text));
            }
            ends.push((name_end, texts.len(), stored.score(self.kind)?));
        }
        let texts = Bytes::from(texts);
        let mut start = 0;
        let elements = ends.into_iter().map(|(name_end, end, score)| {
            let name = texts.slice(std::mem::replace(&mut start, end)..name_end);
            Element { name, value: texts.slice(name_end..end), score }
        });
        Ok(elements.collect())
    }

    /// Returns the ranks at which a list has an element.
    pub(super) fn positions(&self, ranks: Range<usize>, element: &[u8]) -> Result<Vec<usize>> {
        let mut cursor = self.cursor();
        let wanted = Scalar::of(element);
        let mut found = Vec::new();
        cursor.skip(ranks.start.min(self.len))?;
        for rank in ranks.start..ranks.end.min(self.len) {
            found.extend((cursor.next()?.ok_or_else(damaged)?.name == wanted).then_some(rank));
        }
        Ok(found)
    }

    /// Returns how many members of a sorted set precede this score and name.
    pub(super) fn rank(&self, score: f64, name: &[u8]) -> Result<usize> {
        let rank = self.seek(score, name)?.0;
        if rank <= self.len { Ok(rank) } else { Err(damaged()) }
    }

    /// Inserts an element into a list.
    pub(super) fn insert(&mut self, rank: usize, element: &[u8]) -> Result<()> {
        let offset = self.offset_of(rank)?;
        self.replace(offset..offset, 0, Some((element, &[], 0.0)));
        Ok(())
    }

    pub(super) fn remove(&mut self, ranks: Range<usize>) -> Result<()> {
        let span = self.offset_of(ranks.start)?..self.offset_of(ranks.end)?;
        self.replace(span, ranks.len(), None);
        Ok(())
    }

    /// Reads, sets or removes a field or member; see `Collection::edit`. If that is a change, it returns the size of
    /// the name and the new value.
    pub(super) fn edit<'e>(
        &mut self,
        name: &[u8],
        decide: impl FnOnce(Option<f64>) -> Result<Edit<(&'e [u8], f64)>>,
    ) -> Result<Option<usize>> {
        let stored = self.cursor().find(Scalar::of(name))?;
        if stored.as_ref().is_some_and(|stored| self.len <= stored.rank) {
            return Err(damaged());
        }
        let old = stored.as_ref().map(|stored| stored.score(self.kind)).transpose()?;
        let span = stored.map_or(self.size()..self.size(), |stored| stored.span);
        let old_count = usize::from(old.is_some());
        let value = match (decide(old)?, self.kind) {
            (Edit::Keep, _) => return Ok(None),
            (Edit::Remove, _) if old.is_none() => return Ok(None),
            (Edit::Put(_), Kind::Set) if old.is_some() => return Ok(None),
            (Edit::Put((_, score)), Kind::SortedSet) if old == Some(score) => return Ok(None),
            (Edit::Remove, _) => {
                self.replace(span, old_count, None);
                &[]
            }
            (Edit::Put((_, score)), Kind::SortedSet) => {
                self.replace(span, old_count, None);
                let (_, offset) = self.seek(score, name)?;
                self.replace(offset..offset, 0, Some((name, &[], score)));
                &[]
            }
            (Edit::Put((value, _)), _) => {
                self.replace(span, old_count, Some((name, value, 0.0)));
                value
            }
        };
        Ok(Some(name.len() + value.len()))
    }

    fn cursor(&self) -> Cursor<'_> {
        Cursor::new(self.kind, &self.bytes)
    }

    fn offset_of(&self, rank: usize) -> Result<usize> {
        if self.len <= rank {
            return Ok(self.size());
        }
        let mut cursor = self.cursor();
        cursor.skip(rank).map(|()| cursor.offset())
    }

    /// Returns the rank and the offset of the first member that does not precede this score and name.
    fn seek(&self, score: f64, name: &[u8]) -> Result<(usize, usize)> {
        let mut cursor = self.cursor();
        let mut text = itoa::Buffer::new();
        while let Some(stored) = cursor.next()? {
            let order = stored.score(self.kind)?.total_cmp(&without_negative_zero(score));
            if order.then_with(|| stored.name.text(&mut text).cmp(name)) != Ordering::Less {
                return Ok((stored.rank, stored.span.start));
            }
        }
        Ok((cursor.rank, self.size()))
    }

    /// Replaces the `count` elements in `span` with a name, its value and its score, or with nothing.
    fn replace(&mut self, span: Range<usize>, count: usize, new: Option<(&[u8], &[u8], f64)>) {
        if let Cow::Borrowed(stored) = self.bytes {
            let mut copy = Vec::with_capacity(stored.len() + SPARE_SIZE);
            copy.extend_from_slice(stored);
            self.bytes = Cow::Owned(copy);
        }
        let bytes = self.bytes.to_mut();
        let old_size = bytes.len();
        if let Some((name, value, score)) = new {
            Scalar::of(name).encode(bytes);
            match self.kind {
                Kind::Hash => Scalar::of(value).encode(bytes),
                Kind::SortedSet => encode_score(score, bytes),
                Kind::List | Kind::Set | Kind::Stream => (),
            }
        }
        let new_size = bytes.len() - old_size;
        if new_size == span.len() {
            bytes.copy_within(old_size.., span.start);
            bytes.truncate(old_size);
        } else {
            bytes[span.end..].rotate_right(new_size);
            bytes.drain(span);
        }
        self.len = self.len + usize::from(new.is_some()) - count;
    }
}

impl<'b> Scalar<'b> {
    #[inline]
    fn of(text: &'b [u8]) -> Scalar<'b> {
        match parse_integer(text) {
            Some(integer) if INTEGERS.contains(&integer) => Scalar::Integer(integer),
            _ => Scalar::Bytes(text),
        }
    }

    #[inline(always)]
    fn take(rest: &mut &'b [u8]) -> Option<Scalar<'b>> {
        let tagged = take_number(rest)?;
        let number = tagged >> 1;
        if tagged & 1 == 1 {
            return Some(Scalar::Integer((number >> 1) as i64 ^ -((number & 1) as i64)));
        }
        rest.split_off(..usize::try_from(number).ok()?).map(Scalar::Bytes)
    }

    #[inline]
    fn encode(self, target: &mut Vec<u8>) {
        match self {
            Scalar::Integer(integer) => {
                let zigzag = (integer << 1 ^ integer >> 63) as u64;
                put_number(zigzag << 1 | 1, target);
            }
            Scalar::Bytes(bytes) => {
                put_number((bytes.len() as u64) << 1, target);
                target.extend_from_slice(bytes);
            }
        }
    }

    #[inline]
    fn text<'t>(self, buffer: &'t mut itoa::Buffer) -> &'t [u8]
    where
        'b: 't,
    {
        match self {
            Scalar::Integer(integer) => buffer.format(integer).as_bytes(),
            Scalar::Bytes(bytes) => bytes,
        }
    }
}

impl Stored<'_> {
    /// See `Element::score`.
    #[inline]
    fn score(&self, kind: Kind) -> Result<f64> {
        match (kind, self.second) {
            (Kind::SortedSet, Scalar::Integer(integer)) => Ok(integer as f64),
            (Kind::SortedSet, Scalar::Bytes(bytes)) => {
                let score = bytes.try_into().ok().map(f64::from_le_bytes);
                score.filter(|score| !score.is_nan()).ok_or_else(damaged)
            }
            (Kind::Hash, _) => Ok((self.rank + 1) as f64),
            (Kind::Set, _) => Ok(1.0),
            (Kind::List | Kind::Stream, _) => Ok(0.0),
        }
    }
}

impl<'b> Cursor<'b> {
    fn new(kind: Kind, bytes: &'b [u8]) -> Cursor<'b> {
        let has_pairs = matches!(kind, Kind::Hash | Kind::SortedSet);
        Cursor { rest: &bytes[HEAD_SIZE..], size: bytes.len(), has_pairs, rank: 0 }
    }

    fn offset(&self) -> usize {
        self.size - self.rest.len()
    }

    #[inline(always)]
    fn next(&mut self) -> Result<Option<Stored<'b>>> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let start = self.offset();
        let rank = self.rank;
        let name = Scalar::take(&mut self.rest).ok_or_else(damaged)?;
        let second = match self.has_pairs {
            true => Scalar::take(&mut self.rest).ok_or_else(damaged)?,
            false => Scalar::Bytes(&[]),
        };
        self.rank += 1;
        Ok(Some(Stored { name, second, rank, span: start..self.offset() }))
    }

    fn skip(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.next()?.map(drop).ok_or_else(damaged))
    }

    fn find(mut self, name: Scalar<'_>) -> Result<Option<Stored<'b>>> {
        while let Some(stored) = self.next()? {
            let is_equal = match (stored.name, name) {
                // Names often have a prefix in common, so the last byte saves most calls of `memcmp`.
                (Scalar::Bytes(one), Scalar::Bytes(other)) => {
                    one.last() == other.last() && one == other
                }
                (one, other) => one == other,
            };
            if is_equal {
                return Ok(Some(stored));
            }
        }
        Ok(None)
    }
}

fn encode_score(score: f64, target: &mut Vec<u8>) {
    let integer = score as i64;
    if integer as f64 == score && INTEGERS.contains(&integer) {
        Scalar::Integer(integer).encode(target);
    } else {
        Scalar::Bytes(&score.to_le_bytes()).encode(target);
    }
}

fn without_negative_zero(score: f64) -> f64 {
    score + 0.0
}
