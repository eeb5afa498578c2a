//! What the commands on hashes, lists, sets and sorted sets have in common.
//!
//! **Invariant.** An absent key reads as an empty collection, and an empty collection is deleted.

use std::ops::Range;

use super::{Failure, Options, Outcome, Rejected, glob, integer, typed};
use crate::reply::{Expected, Reply};
use crate::state::{Entry, Evaluation};
use crate::value::Contents;

pub(super) const SCAN_OPTIONS: &[&str] = &["MATCH member-pattern", "COUNT count"];
pub(super) const LIMIT_OPTIONS: &[&str] = &["LIMIT pop-count"];

/// Evenkeel scans a collection with at most this many elements in one call.
const SINGLE_PAGE_COUNT_MAX: usize = 128;

/// A field or member, with its value or score if the type has one.
pub(super) type Item = (Vec<u8>, Option<Expected>);

type Words = [Vec<u8>];

pub(super) fn load<T: Contents>(it: &mut Evaluation<'_>, key: &[u8]) -> Result<T, Failure> {
    Ok(typed(it, key)?.unwrap_or_default().value)
}

/// Writes a collection that `load` returned, unless it is unchanged. The key keeps its expiry time.
pub(super) fn update<T: Contents>(it: &mut Evaluation<'_>, key: &[u8], new: T) {
    let is_empty = new == T::default();
    let old = it.state.keys.get(key);
    let value = new.into();

    if old.is_some_and(|old| old.value == value) {
        // Even a hash whose fields have all expired stays, until its leader frees them.
    } else if is_empty {
        it.remove(key);
    } else {
        it.put(key, Entry { value, deadline: old.and_then(|old| old.deadline) });
    }
}

/// Like `update`, for a command that `WATCH` may notice even if the collection is unchanged.
pub(super) fn rewrite<T: Contents>(it: &mut Evaluation<'_>, key: &[u8], new: T) {
    update(it, key, new);
    it.allow_abort(key);
}

/// Replaces a key of any type and its expiry time, as the `STORE` commands do.
pub(super) fn replace<T: Contents>(it: &mut Evaluation<'_>, key: &[u8], value: T) {
    if value == T::default() {
        it.remove(key);
    } else {
        it.put(key, Entry { value, deadline: None });
    }
}

/// Returns the positions from `first` to `last`. A negative index counts from the end.
pub(super) fn positions(first: i64, last: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let position = |index: i64| if index < 0 { index + length } else { index };
    let start = position(first).clamp(0, length);
    start as usize..position(last).saturating_add(1).clamp(start, length) as usize
}

pub(super) fn at_least(min: usize, word: &[u8]) -> Result<usize, Failure> {
    usize::try_from(integer(word)?).ok().filter(|number| min <= *number).ok_or(Rejected)
}

/// Parses `[count]`.
pub(super) fn optional_count(words: &Words) -> Result<Option<usize>, Failure> {
    match words {
        [] => Ok(None),
        [count] => at_least(0, count).map(Some),
        _ => Err(Rejected),
    }
}

/// Parses `[keyword]`.
pub(super) fn has_flag(words: &Words, keyword: &str) -> Result<bool, Failure> {
    match words {
        [] => Ok(false),
        [word] if word.eq_ignore_ascii_case(keyword.as_bytes()) => Ok(true),
        _ => Err(Rejected),
    }
}

/// Returns the meaning of the keyword that `word` is.
pub(super) fn keyword<T: Copy>(word: &[u8], meanings: &[(&str, T)]) -> Result<T, Failure> {
    let found = meanings.iter().find(|(keyword, _)| word.eq_ignore_ascii_case(keyword.as_bytes()));
    found.map(|(_, meaning)| *meaning).ok_or(Rejected)
}

/// Parses `numkeys key [key ...]`. Returns the keys and the words after them.
pub(super) fn counted_keys(words: &Words) -> Result<(&Words, &Words), Failure> {
    let (count, rest) = words.split_first().ok_or(Rejected)?;
    rest.split_at_checked(at_least(1, count)?).ok_or(Rejected)
}

/// Parses the arguments of `LMPOP` or `ZMPOP`. Returns the keys, the end and the count.
pub(super) fn multi_pop_arguments(words: &Words) -> Result<(&Words, &[u8], usize), Failure> {
    match counted_keys(words)? {
        (keys, [end]) => Ok((keys, end, 1)),
        (keys, [end, word, count]) if word.eq_ignore_ascii_case(b"COUNT") => {
            Ok((keys, end, at_least(1, count)?))
        }
        _ => Err(Rejected),
    }
}

/// Returns the value of an option for which 0 and the default mean no limit.
pub(super) fn limit(options: &Options<'_>, keyword: &str) -> Result<usize, Failure> {
    match &options.integers(keyword)?[..] {
        all if all.iter().any(|number| *number < 0) => Err(Rejected),
        [] | [.., 0] => Ok(usize::MAX),
        [.., last] => Ok(*last as usize),
    }
}

/// Validates a timeout. The keys have no other writer, so a command that blocks times out.
pub(super) fn timeout(word: &[u8]) -> Result<(), Failure> {
    if super::strings::float(word)? < 0.0 { Err(Rejected) } else { Ok(()) }
}

/// Returns the arguments before a final timeout.
pub(super) fn before_timeout(words: &Words) -> Result<&Words, Failure> {
    let (last, rest) = words.split_last().ok_or(Rejected)?;
    timeout(last).map(|()| rest)
}

/// Models `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`. `words` is `[count [flag]]`.
pub(super) fn random(items: Vec<Item>, words: &Words, flag: &str) -> Outcome {
    let Some((count, rest)) = words.split_first() else {
        let names: Vec<_> = items.into_iter().map(|(name, _)| Expected::bulk(name)).collect();
        return Ok(if names.is_empty() { Expected::NULL } else { Expected::OneOf(names) });
    };
    let count = integer(count)?;
    let has_values = has_flag(rest, flag)?;
    let may_repeat = count < 0 && !items.is_empty();
    let count = count.checked_abs().ok_or(Rejected)? as usize;
    let count = if may_repeat { count } else { count.min(items.len()) };
    Ok(Expected::Sample { groups: groups(items, has_values), counts: count..=count, may_repeat })
}

/// Models the first call of `HSCAN`, `SSCAN` or `ZSCAN`. `words` starts with the cursor.
pub(super) fn scan(it: &mut Evaluation<'_>, mut items: Vec<Item>, words: &Words) -> Outcome {
    if words[0] != b"0" {
        return Err(Rejected);
    }
    // A server may reply for an absent key before it reads the options.
    let options = if items.is_empty() && it.choose() { &[] } else { &words[1..] };
    let options = Options::parse(options, SCAN_OPTIONS)?;
    if options.integers("COUNT")?.iter().any(|count| *count < 1) {
        return Err(Rejected);
    }
    let cursor = it.observed.elements().first().and_then(Reply::as_bulk).unwrap_or(b"0");
    let is_partial =
        cursor != b"0" && (SINGLE_PAGE_COUNT_MAX < items.len() || it.choose_for_redis());
    items.retain(|(name, _)| glob::matches(options.value("MATCH").unwrap_or(b"*"), name));
    if !is_partial {
        return Ok(Expected::Array(vec![Expected::bulk("0"), unordered(items)]));
    }
    let counts = 0..=items.len();
    let groups = groups(items, true);
    let page = Expected::Sample { groups, counts, may_repeat: false };
    Ok(Expected::Array(vec![Expected::bulk(cursor), page]))
}

/// Expects every item once, in any order.
pub(super) fn unordered(items: Vec<Item>) -> Expected {
    let counts = items.len()..=items.len();
    Expected::Sample { groups: groups(items, true), counts, may_repeat: false }
}

fn groups(items: Vec<Item>, has_values: bool) -> Vec<Vec<Expected>> {
    let group = |(name, value): Item| {
        [Expected::bulk(name)].into_iter().chain(value.filter(|_| has_values)).collect()
    };
    items.into_iter().map(group).collect()
}
