//! Commands on the TTLs of hash fields.

use evenkeel_core::probes::Probe;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::options::Time::{self, AtMs, AtSeconds, InMs, InSeconds};
use evenkeel_wire::reply::Reply;

use super::arguments::{argument, integer, keyword};
use super::keys::expiry_reply;
use super::restore::INCOMPLETE_EXPIRY_MS;
use super::transfer::is_transfer_key;
use super::{ADDS, FAST, READS, REMOVES, collections};
use crate::command::properties::NO_TOUCH;
use crate::command::registry::{DataCommand, Handler};
use crate::diagnostics::buggify::batch_limit;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::Hash;
use crate::types::collection::{Edit, Result, each};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("hexpire", -6, ADDS | FAST, "Sets the TTL of fields in seconds.", |evaluation, arguments| expire(evaluation, arguments, InSeconds, "hexpire")),
    row("hexpireat", -6, ADDS | FAST, "Sets the expiry of fields as a Unix time in seconds.", |evaluation, arguments| expire(evaluation, arguments, AtSeconds, "hexpireat")),
    row("hexpiretime", -5, READS | FAST, "Returns the expiry of fields as a Unix time in seconds.", |evaluation, arguments| expiry(evaluation, arguments, AtSeconds)).with(NO_TOUCH),
    row("hpersist", -5, REMOVES | FAST, "Removes the TTL of fields.", persist),
    row("hpexpire", -6, ADDS | FAST, "Sets the TTL of fields in milliseconds.", |evaluation, arguments| expire(evaluation, arguments, InMs, "hpexpire")),
    row("hpexpireat", -6, ADDS | FAST, "Sets the expiry of fields as a Unix time in milliseconds.", |evaluation, arguments| expire(evaluation, arguments, AtMs, "hpexpireat")),
    row("hpexpiretime", -5, READS | FAST, "Returns the expiry of fields as a Unix time in milliseconds.", |evaluation, arguments| expiry(evaluation, arguments, AtMs)).with(NO_TOUCH),
    row("hpttl", -5, READS | FAST, "Returns the remaining TTL of fields in milliseconds.", |evaluation, arguments| expiry(evaluation, arguments, InMs)).with(NO_TOUCH),
    row("hpurge", 2, REMOVES, "Frees some expired fields, and returns when the next one expires.", purge),
    row("httl", -5, READS | FAST, "Returns the remaining TTL of fields in seconds.", |evaluation, arguments| expiry(evaluation, arguments, InSeconds)).with(NO_TOUCH),
];

/// Each purged field may change another chunk.
const PURGE_COUNT_MAX: usize = 512;
const PURGE_SIZE_MAX: usize = 4 * 1024 * 1024;
const ABSENT: Reply = Reply::Integer(-2);

const fn row(
    name: &'static str,
    arity: i8,
    flags: u16,
    summary: &'static str,
    handler: Handler,
) -> DataCommand {
    collections::row(Hash, name, arity, flags, ("7.4.0", summary), handler)
}

/// Reads `FIELDS count field…`.
pub(super) fn fields_at(arguments: List<'_>, at: usize) -> Result<List<'_>> {
    items_at(arguments, at, 1)
}

/// Like `fields_at`, with `width` arguments for each field.
pub(super) fn items_at(arguments: List<'_>, at: usize, width: usize) -> Result<List<'_>> {
    let has_count = at + 1 < arguments.count() && keyword(arguments, at, &["fields"]).is_ok();
    match if has_count { integer(arguments, at + 1)? } else { 0 } {
        count @ 1.. if (count as usize).checked_mul(width) == Some(arguments.count() - at - 2) => {
            Ok(arguments.skip(at as u32 + 2))
        }
        _ if !has_count => {
            Err(rejected("ERR Mandatory argument FIELDS is missing or not at the right position"))
        }
        _ => Err(rejected(
            "ERR numfields should be greater than 0 and match the provided number of fields",
        )),
    }
}

/// Converts an argument of the command `name` to Unix milliseconds.
pub(super) fn expiry_time(name: &str, number: i64, time: Time, now_ms: u64) -> Result<u64> {
    let unit_ms = if matches!(time, InSeconds | AtSeconds) { 1000 } else { 1 };
    let start_ms = if matches!(time, InSeconds | InMs) { now_ms as i64 } else { 0 };
    let at_ms =
        number.checked_mul(unit_ms).filter(|ms| 0 <= *ms).and_then(|ms| ms.checked_add(start_ms));
    at_ms
        .map(|ms| ms as u64)
        .ok_or_else(|| rejected(format!("ERR invalid expire time in '{name}' command")))
}

fn expire<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    time: Time,
    name: &str,
) -> EvalResult<'a> {
    let condition = keyword(arguments, 2, &["nx", "xx", "gt", "lt"]).ok();
    let fields = fields_at(arguments, 2 + usize::from(condition.is_some()))?;
    let now_ms = evaluation.field_time_ms(argument(arguments, 0)?);
    let new = expiry_time(name, integer(arguments, 1)?, time, now_ms)?;
    let events: Events =
        if new <= now_ms { &[Event::Hash("hdel")] } else { &[Event::Hash("hexpire")] };
    edit(evaluation, (argument(arguments, 0)?, fields), events, |old| {
        let is_allowed = match condition {
            Some("nx") => old == 0,
            Some("xx") => old != 0,
            Some("gt") => old != 0 && old < new,
            Some(_) => old == 0 || new < old,
            None => true,
        };
        match is_allowed {
            false => (0, Edit::Keep),
            true if new <= now_ms => (2, Edit::Remove),
            true => (1, Edit::Put(new)),
        }
    })
}

fn persist<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let target = (argument(arguments, 0)?, fields_at(arguments, 1)?);
    edit(evaluation, target, &[Event::Hash("hpersist")], |old| {
        if old == 0 { (-1, Edit::Keep) } else { (1, Edit::Put(0)) }
    })
}

/// `decide` gets the expiry time of a field, and returns its reply and its change.
fn edit<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    (key, fields): (&'a [u8], List<'a>),
    events: Events,
    decide: impl Fn(u64) -> (i64, Edit<u64>),
) -> EvalResult<'a> {
    let mut hash = evaluation.open(key, Hash)?;
    let mut replies = vec![ABSENT; fields.count()];
    hash.edit_ttls(fields, |index, old| {
        let (code, edit) = decide(old);
        replies[index] = Reply::Integer(code);
        edit
    })?;
    evaluation.save(hash, events).map(|()| Reply::Array(replies))
}

fn expiry<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    time: Time,
) -> EvalResult<'a> {
    let fields = fields_at(arguments, 1)?;
    let key = argument(arguments, 0)?;
    let mut hash = evaluation.open(key, Hash)?;
    let now_ms = evaluation.field_time_ms(key);
    each(fields, |field| Ok(expiry_reply(hash.field_expiry(field)?, now_ms, time)))
        .map(Reply::Array)
}

/// Replies 0 if there is nothing to wait for.
fn purge<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    // A restore counts the fields that it has sent.
    if hash.expires_at_ms == INCOMPLETE_EXPIRY_MS || is_transfer_key(argument(arguments, 0)?) {
        return Ok(Reply::Integer(0));
    }
    Probe::FieldsPurged.reach_if(|| hash.has_expired_fields());
    hash.purge_fields(
        (PURGE_SIZE_MAX / (hash.element_size_max() + 1))
            .clamp(1, batch_limit(PURGE_COUNT_MAX, "field-purge")),
    )?;
    let next = Reply::Integer(hash.earliest_expiry() as i64);
    evaluation.save(hash, &[Event::Hash("hexpired")]).map(|()| next)
}
