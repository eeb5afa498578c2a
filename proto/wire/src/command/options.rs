//! Reads the options of the commands on strings and keys. Each function gets the arguments after
//! the command's name, in a number that its arity allows, and fails with the error of Redis.

use core::ops::Bound;

use super::parse::{ECHO_SIZE_MAX, is_keyword};
use super::{CommandError, Deadline, ExpireCondition, Expiry, KeyRange, SetCondition, SetOptions};
use crate::arguments::List;
use crate::limits::{KEY_RANGE_COUNT_DEFAULT, KEY_RANGE_COUNT_MAX, KEY_SIZE_MAX, PATTERN_SIZE_MAX};
use crate::number::{parse_float, parse_integer};
use crate::table;

/// Upper bound for the wall clock: the end of the year 9999. Relative expiry times are limited so
/// that adding this value cannot overflow.
const CLOCK_MS_MAX: i64 = 253_402_300_799_999;

const BOUNDS_ERROR: CommandError = CommandError::Other(
    "ERR invalid range: min cannot be `+` and max cannot be `-`, even with REV",
);

const COUNT_ERROR: CommandError = CommandError::Other(
    "ERR COUNT must be between 1 and 10000: to get more, continue from the last key with `(key`",
);

const _: () = assert!(KEY_RANGE_COUNT_MAX == 10_000, "`COUNT_ERROR` quotes this limit");

type Result<T> = core::result::Result<T, CommandError>;

/// How a command gives an expiry time.
#[derive(Debug, Clone, Copy)]
pub enum Time {
    InSeconds,
    InMs,
    AtSeconds,
    AtMs,
}

/// The arguments of `SCAN`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Scan<'a> {
    pub cursor: u64,
    pub pattern: Option<&'a [u8]>,
    pub count: u64,
    pub kind: Option<&'a [u8]>,
}

#[inline]
pub fn argument(arguments: List<'_>, index: usize) -> Result<&[u8]> {
    arguments.get(index).ok_or(CommandError::Syntax)
}

pub fn integer(arguments: List<'_>, index: usize) -> Result<i64> {
    parse_integer(argument(arguments, index)?).ok_or(CommandError::NotInteger)
}

/// Returns the increment of `DECRBY`.
pub fn decrement(arguments: List<'_>) -> Result<i64> {
    integer(arguments, 1)?.checked_neg().ok_or(CommandError::Other("ERR decrement would overflow"))
}

/// Returns the increment of `INCRBYFLOAT`.
pub fn float_increment(arguments: List<'_>) -> Result<&[u8]> {
    arguments.get(1).filter(|text| parse_float(text).is_some()).ok_or(CommandError::NotFloat)
}

/// Returns the offset of `SETRANGE`.
pub fn offset(arguments: List<'_>) -> Result<u64> {
    integer(arguments, 1)?.try_into().map_err(|_| CommandError::Other("ERR offset is out of range"))
}

/// `SET` without the option `IFEQ`.
#[inline]
pub fn set(arguments: List<'_>) -> Result<SetOptions> {
    let (options, expected) = set_options("set", arguments.skip(2))?;
    expected.map_or(Ok(options), |_| Err(CommandError::Syntax))
}

/// Reads arguments that are all options of `SET`. Also returns the value of `IFEQ`.
#[inline]
pub fn set_options<'a>(
    command: &'static str,
    arguments: List<'a>,
) -> Result<(SetOptions, Option<&'a [u8]>)> {
    let mut options = SetOptions::default();
    let mut expected = None;
    let mut index = 0;
    let mut expiry = None::<(usize, &[u8])>;
    while let Some(option) = arguments.get(index) {
        if is_keyword(option, "nx") && options.condition != Some(SetCondition::Present) {
            options.condition = Some(SetCondition::Absent);
        } else if is_keyword(option, "xx") && options.condition != Some(SetCondition::Absent) {
            options.condition = Some(SetCondition::Present);
        } else if is_keyword(option, "get") {
            options.get = true;
        } else if is_keyword(option, "ifeq") && expected.is_none() {
            index += 1;
            expected = Some(argument(arguments, index)?);
        } else if is_keyword(option, "keepttl") && expiry.is_none() {
            options.expiry = Expiry::Keep;
        } else if options.expiry == Expiry::Clear
            && expiry.is_none_or(|(_, earlier)| earlier.eq_ignore_ascii_case(option))
        {
            // As in Redis, only the last value of a repeated option is parsed.
            expiry = Some((index, option));
            index += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        index += 1;
    }
    if expected.is_some() && options.condition.is_some() {
        return Err(CommandError::Syntax);
    } else if let Some((index, _)) = expiry {
        options.expiry = expiry_option(command, arguments, index)?;
    }
    Ok((options, expected))
}

/// `SETEX` or `PSETEX`.
pub fn set_ex(arguments: List<'_>, time: Time) -> Result<SetOptions> {
    let name = if matches!(time, Time::InMs) { "psetex" } else { "setex" };
    let expiry = positive_expiry(name, integer(arguments, 1)?, time)?;
    Ok(SetOptions { expiry, ..SetOptions::default() })
}

pub fn get_ex(arguments: List<'_>) -> Result<Expiry> {
    let options = arguments.skip(1);
    let Some(first) = options.get(0) else { return Ok(Expiry::Keep) };
    if options.iter().all(|option| is_keyword(option, "persist")) {
        return Ok(Expiry::Clear);
    }
    // As in `SET`, the option may be repeated, and its last value counts.
    let is_one_option = options.iter().step_by(2).all(|name| name.eq_ignore_ascii_case(first));
    if !is_one_option || !options.count().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    expiry_option("getex", options, options.count() - 2)
}

/// `EXPIRE` and its variants.
pub fn expire(arguments: List<'_>, time: Time) -> Result<(Deadline, Option<ExpireCondition>)> {
    let name = ["expire", "pexpire", "expireat", "pexpireat"][time as usize];
    let condition = expire_condition(arguments)?;
    Ok((deadline(name, integer(arguments, 1)?, time)?, condition))
}

/// Returns the options `REPLACE` and `DB`.
pub fn copy(arguments: List<'_>) -> Result<(bool, Option<i64>)> {
    let mut replace = false;
    let mut keyspace = None;
    let mut options = arguments.skip(2).iter();
    while let Some(arg) = options.next() {
        match arg {
            arg if is_keyword(arg, "replace") => replace = true,
            arg if is_keyword(arg, "db") => {
                let number = options.next().ok_or(CommandError::Syntax)?;
                keyspace = Some(parse_integer(number).ok_or(CommandError::NotInteger)?);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok((replace, keyspace))
}

pub fn scan(arguments: List<'_>) -> Result<Scan<'_>> {
    let cursor = argument(arguments, 0)?;
    let cursor = core::str::from_utf8(cursor).ok().filter(|text| !text.starts_with('+'));
    let cursor = cursor.and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or(CommandError::Other("ERR invalid cursor"))?;
    let mut match_pattern = None;
    let mut count = 10;
    let mut kind = None;
    let mut index = 1;
    while index < arguments.count() {
        let value = argument(arguments, index + 1)?;
        match argument(arguments, index)? {
            arg if is_keyword(arg, "match") => match_pattern = Some(pattern(value)?),
            arg if is_keyword(arg, "type") => kind = Some(value),
            arg if is_keyword(arg, "count") => {
                let number = parse_integer(value).ok_or(CommandError::NotInteger)?;
                let positive = u64::try_from(number).ok().filter(|&number| 0 < number);
                count = positive.ok_or(CommandError::Syntax)?;
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 2;
    }
    Ok(Scan { cursor, pattern: match_pattern, count, kind })
}

pub fn key_range(arguments: List<'_>) -> Result<KeyRange<'_>> {
    // Reject reversed bounds. Redis's `ZRANGE … BYLEX` treats them as an empty range.
    let (min, max) = match (argument(arguments, 0)?, argument(arguments, 1)?) {
        (b"+", _) | (_, b"-") => return Err(BOUNDS_ERROR),
        (min, max) => (parse_bound(min)?, parse_bound(max)?),
    };
    let count = KEY_RANGE_COUNT_DEFAULT;
    let mut range = KeyRange { min, max, reverse: false, count, with_values: false };
    let mut index = 2;
    while index < arguments.count() {
        match argument(arguments, index)? {
            arg if is_keyword(arg, "rev") => range.reverse = true,
            arg if is_keyword(arg, "withvalues") => range.with_values = true,
            arg if is_keyword(arg, "count") => {
                index += 1;
                let number =
                    parse_integer(argument(arguments, index)?).ok_or(CommandError::NotInteger)?;
                let count = usize::try_from(number).ok();
                let count = count.filter(|count| (1..=KEY_RANGE_COUNT_MAX).contains(count));
                range.count = count.ok_or(COUNT_ERROR)?;
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 1;
    }
    Ok(range)
}

/// Checks the pattern's size. Matching can compare every byte of a key with the whole pattern.
pub fn pattern(pattern: &[u8]) -> Result<&[u8]> {
    check_pattern_size(pattern.len()).map(|()| pattern)
}

pub fn memory_usage(arguments: List<'_>) -> Result<()> {
    for index in (2..arguments.count()).step_by(2) {
        if !is_keyword(argument(arguments, index)?, "samples") || arguments.count() == index + 1 {
            return Err(CommandError::Syntax);
        }
        integer(arguments, index + 1)?;
    }
    Ok(())
}

/// `FLUSHDB` or `FLUSHALL`. `ASYNC` and `SYNC` make no difference.
pub fn flush(arguments: List<'_>) -> Result<()> {
    let is_mode = |option| is_keyword(option, "async") || is_keyword(option, "sync");
    (arguments.count() <= 1 && arguments.iter().all(is_mode))
        .then_some(())
        .ok_or(CommandError::Syntax)
}

pub(super) fn check_pattern_size(size: usize) -> Result<()> {
    if PATTERN_SIZE_MAX < size { Err(CommandError::PatternSize { size }) } else { Ok(()) }
}

fn expire_condition(arguments: List<'_>) -> Result<Option<ExpireCondition>> {
    let mut absent = false;
    let mut present = false;
    let mut later = false;
    let mut earlier = false;
    for arg in arguments.skip(2) {
        match arg {
            arg if is_keyword(arg, "nx") => absent = true,
            arg if is_keyword(arg, "xx") => present = true,
            arg if is_keyword(arg, "gt") => later = true,
            arg if is_keyword(arg, "lt") => earlier = true,
            arg => {
                let option = table::printable(arg, ECHO_SIZE_MAX);
                return Err(CommandError::UnsupportedOption { option });
            }
        }
    }
    match (absent, present, later, earlier) {
        (false, false, false, false) => Ok(None),
        (true, false, false, false) => Ok(Some(ExpireCondition::Absent)),
        (false, true, false, false) => Ok(Some(ExpireCondition::Present)),
        // `GT` already fails for a key without an expiry, so `XX GT` is the same as `GT`.
        (false, _, true, false) => Ok(Some(ExpireCondition::Later)),
        (false, false, false, true) => Ok(Some(ExpireCondition::Earlier)),
        (false, true, false, true) => Ok(Some(ExpireCondition::PresentEarlier)),
        (true, _, _, _) => Err(CommandError::Other(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        )),
        (false, _, true, true) => {
            Err(CommandError::Other("ERR GT and LT options at the same time are not compatible"))
        }
    }
}

/// Parses a range bound in the syntax of `ZRANGE … BYLEX`.
fn parse_bound(arg: &[u8]) -> Result<Bound<&[u8]>> {
    let (bound, key): (fn(_) -> _, _) = match arg {
        b"-" | b"+" => return Ok(Bound::Unbounded),
        [b'[', key @ ..] => (Bound::Included, key),
        [b'(', key @ ..] => (Bound::Excluded, key),
        _ => return Err(CommandError::Other("ERR min or max not valid string range item")),
    };
    if KEY_SIZE_MAX < key.len() {
        return Err(CommandError::KeySize { size: key.len() });
    }
    Ok(bound(key))
}

/// Parses `EX`, `PX`, `EXAT` or `PXAT` at `index`, with its value.
fn expiry_option(command: &'static str, arguments: List<'_>, index: usize) -> Result<Expiry> {
    let time = match argument(arguments, index)? {
        option if is_keyword(option, "ex") => Time::InSeconds,
        option if is_keyword(option, "px") => Time::InMs,
        option if is_keyword(option, "exat") => Time::AtSeconds,
        option if is_keyword(option, "pxat") => Time::AtMs,
        _ => return Err(CommandError::Syntax),
    };
    positive_expiry(command, integer(arguments, index + 1)?, time)
}

fn positive_expiry(command: &'static str, number: i64, time: Time) -> Result<Expiry> {
    match number {
        1.. => deadline(command, number, time).map(Expiry::At),
        _ => Err(CommandError::InvalidExpire { command }),
    }
}

fn deadline(command: &'static str, number: i64, time: Time) -> Result<Deadline> {
    let unit_ms = if matches!(time, Time::InSeconds | Time::AtSeconds) { 1000 } else { 1 };
    match (number.checked_mul(unit_ms), time) {
        (Some(ms), Time::AtSeconds | Time::AtMs) => Ok(Deadline::AtMs(ms)),
        (Some(ms), _) if ms <= i64::MAX - CLOCK_MS_MAX => Ok(Deadline::InMs(ms)),
        _ => Err(CommandError::InvalidExpire { command }),
    }
}
