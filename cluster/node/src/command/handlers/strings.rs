//! Commands on string values.

use std::borrow::Cow;
use std::ops::Range;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::options::{self, Time};
use evenkeel_wire::command::{CommandError, Expiry, SetCondition, SetOptions};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{TAKE, UPDATE};

use super::arguments::{argument, at_least, integer, pairs_from};
use super::collections::count_reply;
use super::keys::set_expiry;
use super::string_pages::stamp_of;
use super::transfer::take_value;
use super::{ADDS, Docs, FAST, READS, REMOVES, basic_row, number, spec};
use crate::command::properties::{
    CHANGES_TTL, COMPARES, CONDITIONAL, MULTI_MASTER, ONLY_READS, OVERWRITES, PLAIN_GET, PLAIN_SET,
    Properties, RETURNS_STRINGS, TIMED_IN_BATCHES, TOUCHES, WRITES_ARGUMENTS, only_if,
};
use crate::command::registry::{DataCommand, Handler};
use crate::command::scatter::Merge;
use crate::encoding::refusal::UnreadString;
use crate::evaluation::events::Event;
use crate::evaluation::{
    EvalError, EvalResult, Evaluation, REPLY_SIZE_MAX, VALUE_FRAMING_SIZE, WrittenBytes,
    past_limit, rejected, reply_too_large_text,
};
use crate::types::string::StringValue;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("append", 3, ADDS | FAST, ("2.0.0", "Appends bytes to a key's value."), append).with(TIMED_IN_BATCHES).notifying(&[Event::String("append")]),
    row("decr", 2, ADDS | FAST, ("1.0.0", "Subtracts 1 from an integer value."), |evaluation, arguments| incr_by(evaluation, arguments, -1)).needing(&[UPDATE]).with(WRITES_ARGUMENTS | TIMED_IN_BATCHES).notifying(&[Event::String("incrby")]),
    row("decrby", 3, ADDS | FAST, ("1.0.0", "Subtracts the given amount from an integer value."), |evaluation, arguments| incr_by(evaluation, arguments, options::decrement(arguments)?)).checked_by(|arguments| options::decrement(arguments).map(|_| 0)).needing(&[UPDATE]).with(WRITES_ARGUMENTS | TIMED_IN_BATCHES).notifying(&[Event::String("incrby")]),
    row("delifeq", 3, REMOVES | FAST, ("9.0.0", "Deletes a key if it has the given value."), del_if_equal).needing(&[TAKE]),
    row("get", 2, READS | FAST, ("1.0.0", "Returns a key's value."), get).with(RETURNS_STRINGS | PLAIN_GET | TIMED_IN_BATCHES),
    row("getdel", 2, REMOVES | FAST, ("6.2.0", "Returns a key's value and deletes the key."), get_del).needing(&[TAKE]).with(RETURNS_STRINGS | TIMED_IN_BATCHES),
    row("getex", -2, REMOVES | FAST, ("6.2.0", "Returns a key's value and sets its expiry."), get_ex).checked_by(check_get_ex).needing(&[UPDATE]).with(RETURNS_STRINGS | TOUCHES | CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("getrange", 4, READS, ("2.4.0", "Returns a byte range of a value."), get_range).checked_by(|arguments| offsets(arguments).map(|_| 0)).with(RETURNS_STRINGS),
    row("getset", 3, ADDS | FAST, ("1.0.0", "Sets a key and returns its old value."), |evaluation, arguments| set(evaluation, arguments, 1, SetOptions { get: true, ..SetOptions::default() })).needing(&[UPDATE]).with(RETURNS_STRINGS | CONDITIONAL | TIMED_IN_BATCHES),
    row("incr", 2, ADDS | FAST, ("1.0.0", "Adds 1 to an integer value."), |evaluation, arguments| incr_by(evaluation, arguments, 1)).needing(&[UPDATE]).with(WRITES_ARGUMENTS | TIMED_IN_BATCHES).notifying(&[Event::String("incrby")]),
    row("incrby", 3, ADDS | FAST, ("1.0.0", "Adds the given amount to an integer value."), |evaluation, arguments| incr_by(evaluation, arguments, integer(arguments, 1)?)).checked_by(|arguments| integer(arguments, 1).map(|_| 0)).needing(&[UPDATE]).with(WRITES_ARGUMENTS | TIMED_IN_BATCHES).notifying(&[Event::String("incrby")]),
    row("incrbyfloat", 3, ADDS | FAST, ("2.6.0", "Adds a floating-point amount to a numeric value."), incr_by_float).checked_by(|arguments| options::float_increment(arguments).map(|_| 0)).needing(&[UPDATE]).with(TIMED_IN_BATCHES).notifying(&[Event::String("incrbyfloat")]),
    row("mget", -2, READS | FAST, ("1.0.0", "Returns the values of several keys."), m_get).keys_every(1).split_and(Merge::Gather).with(RETURNS_STRINGS),
    row("mset", -3, ADDS, ("1.0.1", "Sets several keys. Atomic for keys in the same shard."), m_set).keys_every(2).split_and(Merge::AllOk).with(OVERWRITES | MULTI_MASTER),
    row("msetex", -4, ADDS, ("9.1.0", "Sets several keys atomically, with one TTL or condition."), m_set_ex).counting_pairs(1).checked_by(check_m_set_ex).with(MULTI_MASTER),
    row("msetnx", -3, ADDS, ("1.0.1", "Sets several keys if none of them exists."), m_set_nx).keys_every(2),
    row("psetex", 4, ADDS, ("2.6.0", "Sets a key with a TTL in milliseconds."), |evaluation, arguments| set(evaluation, arguments, 2, options::set_ex(arguments, Time::InMs)?)).checked_by(|arguments| options::set_ex(arguments, Time::InMs).map(|_| 0)).with(WRITES_ARGUMENTS | OVERWRITES | MULTI_MASTER | TIMED_IN_BATCHES),
    row("set", -3, ADDS, ("1.0.0", "Sets a key."), set_with_options).checked_by(check_set).with(WRITES_ARGUMENTS | MULTI_MASTER | TIMED_IN_BATCHES),
    row("setex", 4, ADDS, ("2.0.0", "Sets a key with a TTL in seconds."), |evaluation, arguments| set(evaluation, arguments, 2, options::set_ex(arguments, Time::InSeconds)?)).checked_by(|arguments| options::set_ex(arguments, Time::InSeconds).map(|_| 0)).with(WRITES_ARGUMENTS | OVERWRITES | MULTI_MASTER | TIMED_IN_BATCHES),
    row("setnx", 3, ADDS | FAST, ("1.0.0", "Sets a key if it does not exist."), set_nx).with(WRITES_ARGUMENTS | TIMED_IN_BATCHES),
    row("setrange", 4, ADDS, ("2.2.0", "Overwrites a value starting at an offset."), set_range).checked_by(|arguments| options::offset(arguments).map(|_| 0)).extending_to(set_range_extent).notifying(&[Event::String("setrange")]),
    row("strlen", 2, READS | FAST, ("2.2.0", "Returns the length of a value in bytes."), str_len).with(TIMED_IN_BATCHES),
    row("substr", 4, READS, ("1.0.0", "Returns a byte range of a value."), get_range).checked_by(|arguments| offsets(arguments).map(|_| 0)).with(RETURNS_STRINGS),
];

/// What `SET` writes.
#[derive(Clone, Copy)]
pub(super) enum NewValue<'a> {
    Bytes(&'a [u8]),
    OfTransferKey(&'a [u8]),
}

const fn row(
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    handler: Handler,
) -> DataCommand {
    basic_row(spec("string", name, arity, flags, docs), handler).extending_to(value_extent)
}

fn value_extent(arguments: List<'_>) -> usize {
    arguments.skip(1).iter().map(<[u8]>::len).fold(0, usize::max)
}

fn set_range_extent(arguments: List<'_>) -> usize {
    value_extent(arguments.skip(1)) + options::offset(arguments).unwrap_or(0) as usize
}

fn check_set(arguments: List<'_>) -> Result<Properties, CommandError> {
    if arguments.count() == 2 {
        return Ok(OVERWRITES | PLAIN_SET);
    }
    Ok(match options::set_options("set", arguments.skip(2))? {
        (options, Some(_)) => CONDITIONAL | COMPARES | only_if(options.get, RETURNS_STRINGS),
        (options, None) => properties_of(options),
    })
}

/// Invalid arguments are left to the handler, so that they do not abort a transaction.
fn check_m_set_ex(arguments: List<'_>) -> Result<Properties, CommandError> {
    Ok(m_set_ex_arguments(arguments).map_or(0, |(_, options)| properties_of(options)))
}

fn properties_of(options: SetOptions) -> Properties {
    match options {
        SetOptions { get: true, .. } => CONDITIONAL | RETURNS_STRINGS,
        SetOptions { condition: Some(_), .. } => CONDITIONAL,
        SetOptions { expiry, .. } => only_if(expiry != Expiry::Keep, OVERWRITES),
    }
}

fn check_get_ex(arguments: List<'_>) -> Result<Properties, CommandError> {
    Ok(only_if(options::get_ex(arguments)? == Expiry::Keep, ONLY_READS))
}

fn get<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let string = evaluation.open_string(key)?;
    if REPLY_SIZE_MAX < string.size() + VALUE_FRAMING_SIZE {
        let stamp = stamp_of(evaluation, key, &string).unwrap_or(0);
        return Err(past_limit(UnreadString { size: string.size(), stamp }.to_string()));
    }
    bulk_or_null(&string)
}

fn set_with_options<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let (options, expected) = options::set_options("set", arguments.skip(2))?;
    let value = NewValue::Bytes(argument(arguments, 1)?);
    set_if_equal(evaluation, (argument(arguments, 0)?, value), options, expected)
}

#[inline]
pub(super) fn set_if_equal<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    (key, value): (&'a [u8], NewValue<'a>),
    options: SetOptions,
    expected: Option<&[u8]>,
) -> EvalResult<'a> {
    if let Some(expected) = expected {
        let old = evaluation.open_string(key)?;
        if !is_equal(&old, expected)? {
            return if options.get { bulk_or_null(&old) } else { Ok(Reply::Null) };
        }
    }
    set_value(evaluation, (key, value), options)
}

fn set<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    value_index: usize,
    options: SetOptions,
) -> EvalResult<'a> {
    let value = NewValue::Bytes(argument(arguments, value_index)?);
    set_value(evaluation, (argument(arguments, 0)?, value), options)
}

fn set_value<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    (key, value): (&'a [u8], NewValue<'a>),
    options: SetOptions,
) -> EvalResult<'a> {
    // Read the key only if an option needs it, so that a plain `SET` has an empty read set.
    let (present, old) = if options.get {
        let old = evaluation.open_string(key)?;
        (old.exists.then_some(old.expires_at_ms), bulk_or_null(&old)?)
    } else if options.condition.is_some() || options.expiry == Expiry::Keep {
        (evaluation.lookup(key).map(|present| present.expires_at_ms), Reply::Null)
    } else {
        (None, Reply::Null)
    };
    let allowed = match options.condition {
        None => true,
        Some(SetCondition::Absent) => present.is_none(),
        Some(SetCondition::Present) => present.is_some(),
    };
    if !allowed {
        return Ok(old);
    }
    put(evaluation, (key, value), options.expiry, present)?;
    Ok(if options.get { old } else { Reply::OK })
}

/// `present` is the expiry time of the key, if it exists. Only `Expiry::Keep` needs it.
fn put<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    (key, value): (&'a [u8], NewValue<'a>),
    expiry: Expiry,
    present: Option<u64>,
) -> Result<(), EvalError<'a>> {
    let expires_at_ms = match expiry {
        Expiry::Clear => evaluation.default_expiry(key),
        Expiry::Keep if PlantedBug::KeepTtlIgnored.is_planted() => 0,
        Expiry::Keep => present.unwrap_or_else(|| evaluation.default_expiry(key)),
        Expiry::At(deadline) => evaluation.at_ms(key, deadline),
    };
    if expires_at_ms != 0 && expiry != Expiry::Keep {
        evaluation.events.put = &[Event::String("set"), Event::Generic("expire")];
    }
    match value {
        NewValue::Bytes(bytes) => evaluation.put(key, bytes, expires_at_ms),
        NewValue::OfTransferKey(from) => take_value(evaluation, [from, key], expires_at_ms),
    }
}

fn del_if_equal<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let is_deleted = is_equal(&evaluation.open_string(key)?, argument(arguments, 1)?)?;
    if is_deleted {
        evaluation.delete(key);
    }
    Ok(Reply::Integer(is_deleted.into()))
}

fn is_equal<'a>(string: &StringValue<'_, 'a>, expected: &[u8]) -> Result<bool, EvalError<'a>> {
    Ok(string.exists && string.size() == expected.len() && string.all()? == expected)
}

fn set_nx<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let value = argument(arguments, 1)?;
    let absent = evaluation.lookup(key).is_none();
    if absent {
        evaluation.put(key, value, evaluation.default_expiry(key))?;
    }
    Ok(Reply::Integer(i64::from(absent)))
}

fn get_del<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let old = evaluation.open_string(key)?;
    if old.exists {
        evaluation.delete(key);
    }
    bulk_or_null(&old)
}

fn get_ex<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let expiry = options::get_ex(arguments)?;
    let string = evaluation.open_string(key)?;
    let reply = bulk_or_null(&string)?;
    let expires_at_ms = match expiry {
        Expiry::Keep => string.expires_at_ms,
        Expiry::Clear => 0,
        Expiry::At(deadline) => evaluation.at_ms(key, deadline),
    };
    if string.exists && expires_at_ms != string.expires_at_ms {
        match (1..=evaluation.now_ms).contains(&expires_at_ms) {
            true => evaluation.delete(key),
            false => set_expiry(evaluation, key, expires_at_ms)?,
        }
    }
    Ok(reply)
}

fn append<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let value = argument(arguments, 1)?;
    let string = evaluation.open_string(key)?;
    let end = string.size();
    string.write(evaluation, &[(end, value)]).map(count_reply)
}

fn str_len<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    evaluation
        .lookup_as(key, ValueType::STRING)?
        .map_or(Ok(0), |it| evaluation.string_size(key, &it))
        .map(count_reply)
}

fn get_range<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let (start, end) = offsets(arguments)?;
    let string = evaluation.open_string(key)?;
    string.read(range(string.size(), start, end)).map(bulk)
}

fn set_range<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let offset = options::offset(arguments)? as usize;
    let value = argument(arguments, 2)?;
    if value.is_empty() {
        return str_len(evaluation, arguments); // An empty value writes nothing, not even padding.
    }
    let key = argument(arguments, 0)?;
    evaluation.open_string(key)?.write(evaluation, &[(offset, value)]).map(count_reply)
}

fn incr_by<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    delta: i64,
) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let string = evaluation.open_string(key)?;
    let old = if string.exists { parse_integer(&string.all()?) } else { Some(0) };
    let old = old.ok_or_else(|| rejected("ERR value is not an integer or out of range"))?;
    let new = old
        .checked_add(delta)
        .ok_or_else(|| rejected("ERR increment or decrement would overflow"))?;
    let text = WrittenBytes::join([itoa::Buffer::new().format(new).as_bytes()]);
    evaluation.put(key, text, string.expires_at_ms)?;
    Ok(Reply::Integer(new))
}

fn incr_by_float<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let delta = argument(arguments, 1)?;
    let string = evaluation.open_string(key)?;
    let old = if string.exists { string.all()? } else { b"0".into() };
    let new = number::add_float(&old, delta).map_err(rejected)?;
    let reply = Reply::bulk(&new);
    evaluation.put(key, new.into_bytes(), string.expires_at_ms)?;
    Ok(reply)
}

fn m_get<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let values = evaluation.read_strings(arguments.iter(), |it| it.map_or(Reply::Null, bulk))?;
    values.map(Reply::Array).ok_or_else(|| past_limit(reply_too_large_text()))
}

fn m_set<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    for (key, value) in pairs_from(arguments, 0) {
        evaluation.put(key, value, evaluation.default_expiry(key))?;
    }
    Ok(Reply::OK)
}

fn m_set_nx<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    for (key, _) in pairs_from(arguments, 0) {
        if evaluation.lookup(key).is_some() {
            return Ok(Reply::Integer(0));
        }
    }
    m_set(evaluation, arguments)?;
    Ok(Reply::Integer(1))
}

fn m_set_ex<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let (count, SetOptions { condition, expiry, .. }) = m_set_ex_arguments(arguments)?;
    let pairs = || pairs_from(arguments, 1).take(count);
    let mut present = vec![None; count];
    if condition.is_some() || expiry == Expiry::Keep {
        present =
            pairs().map(|(key, _)| evaluation.lookup(key).map(|it| it.expires_at_ms)).collect();
    }
    let is_allowed = match condition {
        None => true,
        Some(SetCondition::Absent) => present.iter().all(Option::is_none),
        Some(SetCondition::Present) => present.iter().all(Option::is_some),
    };
    if is_allowed {
        for ((key, value), old) in pairs().zip(present) {
            put(evaluation, (key, NewValue::Bytes(value)), expiry, old)?;
        }
    }
    Ok(Reply::Integer(is_allowed.into()))
}

/// Returns the number of keys, and the options.
fn m_set_ex_arguments(arguments: List<'_>) -> Result<(usize, SetOptions), CommandError> {
    let count = at_least(arguments, 0, 1, "ERR invalid numkeys value or out of range")?;
    if (arguments.count() - 1) / 2 < count {
        return Err(CommandError::Syntax);
    }
    match options::set_options("msetex", arguments.skip(1 + 2 * count as u32))? {
        (options @ SetOptions { get: false, .. }, None) => Ok((count, options)),
        _ => Err(CommandError::Syntax),
    }
}

fn offsets(arguments: List<'_>) -> Result<(i64, i64), CommandError> {
    Ok((integer(arguments, 1)?, integer(arguments, 2)?))
}

/// Returns the bytes from `start` to `end` inclusive. As in `GETRANGE`, negative offsets count from
/// the end.
fn range(size: usize, start: i64, end: i64) -> Range<usize> {
    if start < 0 && end < 0 && end < start {
        return 0..0; // Check before clamping, which could move both offsets to the first byte.
    }
    let size = size as i64;
    let from_front = |index: i64| if index < 0 { (size + index).max(0) } else { index };
    let start = from_front(start);
    let end = from_front(end).min(size - 1);
    if end < start { 0..0 } else { start as usize..end as usize + 1 }
}

fn bulk_or_null<'a>(string: &StringValue<'_, 'a>) -> EvalResult<'a> {
    if string.exists { string.all().map(bulk) } else { Ok(Reply::Null) }
}

fn bulk(bytes: Cow<'_, [u8]>) -> Reply {
    Reply::Bulk(bytes.into_owned().into())
}
