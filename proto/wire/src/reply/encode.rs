//! Encodes replies. The `write_*` functions encode a value directly, without building a `Reply`.
//! Except for doubles, they avoid the cost of `core::fmt`.

use alloc::string::String;
use core::fmt::Write;

use bytes::BufMut;

use super::{Protocol, Reply};

/// Number of digits in `u64::MAX`, plus one byte for a sign.
const DECIMAL_SIZE_MAX: usize = 21;

impl Reply {
    /// Appends this reply to `target`, encoded for `protocol`.
    pub fn encode<B: BufMut>(&self, protocol: Protocol, target: &mut B) {
        match self {
            Reply::Simple(text) if text == "OK" => target.put_slice(b"+OK\r\n"),
            Reply::Simple(text) => write_simple(text, target),
            Reply::Error(text) => write_error(text, target),
            Reply::Integer(number) => write_integer(*number, target),
            Reply::Bulk(bytes) => write_bulk(bytes, target),
            Reply::Null => write_null(protocol, target),
            Reply::NullArray => write_null_array(protocol, target),
            Reply::Array(values) => {
                write_array_header(values.len(), target);
                values.iter().for_each(|value| value.encode(protocol, target));
            }
            Reply::Map(pairs) => {
                write_map_header(protocol, pairs.len(), target);
                for (key, value) in pairs {
                    key.encode(protocol, target);
                    value.encode(protocol, target);
                }
            }
            Reply::Set(values) => {
                write_header(if protocol == Protocol::Resp3 { b'~' } else { b'*' }, values, target);
                values.iter().for_each(|value| value.encode(protocol, target));
            }
            Reply::Push(values) => {
                write_push_header(protocol, values.len(), target);
                values.iter().for_each(|value| value.encode(protocol, target));
            }
            Reply::Double(number) => write_double(*number, protocol, target),
            Reply::Boolean(value) => write_boolean(*value, protocol, target),
            Reply::BigNumber(digits) if protocol == Protocol::Resp3 => {
                write_line(b'(', digits, target);
            }
            Reply::BigNumber(digits) => write_bulk(digits.as_bytes(), target),
            Reply::Verbatim { format, text } if protocol == Protocol::Resp3 => {
                write_number(b'=', text.len() as u64 + 4, target);
                target.put_slice(format);
                target.put_u8(b':');
                target.put_slice(text);
                target.put_slice(b"\r\n");
            }
            Reply::Verbatim { text, .. } => write_bulk(text, target),
        }
    }
}

/// Appends a bulk string, such as `$3\r\nfoo\r\n`.
#[inline]
pub fn write_bulk<B: BufMut>(bytes: &[u8], target: &mut B) {
    write_number(b'$', bytes.len() as u64, target);
    target.put_slice(bytes);
    target.put_slice(b"\r\n");
}

/// Appends an integer, such as `:-12\r\n`.
#[inline]
pub fn write_integer<B: BufMut>(number: i64, target: &mut B) {
    if 0 <= number {
        write_number(b':', number.unsigned_abs(), target);
    } else {
        target.put_u8(b':');
        write_number(b'-', number.unsigned_abs(), target);
    }
}

/// Appends a simple string, such as `+OK\r\n`. Line breaks would terminate the reply early, so they
/// are replaced with spaces.
#[inline]
pub fn write_simple<B: BufMut>(text: &str, target: &mut B) {
    write_line(b'+', text, target);
}

/// Appends an error, such as `-ERR reason\r\n`. `text` must start with the error code. Line breaks
/// are replaced with spaces.
pub fn write_error<B: BufMut>(text: &str, target: &mut B) {
    write_line(b'-', text, target);
}

/// Appends a null bulk string.
#[inline]
pub fn write_null<B: BufMut>(protocol: Protocol, target: &mut B) {
    match protocol {
        Protocol::Resp2 => target.put_slice(b"$-1\r\n"),
        Protocol::Resp3 => target.put_slice(b"_\r\n"),
    }
}

fn write_null_array<B: BufMut>(protocol: Protocol, target: &mut B) {
    match protocol {
        Protocol::Resp2 => target.put_slice(b"*-1\r\n"),
        Protocol::Resp3 => target.put_slice(b"_\r\n"),
    }
}

/// Appends an array header. The caller must append `count` values.
#[inline]
pub fn write_array_header<B: BufMut>(count: usize, target: &mut B) {
    write_number(b'*', count as u64, target);
}

/// Appends a map header. The caller must append `count` key-value pairs.
pub fn write_map_header<B: BufMut>(protocol: Protocol, count: usize, target: &mut B) {
    match protocol {
        Protocol::Resp2 => write_number(b'*', 2 * count as u64, target),
        Protocol::Resp3 => write_number(b'%', count as u64, target),
    }
}

/// Appends the header of a push message. The caller must append `count` values.
pub fn write_push_header<B: BufMut>(protocol: Protocol, count: usize, target: &mut B) {
    match protocol {
        Protocol::Resp2 => write_number(b'*', count as u64, target),
        Protocol::Resp3 => write_number(b'>', count as u64, target),
    }
}

/// Appends a double, using the fewest digits that round-trip.
pub fn write_double<B: BufMut>(number: f64, protocol: Protocol, target: &mut B) {
    if protocol == Protocol::Resp2 && (1.0..1e15).contains(&number) && is_whole(number) {
        // Most scores are whole numbers, which need no text in between.
        let whole = number as u64;
        write_number(b'$', u64::from(whole.ilog10() + 1), target);
        return write_digits(whole, target);
    }

    let text = double_text(number);
    match protocol {
        Protocol::Resp2 => write_bulk(text.as_bytes(), target),
        Protocol::Resp3 => write_line(b',', &text, target),
    }
}

/// Returns the text of a double in a reply.
pub fn double_text(number: f64) -> String {
    let mut text = String::new();
    let size = number.abs();
    let result = if number.is_nan() {
        text.write_str("nan")
    } else if number.is_infinite() {
        text.write_str(if 0.0 < number { "inf" } else { "-inf" })
    } else if (1.0..=(1_u64 << 62) as f64).contains(&size) && is_whole(number) {
        write!(text, "{}", number as i64)
    // Redis writes up to seven zeros after the significant digits.
    } else if size == 0.0
        || (1e-5..1e17).contains(&size)
        || 1.0 < size && !alloc::format!("{number}").ends_with("00000000")
    {
        write!(text, "{number}")
    } else {
        text.write_str(
            &alloc::format!("{number:e}").replace('e', if size < 1.0 { "e" } else { "e+" }),
        )
    };
    result.expect("writing to a string does not fail");
    text
}

fn is_whole(number: f64) -> bool {
    number == number as i64 as f64
}

fn write_boolean<B: BufMut>(value: bool, protocol: Protocol, target: &mut B) {
    match (protocol, value) {
        (Protocol::Resp2, _) => write_integer(i64::from(value), target),
        (Protocol::Resp3, true) => target.put_slice(b"#t\r\n"),
        (Protocol::Resp3, false) => target.put_slice(b"#f\r\n"),
    }
}

fn write_header<B: BufMut>(marker: u8, values: &[Reply], target: &mut B) {
    write_number(marker, values.len() as u64, target);
}

/// Appends `marker`, `number` in decimal and a line break, with a single write.
#[inline]
pub(crate) fn write_number<B: BufMut>(marker: u8, number: u64, target: &mut B) {
    let mut line = [0; DECIMAL_SIZE_MAX + 2];
    let start = end_line_with(number, &mut line) - 1;
    line[start] = marker;
    target.put_slice(&line[start..]);
}

/// Like `write_number`, without a marker.
fn write_digits<B: BufMut>(number: u64, target: &mut B) {
    let mut line = [0; DECIMAL_SIZE_MAX + 2];
    let start = end_line_with(number, &mut line);
    target.put_slice(&line[start..]);
}

/// Puts a number and a line break at the end of `line`, and returns where they start.
#[inline(always)]
fn end_line_with(mut number: u64, line: &mut [u8; DECIMAL_SIZE_MAX + 2]) -> usize {
    let end = line.len();
    line[end - 2] = b'\r';
    line[end - 1] = b'\n';
    let mut start = end - 2;
    loop {
        start -= 1;
        line[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return start;
        }
    }
}

#[inline]
fn write_line<B: BufMut>(marker: u8, text: &str, target: &mut B) {
    target.put_u8(marker);
    if text.bytes().any(|byte| byte == b'\r' || byte == b'\n') {
        for byte in text.bytes() {
            target.put_u8(if byte == b'\r' || byte == b'\n' { b' ' } else { byte });
        }
    } else {
        target.put_slice(text.as_bytes());
    }
    target.put_slice(b"\r\n");
}
