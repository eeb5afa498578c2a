//! Finds the likely keys of buffered commands before they are executed, for prefetching.

use super::{Line, line};
use crate::limits::ARGUMENT_COUNT_INLINE;

/// Returns the first argument after the name of each complete command at the start of `buffer`. For
/// most commands, that argument is the key.
///
/// Iteration stops at the first command that is incomplete, inline or malformed, or that has fewer
/// than 2 or more than `ARGUMENT_COUNT_INLINE` arguments. Use the result only as a hint.
pub fn peek_keys(buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = buffer;
    core::iter::from_fn(move || {
        let (key, end) = peek_key(rest)?;
        rest = &rest[end..];
        Some(key)
    })
}

/// Returns the argument after the name of the first command in `buffer`, and the offset at which
/// that command ends.
#[inline]
fn peek_key(buffer: &[u8]) -> Option<(&[u8], usize)> {
    let (count, mut end) = header(buffer, 0, b'*')?;
    if !(2..=ARGUMENT_COUNT_INLINE).contains(&count) {
        return None;
    }
    let mut key = None;
    for index in 0..count {
        let (size, start) = header(buffer, end, b'$')?;
        end = start.checked_add(size)?.checked_add(2)?;
        if index == 1 {
            key = buffer.get(start..start + size);
        }
    }
    if end <= buffer.len() { key.map(|key| (key, end)) } else { None }
}

/// Parses a length line that starts with `marker`. Returns the length and the line's end offset.
#[inline(always)]
fn header(buffer: &[u8], start: usize, marker: u8) -> Option<(usize, usize)> {
    if *buffer.get(start)? != marker {
        return None;
    }
    match line(buffer, start + 1) {
        Line::Complete { number: Some(number), end } => Some((usize::try_from(number).ok()?, end)),
        Line::Complete { number: None, .. } | Line::Incomplete | Line::TooLong => None,
    }
}
