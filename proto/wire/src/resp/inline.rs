//! Parses inline commands: whitespace-separated words with optional quoting, as in Redis's
//! `sdssplitargs`.

use alloc::vec::Vec;

use super::{Limits, Parse, ProtocolError};
use crate::arguments::{Arguments, Ranges};

/// Parses the line at the start of `buffer`. `searched` carries, across calls, the offset up to
/// which no line break was found.
pub(super) fn parse<'a>(buffer: &'a [u8], searched: &mut usize, limits: &Limits) -> Parse<'a> {
    let from = core::mem::take(searched).min(buffer.len());
    let Some(size) = buffer[from..].iter().position(|&byte| byte == b'\n') else {
        if limits.inline_size_max < buffer.len() {
            return Parse::Error(ProtocolError::InlineTooLarge);
        }
        *searched = buffer.len();
        return Parse::Incomplete;
    };
    let end = from + size;
    if limits.inline_size_max < end {
        return Parse::Error(ProtocolError::InlineTooLarge);
    }
    let line = &buffer[..end];
    let consumed = end + 1;
    let arguments = if line.iter().any(|&byte| byte == b'"' || byte == b'\'') {
        match unquote(line) {
            Some((bytes, ranges)) => Arguments::from_unquoted(bytes, ranges),
            None => return Parse::Error(ProtocolError::UnbalancedQuotes),
        }
    } else {
        Arguments::from_ranges(buffer, words(line))
    };
    // Checking after the split is safe: a 64 KiB line has at most 32,768 words.
    if limits.argument_count_max < arguments.count() {
        let count = arguments.count() as i64;
        let max = limits.argument_count_max;
        return Parse::Error(ProtocolError::TooManyArguments { count, max });
    }
    match arguments.get(0) {
        None => Parse::Nothing { consumed },
        Some(name) if is_http(name) => Parse::Error(ProtocolError::Http),
        Some(_) => Parse::Command { arguments, consumed },
    }
}

/// Returns true if a line with this first word is HTTP. In a browser request, such a line precedes
/// all content that a web page controls.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}

fn words(line: &[u8]) -> Ranges {
    let mut ranges = Ranges::EMPTY;
    let mut start = None;
    for (index, &byte) in line.iter().enumerate() {
        match (is_whitespace(byte), start) {
            (true, Some(word)) => {
                ranges.push(word, index);
                start = None;
            }
            (false, None) => start = Some(index),
            (true, None) | (false, Some(_)) => (),
        }
    }
    if let Some(word) = start {
        ranges.push(word, line.len());
    }
    ranges
}

/// Returns the unquoted words, concatenated, and their ranges. Returns `None` if a quote is
/// unterminated or closes within a word.
fn unquote(line: &[u8]) -> Option<(Vec<u8>, Ranges)> {
    let mut bytes = Vec::with_capacity(line.len());
    let mut ranges = Ranges::EMPTY;
    let mut rest = line;
    loop {
        // Skip exactly the bytes that end a word, or the loop would not advance. Rust's
        // `trim_ascii` recognizes fewer whitespace bytes.
        let Some(next) = rest.iter().position(|&byte| !is_whitespace(byte)) else {
            return Some((bytes, ranges));
        };
        rest = &rest[next..];
        let start = bytes.len();
        rest = unquote_word(rest, &mut bytes)?;
        ranges.push(start, bytes.len());
    }
}

/// Appends the first word of `line` to `bytes` and returns the rest of the line.
fn unquote_word<'a>(line: &'a [u8], bytes: &mut Vec<u8>) -> Option<&'a [u8]> {
    let mut rest = line;
    loop {
        match rest {
            [] => return Some(rest),
            [space, ..] if is_whitespace(*space) => return Some(rest),
            [quote @ (b'"' | b'\''), quoted @ ..] => {
                let tail = unquote_string(*quote, quoted, bytes)?;
                let ends_word = tail.first().is_none_or(|&byte| is_whitespace(byte));
                return ends_word.then_some(tail);
            }
            [byte, tail @ ..] => {
                bytes.push(*byte);
                rest = tail;
            }
        }
    }
}

/// Appends the unescaped text up to the closing `quote` to `bytes` and returns the rest of the
/// line.
fn unquote_string<'a>(quote: u8, quoted: &'a [u8], bytes: &mut Vec<u8>) -> Option<&'a [u8]> {
    let mut rest = quoted;
    loop {
        let (byte, tail) = match (quote, rest) {
            (_, []) => return None,
            (_, [byte, tail @ ..]) if *byte == quote => return Some(tail),
            (b'\'', [b'\\', b'\'', tail @ ..]) => (b'\'', tail),
            (b'"', [b'\\', b'x', high, low, tail @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (digit(*high) * 16 + digit(*low), tail)
            }
            (b'"', [b'\\', escaped, tail @ ..]) => (unescape(*escaped), tail),
            (_, [byte, tail @ ..]) => (*byte, tail),
        };
        bytes.push(byte);
        rest = tail;
    }
}

fn unescape(escaped: u8) -> u8 {
    match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

fn digit(hexadecimal: u8) -> u8 {
    match hexadecimal {
        b'0'..=b'9' => hexadecimal - b'0',
        b'a'..=b'f' => hexadecimal - b'a' + 10,
        _ => hexadecimal - b'A' + 10,
    }
}

fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | 0x0B | 0x0C)
}
