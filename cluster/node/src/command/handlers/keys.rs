//! Commands that apply to a key of any type: deletion, expiry, renaming and introspection.

use std::collections::BTreeSet;

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::store::Store;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::options::{self, Time};
use evenkeel_wire::command::{CommandError, ExpireCondition};
use evenkeel_wire::number::parse_integer;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{DELETE, READ, TAKE, WRITE};

use super::arguments::argument;
use super::{ADDS, Docs, FAST, READS, REMOVES, basic_row, spec};
use crate::command::properties::{
    CHANGES_TTL, CONDITIONAL, COPIES, DELETES, MULTI_MASTER, NAMES_DATABASE, NO_TOUCH, Properties,
    TIMED_IN_BATCHES, WRITES_ARGUMENTS, only_if,
};
use crate::command::registry::{DataCommand, Handler};
use crate::command::scatter::Merge;
use crate::evaluation::events::{Event, WriteEvents};
use crate::evaluation::{EvalError, EvalResult, Evaluation, LiveKey, ValueLocation, rejected};
use crate::types::collection::{Kind, type_name};

/// Maximum length in bytes of a string that `OBJECT ENCODING` reports as `embstr`. Longer strings
/// are `raw`.
const EMBEDDED_SIZE_MAX: usize = 44;

/// Maximum length in bytes of a string that can be an `int`: the length of `-9223372036854775808`.
const INTEGER_SIZE_MAX: usize = 20;

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. \
     `evenkeel hot-keys` works with any policy.";
const NO_IDLE_TIME: &str = "ERR idle time not tracked: access times are not recorded.";

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("copy", -3, ADDS, ("6.2.0", "Copies a key."), copy).keys(1, 2).with(COPIES).checked_by(check_copy).needing(&[READ, WRITE]).notifying(&[Event::Generic("copy_to")]),
    row("del", -2, REMOVES, ("1.0.0", "Deletes keys."), del).keys_every(1).split_and(Merge::Sum).needing(&[DELETE]).with(WRITES_ARGUMENTS | DELETES | MULTI_MASTER),
    row("exists", -2, READS | FAST, ("1.0.0", "Counts how many of the given keys exist."), exists).keys_every(1).split_and(Merge::Sum).with(NO_TOUCH),
    row("expire", -3, REMOVES | FAST, ("1.0.0", "Sets a key's TTL in seconds."), |evaluation, arguments| expire(evaluation, arguments, Time::InSeconds)).checked_by(|arguments| check_expire(arguments, Time::InSeconds)).with(CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("expireat", -3, REMOVES | FAST, ("1.2.0", "Sets a key's expiry as a Unix time in seconds."), |evaluation, arguments| expire(evaluation, arguments, Time::AtSeconds)).checked_by(|arguments| check_expire(arguments, Time::AtSeconds)).with(CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("expiretime", 2, READS | FAST, ("7.0.0", "Returns a key's expiry as a Unix time in seconds."), |evaluation, arguments| expiry(evaluation, arguments, Time::AtSeconds)).with(NO_TOUCH),
    basic_row(spec("server", "memory|usage", -3, READS, ("4.0.0", "Returns the memory used by a key, in bytes.")), memory_usage).keys(2, 2).checked_by(|arguments| options::memory_usage(arguments).map(|_| 0)).with(NO_TOUCH),
    row("object|encoding", 3, READS, ("2.2.3", "Returns the encoding of a value."), encoding).keys(2, 2).with(NO_TOUCH),
    row("object|freq", 3, READS, ("4.0.0", "Returns how often a key is used, under an LFU policy."), frequency).keys(2, 2).with(NO_TOUCH),
    row("object|idletime", 3, READS, ("2.2.3", "Returns an error, because idle time is not tracked."), |evaluation, arguments| if_present(evaluation, arguments, Reply::error(NO_IDLE_TIME))).keys(2, 2).with(NO_TOUCH),
    row("object|refcount", 3, READS, ("2.2.3", "Returns 1."), |evaluation, arguments| if_present(evaluation, arguments, Reply::Integer(1))).keys(2, 2).with(NO_TOUCH),
    row("persist", 2, REMOVES | FAST, ("2.2.0", "Removes a key's expiry."), persist).with(CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("pexpire", -3, REMOVES | FAST, ("2.6.0", "Sets a key's TTL in milliseconds."), |evaluation, arguments| expire(evaluation, arguments, Time::InMs)).checked_by(|arguments| check_expire(arguments, Time::InMs)).with(CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("pexpireat", -3, REMOVES | FAST, ("2.6.0", "Sets a key's expiry as a Unix time in milliseconds."), |evaluation, arguments| expire(evaluation, arguments, Time::AtMs)).checked_by(|arguments| check_expire(arguments, Time::AtMs)).with(CHANGES_TTL | MULTI_MASTER | TIMED_IN_BATCHES),
    row("pexpiretime", 2, READS | FAST, ("7.0.0", "Returns a key's expiry as a Unix time in milliseconds."), |evaluation, arguments| expiry(evaluation, arguments, Time::AtMs)).with(NO_TOUCH),
    row("pttl", 2, READS | FAST, ("2.6.0", "Returns a key's remaining TTL in milliseconds."), |evaluation, arguments| expiry(evaluation, arguments, Time::InMs)).with(NO_TOUCH | TIMED_IN_BATCHES),
    row("rename", 3, REMOVES, ("1.0.0", "Renames a key."), rename).keys(1, 2).with(COPIES).needing(&[TAKE, WRITE]),
    row("renamenx", 3, REMOVES | FAST, ("1.0.0", "Renames a key if the new key does not exist."), rename_nx).keys(1, 2).with(COPIES).needing(&[TAKE, WRITE]),
    row("touch", -2, READS | FAST, ("3.2.1", "Marks keys as recently used."), exists).keys_every(1).split_and(Merge::Sum),
    row("ttl", 2, READS | FAST, ("1.0.0", "Returns a key's remaining TTL in seconds."), |evaluation, arguments| expiry(evaluation, arguments, Time::InSeconds)).with(NO_TOUCH | TIMED_IN_BATCHES),
    row("type", 2, READS | FAST, ("1.0.0", "Returns the type of a value."), type_of).with(NO_TOUCH | TIMED_IN_BATCHES),
    row("unlink", -2, REMOVES | FAST, ("4.0.0", "Deletes keys."), del).keys_every(1).split_and(Merge::Sum).needing(&[DELETE]).with(WRITES_ARGUMENTS | DELETES | MULTI_MASTER),
];

const fn row(
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    handler: Handler,
) -> DataCommand {
    basic_row(spec("generic", name, arity, flags, docs), handler).extending_to(|_| 0)
}

fn check_expire(arguments: List<'_>, time: Time) -> Result<Properties, CommandError> {
    Ok(only_if(options::expire(arguments, time)?.1.is_some(), CONDITIONAL))
}

fn check_copy(arguments: List<'_>) -> Result<Properties, CommandError> {
    Ok(only_if(options::copy(arguments)?.1.is_some(), NAMES_DATABASE))
}

fn del<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut deleted = BTreeSet::new();
    for key in arguments {
        if evaluation.lookup(key).is_some() && deleted.insert(key) {
            evaluation.delete(key);
        }
    }
    Ok(Reply::Integer(deleted.len() as i64))
}

fn exists<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let count = arguments.iter().filter(|key| evaluation.lookup(key).is_some()).count();
    Ok(Reply::Integer(count as i64))
}

fn expire<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    time: Time,
) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let (deadline, condition) = options::expire(arguments, time)?;
    let Some(present) = evaluation.lookup(key) else { return Ok(Reply::Integer(0)) };
    let old = present.expires_at_ms;
    let new = evaluation.at_ms(key, deadline);
    let allowed = match condition {
        None => true,
        Some(ExpireCondition::Absent) => old == 0,
        Some(ExpireCondition::Present) => old != 0,
        Some(ExpireCondition::Later) => old != 0 && old < new,
        Some(ExpireCondition::Earlier) => old == 0 || new < old,
        Some(ExpireCondition::PresentEarlier) => old != 0 && new < old,
    };
    if !allowed {
        return Ok(Reply::Integer(0));
    }
    if new <= evaluation.now_ms {
        evaluation.delete(key); // The value is not needed, so it is not read from disk.
    } else {
        set_expiry(evaluation, key, new)?;
    }
    Ok(Reply::Integer(1))
}

fn expiry<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    time: Time,
) -> EvalResult<'a> {
    let found = evaluation.lookup(argument(arguments, 0)?);
    Ok(expiry_reply(found.map(|it| it.expires_at_ms), evaluation.now_ms, time))
}

/// Replies -1 for no expiry, and -2 for something absent. Seconds are rounded.
pub(super) fn expiry_reply(at_ms: Option<u64>, now_ms: u64, time: Time) -> Reply {
    let Some(at_ms @ 1..) = at_ms else { return Reply::Integer(at_ms.map_or(-2, |_| -1)) };
    Reply::Integer(match time {
        Time::InSeconds => (at_ms - now_ms + 500) / 1000,
        Time::InMs => at_ms - now_ms,
        Time::AtSeconds => (at_ms + 500) / 1000,
        Time::AtMs => at_ms,
    } as i64)
}

fn persist<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let volatile = evaluation.lookup(key).is_some_and(|present| present.expires_at_ms != 0);
    if volatile {
        set_expiry(evaluation, key, 0)?;
    }
    Ok(Reply::Integer(i64::from(volatile)))
}

fn type_of<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    Ok(Reply::simple(evaluation.lookup(key).map_or("none", |it| type_name(it.value_type))))
}

fn rename<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let from = argument(arguments, 0)?;
    let to = argument(arguments, 1)?;
    evaluation.lookup(from).ok_or_else(|| rejected("ERR no such key"))?;
    if from != to {
        move_to(evaluation, from, to)?;
    }
    Ok(Reply::OK)
}

fn rename_nx<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let from = argument(arguments, 0)?;
    let to = argument(arguments, 1)?;
    evaluation.lookup(from).ok_or_else(|| rejected("ERR no such key"))?;
    if evaluation.lookup(to).is_some() {
        return Ok(Reply::Integer(0));
    }
    move_to(evaluation, from, to)?;
    Ok(Reply::Integer(1))
}

fn copy<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let from = argument(arguments, 0)?;
    let to = argument(arguments, 1)?;
    let (replace, _) = options::copy(arguments)?;
    if from == to {
        return Err(rejected("ERR source and destination objects are the same"));
    }
    if evaluation.lookup(from).is_none() || (!replace && evaluation.lookup(to).is_some()) {
        return Ok(Reply::Integer(0));
    }
    copy_to(evaluation, from, to, false)?;
    Ok(Reply::Integer(1))
}

fn if_present<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    reply: Reply,
) -> EvalResult<'a> {
    Ok(evaluation.lookup(argument(arguments, 1)?).map_or(Reply::Null, |_| reply))
}

fn frequency<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let count = evaluation.view.frequency(argument(arguments, 1)?);
    let reply = count.map_or(Reply::error(NO_FREQUENCY), |count| Reply::Integer(count.into()));
    if_present(evaluation, arguments, reply)
}

/// Returns an upper bound on the key's memory use in bytes: the key, the per-item overhead, and
/// the value unless it is only on disk. The size of chunks is estimated from a few elements.
fn memory_usage<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 1)?;
    let Some(present) = evaluation.lookup(key) else { return Ok(Reply::Null) };
    let chunks_size = match Kind::of(present.value_type) {
        _ if !present.value_type.has_chunks() => 0,
        Some(kind) => evaluation.open(key, kind)?.estimate_size()?,
        None => evaluation.load_string(key, &present)?.stored_size()?,
    };
    let value_size = match present.location {
        ValueLocation::Memory(value) => value.len(),
        ValueLocation::Disk { .. } => 0,
    };
    Ok(Reply::Integer(Store::item_size_max(key.len(), value_size) as i64 + chunks_size as i64))
}

fn encoding<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 1)?;
    let Some(found) = evaluation.lookup(key) else { return Ok(Reply::Null) };
    let size = found.size();
    let value_type = found.value_type;
    if let Some(kind) = Kind::of(value_type) {
        return Ok(Reply::text(match kind {
            Kind::Stream => "stream",
            _ if !value_type.has_chunks() => "listpack",
            Kind::Hash | Kind::Set => "hashtable",
            Kind::List => "quicklist",
            Kind::SortedSet => "skiplist",
        }));
    }
    if value_type.has_chunks() || EMBEDDED_SIZE_MAX < size {
        return Ok(Reply::text("raw"));
    }
    let is_integer =
        size <= INTEGER_SIZE_MAX && parse_integer(&evaluation.open_string(key)?.all()?).is_some();
    Ok(Reply::text(if is_integer { "int" } else { "embstr" }))
}

/// Rewrites an existing key with a new expiry time.
pub(super) fn set_expiry<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    key: &'a [u8],
    expires_at_ms: u64,
) -> Result<(), EvalError<'a>> {
    let Some(found) = evaluation.lookup(key) else { return Ok(()) };
    evaluation.events.put =
        if expires_at_ms == 0 { &[Event::Generic("persist")] } else { &[Event::Generic("expire")] };
    if found.is_string() {
        return evaluation
            .load_string(key, &LiveKey { expires_at_ms, ..found })?
            .write(evaluation, &[])
            .map(drop);
    }
    evaluation.put_typed(key, (found.load(key)?.to_vec(), found.value_type), expires_at_ms);
    Ok(())
}

fn move_to<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    from: &'a [u8],
    to: &'a [u8],
) -> Result<(), EvalError<'a>> {
    evaluation.events = WriteEvents {
        put: &[Event::Generic("rename_to")],
        delete: &[Event::Generic("rename_from")],
    };
    copy_to(evaluation, from, to, true)?;
    evaluation.delete(from);
    Ok(())
}

/// Copies an existing key, including its expiry time.
fn copy_to<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    from: &'a [u8],
    to: &'a [u8],
    is_move: bool,
) -> Result<(), EvalError<'a>> {
    let Some(mut found) = evaluation.lookup(from) else { return Ok(()) };
    if !found.value_type.has_chunks() && PlantedBug::RenameDropsTtl.is_planted() {
        found.expires_at_ms = 0;
    }
    copy_value(evaluation, [from, to], &found, is_move)
}

/// Gives `to` the value of `from`, with the expiry time in `found`.
pub(super) fn copy_value<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    [from, to]: [&'a [u8]; 2],
    found: &LiveKey<'v>,
    is_move: bool,
) -> Result<(), EvalError<'a>> {
    if found.value_type.has_chunks() {
        return evaluation.copy_chunked(from, to, found, is_move);
    }
    evaluation.put_typed(to, (found.load(from)?.to_vec(), found.value_type), found.expires_at_ms);
    Ok(())
}
