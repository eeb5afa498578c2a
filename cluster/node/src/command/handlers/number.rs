//! Decimal arithmetic for `INCRBYFLOAT`.

use std::borrow::Cow;
use std::str;

use evenkeel_wire::number::{float_text, parse_float};

/// Number of decimal places that are kept, the same as in Redis.
const PLACES: usize = 17;

pub(crate) const ONE: i128 = 10i128.pow(PLACES as u32);

/// Returns `value + delta` as text, without an exponent or trailing zeros.
///
/// Redis adds 80-bit floats. This function adds fixed-point decimals with 17 places exactly, so
/// 0.1 + 0.2 is 0.3 as in Redis, and 10000000000 + 0.1 has no rounding error. Numbers from about 10^21
/// do not fit the fixed-point format and are added as 64-bit floats.
///
/// # Errors
/// Returns the error text for the client if an operand is not a number or the sum is not finite.
pub(crate) fn add_float(value: &[u8], delta: &[u8]) -> Result<String, Cow<'static, str>> {
    let numbers = parse_float(value).zip(parse_float(delta));
    let (number, increment) = numbers.ok_or("ERR value is not a valid float")?;
    let sum = number + increment;
    if !sum.is_finite() {
        return Err("ERR increment would produce NaN or Infinity".into());
    }
    let text = |number| str::from_utf8(number).expect("a valid float is ASCII");
    let exact =
        parse_fixed(text(value)).zip(parse_fixed(text(delta))).and_then(|(a, b)| a.checked_add(b));
    Ok(exact.map_or_else(|| float_text(sum), fixed_to_string))
}

/// Parses a finite decimal number as a rounded multiple of 10^-17. Returns `None` on overflow.
pub(crate) fn parse_fixed(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse().ok()?),
        None => (unsigned, 0i64),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    // Number of leading digits whose place value is at least 10^-17.
    let kept = (whole.len() as i64).checked_add(exponent)?.checked_add(PLACES as i64)?;

    let mut sum: i128 = 0;
    let mut count = 0;
    for digit in whole.bytes().chain(fraction.bytes()) {
        if kept <= count {
            sum = sum.checked_add(i128::from(kept == count && b'5' <= digit))?;
            break;
        }
        sum = sum.checked_mul(10)?.checked_add(i128::from(digit - b'0'))?;
        count += 1;
    }
    while count < kept && sum != 0 {
        sum = sum.checked_mul(10)?;
        count += 1;
    }
    Some(if text.starts_with('-') { -sum } else { sum })
}

pub(crate) fn fixed_to_string(number: i128) -> String {
    let sign = if number < 0 { "-" } else { "" };
    let whole = (number / ONE).unsigned_abs();
    let fraction = (number % ONE).unsigned_abs();
    let text = format!("{sign}{whole}.{fraction:0PLACES$}");
    text.trim_end_matches('0').trim_end_matches('.').to_string()
}

#[cfg(test)]
mod tests;
