//! Parses commands that work on keys of any type, such as `DEL`, `EXPIRE` and `SCAN`.

use core::ops::Bound;

use super::strings::{Unit, deadline};
use super::{Args, ECHO_SIZE_MAX, help, is_keyword};
use crate::command::{Command, CommandError, ExpireCondition, KeyRange, ObjectQuery};
use crate::limits::{KEY_RANGE_COUNT_DEFAULT, KEY_RANGE_COUNT_MAX, KEY_SIZE_MAX, PATTERN_SIZE_MAX};
use crate::number::parse_integer;
use crate::table::{self, Name};

pub(super) fn parse<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    Ok(match args.info.id {
        Name::Del | Name::Unlink => Command::Del { keys: args.keys(1)? },
        Name::Exists => Command::Exists { keys: args.keys(1)? },
        Name::Touch => Command::Touch { keys: args.keys(1)? },
        Name::Expire => expire(args, Unit::Seconds, false)?,
        Name::PExpire => expire(args, Unit::Ms, false)?,
        Name::ExpireAt => expire(args, Unit::Seconds, true)?,
        Name::PExpireAt => expire(args, Unit::Ms, true)?,
        Name::Ttl => Command::Ttl { key: args.key(1)? },
        Name::PTtl => Command::PTtl { key: args.key(1)? },
        Name::ExpireTime => Command::ExpireTime { key: args.key(1)? },
        Name::PExpireTime => Command::PExpireTime { key: args.key(1)? },
        Name::Persist => Command::Persist { key: args.key(1)? },
        Name::Type => Command::Type { key: args.key(1)? },
        Name::Rename => Command::Rename { from: args.key(1)?, to: args.key(2)? },
        Name::RenameNx => Command::RenameNx { from: args.key(1)?, to: args.key(2)? },
        Name::Copy => copy(args)?,
        Name::Scan => scan(args)?,
        Name::KeyRange => Command::KeyRange(key_range(args)?),
        Name::Keys => Command::Keys { pattern: pattern(args.arg(1)?)? },
        Name::RandomKey => Command::RandomKey,
        Name::ObjectEncoding => object(args, ObjectQuery::Encoding)?,
        Name::ObjectFreq => object(args, ObjectQuery::Frequency)?,
        Name::ObjectIdleTime => object(args, ObjectQuery::IdleTime)?,
        Name::ObjectRefCount => object(args, ObjectQuery::ReferenceCount)?,
        Name::ObjectHelp => help(args.info),
        Name::Wait => wait(args)?,
        other => unreachable!("{other:?} belongs to another command group"),
    })
}

fn object<'a>(args: Args<'a>, query: ObjectQuery) -> Result<Command<'a>, CommandError> {
    Ok(Command::Object { question: query, key: args.key(2)? })
}

fn expire<'a>(args: Args<'a>, unit: Unit, absolute: bool) -> Result<Command<'a>, CommandError> {
    let condition = expire_condition(args)?;
    let deadline = deadline(args, args.integer(2)?, unit, absolute)?;
    Ok(Command::Expire { key: args.key(1)?, deadline, condition })
}

fn expire_condition(args: Args<'_>) -> Result<Option<ExpireCondition>, CommandError> {
    let (mut absent, mut present, mut later, mut earlier) = (false, false, false, false);
    for arg in args.list(3) {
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

fn copy<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    let (mut replace, mut keyspace) = (false, None);
    let mut options = args.list(3).iter();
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
    Ok(Command::Copy { from: args.key(1)?, to: args.key(2)?, replace, keyspace })
}

fn scan<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    let cursor = args.arg(1)?;
    let cursor = core::str::from_utf8(cursor).ok().filter(|text| !text.starts_with('+'));
    let cursor = cursor.and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or(CommandError::Other("ERR invalid cursor"))?;
    let (mut match_pattern, mut count, mut kind) = (None, 10, None);
    let mut index = 2;
    while index < args.count() {
        let value = args.value(index + 1)?;
        match args.arg(index)? {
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
    Ok(Command::Scan { cursor, pattern: match_pattern, count, kind })
}

/// Checks the pattern's size. Matching can compare every byte of a key with the whole pattern.
pub(super) fn pattern(pattern: &[u8]) -> Result<&[u8], CommandError> {
    check_pattern_size(pattern.len()).map(|()| pattern)
}

pub(super) fn check_pattern_size(size: usize) -> Result<(), CommandError> {
    if PATTERN_SIZE_MAX < size { Err(CommandError::PatternSize { size }) } else { Ok(()) }
}

fn key_range<'a>(args: Args<'a>) -> Result<KeyRange<'a>, CommandError> {
    // Reject reversed bounds. Redis's `ZRANGE … BYLEX` treats them as an empty range.
    let (min, max) = match (args.arg(1)?, args.arg(2)?) {
        (b"+", _) | (_, b"-") => return Err(BOUNDS_ERROR),
        (min, max) => (parse_bound(min)?, parse_bound(max)?),
    };
    let count = KEY_RANGE_COUNT_DEFAULT;
    let mut range = KeyRange { min, max, reverse: false, count, with_values: false };
    let mut index = 3;
    while index < args.count() {
        match args.arg(index)? {
            arg if is_keyword(arg, "rev") => range.reverse = true,
            arg if is_keyword(arg, "withvalues") => range.with_values = true,
            arg if is_keyword(arg, "count") => {
                index += 1;
                let number = parse_integer(args.value(index)?).ok_or(CommandError::NotInteger)?;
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

/// Parses a range bound in the syntax of `ZRANGE … BYLEX`.
fn parse_bound(arg: &[u8]) -> Result<Bound<&[u8]>, CommandError> {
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

const BOUNDS_ERROR: CommandError = CommandError::Other(
    "ERR invalid range: min cannot be `+` and max cannot be `-`, even with REV",
);

const COUNT_ERROR: CommandError = CommandError::Other(
    "ERR COUNT must be between 1 and 10000: to get more, continue from the last key with `(key`",
);

const _: () = assert!(KEY_RANGE_COUNT_MAX == 10_000, "`COUNT_ERROR` quotes this limit");

fn wait<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    let replica_count = args.integer(1)?;
    let timeout = parse_integer(args.arg(2)?)
        .ok_or(CommandError::Other("ERR timeout is not an integer or out of range"))?;
    let timeout_ms =
        u64::try_from(timeout).map_err(|_| CommandError::Other("ERR timeout is negative"))?;
    Ok(Command::Wait { replica_count, timeout_ms })
}
