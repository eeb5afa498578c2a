//! A string of more than `STRING_SIZE_MAX` bytes, such as a large bitmap. Its root names *directories*, and each of
//! those the chunks of 2 MiB, so a change writes the root, one directory and one chunk.
//!
//! ```text
//! root:       the id (8), the next chunk number, the size of the string (varints), a link for each directory
//! directory:  a link for each chunk
//! link:       a subtree of `tree_node`: its separator is its position (1), and its count that of its set bits
//! ```
//!
//! **Invariant.** The bytes of an absent chunk, and those after the end of a short one, are zeros. A string has at
//! least one chunk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::chunks::Chunks;
use super::large_string::{
    CHUNK_SIZE, COPY_DISCOUNT, VALUE_TYPE, indexes, part_of, patch, size_in, touched_by,
};
use super::tree_node::{Stored, put_number, put_sized, take_link, take_number, take_sized};
use super::{Result, damaged, each};
use crate::evaluation::{Evaluation, SPARSE_SIZE_MAX, STRING_SIZE_MAX, Update};

/// The number of positions in the root and in a directory. It is part of the stored format.
const FANOUT: usize = 256;
const CHUNK_BITS: usize = 8 * CHUNK_SIZE;

/// The bytes that one directory covers.
pub(crate) const DIRECTORY_SPAN: usize = FANOUT * CHUNK_SIZE;

const _: () = assert!(SPARSE_SIZE_MAX == FANOUT * FANOUT * CHUNK_SIZE);

pub(crate) struct SparseString<'v, 'a> {
    chunks: Chunks<'v, 'a>,
    directories: Vec<Link>,
    size: usize,
}

#[derive(Clone, Copy)]
struct Link {
    /// The index of the directory or the chunk in the whole string.
    index: usize,
    number: u64,
    one_count: usize,
}

impl<'v, 'a> SparseString<'v, 'a> {
    pub(crate) fn new(evaluation: &mut Evaluation<'v, 'a>, key: &'a [u8]) -> Self {
        SparseString { chunks: evaluation.chunks_of(key), directories: Vec::new(), size: 0 }
    }

    pub(crate) fn open(
        evaluation: &mut Evaluation<'v, 'a>,
        key: &'a [u8],
        mut root: &[u8],
    ) -> Result<Self> {
        let mut chunks = evaluation.chunks_of(key);
        let size = size_in(root).ok_or_else(damaged)?;
        chunks.decode_head(&mut root).and_then(|()| take_number(&mut root)).ok_or_else(damaged)?;
        Ok(SparseString { chunks, directories: decode(root, 0).ok_or_else(damaged)?, size })
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Returns the bytes of the chunks that are stored.
    pub(crate) fn stored_size(&self) -> Result<usize> {
        Ok(self.links_in(indexes(&(0..self.size)))?.len() * CHUNK_SIZE)
    }

    /// The range must be within the string.
    pub(crate) fn read(&self, range: Range<usize>) -> Result<Vec<u8>> {
        let parts = each(self.links_in(indexes(&range))?, |link| {
            let part = part_of(&range, link.index);
            let chunk = self.chunks.read_using(link.number, part.len())?;
            let stored = &chunk[part.start.min(chunk.len())..part.end.min(chunk.len())];
            Ok((link.index * CHUNK_SIZE + part.start - range.start, stored))
        })?;
        self.chunks
            .charge(range.len() - parts.iter().map(|(_, part)| part.len()).sum::<usize>())?;
        let mut bytes = vec![0; range.len()];
        for (offset, part) in parts {
            bytes[offset..offset + part.len()].copy_from_slice(part);
        }
        Ok(bytes)
    }

    /// Returns the whole chunks within a range of bytes, and the number of their set bits.
    pub(crate) fn count_ones(&self, range: Range<usize>) -> Result<Option<(Range<usize>, usize)>> {
        let whole = range.start.div_ceil(CHUNK_SIZE)..range.end / CHUNK_SIZE;
        if whole.is_empty() {
            return Ok(None);
        }
        let counts = each(self.directories_of(&whole), |directory| {
            let first = directory.index * FANOUT;
            if whole.start <= first && first + FANOUT <= whole.end {
                return Ok(directory.one_count);
            }
            let links = self.links_of(directory)?.into_iter();
            Ok(links.filter(|link| whole.contains(&link.index)).map(|link| link.one_count).sum())
        })?;
        Ok(Some((whole.start * CHUNK_SIZE..whole.end * CHUNK_SIZE, counts.into_iter().sum())))
    }

    /// Returns the first offset from `start` on whose chunk has a bit with this state, or the size.
    pub(crate) fn find_chunk(&self, start: usize, is_set: bool) -> Result<usize> {
        let has_bit = |link: Option<&Link>, bit_count: usize| {
            link.map_or(0, |link| link.one_count) != if is_set { 0 } else { bit_count }
        };
        let mut index = start / CHUNK_SIZE;
        while index * CHUNK_SIZE < self.size {
            let directory = find(&self.directories, index / FANOUT);
            let end = (index / FANOUT + 1) * FANOUT;
            if has_bit(directory, FANOUT * CHUNK_BITS) {
                let links = directory.map_or(Ok(Vec::new()), |it| self.links_of(it))?;
                if let Some(found) = (index..end).find(|it| has_bit(find(&links, *it), CHUNK_BITS))
                {
                    return Ok((found * CHUNK_SIZE).max(start).min(self.size));
                }
            }
            index = end;
        }
        Ok(self.size)
    }

    /// Returns the stored chunks with their offsets.
    pub(crate) fn parts(&self) -> Result<Vec<(usize, &'v [u8])>> {
        each(self.links_in(indexes(&(0..self.size)))?, |link| {
            Ok((link.index * CHUNK_SIZE, self.chunks.read(link.number)?))
        })
    }

    /// Like `parts`, for the chunks that have bytes of a range.
    pub(crate) fn pieces(&self, range: Range<usize>) -> Result<Vec<(usize, &'v [u8])>> {
        each(self.links_in(indexes(&range))?, |link| {
            Ok((link.index * CHUNK_SIZE, self.read_chunk(&link)?))
        })
    }

    /// Grows the string to `size`, and puts bytes at offsets. Call it once, before `save`.
    pub(crate) fn write(&mut self, size: usize, patches: &[(usize, &[u8])]) -> Result<()> {
        let forced = self.directories.is_empty().then_some((size - 1) / CHUNK_SIZE);
        let touched = BTreeSet::from_iter(touched_by(patches).chain(forced).map(|it| it / FANOUT));
        let mut touched = BTreeMap::from_iter(each(touched, |index| {
            let directory = find(&self.directories, index);
            Ok((index, (directory.map_or(Ok(Vec::new()), |it| self.links_of(it))?, false)))
        })?);
        let patched = patch(size, patches, forced.into_iter(), |index| {
            let link = touched.get(&(index / FANOUT)).and_then(|(links, _)| find(links, index));
            link.map_or(Ok(&[][..]), |link| self.read_chunk(link))
        })?;
        for (index, (old, new)) in patched {
            let one_count = count_ones(&new);
            if new != old && (one_count != 0 || !old.is_empty() || Some(index) == forced) {
                let (links, is_changed) = touched.get_mut(&(index / FANOUT)).expect("it was read");
                store(&mut self.chunks, links, (index, one_count), new)?;
                *is_changed = true;
            }
        }
        for (index, (links, _)) in touched.into_iter().filter(|(_, (_, is_changed))| *is_changed) {
            let one_count = links.iter().map(|link| link.one_count).sum();
            let mut bytes = Vec::new();
            encode(&links, &mut bytes);
            store(&mut self.chunks, &mut self.directories, (index, one_count), bytes)?;
        }
        self.size = size;
        Ok(())
    }

    pub(crate) fn save(self, evaluation: &mut Evaluation<'v, 'a>, expires_at_ms: u64) {
        let mut root = self.chunks.encode_head();
        put_number(self.size as u64, &mut root);
        encode(&self.directories, &mut root);
        let writes: Vec<Update<'a>> = self.chunks.writes;
        evaluation.writes.extend(writes);
        evaluation.put_typed(self.chunks.root, (root, VALUE_TYPE), expires_at_ms);
    }

    /// Returns the links of the stored chunks with these indexes.
    fn links_in(&self, wanted: Range<usize>) -> Result<Vec<Link>> {
        let mut links = each(self.directories_of(&wanted), |it| self.links_of(it))?.concat();
        links.retain(|link| wanted.contains(&link.index));
        Ok(links)
    }

    fn directories_of(&self, chunks: &Range<usize>) -> impl Iterator<Item = &Link> {
        let wanted = chunks.start / FANOUT..chunks.end.div_ceil(FANOUT);
        self.directories.iter().filter(move |directory| wanted.contains(&directory.index))
    }

    fn links_of(&self, directory: &Link) -> Result<Vec<Link>> {
        decode(self.read_chunk(directory)?, directory.index * FANOUT).ok_or_else(damaged)
    }

    fn read_chunk(&self, link: &Link) -> Result<&'v [u8]> {
        self.chunks.read_using(link.number, CHUNK_SIZE / COPY_DISCOUNT)
    }
}

/// Lays out a sparse string whose chunks are stored before its root.
pub(crate) struct SparseBuilder {
    size: usize,
    directories: Vec<Link>,
    next_number: u64,
}

impl SparseBuilder {
    pub(crate) fn new(size: usize) -> SparseBuilder {
        assert!(STRING_SIZE_MAX < size && size <= SPARSE_SIZE_MAX, "the string is sparse");
        SparseBuilder { size, directories: Vec::new(), next_number: 0 }
    }

    /// Takes the next `DIRECTORY_SPAN` bytes, or the rest. Returns the chunks to store, with their numbers.
    pub(crate) fn add(&mut self, start: usize, bytes: &[u8]) -> Vec<(u64, Vec<u8>)> {
        assert!(start.is_multiple_of(DIRECTORY_SPAN), "the bytes are those of one directory");
        assert_eq!(start + bytes.len(), self.size.min(start + DIRECTORY_SPAN));

        let mut stored = Vec::new();
        let mut store = |index: usize, one_count: usize, bytes: Vec<u8>| {
            let number = self.next_number;
            self.next_number += 1;
            stored.push((number, bytes));
            Link { index, number, one_count }
        };

        let last_index = (self.size - 1) / CHUNK_SIZE;
        let mut links = Vec::new();
        for (chunk, index) in bytes.chunks(CHUNK_SIZE).zip(start / CHUNK_SIZE..) {
            let one_count = count_ones(chunk);
            if one_count != 0 || index == last_index {
                links.push(store(index, one_count, chunk.to_vec()));
            }
        }

        if !links.is_empty() {
            let mut directory = Vec::new();
            encode(&links, &mut directory);
            let one_count = links.iter().map(|link| link.one_count).sum();
            self.directories.push(store(start / DIRECTORY_SPAN, one_count, directory));
        }
        stored
    }

    pub(crate) fn into_root(self, id: u64) -> Vec<u8> {
        let mut root = id.to_le_bytes().to_vec();
        put_number(self.next_number, &mut root);
        put_number(self.size as u64, &mut root);
        encode(&self.directories, &mut root);
        root
    }
}

pub(crate) fn count_ones(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 512] = [0; 512];
    let in_block = |block: &[u8]| {
        let (words, rest) = block.as_chunks();
        let in_words: u32 = words.iter().map(|word| u64::from_le_bytes(*word).count_ones()).sum();
        (in_words + rest.iter().map(|byte| byte.count_ones()).sum::<u32>()) as usize
    };
    bytes.chunks(ZEROS.len()).filter(|block| **block != ZEROS[..block.len()]).map(in_block).sum()
}

fn find(links: &[Link], index: usize) -> Option<&Link> {
    links.binary_search_by_key(&index, |link| link.index).ok().map(|at| &links[at])
}

/// Writes a chunk or a directory, and updates its link.
fn store(
    chunks: &mut Chunks<'_, '_>,
    links: &mut Vec<Link>,
    (index, one_count): (usize, usize),
    bytes: Vec<u8>,
) -> Result<()> {
    match links.binary_search_by_key(&index, |link| link.index) {
        Ok(at) => {
            links[at] = Link { index, number: chunks.replace(links[at].number, bytes)?, one_count }
        }
        Err(at) => links.insert(at, Link { index, number: chunks.write(bytes)?, one_count }),
    }
    Ok(())
}

/// `first` is the index at position 0. Returns `None` if the links are damaged.
fn decode(mut bytes: &[u8], first: usize) -> Option<Vec<Link>> {
    let mut links: Vec<Link> = Vec::with_capacity(bytes.len() / 4);
    while !bytes.is_empty() {
        let (&[position], (one_count, Stored::Chunk(number))) =
            (take_sized(&mut bytes)?, take_link(&mut bytes)?)
        else {
            return None;
        };
        links.push(Link { index: first + usize::from(position), number, one_count });
    }
    links.is_sorted_by(|one, next| one.index < next.index).then_some(links)
}

fn encode(links: &[Link], target: &mut Vec<u8>) {
    for link in links {
        put_sized(&[(link.index % FANOUT) as u8], target);
        put_number(link.one_count as u64, target);
        put_number(link.number << 1 | 1, target);
    }
}
