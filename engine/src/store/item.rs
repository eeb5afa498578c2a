//! The in-memory layout of an item: a short header, the key and the value.
//!
//! ```text
//! size     field
//!    1     usage       bits 0–1: the eviction policy's state for this key; bits 2–6: its slot's
//!                      generation when it was written (`super::flush`); bit 7:
//!                      BackedByLog: changed since last written to a page (`super::pages`),
//!                      MemoryOnly: was read
//!    1     flags       bit 7: dead, bit 6: has a deadline, bits 0–5: key_size, 63 if it follows
//!    –, …  key_size    varint, only if it does not fit into the flags
//!    …     value_size  varint; bits 32–39 are the value type. It has extra bytes if the header has
//!                      replaced a longer one
//!    4, …  version     MemoryOnly: the low 32 bits; BackedByLog: varint, all 64 bits
//!    –, 8  deadline    Unix milliseconds, only if the key expires
//!    –, …  pointer     BackedByLog: the low 16 bits of the offset, then varints of its other bits,
//!                      segment, size and operation
//!    …     key
//!    –, …  value       unless only the log holds it
//! ```
//!
//! Invariant: the header determines the item's size, so an arena segment can be iterated. Integers
//! are little-endian. This layout is never stored or sent.

use std::ops::Range;

use super::Tier;
use crate::{Location, ValueType};

/// In a `MemoryOnly` store this bit means "was read".
const CHANGED: u8 = 0x80;
const USAGE: u8 = 0x03;
const GENERATION_SHIFT: u32 = 2;
pub(super) const GENERATION_COUNT: u8 = CHANGED >> GENERATION_SHIFT;
const DEAD: u8 = 0x80;
const VOLATILE: u8 = 0x40;
const KEY_SIZE_FOLLOWS: u8 = 0x3f;
/// Usage and flags, two sizes, version, deadline and pointer.
pub(super) const HEADER_SIZE_MAX: usize = 2 + 2 * 5 + 10 + 8 + 4 * 5;
/// With these fixed bytes, all offsets below 8 MiB have one size. A header then seldom grows when its key is
/// overwritten, which would move the item.
const LOW_OFFSET_SIZE: usize = size_of::<u16>();

/// The location of a value in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ValuePointer {
    pub(super) location: Location,
    /// The index of the operation in the record's batch.
    pub(super) operation: u32,
}

/// A decoded item header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) usage: u8,
    pub(super) generation: u8,
    /// No index page holds the key's current state.
    pub(super) is_changed: bool,
    pub(super) is_dead: bool,
    pub(super) version: u64,
    /// Expiry time in Unix milliseconds, or 0 for none.
    pub(super) expires_at_ms: u64,
    /// All zero in a `MemoryOnly` store.
    pub(super) pointer: ValuePointer,
    pub(super) key_size: u32,
    pub(super) value_size: u32,
    pub(super) value_type: ValueType,
    /// Offset of the key in the item.
    key_at: u32,
}

impl Header {
    /// Creates the header of a new item.
    pub(super) fn new(
        key: &[u8],
        value_size: usize,
        version: u64,
        expires_at_ms: u64,
        pointer: ValuePointer,
    ) -> Header {
        Header {
            usage: 0,
            generation: 0,
            is_changed: false,
            is_dead: false,
            version,
            expires_at_ms,
            pointer,
            key_size: key.len() as u32,
            value_size: value_size as u32,
            value_type: ValueType::STRING,
            key_at: 0,
        }
    }

    /// Returns the value's size and type as they are encoded.
    pub(super) fn typed_size(&self) -> u64 {
        self.value_type.join(self.value_size)
    }

    /// Returns the size of the key and the value, in bytes.
    pub(super) fn data_size(&self) -> u64 {
        u64::from(self.key_size) + u64::from(self.value_size)
    }

    /// Returns the size of the item that this header was read from, in bytes.
    pub(super) fn stored_size(&self, is_resident: bool) -> usize {
        let value_size = if is_resident { self.value_size as usize } else { 0 };
        self.key_at as usize + self.key_size as usize + value_size
    }

    /// Returns the size of the item that `write` appends, in bytes.
    pub(super) fn item_size(&self, tier: Tier, is_resident: bool) -> usize {
        let is_short = self.key_size < u32::from(KEY_SIZE_FOLLOWS);
        let key_size = if is_short { 0 } else { varint_size(self.key_size.into()) };
        let deadline = if self.expires_at_ms == 0 { 0 } else { 8 };
        let rest = match tier {
            Tier::MemoryOnly => 4,
            Tier::BackedByLog => {
                let Location { segment, offset, size } = self.pointer.location;
                let pointer = [offset >> u16::BITS, segment, size, self.pointer.operation];
                let pointer: usize = pointer.into_iter().map(|part| varint_size(part.into())).sum();
                varint_size(self.version) + LOW_OFFSET_SIZE + pointer
            }
        };
        let header = 2 + key_size + varint_size(self.typed_size()) + rest + deadline;
        let value_size = if is_resident { self.value_size as usize } else { 0 };
        header + self.key_size as usize + value_size
    }

    /// Appends the item to `target`. `value` is empty if only the log holds it.
    pub(super) fn write(&self, tier: Tier, key: &[u8], value: &[u8], target: &mut Vec<u8>) {
        let (bytes, size) = self.encode(tier, 0);
        target.extend_from_slice(&bytes[..size]);
        target.extend_from_slice(key);
        target.extend_from_slice(value);
    }

    /// Overwrites the header and value of an item with the same key and the header `old`. Returns
    /// `false` and changes nothing unless the value has the same size and the header is no longer.
    /// `size` is that of this header.
    pub(super) fn write_over(
        &self,
        tier: Tier,
        size: usize,
        old: &Header,
        value: &[u8],
        item: &mut [u8],
    ) -> bool {
        if (old.key_at as usize) < size || self.value_size != old.value_size {
            return false;
        }
        let (bytes, size) = self.encode(tier, old.key_at as usize - size);
        item[..size].copy_from_slice(&bytes[..size]);
        item[size + self.key_size as usize..][..value.len()].copy_from_slice(value);
        true
    }

    /// Returns the encoded header and its length, which includes `padding` extra bytes.
    fn encode(&self, tier: Tier, padding: usize) -> ([u8; HEADER_SIZE_MAX], usize) {
        let mut target = Target { bytes: [0; HEADER_SIZE_MAX], size: 0 };
        let is_short = self.key_size < u32::from(KEY_SIZE_FOLLOWS);
        let mut flags = if is_short { self.key_size as u8 } else { KEY_SIZE_FOLLOWS };
        if self.expires_at_ms != 0 {
            flags |= VOLATILE;
        }
        let changed = if self.is_changed { CHANGED } else { 0 };
        target.push(&[self.usage | self.generation << GENERATION_SHIFT | changed, flags]);
        if !is_short {
            target.push_varint(self.key_size.into());
        }
        target.push_varint(self.typed_size());
        for _ in 0..padding {
            target.bytes[target.size - 1] |= 0x80;
            target.push_byte(0);
        }
        match tier {
            Tier::MemoryOnly => target.push(&(self.version as u32).to_le_bytes()),
            Tier::BackedByLog => target.push_varint(self.version),
        }
        if self.expires_at_ms != 0 {
            target.push(&self.expires_at_ms.to_le_bytes());
        }
        if tier == Tier::BackedByLog {
            let Location { segment, offset, size } = self.pointer.location;
            target.push(&(offset as u16).to_le_bytes());
            for part in [offset >> u16::BITS, segment, size, self.pointer.operation] {
                target.push_varint(part.into());
            }
        }
        (target.bytes, target.size)
    }

    /// Decodes the header of an item.
    pub(super) fn read(tier: Tier, item: &[u8]) -> Header {
        let flags = item[1];
        let mut at = 2;

        let key_size = match flags & KEY_SIZE_FOLLOWS {
            KEY_SIZE_FOLLOWS => read_varint(item, &mut at) as u32,
            size => u32::from(size),
        };
        let (value_type, value_size) = ValueType::split(read_varint(item, &mut at));
        let version = match tier {
            Tier::MemoryOnly => u64::from(u32::from_le_bytes(take(item, &mut at))),
            Tier::BackedByLog => read_varint(item, &mut at),
        };
        let expires_at_ms = match flags & VOLATILE {
            0 => 0,
            _ => u64::from_le_bytes(take(item, &mut at)),
        };

        let mut pointer = ValuePointer::default();
        if tier == Tier::BackedByLog {
            let low_offset = u16::from_le_bytes(take(item, &mut at));
            let mut next = || read_varint(item, &mut at) as u32;
            let offset = next() << u16::BITS | u32::from(low_offset);
            pointer.location = Location { segment: next(), offset, size: next() };
            pointer.operation = next();
        }

        Header {
            usage: usage(item),
            generation: generation(item),
            is_changed: item[0] & CHANGED != 0,
            is_dead: flags & DEAD != 0,
            version,
            expires_at_ms,
            pointer,
            key_size,
            value_size,
            value_type,
            key_at: at as u32,
        }
    }

    /// Returns the key of the item that this header was read from.
    pub(super) fn key<'a>(&self, item: &'a [u8]) -> &'a [u8] {
        &item[self.key_at as usize..][..self.key_size as usize]
    }

    /// Returns the value of the item that this header was read from. The item must include it.
    pub(super) fn value<'a>(&self, item: &'a [u8]) -> &'a [u8] {
        &item[(self.key_at + self.key_size) as usize..][..self.value_size as usize]
    }
}

/// Returns an item's key without decoding the whole header, for lookups.
pub(super) fn key(tier: Tier, item: &[u8]) -> &[u8] {
    match short_key_range(tier, item) {
        Some(range) => &item[range],
        None => Header::read(tier, item).key(item),
    }
}

/// Like `Header::stored_size`, without decoding the whole header.
#[inline]
pub(super) fn stored_size(tier: Tier, item: &[u8], is_resident: bool) -> usize {
    let Some(key) = short_key_range(tier, item) else {
        return Header::read(tier, item).stored_size(is_resident);
    };
    let (_, value_size) = ValueType::split(read_varint(item, &mut 2));
    key.end + if is_resident { value_size as usize } else { 0 }
}

/// Returns where an item's key is, if its size is among the flags.
#[inline(always)]
fn short_key_range(tier: Tier, item: &[u8]) -> Option<Range<usize>> {
    let flags = item[1];
    let key_size = Some(flags & KEY_SIZE_FOLLOWS).filter(|size| *size != KEY_SIZE_FOLLOWS)?;
    let deadline = if flags & VOLATILE == 0 { 0 } else { 8 };
    let key_at = match tier {
        Tier::MemoryOnly => skip_varints(item, 2, 1) + 4 + deadline,
        Tier::BackedByLog => {
            skip_varints(item, skip_varints(item, 2, 2) + deadline + LOW_OFFSET_SIZE, 4)
        }
    };
    Some(key_at..key_at + usize::from(key_size))
}

pub(super) fn is_dead(item: &[u8]) -> bool {
    item[1] & DEAD != 0
}

/// Returns the eviction policy's state for an item.
pub(super) fn usage(item: &[u8]) -> u8 {
    item[0] & USAGE
}

/// Returns the generation that an item's slot had when the item was written.
pub(super) fn generation(item: &[u8]) -> u8 {
    (item[0] & !CHANGED) >> GENERATION_SHIFT
}

/// Sets the eviction policy's state for an item.
pub(super) fn set_usage(item: &mut [u8], usage: u8) {
    item[0] = item[0] & !USAGE | usage;
}

/// Returns whether an item of a `MemoryOnly` store was read.
pub(super) fn was_read(item: &[u8]) -> bool {
    item[0] & CHANGED != 0
}

/// Records a use and sets the policy's state to `usage`. Writes one byte, and only if it changes.
pub(super) fn note_use(tier: Tier, item: &mut [u8], usage: u8) {
    let mark = if tier == Tier::MemoryOnly { CHANGED } else { 0 };
    let new = item[0] & !USAGE | mark | usage;
    if item[0] != new {
        item[0] = new;
    }
}

/// Records that an index page holds the item's current state.
pub(super) fn clear_changed(item: &mut [u8]) {
    item[0] &= !CHANGED;
}

/// Marks an item as dead, that is, unreferenced.
pub(super) fn kill(item: &mut [u8]) {
    item[1] |= DEAD;
}

fn varint_size(value: u64) -> usize {
    // This equals the number of bits divided by 7 and rounded up, without a division.
    (((value | 1).ilog2() * 9 + 73) / 64) as usize
}

/// A buffer for encoding a header.
struct Target {
    bytes: [u8; HEADER_SIZE_MAX],
    size: usize,
}

impl Target {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes[self.size..][..bytes.len()].copy_from_slice(bytes);
        self.size += bytes.len();
    }

    fn push_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.push_byte(value as u8 | 0x80);
            value >>= 7;
        }
        self.push_byte(value as u8);
    }

    /// Appends one byte. Copying a slice, even of one byte, would be a function call.
    fn push_byte(&mut self, byte: u8) {
        self.bytes[self.size] = byte;
        self.size += 1;
    }
}

#[inline(always)]
fn read_varint(item: &[u8], at: &mut usize) -> u64 {
    let first = item[*at];
    *at += 1;
    if first < 0x80 {
        return first.into();
    }

    let mut value = u64::from(first & 0x7f);
    let mut shift = 7;
    loop {
        let byte = item[*at];
        *at += 1;
        value |= u64::from(byte & 0x7f).wrapping_shl(shift);
        if byte < 0x80 {
            return value;
        }
        // With a checked addition, the loop would be unrolled ten times and never inlined.
        shift = shift.wrapping_add(7);
    }
}

/// Returns the offset after `count` varints that start at `at`.
#[inline(always)]
fn skip_varints(item: &[u8], mut at: usize, mut count: usize) -> usize {
    if 1 < count
        && let Some(bytes) = item[at..].first_chunk()
    {
        let last_bytes = !u128::from_le_bytes(*bytes) & u128::from_le_bytes([0x80; 16]);
        let wanted = (1..count).fold(last_bytes, |bits, _| bits & bits.wrapping_sub(1));
        if wanted != 0 {
            return at + wanted.trailing_zeros() as usize / 8 + 1;
        }
    }

    while 0 < count {
        count -= usize::from(item[at] < 0x80);
        at += 1;
    }
    at
}

fn take<const SIZE: usize>(item: &[u8], at: &mut usize) -> [u8; SIZE] {
    let bytes = item[*at..][..SIZE].try_into().expect("the slice has this size");
    *at += SIZE;
    bytes
}

#[cfg(test)]
mod tests;
