//! Encoding of the key-value entries in a part. Entries follow each other without padding.
//!
//! ```text
//! size  field
//!    4  key_size
//!    3  value_size
//!    1  value_type       0 for a string; bit 7 marks a chunk of another key's value
//!    8  expires_at_ms    Unix milliseconds, 0 for no expiry
//!    …  key, value
//! ```

use alloc::vec::Vec;

use bytes::Bytes;

use super::{BODY_SIZE_MAX, PART_SIZE};

/// Size of an entry's fixed fields, in bytes.
pub const ENTRY_OVERHEAD: usize = 16;

/// Size of the fields that precede a part's entries, in bytes.
const PART_HEAD_SIZE: usize = 8;

/// Offset of `value_type` in an entry.
const TYPE_AT: usize = 7;
const TYPE_HIDDEN: u8 = 0x80;

/// A key with its value and expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// Expiry time in Unix milliseconds, or 0 for no expiry.
    pub expires_at_ms: u64,
}

/// The entries of a part, already checked to be complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entries<'a> {
    count: u32,
    bytes: &'a [u8],
}

impl<'a> Entries<'a> {
    /// Returns the number of entries.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the encoded size of the entries, in bytes.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of entries that are not chunks.
    pub fn key_count(&self) -> u32 {
        self.typed().filter(|(_, value_type)| value_type & TYPE_HIDDEN == 0).count() as u32
    }

    /// Iterates over the entries in order. Only `typed` tells strings from other values.
    pub fn iter(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        self.typed().map(|(entry, _)| entry)
    }

    /// Like `iter`, with the type of each value.
    pub fn typed(&self) -> impl Iterator<Item = (Entry<'a>, u8)> + use<'a> {
        let mut rest = self.bytes;
        core::iter::from_fn(move || {
            let (entry, after) = read_entry(rest)?;
            Some((entry, core::mem::replace(&mut rest, after)[TYPE_AT]))
        })
    }
}

/// Decodes a part into its shard number and its entries. Returns `None` unless `bytes` is exactly
/// one valid part.
pub fn part(bytes: &[u8]) -> Option<(u32, Entries<'_>)> {
    if BODY_SIZE_MAX < bytes.len() {
        return None;
    }
    let (shard, rest) = read_u32(bytes)?;
    let (count, bytes) = read_u32(rest)?;
    let entries = Entries { count, bytes };
    let mut rest = bytes;
    for _ in 0..count {
        (_, rest) = read_entry(rest)?;
    }
    rest.is_empty().then_some((shard, entries))
}

/// Encodes a part, one entry at a time.
#[derive(Debug)]
pub struct PartBuilder {
    bytes: Vec<u8>,
    count: u32,
}

impl PartBuilder {
    /// Creates an empty part for `shard`.
    pub fn new(shard: u32) -> PartBuilder {
        let mut bytes = Vec::with_capacity(PART_HEAD_SIZE);
        bytes.extend_from_slice(&shard.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        PartBuilder { bytes, count: 0 }
    }

    /// Returns true if an entry of this size fits in the part. Otherwise the caller must start a
    /// new part. An empty part always returns true.
    pub fn has_space(&self, key_size: usize, value_size: usize) -> bool {
        let size = self.bytes.len() + ENTRY_OVERHEAD + key_size + value_size;
        self.count == 0 || size <= PART_SIZE
    }

    /// Appends an entry.
    ///
    /// # Panics
    /// If `has_space` returns false for the entry, or the part would exceed `BODY_SIZE_MAX`.
    pub fn push(&mut self, entry: &Entry<'_>) {
        let Entry { key, value, .. } = *entry;
        assert!(self.has_space(key.len(), value.len()), "the entry must fit in the part");
        let size = self.bytes.len() + ENTRY_OVERHEAD + key.len() + value.len();
        assert!(
            size <= BODY_SIZE_MAX,
            "oversized keys and values are rejected when they are written"
        );
        self.bytes.reserve(size - self.bytes.len());
        write_entry(entry, &mut self.bytes);
        self.count += 1;
    }

    /// Like `push`, for a value of any type.
    pub fn push_typed(&mut self, entry: &Entry<'_>, value_type: u8) {
        let start = self.bytes.len();
        self.push(entry);
        self.bytes[start + TYPE_AT] = value_type;
    }

    /// Returns the number of entries.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the encoded part, as it is sent and stored.
    pub fn finish(mut self) -> Bytes {
        self.bytes[4..PART_HEAD_SIZE].copy_from_slice(&self.count.to_le_bytes());
        Bytes::from(self.bytes)
    }
}

pub(super) fn write_entry(entry: &Entry<'_>, bytes: &mut Vec<u8>) {
    let Entry { key, value, expires_at_ms } = *entry;
    bytes.extend_from_slice(&(key.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&(value.len() as u32).to_le_bytes());
    bytes.extend_from_slice(&expires_at_ms.to_le_bytes());
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
}

pub(super) fn read_entry(bytes: &[u8]) -> Option<(Entry<'_>, &[u8])> {
    let (key_size, rest) = read_u32(bytes)?;
    let (value_size, rest) = read_u32(rest)?;
    let (expires_at_ms, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(key_size as usize)?;
    let (value, rest) = rest.split_at_checked(value_size as usize & 0xff_ffff)?;
    Some((Entry { key, value, expires_at_ms: u64::from_le_bytes(*expires_at_ms) }, rest))
}

fn read_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (value, rest) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*value), rest))
}
