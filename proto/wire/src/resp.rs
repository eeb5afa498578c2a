//! Zero-copy parser for RESP requests.
//!
//! A request is either an array of bulk strings or an inline command:
//!
//! ```text
//! *2\r\n$3\r\nGET\r\n$3\r\nkey\r\n
//! GET "a key"\r\n
//! ```
//!
//! A large command arrives in many reads. `Parser` resumes where it stopped, so parsing takes
//! linear time however small the reads are.

use alloc::boxed::Box;

use bytes::BufMut;

use crate::arguments::{Arguments, Ranges};
use crate::limits;
use crate::number::parse_integer;
use crate::reply;

mod inline;
mod lookahead;

pub use lookahead::peek_keys;

/// Limits on the size of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of arguments, including the command name.
    pub argument_count_max: usize,
    /// Maximum size of an argument, in bytes.
    pub bulk_size_max: usize,
    /// Maximum size of an inline command, in bytes.
    pub inline_size_max: usize,
    /// Maximum size of a command including its framing, in bytes. This bounds a connection's
    /// receive buffer.
    pub command_size_max: usize,
}

impl Limits {
    /// Limits for authenticated clients.
    pub const DEFAULT: Limits = Limits {
        argument_count_max: limits::ARGUMENT_COUNT_MAX,
        bulk_size_max: limits::BULK_SIZE_MAX,
        inline_size_max: limits::INLINE_SIZE_MAX,
        command_size_max: limits::COMMAND_SIZE_MAX,
    };
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::DEFAULT
    }
}

/// The result of parsing the start of a buffer.
#[derive(Debug)]
pub enum Parse<'a> {
    /// The command is incomplete, and more input is needed.
    Incomplete,
    /// A complete command with at least one argument.
    Command {
        /// The arguments, starting with the command name.
        arguments: Arguments<'a>,
        /// Number of bytes consumed.
        consumed: usize,
    },
    /// An empty line or an empty array, which gets no reply.
    Nothing {
        /// Number of bytes consumed.
        consumed: usize,
    },
    /// Invalid input. The caller should send the error's text and close the connection.
    Error(ProtocolError),
}

/// The request violates the protocol or exceeds a limit. `Display` gives the error reply, including
/// its error code, and follows the wording of Redis.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The argument count is not a valid 64-bit integer.
    #[error("ERR Protocol error: invalid multibulk length")]
    ArgumentCount,
    /// The argument count exceeds the limit.
    #[error(
        "ERR Protocol error: invalid multibulk length: {count} arguments, at most {max} are allowed"
    )]
    TooManyArguments {
        /// The count that the client announced.
        count: i64,
        /// `argument_count_max`.
        max: usize,
    },
    /// A bulk length is not a number, is negative, or does not match the string that follows.
    #[error("ERR Protocol error: invalid bulk length")]
    BulkSize,
    /// An argument exceeds the size limit.
    #[error("ERR Protocol error: invalid bulk length: {size} bytes, at most {max} are allowed")]
    BulkTooLarge {
        /// The size that the client announced.
        size: i64,
        /// `bulk_size_max`.
        max: usize,
    },
    /// The command as a whole exceeds the size limit.
    #[error("ERR Protocol error: too big command: at most {max} bytes are allowed")]
    CommandTooLarge {
        /// `command_size_max`.
        max: usize,
    },
    /// An argument starts with this byte instead of `$`.
    #[error("ERR Protocol error: expected '$', got '{}'", core::ascii::escape_default(*.0))]
    ExpectedBulk(u8),
    /// The line with the argument count is too long.
    #[error("ERR Protocol error: too big mbulk count string")]
    ArgumentCountLine,
    /// The line with an argument's length is too long.
    #[error("ERR Protocol error: too big bulk count string")]
    BulkSizeLine,
    /// An inline command is too long.
    #[error("ERR Protocol error: too big inline request")]
    InlineTooLarge,
    /// The input looks like HTTP. A web page can make a browser send lines of the page's choosing
    /// to any port (cross-protocol scripting).
    #[error("ERR Protocol error: HTTP requests are not accepted on this port")]
    Http,
    /// An inline command has an unterminated quote, or a closing quote within a word.
    #[error("ERR Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
}

/// Incremental parser for the commands of one connection.
#[derive(Debug, Default)]
pub struct Parser {
    pending: Option<Box<Pending>>,
    /// Number of leading bytes that are known to contain no line break.
    searched: usize,
}

/// The state of a partially received command.
#[derive(Debug)]
struct Pending {
    ranges: Ranges,
    expected: usize,
    position: usize,
}

/// Parses one command without keeping any state. Use a `Parser` for input that arrives
/// incrementally.
pub fn parse<'a>(buffer: &'a [u8], limits: &Limits) -> Parse<'a> {
    Parser::default().parse(buffer, limits)
}

/// Appends a command as an array of bulk strings, the form that clients send.
pub fn write_command<B: BufMut>(arguments: &[&[u8]], target: &mut B) {
    reply::write_array_header(arguments.len(), target);
    arguments.iter().for_each(|argument| reply::write_bulk(argument, target));
}

impl Parser {
    /// Parses the command at the start of `buffer`.
    ///
    /// After `Incomplete`, the next call must pass the same bytes followed by new input; the buffer
    /// may have moved. After any other result, it must pass the bytes after those consumed. Does
    /// not allocate if the command is complete and has at most `ARGUMENT_COUNT_INLINE` arguments.
    #[inline]
    pub fn parse<'a>(&mut self, buffer: &'a [u8], limits: &Limits) -> Parse<'a> {
        if let Some(pending) = self.pending.take() {
            return self.arguments(buffer, *pending, limits);
        }
        match buffer.first() {
            None => Parse::Incomplete,
            Some(b'*') => self.array(buffer, limits),
            Some(_) => inline::parse(buffer, &mut self.searched, limits),
        }
    }

    /// After `Incomplete`, returns a lower bound on the number of missing bytes, which the caller
    /// can reserve.
    pub fn missing(&self, buffer: &[u8]) -> usize {
        let Some(pending) = &self.pending else { return 1 };
        let size = match line(buffer, pending.position + 1) {
            Line::Complete { number: Some(size), end } => {
                end + usize::try_from(size).unwrap_or(0) + 2
            }
            Line::Complete { .. } | Line::Incomplete | Line::TooLong => buffer.len() + 1,
        };
        size.saturating_sub(buffer.len()).max(1)
    }

    #[inline]
    fn array<'a>(&mut self, buffer: &'a [u8], limits: &Limits) -> Parse<'a> {
        let (number, end) = match line(buffer, 1) {
            Line::Complete { number, end } => (number, end),
            Line::Incomplete => return Parse::Incomplete,
            Line::TooLong => return Parse::Error(ProtocolError::ArgumentCountLine),
        };
        let Some(count) = number else { return Parse::Error(ProtocolError::ArgumentCount) };
        let Ok(expected @ 1..) = usize::try_from(count) else {
            return Parse::Nothing { consumed: end };
        };
        let max = limits.argument_count_max;
        if max < expected {
            return Parse::Error(ProtocolError::TooManyArguments { count, max });
        }
        self.arguments(buffer, Pending { ranges: Ranges::EMPTY, expected, position: end }, limits)
    }

    #[inline]
    fn arguments<'a>(
        &mut self,
        buffer: &'a [u8],
        mut pending: Pending,
        limits: &Limits,
    ) -> Parse<'a> {
        while pending.ranges.count() < pending.expected {
            match argument(buffer, pending.position, limits) {
                Ok(Some((start, end))) => {
                    pending.ranges.push(start, end);
                    pending.position = end + 2;
                }
                Ok(None) => {
                    self.pending = Some(Box::new(pending));
                    return Parse::Incomplete;
                }
                Err(error) => return Parse::Error(error),
            }
        }
        let consumed = pending.position;
        Parse::Command { arguments: Arguments::from_ranges(buffer, pending.ranges), consumed }
    }
}

/// Returns the byte range of the argument whose `$` is at `position`, or `None` if the argument is
/// incomplete.
#[inline]
fn argument(
    buffer: &[u8],
    position: usize,
    limits: &Limits,
) -> Result<Option<(usize, usize)>, ProtocolError> {
    match buffer.get(position) {
        None => return Ok(None),
        Some(b'$') => (),
        Some(&byte) => return Err(ProtocolError::ExpectedBulk(byte)),
    }
    let (number, start) = match line(buffer, position + 1) {
        Line::Complete { number, end } => (number, end),
        Line::Incomplete => return Ok(None),
        Line::TooLong => return Err(ProtocolError::BulkSizeLine),
    };
    let length = number.ok_or(ProtocolError::BulkSize)?;
    let size = usize::try_from(length).map_err(|_| ProtocolError::BulkSize)?;
    if limits.bulk_size_max < size {
        return Err(ProtocolError::BulkTooLarge { size: length, max: limits.bulk_size_max });
    }
    let end = start + size;
    if limits.command_size_max < end + 2 {
        return Err(ProtocolError::CommandTooLarge { max: limits.command_size_max });
    }
    match buffer.get(end..end + 2) {
        Some(b"\r\n") => Ok(Some((start, end))),
        Some(_) => Err(ProtocolError::BulkSize),
        None => Ok(None),
    }
}

/// The result of parsing a length line.
enum Line {
    Complete {
        /// The number, or `None` if it is malformed.
        number: Option<i64>,
        /// Offset just past the line break.
        end: usize,
    },
    Incomplete,
    TooLong,
}

/// Maximum length of the text on a length line. Every valid number is shorter.
const NUMBER_SIZE_MAX: usize = 32;

/// Parses the length line that starts at `start`.
#[inline(always)]
fn line(buffer: &[u8], start: usize) -> Line {
    // Fast path: almost all lengths have at most three digits.
    match buffer.get(start..) {
        Some(&[digit @ b'0'..=b'9', b'\r', b'\n', ..]) => {
            Line::Complete { number: Some(i64::from(digit - b'0')), end: start + 3 }
        }
        Some(&[tens @ b'1'..=b'9', digit @ b'0'..=b'9', b'\r', b'\n', ..]) => {
            let number = i64::from(tens - b'0') * 10 + i64::from(digit - b'0');
            Line::Complete { number: Some(number), end: start + 4 }
        }
        Some(&[first @ b'1'..=b'9', tens @ b'0'..=b'9', digit @ b'0'..=b'9', b'\r', b'\n', ..]) => {
            let [first, tens, digit] = [first, tens, digit].map(|it| i64::from(it - b'0'));
            Line::Complete { number: Some(first * 100 + tens * 10 + digit), end: start + 5 }
        }
        Some(rest) => long_line(rest, start),
        None => Line::Incomplete,
    }
}

fn long_line(rest: &[u8], start: usize) -> Line {
    match rest.iter().take(NUMBER_SIZE_MAX).position(|&byte| byte == b'\r') {
        Some(size) => match rest.get(size + 1) {
            Some(b'\n') => {
                Line::Complete { number: parse_integer(&rest[..size]), end: start + size + 2 }
            }
            Some(_) => Line::Complete { number: None, end: start + size + 2 },
            None => Line::Incomplete,
        },
        None if rest.len() < NUMBER_SIZE_MAX => Line::Incomplete,
        None => Line::TooLong,
    }
}

#[cfg(test)]
mod tests;
