//! The operations of `BITFIELD`, on big-endian integers at any bit offset.

use std::ops::Range;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::number::parse_integer;

use crate::command::handlers::arguments::{argument, integer, keyword};

const INVALID_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is \
                            not supported but i64 is.";

#[derive(Clone, Copy)]
pub(super) struct Field {
    offset: usize,
    width: usize,
    is_signed: bool,
}

pub(super) struct Operation {
    pub(super) field: Field,
    change: Option<(Change, Overflow)>,
}

#[derive(Clone, Copy)]
enum Change {
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// Parses the arguments of `BITFIELD`, which start with the key.
pub(super) fn parse(arguments: List<'_>) -> Result<Vec<Operation>, CommandError> {
    let mut operations = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut at = 1;
    while at < arguments.count() {
        let verb = keyword(arguments, at, &["get", "set", "incrby", "overflow"])?;
        if verb == "overflow" {
            overflow = match keyword(arguments, at + 1, &["wrap", "sat", "fail"]) {
                Ok("wrap") => Overflow::Wrap,
                Ok("sat") => Overflow::Saturate,
                Ok(_) => Overflow::Fail,
                Err(_) => return Err(CommandError::Other("ERR Invalid OVERFLOW type specified")),
            };
            at += 2;
            continue;
        }
        let field = Field::parse(argument(arguments, at + 1)?, argument(arguments, at + 2)?)?;
        let change = match verb {
            "get" => None,
            "set" => Some((Change::Set(integer(arguments, at + 3)?), overflow)),
            _ => Some((Change::Add(integer(arguments, at + 3)?), overflow)),
        };
        at += 3 + usize::from(change.is_some());
        operations.push(Operation { field, change });
    }
    Ok(operations)
}

/// Parses an offset in units of `scale` bits. As in Redis, it must be below 2^32 bits.
pub(super) fn parse_offset(text: &[u8], scale: usize) -> Result<usize, CommandError> {
    let offset =
        parse_integer(text).and_then(|it| u32::try_from(it.checked_mul(scale as i64)?).ok());
    offset
        .map(|it| it as usize)
        .ok_or(CommandError::Other("ERR bit offset is not an integer or out of range"))
}

/// Returns the size in bytes that covers all written fields, or 0 if there are none.
pub(super) fn extent(operations: &[Operation]) -> usize {
    let written = operations.iter().filter(|it| it.change.is_some());
    written.map(|it| it.bytes().end).max().unwrap_or(0)
}

/// Returns the bytes that cover the fields, as ascending ranges that do not overlap.
pub(super) fn windows(operations: &[Operation]) -> Vec<Range<usize>> {
    let mut all = Vec::from_iter(operations.iter().map(Operation::bytes));
    all.sort_unstable_by_key(|it| it.start);
    all.dedup_by(|next, earlier| {
        let is_joined = next.start <= earlier.end;
        if is_joined {
            earlier.end = earlier.end.max(next.end);
        }
        is_joined
    });
    all
}

impl Operation {
    pub(super) fn bytes(&self) -> Range<usize> {
        self.field.offset / 8..(self.field.offset + self.field.width).div_ceil(8)
    }

    /// Returns the operation for the part of a value that starts at this byte.
    pub(super) fn relative_to(&self, start: usize) -> Operation {
        Operation { field: Field { offset: self.field.offset - 8 * start, ..self.field }, ..*self }
    }

    pub(super) fn get(field: Field) -> Operation {
        Operation { field, change: None }
    }

    pub(super) fn set(field: Field, number: i64) -> Operation {
        Operation { field, change: Some((Change::Set(number), Overflow::Wrap)) }
    }

    /// Returns the reply, which is `None` after a refused overflow. `value` must cover a written field.
    pub(super) fn apply(&self, value: &mut [u8]) -> Option<i64> {
        let field = self.field;
        let old = self.field.read(value);
        let Some((change, overflow)) = self.change else { return Some(old) };
        let exact = match change {
            // Redis takes a negative number for a very large one.
            Change::Set(number) if !field.is_signed => i128::from(number.cast_unsigned()),
            Change::Set(number) => i128::from(number),
            Change::Add(number) => i128::from(old) + i128::from(number),
        };
        let min: i128 = if field.is_signed { -(1 << (field.width - 1)) } else { 0 };
        let nearest = exact.clamp(min, min + (1 << field.width) - 1);
        let new = match overflow {
            Overflow::Fail if nearest != exact => return None,
            Overflow::Saturate | Overflow::Fail => nearest,
            Overflow::Wrap => exact,
        };
        field.write(value, new as u64);
        Some(if matches!(change, Change::Set(_)) { old } else { field.read(value) })
    }
}

impl Field {
    pub(super) fn bit(offset: usize) -> Field {
        Field { offset, width: 1, is_signed: false }
    }

    /// Bits past the end of the value are 0.
    pub(super) fn read(self, value: &[u8]) -> i64 {
        let bit = |at: usize| value.get(at / 8).is_some_and(|byte| byte & 0x80 >> (at % 8) != 0);
        let sign = -i64::from(self.is_signed && bit(self.offset));
        (self.offset..self.offset + self.width)
            .fold(sign, |number, at| number << 1 | i64::from(bit(at)))
    }

    /// Stores the low bits of `number`.
    fn write(self, value: &mut [u8], number: u64) {
        for (shift, at) in (self.offset..self.offset + self.width).rev().enumerate() {
            let byte = &mut value[at / 8];
            let mask = 0x80 >> (at % 8);
            *byte = if number >> shift & 1 == 1 { *byte | mask } else { *byte & !mask };
        }
    }

    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field, CommandError> {
        let (is_signed, width) =
            match kind.split_first().map(|(it, rest)| (it, parse_integer(rest))) {
                Some((b'i' | b'I', Some(width @ 1..=64))) => (true, width as usize),
                Some((b'u' | b'U', Some(width @ 1..=63))) => (false, width as usize),
                _ => return Err(CommandError::Other(INVALID_TYPE)),
            };
        let (offset, scale) = offset.strip_prefix(b"#").map_or((offset, 1), |index| (index, width));
        Ok(Field { offset: parse_offset(offset, scale)?, width, is_signed })
    }
}
