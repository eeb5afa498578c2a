//! A change to the *chunk table* that holds a large value on a replica.
//!
//! | change | kind | fields after the kind (1) |
//! | --- | --- | --- |
//! | `Open` | 1 | version 8 |
//! | `Put` | 2 | number 8, size 4, bytes |
//! | `Splice` | 3 | number 8, start 4, end 4, size 4, bytes |
//! | `Delete` | 4 | number 8 |
//! | `BeginCopy` | 5 | version 8 |
//! | `EndCopy` | 6 | version 8 |
//! | `CancelCopy` | 7 | zero 8 |

use bytes::{Buf, BufMut, BytesMut};

use super::entry::{put_sized, take_sized};

/// A table's version is the number of its edits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableChange<'a> {
    /// Edits of the table with this version follow, and then its root. Version 0 creates it.
    Open {
        version: u64,
    },
    Put {
        number: u64,
        bytes: &'a [u8],
    },
    /// Replaces a part of a chunk.
    Splice {
        number: u64,
        start: u32,
        end: u32,
        bytes: &'a [u8],
    },
    Delete {
        number: u64,
    },
    /// A `Put` for each chunk follows, among the table's writes.
    BeginCopy {
        version: u64,
    },
    /// The root follows.
    EndCopy {
        version: u64,
    },
    CancelCopy,
}

impl<'a> TableChange<'a> {
    #[inline]
    pub(super) fn encode(self, target: &mut BytesMut) {
        let mut start = |kind: u8, first: u64| {
            target.put_u8(kind);
            target.put_u64_le(first);
        };
        match self {
            TableChange::Open { version } => start(1, version),
            TableChange::Put { number, bytes } => {
                start(2, number);
                put_sized(bytes, target);
            }
            TableChange::Splice { number, start: offset, end, bytes } => {
                start(3, number);
                target.put_u32_le(offset);
                target.put_u32_le(end);
                put_sized(bytes, target);
            }
            TableChange::Delete { number } => start(4, number),
            TableChange::BeginCopy { version } => start(5, version),
            TableChange::EndCopy { version } => start(6, version),
            TableChange::CancelCopy => start(7, 0),
        }
    }

    pub(super) fn take(rest: &mut &'a [u8]) -> Option<TableChange<'a>> {
        Some(match (rest.try_get_u8().ok()?, rest.try_get_u64_le().ok()?) {
            (1, version) => TableChange::Open { version },
            (2, number) => TableChange::Put { number, bytes: take_sized(rest)? },
            (3, number) => {
                let start = rest.try_get_u32_le().ok()?;
                let end = rest.try_get_u32_le().ok()?;
                TableChange::Splice { number, start, end, bytes: take_sized(rest)? }
            }
            (4, number) => TableChange::Delete { number },
            (5, version) => TableChange::BeginCopy { version },
            (6, version) => TableChange::EndCopy { version },
            (7, 0) => TableChange::CancelCopy,
            _ => return None,
        })
    }
}
