//! The encoding of version vectors and version sets. `v` is an unsigned LEB128 number.
//!
//! ```text
//! dot      8 actor, v counter
//! vector   v count, dots
//! sibling  dot, 8 timestamp, v expiry time, v value size + 1 (0 for none), value
//! set      1 format, vector, siblings to the end
//! ```
//!
//! In format 2, each sibling is followed by `v` the timestamp of its renewal, or 0. A set without
//! renewals has format 1.
//!
//! Format 3 is for a set that is not plain. Each renewal is followed by `v` the creation time of an edit or else 0,
//! and these precede the siblings; `cell` and `page` have their parts:
//!
//! ```text
//! v size, the counter's cell
//! and one of:  1 0, v size, items
//!              1 1, summary, v count, page ids of 8     if abridged
//!              1 2, v count, headings                   for a root with an index
//! ```

use bytes::{Buf, BufMut, Bytes};

use super::cell::Cell;
use super::elements::Elements;
use super::page::{Page, Summary};
use super::{Dot, Sibling, Timestamp, VersionSet, VersionVector};
pub(super) use crate::format::varint::{take as take_number, write as put_number};

const FORMAT: u8 = 1;
const FORMAT_WITH_RENEWALS: u8 = 2;
const FORMAT_TYPED: u8 = 3;
pub(super) const FORMAT_DELTA: u8 = 4;

const ELEMENTS_WHOLE: u8 = 0;
const ELEMENTS_OMITTED: u8 = 1;
const ELEMENTS_INDEX: u8 = 2;

/// Bytes that hold the metadata of most sets.
const METADATA_CAPACITY: usize = 80;

impl VersionVector {
    /// Appends the vector to `target`.
    pub fn encode(&self, target: &mut Vec<u8>) {
        put_number(self.dots().count() as u64, target);
        self.dots().for_each(|dot| put_dot(dot, target));
    }

    /// Takes a vector from the start of `source`. Returns `None` if it is malformed.
    pub fn decode(source: &mut impl Buf) -> Option<VersionVector> {
        let mut vector = VersionVector::default();
        let mut previous = None;
        for _ in 0..take_number(source)? {
            let dot = take_dot(source).filter(|dot| previous < Some(dot.actor))?;
            previous = Some(dot.actor);
            vector.insert(dot);
        }
        Some(vector)
    }
}

impl VersionSet {
    /// Encodes the set. It omits the part of the context that the siblings or `known` imply.
    pub fn encode(&self, known: &VersionVector) -> Vec<u8> {
        let own: VersionVector = self.siblings.iter().map(|sibling| sibling.dot).collect();
        let format = match (self.is_plain(), self.renewals.is_empty()) {
            (true, true) => FORMAT,
            (true, false) => FORMAT_WITH_RENEWALS,
            (false, _) => FORMAT_TYPED,
        };

        // The context must contain the dots of all entries even if the reader has lost `known`.
        let is_known = |dot: Dot| format != FORMAT_TYPED && known.contains(dot);
        let rest = self.context.dots().filter(|dot| !is_known(*dot) && !own.contains(*dot));

        let values = self.siblings.iter().flat_map(|it| &it.value).map(Bytes::len).sum::<usize>();
        let mut target = Vec::with_capacity(values + METADATA_CAPACITY);
        target.push(format);
        rest.collect::<VersionVector>().encode(&mut target);
        if format == FORMAT_TYPED {
            put_sized(&self.counter.encode(), &mut target);
            put_elements(&self.elements, &mut target);
        }

        for sibling in &self.siblings {
            put_dot(sibling.dot, &mut target);
            target.put_u64_le(sibling.timestamp.0);
            put_number(sibling.expires_at_ms, &mut target);
            put_number(sibling.value.as_ref().map_or(0, |it| it.len() as u64 + 1), &mut target);
            target.extend_from_slice(sibling.value.as_deref().unwrap_or_default());
            if format != FORMAT {
                put_number(self.renewed_at(sibling.dot).unwrap_or_default().0, &mut target);
            }
            if format == FORMAT_TYPED {
                put_number(self.edits.get(&sibling.dot).copied().unwrap_or(0), &mut target);
            }
        }

        target
    }

    /// Decodes a set and adds `known` to its context. Returns `None` if it is malformed.
    pub fn decode(mut source: Bytes, known: &VersionVector) -> Option<VersionSet> {
        let format = source.try_get_u8().ok().filter(|it| (FORMAT..=FORMAT_TYPED).contains(it))?;
        let mut set = VersionSet::empty(VersionVector::decode(&mut source)?);
        set.context.join(known);
        if format == FORMAT_TYPED {
            set.counter = Cell::decode(take_sized(&mut source)?)?;
            set.elements = take_elements(&mut source)?;
        }
        while !source.is_empty() {
            let previous = set.siblings.last().map(|sibling| sibling.dot);
            let dot = take_dot(&mut source).filter(|dot| previous < Some(*dot))?;
            let timestamp = Timestamp(source.try_get_u64_le().ok()?);
            let expires_at_ms = take_number(&mut source)?;
            let value = match take_number(&mut source)?.checked_sub(1) {
                Some(size) if (source.len() as u64) < size => return None,
                size => size.map(|size| source.split_to(size as usize)),
            };
            if format != FORMAT
                && let renewed @ 1.. = take_number(&mut source)?
            {
                set.renewals.insert(dot, Timestamp(renewed));
            }
            if format == FORMAT_TYPED
                && let created_ms @ 1.. = take_number(&mut source)?
            {
                set.edits.insert(dot, created_ms);
            }
            set.context.insert(dot);
            set.siblings.push(Sibling { dot, timestamp, value, expires_at_ms });
        }
        Some(set)
    }
}

fn put_elements(elements: &Elements, target: &mut Vec<u8>) {
    match elements {
        Elements::Pages(pages) => {
            target.push(ELEMENTS_WHOLE);
            put_number(elements.summary().size, target);
            pages.iter().for_each(|page| target.extend_from_slice(page.encoded_items()));
        }
        Elements::Omitted { summary, page_ids } => {
            target.push(ELEMENTS_OMITTED);
            summary.encode(target);
            put_number(page_ids.len() as u64, target);
            page_ids.iter().for_each(|id| target.put_u64_le(*id));
        }
        Elements::Index(pages) => {
            target.push(ELEMENTS_INDEX);
            put_number(pages.len() as u64, target);
            pages.iter().for_each(|page| page.encode_heading(target));
        }
    }
}

fn take_elements(source: &mut Bytes) -> Option<Elements> {
    match source.try_get_u8().ok()? {
        ELEMENTS_WHOLE => Page::split(&take_sized(source)?).map(Elements::Pages),
        ELEMENTS_OMITTED => {
            let summary = Summary::decode(source)?;
            let page_ids = (0..take_number(source)?).map(|_| source.try_get_u64_le().ok());
            Some(Elements::omitted(summary, page_ids.collect::<Option<_>>()?))
        }
        ELEMENTS_INDEX => {
            let headings = (0..take_number(source)?).map(|_| Page::decode_heading(source));
            let pages: Vec<Page> = headings.collect::<Option<_>>()?;
            let is_ordered = pages.is_sorted_by(|one, next| one.start < next.start);
            (is_ordered && !pages.is_empty()).then_some(Elements::Index(pages))
        }
        _ => None,
    }
}

pub(super) fn put_sized(bytes: &[u8], target: &mut Vec<u8>) {
    put_number(bytes.len() as u64, target);
    target.extend_from_slice(bytes);
}

pub(super) fn take_sized(source: &mut Bytes) -> Option<Bytes> {
    let size = take_number(source).filter(|size| *size <= source.len() as u64)?;
    Some(source.split_to(size as usize))
}

pub(super) fn put_dot(dot: Dot, target: &mut Vec<u8>) {
    target.put_u64_le(dot.actor);
    put_number(dot.counter, target);
}

pub(super) fn take_dot(source: &mut impl Buf) -> Option<Dot> {
    let actor = source.try_get_u64_le().ok()?;
    Some(Dot { actor, counter: take_number(source).filter(|counter| *counter != 0)? })
}
