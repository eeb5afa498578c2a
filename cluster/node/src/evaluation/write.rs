//! A change to one key, borrowed from its command or owned.

use std::ops::Range;

use bytes::Bytes;
use evenkeel_engine::ValueType;
use smallvec::SmallVec;

use super::WrittenBytes;
use super::events::Events;

/// The writes of a command. Most have one.
pub(crate) type Updates<'a> = SmallVec<Update<'a>, 1>;

/// A change that a command makes. The key may be hidden.
pub(crate) struct Update<'a> {
    pub(crate) key: WrittenBytes<'a>,
    /// `None` deletes the key.
    pub(crate) value: Option<WrittenBytes<'a>>,
    pub(crate) value_type: ValueType,
    pub(crate) expires_at_ms: u64,
    /// The events of a collection. Those of other writes follow from the command.
    pub(crate) events: Events,
    /// Only with `Chunking::splices`: the value replaces this part of a table's chunk.
    pub(crate) part: Option<ChunkPart>,
}

/// The part of a chunk that a value replaces. The value may end with a new head, which replaces the chunk's first bytes.
#[derive(Clone, Copy)]
pub(crate) struct ChunkPart {
    pub(crate) start: u32,
    pub(crate) end: u32,
    /// The size of the chunk after the change.
    pub(crate) size: u32,
    pub(crate) old_head_size: u16,
    pub(crate) new_head_size: u16,
}

impl ChunkPart {
    /// Returns the ranges of the chunk with their new bytes, in the order in which they must be replaced.
    pub(crate) fn splices(self, value: &[u8]) -> [(Range<u32>, &[u8]); 2] {
        let (bytes, head) = value.split_at(value.len() - usize::from(self.new_head_size));
        [(self.start..self.end, bytes), (0..self.old_head_size.into(), head)]
    }
}

/// An owned change to one key, which can outlive its command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Write {
    Put { key: Bytes, value: Bytes, value_type: ValueType, expires_at_ms: u64 },
    Delete { key: Bytes },
}

impl<'a> Update<'a> {
    pub(crate) fn put(
        key: impl Into<WrittenBytes<'a>>,
        (value, value_type): (impl Into<WrittenBytes<'a>>, ValueType),
        expires_at_ms: u64,
    ) -> Update<'a> {
        Update {
            key: key.into(),
            value: Some(value.into()),
            value_type,
            expires_at_ms,
            events: &[],
            part: None,
        }
    }

    pub(crate) fn delete(key: impl Into<WrittenBytes<'a>>) -> Update<'a> {
        Update {
            key: key.into(),
            value: None,
            value_type: ValueType::STRING,
            expires_at_ms: 0,
            events: &[],
            part: None,
        }
    }

    /// Returns the size of the key's value after the change, or `None` for a delete.
    pub(crate) fn new_size(&self) -> Option<usize> {
        let size = self.value.as_ref()?.len();
        Some(self.part.map_or(size, |part| part.size as usize))
    }
}

impl Write {
    /// Takes over an update. `keep` converts the bytes that it borrows.
    pub(crate) fn of(
        Update { key, value, value_type, expires_at_ms, .. }: Update<'_>,
        keep: impl Fn(&[u8]) -> Bytes,
    ) -> Write {
        let share = |bytes: WrittenBytes<'_>| bytes.into_shared(&keep);
        match value {
            Some(value) => {
                Write::Put { key: share(key), value: share(value), value_type, expires_at_ms }
            }
            None => Write::Delete { key: share(key) },
        }
    }

    pub(crate) fn borrowed(&self) -> Update<'_> {
        match self {
            Write::Put { key, value, value_type, expires_at_ms } => {
                Update::put(&key[..], (&value[..], *value_type), *expires_at_ms)
            }
            Write::Delete { key } => Update::delete(&key[..]),
        }
    }

    pub(crate) fn key(&self) -> &Bytes {
        match self {
            Write::Put { key, .. } | Write::Delete { key } => key,
        }
    }

    /// Returns the value, its expiry time and its type, or `None` for a delete.
    pub(crate) fn value(&self) -> Option<(Bytes, u64, ValueType)> {
        match self {
            Write::Put { value, expires_at_ms, value_type, .. } => {
                Some((value.clone(), *expires_at_ms, *value_type))
            }
            Write::Delete { .. } => None,
        }
    }
}
