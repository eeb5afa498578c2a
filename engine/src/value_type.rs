//! The type that is stored beside a value.

/// Says how a value's bytes are to be read. The caller defines the types from 1 to 63.
///
/// A large value can consist of a *root*, one *owner* key that names the root, and *chunks*. Owners and
/// chunks are *hidden* keys in the root's hash slot; see `Store::slots_with_orphans`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ValueType(u8);

const ROOT: u8 = 0x40;
const HIDDEN: u8 = 0x80;

impl ValueType {
    /// Any bytes. The functions that take no type store this one.
    pub const STRING: ValueType = ValueType(0);
    /// The type of an owner key.
    pub const OWNER: ValueType = ValueType(HIDDEN);
    /// The type of a chunk.
    pub const CHUNK: ValueType = ValueType(HIDDEN | 1);

    /// The type of a value that ends with a time in 8 little-endian bytes; see `Store::due_timers`.
    pub const WITH_TIMER: ValueType = ValueType(6);

    /// Returns whether this is `WITH_TIMER`, with or without chunks.
    pub const fn has_timer(self) -> bool {
        self.0 & !ROOT == ValueType::WITH_TIMER.0
    }

    /// Returns the type that is stored as this byte.
    pub const fn from_byte(byte: u8) -> ValueType {
        ValueType(byte)
    }

    /// The inverse of `from_byte`.
    pub const fn to_byte(self) -> u8 {
        self.0
    }

    /// Marks a type of the caller as that of a root, or removes the mark.
    #[must_use]
    pub const fn with_chunks(self, has_chunks: bool) -> ValueType {
        ValueType(if has_chunks { self.0 | ROOT } else { self.0 & !ROOT })
    }

    /// Returns whether the value is a root.
    pub const fn has_chunks(self) -> bool {
        self.0 & ROOT != 0
    }

    /// Returns whether the value is an owner or a chunk.
    pub const fn is_hidden(self) -> bool {
        self.0 & HIDDEN != 0
    }

    /// Returns whether the value is a chunk. The caller may define further types of chunks above `CHUNK`.
    pub const fn is_chunk(self) -> bool {
        ValueType::OWNER.0 < self.0
    }

    /// Puts the type above a size. As a varint, that takes no additional byte for a string.
    pub(crate) fn join(self, size: u32) -> u64 {
        u64::from(self.0) << u32::BITS | u64::from(size)
    }

    /// The inverse of `join`.
    pub(crate) fn split(joined: u64) -> (ValueType, u32) {
        (ValueType((joined >> u32::BITS) as u8), joined as u32)
    }
}
