//! `DEL`, `EXPIRE`, `SCAN` and what else works on keys, whatever their values.

use core::ops::Bound;

use super::strings::{Unit, deadline};
use super::{ECHO_SIZE_MAX, Words, help, is};
use crate::command::{Command, CommandError, ExpireCondition, KeyRange, ObjectQuestion};
use crate::limits::{KEY_RANGE_COUNT_DEFAULT, KEY_RANGE_COUNT_MAX, KEY_SIZE_MAX, PATTERN_SIZE_MAX};
use crate::number::parse_integer;
use crate::table::{self, Name};

pub(super) fn parse<'a>(words: Words<'a>) -> Result<Command<'a>, CommandError> {
    Ok(match words.info.id {
        Name::Del | Name::Unlink => Command::Del { keys: words.keys(1)? },
        Name::Exists => Command::Exists { keys: words.keys(1)? },
        Name::Touch => Command::Touch { keys: words.keys(1)? },
        Name::Expire => expire(words, Unit::Seconds, false)?,
        Name::PExpire => expire(words, Unit::Ms, false)?,
        Name::ExpireAt => expire(words, Unit::Seconds, true)?,
        Name::PExpireAt => expire(words, Unit::Ms, true)?,
        Name::Ttl => Command::Ttl { key: words.key(1)? },
        Name::PTtl => Command::PTtl { key: words.key(1)? },
        Name::ExpireTime => Command::ExpireTime { key: words.key(1)? },
        Name::PExpireTime => Command::PExpireTime { key: words.key(1)? },
        Name::Persist => Command::Persist { key: words.key(1)? },
        Name::Type => Command::Type { key: words.key(1)? },
        Name::Rename => Command::Rename { from: words.key(1)?, to: words.key(2)? },
        Name::RenameNx => Command::RenameNx { from: words.key(1)?, to: words.key(2)? },
        Name::Copy => copy(words)?,
        Name::Scan => scan(words)?,
        Name::KeyRange => Command::KeyRange(key_range(words)?),
        Name::Keys => Command::Keys { pattern: pattern(words.word(1)?)? },
        Name::RandomKey => Command::RandomKey,
        Name::ObjectEncoding => object(words, ObjectQuestion::Encoding)?,
        Name::ObjectFreq => object(words, ObjectQuestion::Frequency)?,
        Name::ObjectIdleTime => object(words, ObjectQuestion::IdleTime)?,
        Name::ObjectRefCount => object(words, ObjectQuestion::ReferenceCount)?,
        Name::ObjectHelp => help(words.info),
        Name::Wait => wait(words)?,
        other => unreachable!("{other:?} is not of this group"),
    })
}

fn object<'a>(words: Words<'a>, question: ObjectQuestion) -> Result<Command<'a>, CommandError> {
    Ok(Command::Object { question, key: words.key(2)? })
}

fn expire<'a>(words: Words<'a>, unit: Unit, absolute: bool) -> Result<Command<'a>, CommandError> {
    let condition = expire_condition(words)?;
    let deadline = deadline(words, words.integer(2)?, unit, absolute)?;
    Ok(Command::Expire { key: words.key(1)?, deadline, condition })
}

fn expire_condition(words: Words<'_>) -> Result<Option<ExpireCondition>, CommandError> {
    let (mut absent, mut present, mut later, mut earlier) = (false, false, false, false);
    for word in words.list(3) {
        match word {
            word if is(word, "nx") => absent = true,
            word if is(word, "xx") => present = true,
            word if is(word, "gt") => later = true,
            word if is(word, "lt") => earlier = true,
            word => {
                let option = table::printable(word, ECHO_SIZE_MAX);
                return Err(CommandError::UnsupportedOption { option });
            }
        }
    }
    match (absent, present, later, earlier) {
        (false, false, false, false) => Ok(None),
        (true, false, false, false) => Ok(Some(ExpireCondition::Absent)),
        (false, true, false, false) => Ok(Some(ExpireCondition::Present)),
        // A key without expiry ends never: nothing is later than that, so `XX` adds nothing to `GT`.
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

fn copy<'a>(words: Words<'a>) -> Result<Command<'a>, CommandError> {
    let (mut replace, mut keyspace) = (false, None);
    let mut options = words.list(3).iter();
    while let Some(word) = options.next() {
        match word {
            word if is(word, "replace") => replace = true,
            word if is(word, "db") => {
                let number = options.next().ok_or(CommandError::Syntax)?;
                keyspace = Some(parse_integer(number).ok_or(CommandError::NotInteger)?);
            }
            _ => return Err(CommandError::Syntax),
        }
    }
    Ok(Command::Copy { from: words.key(1)?, to: words.key(2)?, replace, keyspace })
}

fn scan<'a>(words: Words<'a>) -> Result<Command<'a>, CommandError> {
    let cursor = words.word(1)?;
    let cursor = core::str::from_utf8(cursor).ok().filter(|text| !text.starts_with('+'));
    let cursor = cursor.and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or(CommandError::Other("ERR invalid cursor"))?;
    let (mut wanted, mut count, mut kind) = (None, 10, None);
    let mut index = 2;
    while index < words.count() {
        let value = words.value(index + 1)?;
        match words.word(index)? {
            word if is(word, "match") => wanted = Some(pattern(value)?),
            word if is(word, "type") => kind = Some(value),
            word if is(word, "count") => {
                let number = parse_integer(value).ok_or(CommandError::NotInteger)?;
                let positive = u64::try_from(number).ok().filter(|&number| 0 < number);
                count = positive.ok_or(CommandError::Syntax)?;
            }
            _ => return Err(CommandError::Syntax),
        }
        index += 2;
    }
    Ok(Command::Scan { cursor, pattern: wanted, count, kind })
}

/// Every byte of every key may be held against all of it.
pub(super) fn pattern(pattern: &[u8]) -> Result<&[u8], CommandError> {
    check_pattern_size(pattern.len()).map(|()| pattern)
}

pub(super) fn check_pattern_size(size: usize) -> Result<(), CommandError> {
    if PATTERN_SIZE_MAX < size { Err(CommandError::PatternSize { size }) } else { Ok(()) }
}

fn key_range<'a>(words: Words<'a>) -> Result<KeyRange<'a>, CommandError> {
    // Redis takes both, in `ZRANGE … BYLEX`, for a range without anything in it.
    let (min, max) = match (words.word(1)?, words.word(2)?) {
        (b"+", _) | (_, b"-") => return Err(ENDS_ERROR),
        (min, max) => (end(min)?, end(max)?),
    };
    let count = KEY_RANGE_COUNT_DEFAULT;
    let mut range = KeyRange { min, max, reverse: false, count, with_values: false };
    let mut index = 3;
    while index < words.count() {
        match words.word(index)? {
            word if is(word, "rev") => range.reverse = true,
            word if is(word, "withvalues") => range.with_values = true,
            word if is(word, "count") => {
                index += 1;
                let number = parse_integer(words.value(index)?).ok_or(CommandError::NotInteger)?;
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

/// An end of a range, as `ZRANGE … BYLEX` has it.
fn end(word: &[u8]) -> Result<Bound<&[u8]>, CommandError> {
    let (bound, key): (fn(_) -> _, _) = match word {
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

const ENDS_ERROR: CommandError = CommandError::Other(
    "ERR the lower end comes first, also with REV: `-` or a key, then a key or `+`",
);

const COUNT_ERROR: CommandError = CommandError::Other(
    "ERR COUNT is 1 to 10000: the next page begins behind the last key of this one, as `(key`",
);

const _: () = assert!(KEY_RANGE_COUNT_MAX == 10_000, "the error says so");

fn wait<'a>(words: Words<'a>) -> Result<Command<'a>, CommandError> {
    let replica_count = words.integer(1)?;
    let timeout = parse_integer(words.word(2)?)
        .ok_or(CommandError::Other("ERR timeout is not an integer or out of range"))?;
    let timeout_ms =
        u64::try_from(timeout).map_err(|_| CommandError::Other("ERR timeout is negative"))?;
    Ok(Command::Wait { replica_count, timeout_ms })
}
