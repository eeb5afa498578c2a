//! The names of the keys that hold a large collection. Clients can neither see nor use them.
//!
//! ```text
//! both:   PREFIX, then `{`, two bytes and `}`, which give the hash slot of the root
//! owner:  0, the size of the root's key (2), that key, the collection's id (8)
//! chunk:  1, the collection's id (8), the chunk's number (varint)
//! ```
//!
//! An owner without chunks is a *marker*: it tells the sweeper that its root may have garbage.

use std::sync::LazyLock;

use evenkeel_core::placement::slots::{self, SLOT_COUNT};
use prost::Message;

use super::WrittenBytes;

/// Random bytes, so that no key of an earlier release starts with them.
const PREFIX: &[u8] = b"\xff\x00\xc7\x1e\x93\xb5\x68\xd2";
const OWNER: u8 = 0;
const CHUNK: u8 = 1;
const COPY_REQUEST: u8 = 2;
const COMBINE_REQUEST: u8 = 3;
/// The size of the prefix, the hash tag and the kind.
const HEAD_SIZE: usize = PREFIX.len() + 5;
const VARINT_SIZE_MAX: usize = 10;

/// The last two-byte hash tag of each slot. Every slot has four, and one without `}`.
#[expect(clippy::big_endian_bytes, reason = "enumerates the tags in the order of their bytes")]
static TAGS: LazyLock<Vec<[u8; 2]>> = LazyLock::new(|| {
    let mut tags = vec![[0; 2]; SLOT_COUNT.into()];
    for tag in (0..=u16::MAX).map(u16::to_be_bytes).filter(|tag| !tag.contains(&b'}')) {
        tags[usize::from(slots::slot(&tag))] = tag;
    }
    tags
});

/// Asks a coordinator to copy the chunks of a root. It is passed as a key that is never stored, and
/// whose value is the id of the copy.
#[derive(Clone, Copy)]
pub(crate) struct CopyRequest<'a> {
    pub(crate) from: &'a [u8],
    pub(crate) to: &'a [u8],
    pub(crate) root: &'a [u8],
}

impl CopyRequest<'_> {
    pub(crate) fn encode(self) -> Vec<u8> {
        let sizes = [self.from, self.to].map(|key| key.len().to_le_bytes());
        [&head(0, COPY_REQUEST), sizes.as_flattened(), self.from, self.to, self.root].concat()
    }

    pub(crate) fn decode(key: &[u8]) -> Option<CopyRequest<'_>> {
        let [COPY_REQUEST, rest @ ..] = key.get(HEAD_SIZE - 1..).filter(|_| is_hidden(key))? else {
            return None;
        };
        let (from_size, rest) = rest.split_first_chunk()?;
        let (to_size, rest) = rest.split_first_chunk()?;
        let (from, rest) = rest.split_at_checked(usize::from_le_bytes(*from_size))?;
        let (to, root) = rest.split_at_checked(usize::from_le_bytes(*to_size))?;
        Some(CopyRequest { from, to, root })
    }
}

/// Asks a coordinator for the result of a `BITOP`, in the manner of a `CopyRequest`. Its value is the result, or with
/// `is_staged` the root of a sparse string whose chunks are stored.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CombineRequest {
    #[prost(string, tag = "1")]
    pub(crate) operator: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) to: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) size: u64,
    #[prost(bool, tag = "4")]
    pub(crate) is_staged: bool,
    #[prost(message, repeated, tag = "5")]
    pub(crate) sources: Vec<CombinedSource>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct CombinedSource {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) size: u64,
}

impl CombineRequest {
    pub(crate) fn to_key(&self) -> Vec<u8> {
        [head(0, COMBINE_REQUEST), self.encode_to_vec()].concat()
    }

    #[inline]
    pub(crate) fn of_key(key: &[u8]) -> Option<CombineRequest> {
        let is_request = is_hidden(key) && key.get(HEAD_SIZE - 1) == Some(&COMBINE_REQUEST);
        is_request.then(|| CombineRequest::decode(&key[HEAD_SIZE..]).ok())?
    }
}

/// Returns whether a key stands for work of a coordinator.
pub(crate) fn is_request(key: &[u8]) -> bool {
    is_hidden(key) && matches!(key.get(HEAD_SIZE - 1), Some(&(COPY_REQUEST | COMBINE_REQUEST)))
}

#[inline]
pub(crate) fn is_hidden(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}

pub(crate) fn is_chunk(key: &[u8]) -> bool {
    is_hidden(key) && key.get(HEAD_SIZE - 1) == Some(&CHUNK)
}

/// Returns the common prefix of the owners in a slot.
pub(crate) fn owners_in(slot: u16) -> Vec<u8> {
    head(slot, OWNER)
}

/// Returns the common prefix of a collection's chunks.
pub(crate) fn chunks_of(root: &[u8], id: u64) -> Vec<u8> {
    let mut key = head(slots::slot(root), CHUNK);
    key.extend(id.to_le_bytes());
    key
}

/// Returns the key of the empty chunk that precedes all others while they are being copied.
pub(crate) fn sentinel(root: &[u8], id: u64) -> Vec<u8> {
    chunks_of(root, id)
}

pub(crate) fn chunk(root: &[u8], id: u64, number: u64) -> Vec<u8> {
    chunk_in_slot(slots::slot(root), id, number).into_owned()
}

/// Like `chunk`, with the hash slot of the root.
pub(crate) fn chunk_in_slot(slot: u16, id: u64, mut number: u64) -> WrittenBytes<'static> {
    let mut key = [0; HEAD_SIZE + size_of::<u64>() + VARINT_SIZE_MAX];
    key[..PREFIX.len()].copy_from_slice(PREFIX);
    key[PREFIX.len()..HEAD_SIZE - 1].copy_from_slice(&hash_tag(slot));
    key[HEAD_SIZE - 1] = CHUNK;
    key[HEAD_SIZE..][..size_of::<u64>()].copy_from_slice(&id.to_le_bytes());

    let mut last = HEAD_SIZE + size_of::<u64>();
    while 0x80 <= number {
        key[last] = number as u8 | 0x80;
        number >>= 7;
        last += 1;
    }
    key[last] = number as u8;
    WrittenBytes::join([&key[..=last]])
}

/// Returns the key under which a chunk of a table is written. It is never stored.
pub(crate) fn table_chunk(id: u64, number: u64) -> WrittenBytes<'static> {
    let mut key = [CHUNK; HEAD_SIZE + 2 * size_of::<u64>()];
    key[..PREFIX.len()].copy_from_slice(PREFIX);
    key[HEAD_SIZE..].copy_from_slice([id, number].map(u64::to_le_bytes).as_flattened());
    WrittenBytes::join([&key])
}

/// The inverse of `table_chunk`.
#[inline]
pub(crate) fn decode_table_chunk(key: &[u8]) -> Option<(u64, u64)> {
    let [CHUNK, CHUNK, CHUNK, CHUNK, CHUNK, rest @ ..] = key.strip_prefix(PREFIX)? else {
        return None;
    };
    let ([id, number], []) = rest.as_chunks() else { return None };
    Some((u64::from_le_bytes(*id), u64::from_le_bytes(*number)))
}

pub(crate) fn owner(root: &[u8], id: u64) -> Vec<u8> {
    [&owners_in(slots::slot(root))[..], &(root.len() as u16).to_le_bytes(), root, &id.to_le_bytes()]
        .concat()
}

/// Returns the root's key and the collection's id, if `key` is an owner.
pub(crate) fn decode_owner(key: &[u8]) -> Option<(&[u8], u64)> {
    let [OWNER, _, _, rest @ ..] = key.get(HEAD_SIZE - 1..).filter(|_| is_hidden(key))? else {
        return None;
    };
    rest.split_last_chunk().map(|(root, id)| (root, u64::from_le_bytes(*id)))
}

/// Returns a hash tag that puts a key in this slot.
pub(crate) fn hash_tag(slot: u16) -> [u8; 4] {
    let [first, second] = TAGS[usize::from(slot)];
    [b'{', first, second, b'}']
}

fn head(slot: u16, kind: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(32);
    key.extend_from_slice(PREFIX);
    key.extend(hash_tag(slot));
    key.push(kind);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_has_a_tag() {
        (0..SLOT_COUNT).for_each(|slot| assert_eq!(slots::slot(&owners_in(slot)), slot));
        assert_eq!(decode_owner(&owner(b"a{b}", 7)), Some((&b"a{b}"[..], 7)));
        assert_eq!(decode_owner(&chunk(b"a", 7, u64::MAX)), None);
    }
}
