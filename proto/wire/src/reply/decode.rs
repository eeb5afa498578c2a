//! Decodes RESP2 and RESP3 replies from untrusted input.
//!
//! A large array can arrive in thousands of reads. `Scanner` finds the end of a reply incrementally
//! and without allocating. `decode` then builds the value once.

use alloc::borrow::Cow;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Reply;
use crate::limits;
use crate::number::{parse_float, parse_integer};

/// Limits on the size of a decoded reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum nesting depth.
    pub depth_max: usize,
    /// Maximum number of values, counted over all nesting levels.
    pub value_count_max: usize,
    /// Maximum size of a bulk string, in bytes.
    pub bulk_size_max: usize,
    /// Maximum size of a line (an error, a simple string or a length), in bytes.
    pub line_size_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            depth_max: limits::REPLY_DEPTH_MAX,
            value_count_max: limits::REPLY_VALUE_COUNT_MAX,
            // The reply to `DUMP` can be larger than any argument.
            bulk_size_max: limits::FRAME_BODY_SIZE_MAX,
            line_size_max: limits::INLINE_SIZE_MAX,
        }
    }
}

/// The input is not a valid reply, and more input cannot fix that. The caller should close the
/// connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplyError {
    /// A value starts with this byte, which is not a RESP type marker.
    #[error("a reply cannot start with {}", core::ascii::escape_default(*.0))]
    Mark(u8),
    /// The named element, such as a length, a number or a boolean, is malformed.
    #[error("the reply's {0} is malformed")]
    Malformed(&'static str),
    /// The reply exceeds one of the `Limits`.
    #[error("the reply's {what} exceeds {max}")]
    Limit {
        /// The quantity that is too large.
        what: &'static str,
        /// The limit.
        max: usize,
    },
}

/// Decodes the reply at the start of `bytes` and returns it with its encoded size. Returns `None`
/// if the reply is incomplete. Attributes (`|`) are parsed and discarded.
///
/// # Errors
///
/// See `ReplyError`.
pub fn decode(bytes: &[u8], limits: &Limits) -> Result<Option<(Reply, usize)>, ReplyError> {
    let mut scanner = Scanner::default();
    let Some(size) = scanner.scan(bytes, limits)? else { return Ok(None) };
    let mut reader = Reader { bytes, position: 0, limits };
    let reply = reader.value(0)?;
    assert_eq!(reader.position, size, "the scanner and the reader agree on where a reply ends");
    Ok(Some((reply, size)))
}

/// Finds the end of a reply in a single pass, however the input is split into reads.
#[derive(Debug, Clone, Copy, Default)]
pub struct Scanner {
    /// Offset just past the last complete value.
    pub(super) position: usize,
    /// Offset up to which the input has been searched for a line break.
    searched: usize,
    /// Number of values that are announced but not yet scanned. The first call sets it to 1.
    pending: usize,
    value_count: usize,
}

impl Scanner {
    /// Resumes scanning where the previous call stopped. `bytes` must start with the bytes passed
    /// to that call. Once the reply is complete, returns its size and resets the scanner.
    ///
    /// # Errors
    ///
    /// See `ReplyError`. Only `decode` checks the nesting depth.
    pub fn scan(&mut self, bytes: &[u8], limits: &Limits) -> Result<Option<usize>, ReplyError> {
        if self.value_count == 0 {
            *self = Scanner { position: 0, searched: 0, pending: 1, value_count: 1 };
        }
        while self.pending > 0 {
            let Some(step) = self.value(bytes, limits)? else { return Ok(None) };
            let children = step.children;
            self.value_count = self.value_count.saturating_add(children);
            if limits.value_count_max < self.value_count {
                return Err(value_count_error(limits));
            }
            self.pending = self.pending - 1 + children;
            self.position = step.end;
            self.searched = step.end;
        }
        let size = self.position;
        *self = Scanner::default();
        Ok(Some(size))
    }

    fn value(&mut self, bytes: &[u8], limits: &Limits) -> Result<Option<Step>, ReplyError> {
        let Some(&marker) = bytes.get(self.position) else { return Ok(None) };
        check_marker(marker)?;
        let searched = self.searched.max(self.position + 1);
        let Some(line_end) = line_end(bytes, searched) else {
            // The last byte may be the `\r` of a `\r\n`.
            self.searched = bytes.len().saturating_sub(1).max(searched);
            return check_line(bytes.len() - self.position, limits).map(|()| None);
        };
        check_line(line_end - self.position, limits)?;
        let line = &bytes[self.position + 1..line_end];
        let end = line_end + 2;
        match marker {
            b'$' | b'=' | b'!' => match length(line, "bulk length", limits.bulk_size_max)? {
                Some(size) if bytes.len() < end + size + 2 => Ok(None),
                Some(size) => Ok(Some(Step { end: end + size + 2, children: 0 })),
                None => Ok(Some(Step { end, children: 0 })),
            },
            b'*' | b'~' | b'>' | b'%' | b'|' => {
                let count = length(line, "array length", limits.value_count_max)?.unwrap_or(0);
                // An attribute precedes the value that it describes, so one more value follows.
                let children = match marker {
                    b'%' => 2 * count,
                    b'|' => 2 * count + 1,
                    _ => count,
                };
                Ok(Some(Step { end, children }))
            }
            _ => Ok(Some(Step { end, children: 0 })),
        }
    }
}

struct Step {
    end: usize,
    children: usize,
}

/// Decodes a reply that `Scanner` has found to be complete.
struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
    limits: &'a Limits,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Reply, ReplyError> {
        if self.limits.depth_max < depth {
            return Err(ReplyError::Limit { what: "depth", max: self.limits.depth_max });
        }
        loop {
            let (marker, line) = self.line()?;
            if marker != b'|' {
                return self.value_body(marker, line, depth);
            }
            let count = self.count(line)?.unwrap_or(0);
            for _ in 0..2 * count {
                self.value(depth + 1)?;
            }
        }
    }

    fn value_body(&mut self, marker: u8, line: &[u8], depth: usize) -> Result<Reply, ReplyError> {
        Ok(match marker {
            b'+' => Reply::Simple(simple(line)),
            b'-' => Reply::Error(text(line)),
            b':' => Reply::Integer(parse_integer(line).ok_or(ReplyError::Malformed("integer"))?),
            b'$' => self.bulk(line)?.map_or(Reply::Null, Reply::Bulk),
            b'!' => self.bulk(line)?.map_or(Reply::Null, |bytes| Reply::Error(text(&bytes))),
            b'=' => self.verbatim(line)?,
            b'_' if line.is_empty() => Reply::Null,
            b'_' => return Err(ReplyError::Malformed("null")),
            b'#' => match line {
                b"t" => Reply::Boolean(true),
                b"f" => Reply::Boolean(false),
                _ => return Err(ReplyError::Malformed("boolean")),
            },
            b',' => Reply::Double(parse_double(line).ok_or(ReplyError::Malformed("double"))?),
            b'(' => Reply::BigNumber(big_number(line)?),
            b'*' => match self.count(line)? {
                Some(count) => Reply::Array(self.values(count, depth)?),
                None => Reply::NullArray,
            },
            b'~' => match self.count(line)? {
                Some(count) => Reply::Set(self.values(count, depth)?),
                None => Reply::Null,
            },
            b'>' => match self.count(line)? {
                Some(count) => Reply::Push(self.values(count, depth)?),
                None => return Err(ReplyError::Malformed("push")),
            },
            b'%' => match self.count(line)? {
                Some(count) => Reply::Map(self.pairs(count, depth)?),
                None => Reply::Null,
            },
            marker => return Err(ReplyError::Mark(marker)),
        })
    }

    fn values(&mut self, count: usize, depth: usize) -> Result<Vec<Reply>, ReplyError> {
        // The scanner has seen all `count` values, so the allocation is bounded by the input size.
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            values.push(self.value(depth + 1)?);
        }
        Ok(values)
    }

    fn pairs(&mut self, count: usize, depth: usize) -> Result<Vec<(Reply, Reply)>, ReplyError> {
        let mut pairs = Vec::with_capacity(count);
        for _ in 0..count {
            pairs.push((self.value(depth + 1)?, self.value(depth + 1)?));
        }
        Ok(pairs)
    }

    fn bulk(&mut self, line: &[u8]) -> Result<Option<Bytes>, ReplyError> {
        let Some(size) = length(line, "bulk length", self.limits.bulk_size_max)? else {
            return Ok(None);
        };
        let end = self.position + size;
        if self.bytes.get(end..end + 2) != Some(b"\r\n") {
            return Err(ReplyError::Malformed("bulk string"));
        }
        let bytes = Bytes::copy_from_slice(&self.bytes[self.position..end]);
        self.position = end + 2;
        Ok(Some(bytes))
    }

    fn verbatim(&mut self, line: &[u8]) -> Result<Reply, ReplyError> {
        let Some(mut text) = self.bulk(line)? else { return Ok(Reply::Null) };
        match text.first_chunk::<4>() {
            Some(&[first, second, third, b':']) => {
                let _ = text.split_to(4);
                Ok(Reply::Verbatim { format: [first, second, third], text })
            }
            _ => Err(ReplyError::Malformed("verbatim string")),
        }
    }

    fn count(&self, line: &[u8]) -> Result<Option<usize>, ReplyError> {
        length(line, "array length", self.limits.value_count_max)
    }

    fn line(&mut self) -> Result<(u8, &'a [u8]), ReplyError> {
        let bytes = self.bytes;
        let start = self.position;
        // These errors cannot occur for input that the scanner has accepted.
        let &marker = bytes.get(start).ok_or(ReplyError::Malformed("line"))?;
        let end = line_end(bytes, start + 1).ok_or(ReplyError::Malformed("line"))?;
        self.position = end + 2;
        Ok((marker, &bytes[start + 1..end]))
    }
}

/// Returns the offset of the first `\r\n` at or after `from`.
fn line_end(bytes: &[u8], from: usize) -> Option<usize> {
    let mut from = from;
    loop {
        let at = from + bytes.get(from..)?.iter().position(|&byte| byte == b'\r')?;
        match bytes.get(at + 1) {
            Some(b'\n') => return Some(at),
            Some(_) => from = at + 1,
            None => return None,
        }
    }
}

fn check_marker(marker: u8) -> Result<(), ReplyError> {
    if b"+-:$*_#,(=!%~>|".contains(&marker) { Ok(()) } else { Err(ReplyError::Mark(marker)) }
}

fn check_line(size: usize, limits: &Limits) -> Result<(), ReplyError> {
    let max = limits.line_size_max;
    if size <= max { Ok(()) } else { Err(ReplyError::Limit { what: "line size", max }) }
}

fn value_count_error(limits: &Limits) -> ReplyError {
    ReplyError::Limit { what: "value count", max: limits.value_count_max }
}

/// Parses a length of at most `max`. Returns `None` for -1, which is RESP2's null.
fn length(line: &[u8], what: &'static str, max: usize) -> Result<Option<usize>, ReplyError> {
    match parse_integer(line) {
        Some(-1) => Ok(None),
        Some(length) => {
            let length = usize::try_from(length).map_err(|_| ReplyError::Malformed(what))?;
            if length <= max { Ok(Some(length)) } else { Err(ReplyError::Limit { what, max }) }
        }
        None => Err(ReplyError::Malformed(what)),
    }
}

fn parse_double(line: &[u8]) -> Option<f64> {
    match line {
        b"inf" | b"+inf" => Some(f64::INFINITY),
        b"-inf" => Some(f64::NEG_INFINITY),
        b"nan" | b"-nan" => Some(f64::NAN),
        _ => parse_float(line),
    }
}

fn big_number(line: &[u8]) -> Result<String, ReplyError> {
    let digits = line.strip_prefix(b"-").unwrap_or(line);
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(ReplyError::Malformed("big number"));
    }
    Ok(text(line))
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}

fn simple(line: &[u8]) -> Cow<'static, str> {
    match line {
        b"OK" => Cow::Borrowed("OK"),
        b"QUEUED" => Cow::Borrowed("QUEUED"),
        b"PONG" => Cow::Borrowed("PONG"),
        _ => Cow::Owned(text(line)),
    }
}
