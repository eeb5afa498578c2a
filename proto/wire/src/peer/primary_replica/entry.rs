//! The entries of a `Batch`. They are not protobuf messages, so that a primary can append them to a
//! buffer and a replica can apply them without allocating.
//!
//! | entry | tag | fields after the tag (1) and the keyspace id (2) |
//! | --- | --- | --- |
//! | `Put` without expiry | 1 | key size 2, key, value size 4, value |
//! | `Put` with expiry | 2 | the same, then the expiry time 8 |
//! | `Delete` | 3 | key size 2, key |
//! | `Clear` | 4 | shard 2 |
//! | `Refill` | 5 | shard 2, epoch 8 |
//! | `Touch` | 6 | key size 2, key |
//! | `PutTyped` | 7 | the fields of tag 2, then the value type 1 |
//! | `Table` | 8 | shard 2, id 8, a `TableChange` |
//! | `Part` | 9 | shard 2, index 4, whether it is the last 1, size 4, entries |
//! | `EndIntent` | 11 | shard 2, transaction 8 |
//! | `Receipt` | 12 | shard 2, node 8, run id 8, id 8, floor 8, size 4, reply |
//! | `History` | 13 | shard 2, epoch 8 |
//! | `Intent` | 14 | shard 2, transaction 8, size 4, piece |
//! | `Decision` | 15 | shard 2, transaction 8, size 4, shards of 2 each |
//!
//! Integers are little-endian.

use bytes::{Buf, BufMut, BytesMut};

use super::TableChange;

const PUT: u8 = 1;
const PUT_EXPIRING: u8 = 2;
const DELETE: u8 = 3;
const CLEAR: u8 = 4;
const REFILL: u8 = 5;
const TOUCH: u8 = 6;
const PUT_TYPED: u8 = 7;
const TABLE: u8 = 8;
const PART: u8 = 9;
const END_INTENT: u8 = 11;
const RECEIPT: u8 = 12;
const HISTORY: u8 = 13;
const INTENT: u8 = 14;
const DECISION: u8 = 15;

/// A change to a replica's copy of a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry<'a> {
    /// Sets a key.
    Put {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
        /// The expiry time in Unix milliseconds, or 0 for none.
        expires_at_ms: u64,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Deletes all keys of a shard.
    Clear {
        /// The shard number.
        shard: u16,
    },
    /// Deletes all keys of a shard, and makes the receiver its replica.
    Refill {
        /// The shard number.
        shard: u16,
        /// The shard's epoch.
        epoch: u64,
    },
    /// Counts a read of a key for the eviction policy.
    Touch {
        /// The key.
        key: &'a [u8],
    },
    /// Sets a key to a value that is no string.
    PutTyped {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
        /// The type of the value.
        value_type: u8,
        /// The expiry time in Unix milliseconds, or 0 for none.
        expires_at_ms: u64,
    },
    /// Changes a chunk table.
    Table {
        shard: u16,
        id: u64,
        change: TableChange<'a>,
    },
    /// Some entries of a large write, which are applied with the last part.
    Part {
        shard: u16,
        index: u32,
        is_last: bool,
        entries: &'a [u8],
    },
    EndIntent {
        shard: u16,
        transaction: u64,
    },
    /// A process's request with this id was executed, and its receipts below `floor` may be dropped. The reply
    /// is empty for `OK`; a long one continues in further entries.
    Receipt {
        shard: u16,
        node: u64,
        run_id: u64,
        id: u64,
        floor: u64,
        reply: &'a [u8],
    },
    /// The copy that is being refilled descends from that of this epoch.
    History {
        shard: u16,
        since_epoch: u64,
    },
    /// The next piece of a transaction's prepared writes.
    Intent {
        shard: u16,
        transaction: u64,
        piece: &'a [u8],
    },
    /// A transaction is committed, and these shards may still have its intents. Without any, the decision is
    /// dropped.
    Decision {
        shard: u16,
        transaction: u64,
        shards: &'a [[u8; 2]],
    },
}

/// Iterates over encoded entries, each with its keyspace id. Ends after the first error.
#[derive(Debug, Clone)]
pub struct Entries<'a>(&'a [u8]);

/// An entry is truncated or has an unknown tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a replication entry is malformed")]
pub struct MalformedEntry;

impl<'a> Entry<'a> {
    /// Returns a `Put` for the type 0, and otherwise a `PutTyped`.
    pub fn put(key: &'a [u8], value: &'a [u8], value_type: u8, expires_at_ms: u64) -> Entry<'a> {
        match value_type {
            0 => Entry::Put { key, value, expires_at_ms },
            _ => Entry::PutTyped { key, value, value_type, expires_at_ms },
        }
    }

    /// Appends the entry to `target`.
    ///
    /// # Panics
    /// If the key has 64 KiB or more, or the value 4 GiB.
    #[inline]
    pub fn encode(&self, keyspace: u16, target: &mut BytesMut) {
        let mut start = |tag: u8, first: usize| put_start(tag, keyspace, first, target);
        match *self {
            Entry::Put { key, value, expires_at_ms } => {
                start(if expires_at_ms == 0 { PUT } else { PUT_EXPIRING }, key.len());
                put_pair(key, value, target);
                if expires_at_ms != 0 {
                    target.put_u64_le(expires_at_ms);
                }
            }
            Entry::PutTyped { key, value, value_type, expires_at_ms } => {
                start(PUT_TYPED, key.len());
                put_pair(key, value, target);
                target.put_u64_le(expires_at_ms);
                target.put_u8(value_type);
            }
            Entry::Delete { key } => {
                start(DELETE, key.len());
                target.extend_from_slice(key);
            }
            Entry::Touch { key } => {
                start(TOUCH, key.len());
                target.extend_from_slice(key);
            }
            Entry::EndIntent { shard, transaction } => {
                start(END_INTENT, shard.into());
                target.put_u64_le(transaction);
            }
            Entry::Receipt { shard, node, run_id, id, floor, reply } => {
                start(RECEIPT, shard.into());
                let numbers = [node, run_id, id, floor].map(u64::to_le_bytes);
                target.extend_from_slice(numbers.as_flattened());
                put_sized(reply, target);
            }
            Entry::History { shard, since_epoch } => {
                start(HISTORY, shard.into());
                target.put_u64_le(since_epoch);
            }
            Entry::Intent { shard, transaction, piece } => {
                start(INTENT, shard.into());
                target.put_u64_le(transaction);
                put_sized(piece, target);
            }
            Entry::Decision { shard, transaction, shards } => {
                start(DECISION, shard.into());
                target.put_u64_le(transaction);
                put_sized(shards.as_flattened(), target);
            }
            Entry::Clear { shard } => start(CLEAR, shard.into()),
            Entry::Refill { shard, epoch } => {
                start(REFILL, shard.into());
                target.put_u64_le(epoch);
            }
            Entry::Table { shard, id, change } => {
                start(TABLE, shard.into());
                target.put_u64_le(id);
                change.encode(target);
            }
            Entry::Part { shard, index, is_last, entries } => {
                start(PART, shard.into());
                target.put_u32_le(index);
                target.put_u8(is_last.into());
                put_sized(entries, target);
            }
        }
    }
}

impl<'a> Entries<'a> {
    /// Starts at the first entry of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Entries<'a> {
        Entries(bytes)
    }

    fn read(&mut self) -> Option<(u16, Entry<'a>)> {
        let [tag, a, b, c, d] = self.array()?;
        let keyspace = u16::from_le_bytes([a, b]);
        let first = u16::from_le_bytes([c, d]);
        let entry = match tag {
            PUT | PUT_EXPIRING | PUT_TYPED => {
                let key = self.0.split_off(..usize::from(first))?;
                let value = take_sized(&mut self.0)?;
                let expires_at_ms = if tag == PUT { 0 } else { u64::from_le_bytes(self.array()?) };
                let [value_type] = if tag == PUT_TYPED { self.array()? } else { [0] };
                Entry::put(key, value, value_type, expires_at_ms)
            }
            DELETE => Entry::Delete { key: self.0.split_off(..usize::from(first))? },
            TOUCH => Entry::Touch { key: self.0.split_off(..usize::from(first))? },
            CLEAR => Entry::Clear { shard: first },
            REFILL => Entry::Refill { shard: first, epoch: u64::from_le_bytes(self.array()?) },
            TABLE => {
                let id = u64::from_le_bytes(self.array()?);
                Entry::Table { shard: first, id, change: TableChange::take(&mut self.0)? }
            }
            PART => {
                let index = u32::from_le_bytes(self.array()?);
                let is_last = self.array()? != [0];
                Entry::Part { shard: first, index, is_last, entries: take_sized(&mut self.0)? }
            }
            END_INTENT => {
                Entry::EndIntent { shard: first, transaction: u64::from_le_bytes(self.array()?) }
            }
            RECEIPT => Entry::Receipt {
                shard: first,
                node: self.number()?,
                run_id: self.number()?,
                id: self.number()?,
                floor: self.number()?,
                reply: take_sized(&mut self.0)?,
            },
            HISTORY => Entry::History { shard: first, since_epoch: self.number()? },
            INTENT => {
                let transaction = self.number()?;
                Entry::Intent { shard: first, transaction, piece: take_sized(&mut self.0)? }
            }
            DECISION => {
                let transaction = self.number()?;
                let (shards, []) = take_sized(&mut self.0)?.as_chunks() else { return None };
                Entry::Decision { shard: first, transaction, shards }
            }
            _ => return None,
        };
        Some((keyspace, entry))
    }

    #[inline]
    fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<(u16, Entry<'a>), MalformedEntry>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let entry = self.read();
        if entry.is_none() {
            self.0 = &[];
        }
        Some(entry.ok_or(MalformedEntry))
    }
}

/// Appends the tag, the keyspace id, and the shard or the size of the key.
#[inline]
fn put_start(tag: u8, keyspace: u16, first: usize, target: &mut BytesMut) {
    let first = u16::try_from(first).expect("the parser limits the size of a key");
    let [a, b] = keyspace.to_le_bytes();
    let [c, d] = first.to_le_bytes();
    target.extend_from_slice(&[tag, a, b, c, d]);
}

#[inline]
fn put_pair(key: &[u8], value: &[u8], target: &mut BytesMut) {
    target.extend_from_slice(key);
    put_sized(value, target);
}

#[inline]
pub(super) fn take_sized<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = rest.try_get_u32_le().ok()?;
    rest.split_off(..size as usize)
}

#[inline]
pub(super) fn put_sized(value: &[u8], target: &mut BytesMut) {
    target.put_u32_le(value.len().try_into().expect("the size of a value is limited"));
    target.extend_from_slice(value);
}
