//! Parsing and formatting of numbers, compatible with Redis. Parsing is strict so that a stored
//! number reads back exactly as it was sent.

use alloc::string::String;
use core::fmt::Write;

/// Length of `i64::MIN` in decimal, including the sign.
const INTEGER_SIZE_MAX: usize = 20;

/// Maximum length of a float that is parsed. The shortest form of any `f64` has fewer than 400
/// characters.
const FLOAT_SIZE_MAX: usize = 512;

/// Parses a decimal integer like Redis's `string2ll`: leading zeros, `+` and spaces are rejected.
#[inline]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    if text.is_empty() || INTEGER_SIZE_MAX < text.len() {
        return None;
    }
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [] => return None,
        [b'0'] if !negative => return Some(0),
        [b'0', ..] => return None,
        _ => (),
    }
    let mut number: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        number = number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    if negative { 0i64.checked_sub_unsigned(number) } else { i64::try_from(number).ok() }
}

/// Parses a finite decimal float with an optional exponent. Spaces are rejected.
pub fn parse_float(text: &[u8]) -> Option<f64> {
    if FLOAT_SIZE_MAX < text.len() {
        return None;
    }
    let text = core::str::from_utf8(text).ok()?;
    // Rust's parser also accepts "inf" and "nan", which are invalid here.
    if !text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte)) {
        return None;
    }
    text.parse::<f64>().ok().filter(|number| number.is_finite())
}

/// Formats a float as `INCRBYFLOAT` stores it: without an exponent or trailing zeros, and without a
/// decimal point if it is an integer.
pub fn float_text(number: f64) -> String {
    let mut text = String::new();
    // `{}` prints the shortest text that round-trips, and never uses an exponent.
    let number = if number == 0.0 { 0.0 } else { number };
    write!(text, "{number}").expect("writing to a string does not fail");
    text
}

#[cfg(test)]
mod tests;
