//! `struct`, with the sizes and the default byte order of x86-64.

use mlua::{BString, Either, Error, Lua, LuaString, Result, Table, Variadic};

use super::append;
use crate::meter::{charge, check_size};

const INTEGER_SIZE_MAX: usize = 32;
/// Lua passes at most 8,000 values.
const UNPACKED_COUNT_MAX: usize = 7990;

/// A string becomes a Lua value only when it is returned.
type Unpacked = Either<f64, BString>;

/// The unread part of a format string, and the options that it has set so far.
struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
}

struct Field {
    letter: u8,
    /// The offset after alignment.
    start: usize,
    /// 0 for a string of variable size.
    size: usize,
}

pub(super) fn pack(lua: &Lua, (format, values): (LuaString, Table)) -> Result<LuaString> {
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let mut output = Vec::new();
    let mut index = 0;
    while let Some(Field { letter, start, size }) = format.next_field(output.len())? {
        output.resize(start, 0);
        index += usize::from(letter != b'x');
        if let b'c' | b's' = letter {
            let text = values.raw_get::<LuaString>(index)?.as_bytes();
            let text = text.get(..if size == 0 { text.len() } else { size });
            append(&mut output, text.ok_or_else(|| Error::runtime("string too short"))?)?;
            output.extend((letter == b's').then_some(0));
            continue;
        }
        let bits: u64 = match letter {
            b'x' => 0,
            b'f' => (values.raw_get::<f64>(index)? as f32).to_bits().into(),
            b'd' => values.raw_get::<f64>(index)?.to_bits(),
            _ => values.raw_get::<f64>(index)? as i128 as u64,
        };
        output.extend(bits.to_le_bytes());
        output.resize(start + size, 0);
        if format.is_big_endian {
            output[start..].reverse();
        }
    }
    lua.create_string(output)
}

/// Returns the values, followed by the position after them.
pub(super) fn unpack(
    lua: &Lua,
    (format, input, position): (LuaString, LuaString, Option<usize>),
) -> Result<Variadic<Unpacked>> {
    let format = format.as_bytes();
    let input = input.as_bytes();
    let mut values = Variadic::new();
    let mut format = Format::new(&format);
    let too_short = || Error::runtime("data string too short");
    let offset = position.unwrap_or(1).checked_sub(1).filter(|offset| *offset <= input.len());
    let mut offset = offset.ok_or_else(|| Error::runtime("offset out of range"))?;
    while let Some(Field { letter, start, size }) = format.next_field(offset)? {
        if UNPACKED_COUNT_MAX <= values.len() {
            return Err(Error::runtime("too many results"));
        }
        let rest = input.get(start..).ok_or_else(too_short)?;
        let size = match (letter, size) {
            (b's', _) => rest.iter().position(|byte| *byte == 0).ok_or_else(too_short)?,
            (b'c', 0) => lua.convert(values.pop())?,
            _ => size,
        };
        let bytes = rest.get(..size).ok_or_else(too_short)?;
        offset = start + size + usize::from(letter == b's');
        match letter {
            b'x' => (),
            b'c' | b's' => values.push(Either::Right(bytes.into())),
            _ => values.push(Either::Left(format.number(letter, bytes))),
        }
    }
    values.push(Either::Left((offset + 1) as f64));
    Ok(values)
}

pub(super) fn size(_: &Lua, format: LuaString) -> Result<usize> {
    let format = format.as_bytes();
    let mut format = Format::new(&format);
    let mut offset = 0;
    while let Some(Field { start, size, .. }) = format.next_field(offset)? {
        if size == 0 {
            return Err(Error::runtime("options 's' and 'c0' have no fixed size"));
        }
        offset = start + size;
    }
    Ok(offset)
}

impl Format<'_> {
    fn new(rest: &[u8]) -> Format<'_> {
        Format { rest, is_big_endian: false, alignment_max: 1 }
    }

    fn next_field(&mut self, offset: usize) -> Result<Option<Field>> {
        while let Some(&letter) = self.rest.split_off_first() {
            charge(1)?;
            let size = match (letter, self.digits()) {
                (b's', None) => 0,
                (b'b' | b'B' | b'x' | b'c', None) => 1,
                (b'h' | b'H', None) => 2,
                (b'i' | b'I' | b'f', None) => 4,
                (b'l' | b'L' | b'T' | b'd', None) => 8,
                (b'i' | b'I', Some(size @ 1..=INTEGER_SIZE_MAX)) | (b'c', Some(size)) => size,
                (_, number) => {
                    self.set_option(letter, number)?;
                    continue;
                }
            };
            check_size(offset.saturating_add(size))?;
            let alignment = if letter == b'c' { 1 } else { size.clamp(1, self.alignment_max) };
            return Ok(Some(Field { letter, start: offset.next_multiple_of(alignment), size }));
        }
        Ok(None)
    }

    fn set_option(&mut self, letter: u8, number: Option<usize>) -> Result<()> {
        match (letter, number) {
            (b' ', None) => (),
            (b'<' | b'>', None) => self.is_big_endian = letter == b'>',
            (b'!', _) if number.is_none_or(usize::is_power_of_two) => {
                self.alignment_max = number.unwrap_or(8);
            }
            _ => Err(Error::runtime(format!("invalid format option '{}'", letter.escape_ascii())))?,
        }
        Ok(())
    }

    fn digits(&mut self) -> Option<usize> {
        let count = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let digits = self.rest.split_off(..count)?.iter().map(|digit| usize::from(digit - b'0'));
        digits.reduce(|number, digit| number.saturating_mul(10).saturating_add(digit))
    }

    fn number(&self, letter: u8, bytes: &[u8]) -> f64 {
        let push = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        let bits = match self.is_big_endian {
            true => bytes.iter().fold(0, push),
            false => bytes.iter().rfold(0, push),
        };
        let unused = 64 - 8 * bytes.len().min(8);
        match letter {
            b'f' => f32::from_bits(bits as u32).into(),
            b'd' => f64::from_bits(bits),
            b'a'..=b'z' => ((bits << unused) as i64 >> unused) as f64,
            _ => bits as f64,
        }
    }
}
