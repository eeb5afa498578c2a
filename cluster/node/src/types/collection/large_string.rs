//! A string whose bytes are in chunks of equal size, so that a change writes only the chunks that it touches.
//!
//! ```text
//! root:  the id (8), the next chunk number, the size of the string, the number of each chunk (varints)
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evenkeel_engine::ValueType;

use super::chunks::Chunks;
use super::tree_node::{put_number, take_number};
use super::{Result, damaged, each};
use crate::evaluation::{Evaluation, SPARSE_SIZE_MAX, STRING_SIZE_MAX, Update};

pub(crate) const VALUE_TYPE: ValueType = ValueType::STRING.with_chunks(true);
/// The size of each chunk but the last, in bytes. It is part of the stored format.
pub(super) const CHUNK_SIZE: usize = 8 * 1024;
/// Bytes that are only copied or combined count as one in this many towards the work of a request.
pub(super) const COPY_DISCOUNT: usize = 64;
/// Minimum size of a root without the numbers of its chunks, in bytes.
const HEAD_SIZE_MIN: usize = 12;

pub(crate) struct LargeString<'v, 'a> {
    chunks: Chunks<'v, 'a>,
    numbers: Vec<u64>,
    size: usize,
}

impl<'v, 'a> LargeString<'v, 'a> {
    pub(crate) fn new(evaluation: &mut Evaluation<'v, 'a>, key: &'a [u8]) -> Self {
        LargeString { chunks: evaluation.chunks_of(key), numbers: Vec::new(), size: 0 }
    }

    pub(crate) fn open(
        evaluation: &mut Evaluation<'v, 'a>,
        key: &'a [u8],
        mut root: &[u8],
    ) -> Result<Self> {
        let mut chunks = evaluation.chunks_of(key);
        let size = size_in(root).ok_or_else(damaged)?;
        chunks.decode_head(&mut root).ok_or_else(damaged)?;
        chunks.charge(root.len() / COPY_DISCOUNT)?;
        let numbers = Vec::from_iter(std::iter::from_fn(|| take_number(&mut root)).skip(1));
        (numbers.len() == size.div_ceil(CHUNK_SIZE))
            .then_some(LargeString { chunks, numbers, size })
            .ok_or_else(damaged)
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The range must be within the string.
    pub(crate) fn read(&self, range: Range<usize>) -> Result<Vec<u8>> {
        let parts = each(indexes(&range), |index| {
            let part = part_of(&range, index);
            Ok(&self.chunk(index, part.len())?[part])
        })?;
        Ok(parts.concat())
    }

    /// Returns the chunks that have bytes of a range within the string, with their offsets.
    pub(crate) fn pieces(&self, range: Range<usize>) -> Result<Vec<(usize, &'v [u8])>> {
        each(indexes(&range), |index| {
            Ok((index * CHUNK_SIZE, self.chunk(index, CHUNK_SIZE / COPY_DISCOUNT)?))
        })
    }

    /// Grows the string to `size` with zeros, and puts bytes at offsets. Call it once, before `save`.
    pub(crate) fn write(&mut self, size: usize, patches: &[(usize, &[u8])]) -> Result<()> {
        let grown = indexes(&(self.size..size)).filter(|_| self.size < size);
        let touched =
            patch(size, patches, grown, |index| self.chunk(index, CHUNK_SIZE / COPY_DISCOUNT))?;
        for (index, (old, new)) in touched {
            if new != old {
                match self.numbers.get_mut(index) {
                    Some(number) => *number = self.chunks.replace(*number, new)?,
                    None => self.numbers.push(self.chunks.write(new)?),
                }
            }
        }
        self.size = size;
        Ok(())
    }

    pub(crate) fn save(self, evaluation: &mut Evaluation<'v, 'a>, expires_at_ms: u64) {
        let mut root = self.chunks.encode_head();
        [self.size as u64].iter().chain(&self.numbers).for_each(|it| put_number(*it, &mut root));
        let writes: Vec<Update<'a>> = self.chunks.writes;
        evaluation.writes.extend(writes);
        evaluation.put_typed(self.chunks.root, (root, VALUE_TYPE), expires_at_ms);
    }

    /// A chunk after the last is empty.
    fn chunk(&self, index: usize, used: usize) -> Result<&'v [u8]> {
        let bytes =
            self.numbers.get(index).map_or(Ok(&[][..]), |it| self.chunks.read_using(*it, used))?;
        Some(bytes)
            .filter(|it| it.len() == part_of(&(0..self.size), index).len())
            .ok_or_else(damaged)
    }
}

/// The old and the new bytes of chunks, by their indexes.
pub(super) type Patched<'v> = BTreeMap<usize, (&'v [u8], Vec<u8>)>;

/// Puts bytes at offsets in a string of `size` bytes. Returns the chunks that this touches, and those in `extra`.
pub(super) fn patch<'v>(
    size: usize,
    patches: &[(usize, &[u8])],
    extra: impl Iterator<Item = usize>,
    read: impl Fn(usize) -> Result<&'v [u8]>,
) -> Result<Patched<'v>> {
    let touched = BTreeSet::from_iter(touched_by(patches).chain(extra));
    let mut touched = BTreeMap::from_iter(each(touched, |index| {
        let old = read(index)?;
        let mut new = old.to_vec();
        new.resize(part_of(&(0..size), index).len(), 0);
        Ok((index, (old, new)))
    })?);
    for &(offset, mut bytes) in patches {
        let written = offset..offset + bytes.len();
        for (index, (_, new)) in touched.range_mut(indexes(&written)) {
            let part = &mut new[part_of(&written, *index)];
            part.copy_from_slice(bytes.split_off(..part.len()).unwrap_or_default());
        }
    }
    Ok(touched)
}

/// Returns the indexes of the chunks that patches touch, with duplicates.
pub(super) fn touched_by(patches: &[(usize, &[u8])]) -> impl Iterator<Item = usize> {
    let ranges = patches.iter().map(|(offset, bytes)| *offset..offset + bytes.len());
    ranges.filter(|range| !range.is_empty()).flat_map(|range| indexes(&range))
}

/// Returns whether this is the root of a `SparseString`.
pub(crate) fn is_sparse(root: &[u8]) -> bool {
    size_in(root).is_some_and(|size| STRING_SIZE_MAX < size)
}

/// Returns the size of the string with this root.
pub(crate) fn size_in(root: &[u8]) -> Option<usize> {
    let rest = &mut root.get(size_of::<u64>()..)?;
    take_number(rest)
        .and(take_number(rest))
        .map(|it| it as usize)
        .filter(|it| *it <= SPARSE_SIZE_MAX)
}

/// Bounds the size of a string whose root is on disk, unless it is sparse.
pub(crate) fn size_max(root_size: usize) -> usize {
    STRING_SIZE_MAX.min(root_size.saturating_sub(HEAD_SIZE_MIN) * CHUNK_SIZE)
}

/// Returns the chunks that have some bytes of a range.
pub(super) fn indexes(range: &Range<usize>) -> Range<usize> {
    range.start / CHUNK_SIZE..range.end.div_ceil(CHUNK_SIZE)
}

/// Returns the bytes of one chunk that are in a range.
pub(super) fn part_of(range: &Range<usize>, index: usize) -> Range<usize> {
    let within = |offset: usize| offset.saturating_sub(index * CHUNK_SIZE).min(CHUNK_SIZE);
    within(range.start)..within(range.end)
}
