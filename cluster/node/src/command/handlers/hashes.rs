//! Commands on hashes.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::number::{parse_float, parse_integer};
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::UPDATE;

use super::arguments::{argument, integer, parse_score};
use super::collections::{contains, count_reply, len, names, pairs, remove, returns, row};
use super::sampling::{WHOLE_LEN_MAX, random, scan};
use super::{ADDS, FAST, READS, REMOVES, number};
use crate::command::registry::DataCommand;
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::Hash;
use crate::types::collection::{Collection, Element, Result, each};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(Hash, "hdel", -3, REMOVES | FAST, ("2.0.0", "Removes fields."), |evaluation, arguments| remove(evaluation, arguments, Hash, &[Event::Hash("hdel")])),
    row(Hash, "hexists", 3, READS | FAST, ("2.0.0", "Tests for a field."), |evaluation, arguments| contains(evaluation, arguments, Hash)),
    row(Hash, "hget", 3, READS | FAST, ("2.0.0", "Returns a field's value."), get).returning(returns::one),
    row(Hash, "hgetall", 2, READS, ("2.0.0", "Returns all fields with their values."), |evaluation, arguments| all(evaluation, arguments, |all| pairs(Hash, all))).returning(returns::all),
    row(Hash, "hincrby", 4, ADDS | FAST, ("2.0.0", "Adds an integer to a field."), increment).needing(&[UPDATE]),
    row(Hash, "hincrbyfloat", 4, ADDS | FAST, ("2.6.0", "Adds a decimal number to a field."), increment_float).needing(&[UPDATE]),
    row(Hash, "hkeys", 2, READS, ("2.0.0", "Returns all fields."), |evaluation, arguments| all(evaluation, arguments, |all| Reply::Array(names(all)))).returning(returns::all),
    row(Hash, "hlen", 2, READS | FAST, ("2.0.0", "Counts the fields."), |evaluation, arguments| len(evaluation, arguments, Hash)),
    row(Hash, "hmget", -3, READS | FAST, ("2.0.0", "Returns the values of several fields."), get_many).returning(|arguments| arguments.count()),
    row(Hash, "hmset", -4, ADDS | FAST, ("2.0.0", "Sets fields, and replies OK."), |evaluation, arguments| set(evaluation, arguments, "hmset").map(|_| Reply::OK)),
    row(Hash, "hrandfield", -2, READS, ("6.2.0", "Returns random fields."), |evaluation, arguments| random(evaluation, arguments, Hash)).returning(returns::counted::<1>).with_pairs(),
    row(Hash, "hscan", -3, READS, ("2.8.0", "Returns the next page of fields."), |evaluation, arguments| scan(evaluation, arguments, Hash)).returning(returns::counted::<WHOLE_LEN_MAX>),
    row(Hash, "hset", -4, ADDS | FAST, ("2.0.0", "Sets fields, and counts the new ones."), |evaluation, arguments| set(evaluation, arguments, "hset")),
    row(Hash, "hsetnx", 4, ADDS | FAST, ("2.0.0", "Sets a field if it is absent."), set_if_absent),
    row(Hash, "hstrlen", 3, READS | FAST, ("3.2.0", "Returns the size of a field's value."), value_size),
    row(Hash, "hvals", 2, READS, ("2.0.0", "Returns all values."), |evaluation, arguments| all(evaluation, arguments, values)).returning(returns::all),
];

fn get<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    value_of(&mut evaluation.open(argument(arguments, 0)?, Hash)?, argument(arguments, 1)?)
}

fn get_many<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    each(arguments.iter().skip(1), |field| value_of(&mut hash, field)).map(Reply::Array)
}

pub(super) fn value_of(hash: &mut Collection<'_, '_>, field: &[u8]) -> Result<Reply> {
    let Some((value, _)) = hash.get(field)? else { return Ok(Reply::Null) };
    let size = value.len();
    let reply = Reply::bulk(value);
    hash.charge(size).map(|()| reply)
}

fn value_size<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    Ok(count_reply(
        evaluation
            .open(argument(arguments, 0)?, Hash)?
            .get(argument(arguments, 1)?)?
            .map_or(0, |(value, _)| value.len()),
    ))
}

fn all<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    reply: fn(Vec<Element>) -> Reply,
) -> EvalResult<'a> {
    evaluation.open(argument(arguments, 0)?, Hash)?.all().map(reply)
}

fn values(elements: Vec<Element>) -> Reply {
    Reply::Array(elements.into_iter().map(|it| Reply::Bulk(it.value)).collect())
}

fn set<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>, name: &str) -> EvalResult<'a> {
    if arguments.count().is_multiple_of(2) {
        return Err(CommandError::ArgumentCount { name: name.into() }.into());
    }
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    let at = |index| arguments.get(index).unwrap_or_default();
    let added =
        hash.put_all(arguments.count() / 2, |pair| (at(2 * pair + 1), at(2 * pair + 2), 0.0))?;
    evaluation.save(hash, &[Event::Hash("hset")]).map(|()| count_reply(added))
}

fn set_if_absent<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    let field = argument(arguments, 1)?;
    let is_added = hash.get(field)?.is_none() && hash.put(field, argument(arguments, 2)?)?;
    evaluation.save(hash, &[Event::Hash("hset")]).map(|()| Reply::Integer(is_added.into()))
}

fn increment<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let field = argument(arguments, 1)?;
    let delta = integer(arguments, 2)?;
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    let old = hash.get(field)?.map_or(Some(0), |(value, _)| parse_integer(value));
    let old = old.ok_or_else(|| rejected("ERR hash value is not an integer"))?;
    let new = old
        .checked_add(delta)
        .ok_or_else(|| rejected("ERR increment or decrement would overflow"))?;
    hash.put_keeping_ttl(field, itoa::Buffer::new().format(new).as_bytes())?;
    evaluation.save(hash, &[Event::Hash("hincrby")]).map(|()| Reply::Integer(new))
}

fn increment_float<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let field = argument(arguments, 1)?;
    let delta = argument(arguments, 2)?;
    if parse_score(delta).ok_or(CommandError::NotFloat)?.is_infinite() {
        return Err(rejected("ERR value is NaN or Infinity"));
    }
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    let old = hash.get(field)?.map_or(&b"0"[..], |(value, _)| value);
    parse_float(old).ok_or_else(|| rejected("ERR hash value is not a float"))?;
    let new = number::add_float(old, delta).map_err(rejected)?;
    hash.put_keeping_ttl(field, new.as_bytes())?;
    evaluation.save(hash, &[Event::Hash("hincrbyfloat")]).map(|()| Reply::bulk(new))
}
