//! The string functions whose work is not bounded by the size of their input.

use std::ops::Range;

use mlua::{Error, Lua, LuaString, MultiValue, Result, Value};

use super::append;
use super::pattern::{Capture, Pattern};
use crate::meter::{charge, check_size};

/// A pattern without these bytes is plain text for `string.find`.
const SPECIAL_BYTES: &[u8] = b"^$*+?.([%-";

/// `string.find`.
pub(super) fn find(
    lua: &Lua,
    (text, pattern, from, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let from = offset(from, text.len());
    if is_plain || !pattern.iter().any(|byte| SPECIAL_BYTES.contains(byte)) {
        return values(lua, &text, find_plain(&text, &pattern, from)?, &[]);
    }
    let mut pattern = Pattern::parse(&pattern)?;
    values(lua, &text, pattern.search(&text, from)?, &pattern.captures)
}

/// Like `find`, but a pattern without captures yields the whole match as one.
pub(super) fn search(
    lua: &Lua,
    (text, pattern, from): (LuaString, LuaString, Option<f64>),
) -> Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let mut pattern = Pattern::parse(&pattern)?;
    let found = pattern.search(&text, offset(from, text.len()))?;
    if pattern.captures.is_empty() {
        pattern.captures.extend(found.clone().map(|range| Capture { range, is_position: false }));
    }
    values(lua, &text, found, &pattern.captures)
}

/// `string.gsub` with a string as the replacement.
pub(super) fn replace(
    lua: &Lua,
    (text, pattern, template, count_max): (LuaString, LuaString, LuaString, Option<f64>),
) -> Result<(LuaString, usize)> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let template = template.as_bytes();
    let mut pattern = Pattern::parse(&pattern)?;
    let count_max = count_max.map_or(usize::MAX, |count| count as usize);
    let count_max = if pattern.is_anchored { count_max.min(1) } else { count_max };
    let mut output = Vec::new();
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < count_max
        && let Some(found) = pattern.search(&text, from)?
    {
        append(&mut output, &text[copied..found.start])?;
        pattern.count(template.len())?;
        let mut bytes = template.iter().copied();
        while let Some(byte) = bytes.next() {
            match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                Some(b'0') => append(&mut output, &text[found.clone()]),
                Some(digit @ b'1'..=b'9') => {
                    match pattern.captures.get(usize::from(digit - b'1')) {
                        Some(it) if it.is_position => {
                            append(&mut output, (it.range.start + 1).to_string().as_bytes())
                        }
                        Some(it) => append(&mut output, &text[it.range.clone()]),
                        None if digit == b'1' => append(&mut output, &text[found.clone()]),
                        None => Err(Error::runtime("invalid capture index")),
                    }
                }
                escaped => append(&mut output, &[escaped.unwrap_or(byte)]),
            }?;
        }
        (copied, from, count) = (found.end, found.end + usize::from(found.is_empty()), count + 1);
    }
    append(&mut output, &text[copied..])?;
    Ok((lua.create_string(output)?, count))
}

/// `string.rep`.
pub(super) fn repeat(lua: &Lua, (text, count): (LuaString, f64)) -> Result<LuaString> {
    let text = text.as_bytes();
    let count = count as usize;
    check_size(text.len().saturating_mul(count))?;
    lua.create_string(text.repeat(count))
}

/// Converts a position, which counts from 1 or backwards from -1.
fn offset(position: Option<f64>, size: usize) -> usize {
    match position.unwrap_or(1.0) as isize {
        position @ ..0 => size.saturating_add_signed(position),
        position => size.min(position.unsigned_abs().saturating_sub(1)),
    }
}

fn find_plain(text: &[u8], wanted: &[u8], from: usize) -> Result<Option<Range<usize>>> {
    let Some(first) = wanted.first() else { return Ok(Some(from..from)) };
    for start in (from..text.len()).filter(|start| text[*start] == *first) {
        if text[start..].starts_with(wanted) {
            return Ok(Some(start..start + wanted.len()));
        }
        charge(1)?;
    }
    Ok(None)
}

/// Returns the first and the last position of a match, and then its captures.
fn values(
    lua: &Lua,
    text: &[u8],
    found: Option<Range<usize>>,
    captures: &[Capture],
) -> Result<MultiValue> {
    let Some(found) = found else { return lua.pack_multi(Value::Nil) };
    let captures = captures.iter().map(|capture| match capture.is_position {
        true => lua.pack(capture.range.start + 1),
        false => lua.create_string(&text[capture.range.clone()]).map(Value::String),
    });
    [lua.pack(found.start + 1), lua.pack(found.end)].into_iter().chain(captures).collect()
}
