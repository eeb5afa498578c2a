//! `cmsgpack`.

use mlua::{Error, Lua, LuaString, Result, Table, Value};
use rmp::{Marker, decode, encode};

use super::{NESTING_MAX, append, array_shape};
use crate::meter::{charge, check_size};

/// Deeper tables are encoded as nil, as in Redis. That also ends a cycle.
const ENCODED_NESTING_MAX: usize = 16;

pub(super) fn pack(lua: &Lua, (values, count): (Table, usize)) -> Result<LuaString> {
    if count == 0 {
        return Err(Error::runtime("MessagePack pack needs input."));
    }
    let mut output = Vec::new();
    (1..=count).try_for_each(|index| write(values.raw_get(index)?, 0, &mut output))?;
    lua.create_string(output)
}

/// Returns up to `count_max` values from an offset on, their number, and the next offset or -1.
pub(super) fn unpack(
    lua: &Lua,
    (input, count_max, offset): (LuaString, Option<usize>, Option<usize>),
) -> Result<(Table, usize, i64)> {
    let input = input.as_bytes();
    let values = lua.create_table()?;
    let mut count = 0;
    let mut rest = input.get(offset.unwrap_or(0)..).ok_or_else(|| truncated(()))?;
    while !rest.is_empty() && Some(count) != count_max {
        count += 1;
        values.raw_seti(count, read(lua, &mut rest, 0)?)?;
    }
    Ok((values, count, if rest.is_empty() { -1 } else { (input.len() - rest.len()) as i64 }))
}

fn write(value: Value, depth: usize, output: &mut Vec<u8>) -> Result<()> {
    charge(1)?;
    check_size(output.len())?;
    match value {
        Value::Boolean(value) => written(encode::write_bool(output, value)),
        Value::Integer(number) => written(encode::write_sint(output, number)),
        Value::Number(it) if f64::from(it as f32) == it => {
            written(encode::write_f32(output, it as f32))
        }
        Value::Number(number) => written(encode::write_f64(output, number)),
        Value::String(text) => {
            written(encode::write_str_len(output, text.as_bytes().len() as u32))?;
            append(output, &text.as_bytes())
        }
        Value::Table(table) if depth < ENCODED_NESTING_MAX => match array_shape(&table)? {
            Some((count, length)) if count == length => {
                written(encode::write_array_len(output, count as u32))?;
                table.sequence_values().try_for_each(|item| write(item?, depth + 1, output))
            }
            _ => {
                let mut pairs = table.pairs::<Value, Value>();
                let count =
                    pairs.try_fold(0, |count, pair| pair.and(charge(1)).map(|()| count + 1));
                written(encode::write_map_len(output, count?))?;
                table.pairs().try_for_each(|pair| {
                    let (key, value) = pair?;
                    write(key, depth + 1, output)?;
                    write(value, depth + 1, output)
                })
            }
        },
        _ => written(encode::write_nil(output)),
    }
}

fn read(lua: &Lua, input: &mut &[u8], depth: usize) -> Result<Value> {
    charge(1)?;
    if NESTING_MAX < depth {
        return Err(Error::runtime("Too many nested tables in input."));
    }
    let string = |size: u32, input: &mut &[u8]| {
        let bytes = input.split_off(..size as usize).ok_or_else(|| truncated(()))?;
        lua.create_string(bytes).map(Value::String)
    };
    match decode::read_marker(&mut &**input).map_err(truncated)? {
        Marker::Null => decode::read_nil(input).map(|()| Value::Nil).map_err(truncated),
        Marker::True | Marker::False => {
            decode::read_bool(input).map(Value::Boolean).map_err(truncated)
        }
        Marker::F32 => lua.pack(decode::read_f32(input).map_err(truncated)?),
        Marker::F64 => lua.pack(decode::read_f64(input).map_err(truncated)?),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            string(decode::read_str_len(input).map_err(truncated)?, input)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = lua.create_table()?;
            for index in 1..=decode::read_array_len(input).map_err(truncated)? {
                table.raw_set(index, read(lua, input, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = lua.create_table()?;
            for _ in 0..decode::read_map_len(input).map_err(truncated)? {
                table.raw_set(read(lua, input, depth + 1)?, read(lua, input, depth + 1)?)?;
            }
            Ok(Value::Table(table))
        }
        _ => decode::read_int(input)
            .map(Value::Number)
            .map_err(|_| Error::runtime("Bad data format in input.")),
    }
}

fn written<T>(result: std::result::Result<T, impl std::fmt::Display>) -> Result<()> {
    result.map(drop).map_err(Error::runtime)
}

fn truncated<E>(_: E) -> Error {
    Error::runtime("Missing bytes in input.")
}
