//! The formats that pack a sequence of items into one string.
//!
//! | Format | Header (bytes) | Item | End |
//! | --- | --- | --- | --- |
//! | intset | width (4), count (4) | integer | |
//! | zipmap | pair count (1) | size, name; or size, padding size, value, padding | `0xff` |
//! | ziplist | size (4), tail offset (4), count (2) | previous item's size, tag, data | `0xff` |
//! | listpack | size (4), count (2) | tag, data, size of both | `0xff` |

use crate::cursor::{Cursor, big_endian};
use crate::error::{Cause, Result, check};

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Format {
    Intset,
    Zipmap,
    Ziplist,
    Listpack,
}

#[derive(Clone)]
pub(crate) struct Items<'a> {
    format: Format,
    cursor: Cursor<'a>,
    intset_width: usize,
    /// Absent if the count did not fit into the header.
    stored_count: Option<usize>,
    read_count: usize,
}

pub(crate) enum Item<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl<'a> Items<'a> {
    pub(crate) fn new(format: Format, bytes: &'a [u8]) -> Result<Self> {
        let mut cursor = Cursor(bytes);
        let mut intset_width = 0;
        let stored_count = match format {
            Format::Intset => {
                intset_width = cursor.unsigned(4)?;
                check(matches!(intset_width, 2 | 4 | 8), "an intset has an invalid width")?;
                Some(cursor.unsigned(4)?)
            }
            Format::Zipmap => {
                let pair_count = cursor.unsigned(1)?;
                (pair_count < 254).then_some(pair_count * 2)
            }
            Format::Ziplist | Format::Listpack => {
                check(cursor.unsigned(4)? == bytes.len(), "a packed node has the wrong size")?;
                if format == Format::Ziplist {
                    cursor.take(4)?;
                }
                Some(cursor.unsigned(2)?).filter(|count| *count != 0xffff)
            }
        };
        if format != Format::Intset {
            check(cursor.0.split_off_last() == Some(&0xff), "a packed node has no end marker")?;
        }
        Ok(Self { format, cursor, intset_width, stored_count, read_count: 0 })
    }

    /// Returns whether an item remains. Fails at the end if the header has a different count.
    pub(crate) fn has_more(&self) -> Result<bool> {
        let has_more = !self.cursor.0.is_empty();
        let is_complete = self.stored_count.is_none_or(|count| count == self.read_count);
        check(has_more || is_complete, "a packed node has the wrong number of items")?;
        Ok(has_more)
    }

    pub(crate) fn bytes(&mut self) -> Result<Vec<u8>> {
        Ok(match self.item()? {
            Item::Integer(value) => value.to_string().into_bytes(),
            Item::Bytes(bytes) => bytes.to_vec(),
        })
    }

    /// Returns an integer item. A negative one is returned as its two's complement.
    pub(crate) fn integer(&mut self) -> Result<u64> {
        match self.item()? {
            Item::Integer(value) => Ok(value.cast_unsigned()),
            Item::Bytes(_) => Err(Cause::Corrupt("a listpack has a string in place of an integer")),
        }
    }

    pub(crate) fn skip(&mut self, count: u64) -> Result<()> {
        (0..count).try_for_each(|_| self.item().map(drop))
    }

    pub(crate) fn item(&mut self) -> Result<Item<'a>> {
        self.read_count += 1;
        match self.format {
            Format::Intset => self.cursor.signed(self.intset_width).map(Item::Integer),
            Format::Zipmap => zipmap_item(&mut self.cursor, self.read_count.is_multiple_of(2)),
            Format::Ziplist => ziplist_item(&mut self.cursor),
            Format::Listpack => listpack_item(&mut self.cursor),
        }
    }
}

fn zipmap_item<'a>(cursor: &mut Cursor<'a>, is_value: bool) -> Result<Item<'a>> {
    let size = escaped_size(cursor)?;
    let padding = if is_value { cursor.unsigned(1)? } else { 0 };
    let bytes = cursor.take(size)?;
    cursor.take(padding)?;
    Ok(Item::Bytes(bytes))
}

fn ziplist_item<'a>(cursor: &mut Cursor<'a>) -> Result<Item<'a>> {
    escaped_size(cursor)?;
    let size = match cursor.byte()? {
        tag @ 0x00..=0x3f => tag.into(),
        tag @ 0x40..=0x7f => big_endian(&[tag & 0x3f, cursor.byte()?]),
        0x80..=0xbf => big_endian(cursor.take(4)?),
        0xc0 => return cursor.signed(2).map(Item::Integer),
        0xd0 => return cursor.signed(4).map(Item::Integer),
        0xe0 => return cursor.signed(8).map(Item::Integer),
        0xf0 => return cursor.signed(3).map(Item::Integer),
        tag @ 0xf1..=0xfd => return Ok(Item::Integer((tag - 0xf1).into())),
        0xfe => return cursor.signed(1).map(Item::Integer),
        _ => return Err(Cause::Corrupt("a ziplist item has an unknown encoding")),
    };
    cursor.take(size as usize).map(Item::Bytes)
}

fn escaped_size(cursor: &mut Cursor<'_>) -> Result<usize> {
    match cursor.byte()? {
        0xff => Err(Cause::Corrupt("a packed node has an early end marker")),
        0xfe => cursor.unsigned(4),
        size => Ok(size.into()),
    }
}

fn listpack_item<'a>(cursor: &mut Cursor<'a>) -> Result<Item<'a>> {
    let available = cursor.0.len();
    let item = match cursor.byte()? {
        tag @ 0x00..=0x7f => Item::Integer(tag.into()),
        tag @ 0x80..=0xbf => Item::Bytes(cursor.take((tag & 0x3f).into())?),
        // The shifts extend the sign of a 13-bit integer.
        tag @ 0xc0..=0xdf => {
            Item::Integer((i16::from_le_bytes([cursor.byte()?, tag]) << 3 >> 3).into())
        }
        tag @ 0xe0..=0xef => {
            let size = big_endian(&[tag & 0x0f, cursor.byte()?]);
            Item::Bytes(cursor.take(size as usize)?)
        }
        0xf0 => {
            let size = cursor.unsigned(4)?;
            Item::Bytes(cursor.take(size)?)
        }
        0xf1 => Item::Integer(cursor.signed(2)?),
        0xf2 => Item::Integer(cursor.signed(3)?),
        0xf3 => Item::Integer(cursor.signed(4)?),
        0xf4 => Item::Integer(cursor.signed(8)?),
        _ => return Err(Cause::Corrupt("a listpack item has an unknown encoding")),
    };
    // The size follows in groups of 7 bits. Its width cannot be computed, because a server may
    // write a leading zero group for sizes such as 16383.
    let size = (available - cursor.0.len()) as u64;
    let mut stored = 0;
    while stored < size {
        stored = stored << 7 | u64::from(cursor.byte()? & 0x7f);
    }
    check(stored == size, "a listpack item has the wrong size")?;
    Ok(item)
}
