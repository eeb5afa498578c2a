//! `HSETEX`, `HGETEX` and `HGETDEL`, which set or read fields and change their TTLs in one step.

use std::collections::BTreeSet;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::command::options::Time;
use evenkeel_wire::reply::Reply;

use super::arguments::{argument, integer, keyword};
use super::collections::row;
use super::field_ttls::{expiry_time, fields_at, items_at};
use super::hashes::value_of;
use super::{ADDS, FAST, REMOVES};
use crate::command::properties::{ONLY_READS, Properties, TOUCHES, only_if};
use crate::command::registry::DataCommand;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation};
use crate::types::collection::Kind::Hash;
use crate::types::collection::{Collection, Edit, Result, each};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(Hash, "hgetdel", -5, REMOVES | FAST, ("9.1.0", "Returns the values of fields and removes the fields."), get_del).popping(|arguments| arguments.count()),
    row(Hash, "hgetex", -5, REMOVES | FAST, ("9.0.0", "Returns the values of fields and sets their expiry."), get_ex).popping(|arguments| arguments.count()).checked_by(check_get_ex).with(TOUCHES),
    row(Hash, "hsetex", -6, ADDS | FAST, ("9.0.0", "Sets fields with one TTL or condition."), set_ex),
];

const SET_OPTIONS: &[&str] = &["nx", "xx", "fnx", "fxx", "keepttl", "ex", "px", "exat", "pxat"];
const GET_OPTIONS: &[&str] = &["persist", "ex", "px", "exat", "pxat"];

/// The keywords before `FIELDS`. Those of one group exclude each other.
#[derive(Default)]
struct Options {
    key_condition: Option<&'static str>,
    field_condition: Option<&'static str>,
    ttl: Option<&'static str>,
    /// The unit and the index of the time that follows `ttl`.
    time: Option<(Time, usize)>,
    /// The index of the argument after the options.
    end: usize,
}

impl Options {
    fn read(arguments: List<'_>, accepted: &[&'static str]) -> Result<Options> {
        let mut options = Options { end: 1, ..Options::default() };
        while let Ok(option) = keyword(arguments, options.end, accepted) {
            let group = match option {
                "nx" | "xx" => &mut options.key_condition,
                "fnx" | "fxx" => &mut options.field_condition,
                _ => &mut options.ttl,
            };
            if group.replace(option).is_some_and(|earlier| earlier != option) {
                return Err(CommandError::Syntax.into());
            }
            options.end += 1;
            let time = match option {
                "ex" => Time::InSeconds,
                "px" => Time::InMs,
                "exat" => Time::AtSeconds,
                "pxat" => Time::AtMs,
                _ => continue,
            };
            options.time = Some((time, options.end));
            options.end += 1;
        }
        Ok(options)
    }

    /// Returns the expiry time in Unix milliseconds. Valkey checks it only after the key's type and condition.
    fn at_ms(&self, name: &str, arguments: List<'_>, now_ms: u64) -> Result<Option<u64>> {
        let Some((time, index)) = self.time else { return Ok(None) };
        Ok(Some(expiry_time(name, integer(arguments, index)?, time, now_ms)?))
    }
}

fn check_get_ex(arguments: List<'_>) -> std::result::Result<Properties, CommandError> {
    Ok(only_if(keyword(arguments, 1, &["fields"]).is_ok(), ONLY_READS))
}

fn set_ex<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let now_ms = evaluation.field_time_ms(key);
    let options = Options::read(arguments, SET_OPTIONS)?;
    let pairs = items_at(arguments, options.end, 2)?;
    let mut hash = evaluation.open(key, Hash)?;

    let fields = || pairs.iter().step_by(2);
    if let Some(condition) = options.key_condition
        && (hash.unexpired_len()? == 0) != (condition == "nx")
    {
        return Ok(Reply::Integer(0));
    }

    let at_ms = options.at_ms("hsetex", arguments, now_ms)?;
    let mut old_times = Vec::new();
    if options.field_condition.is_some() || options.ttl == Some("keepttl") {
        old_times = each(fields(), |field| hash.field_expiry(field))?;
    }
    if let Some(condition) = options.field_condition
        && old_times.iter().any(|old| old.is_none() != (condition == "fnx"))
    {
        return Ok(Reply::Integer(0));
    }

    if at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
        hash.remove_all(fields())?;
        return evaluation.save(hash, &[Event::Hash("hexpired")]).map(|()| Reply::Integer(1));
    }

    let at = |index| pairs.get(index).unwrap_or_default();
    hash.put_all(pairs.count() / 2, |pair| (at(2 * pair), at(2 * pair + 1), 0.0))?;
    let mut events: Events = &[Event::Hash("hset")];
    if let Some(at_ms) = at_ms {
        hash.edit_ttls(fields(), |_, _| Edit::Put(at_ms))?;
        events = &[Event::Hash("hset"), Event::Hash("hexpire")];
    } else if options.ttl.is_some() && old_times.iter().flatten().any(|old| *old != 0) {
        hash.edit_ttls(fields(), |index, _| Edit::Put(old_times[index].unwrap_or(0)))?;
    }
    evaluation.save(hash, events).map(|()| Reply::Integer(1))
}

fn get_ex<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let now_ms = evaluation.field_time_ms(key);
    let options = Options::read(arguments, GET_OPTIONS)?;
    let fields = fields_at(arguments, options.end)?;
    let mut hash = evaluation.open(key, Hash)?;
    let at_ms = options.at_ms("hgetex", arguments, now_ms)?;
    if at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
        let values = take(&mut hash, fields)?;
        return evaluation.save(hash, &[Event::Hash("hexpired")]).map(|()| values);
    }
    let values = each(fields, |field| value_of(&mut hash, field))?;
    if options.ttl.is_some() {
        let new = at_ms.unwrap_or(0);
        hash.edit_ttls(fields, |_, old| if old == new { Edit::Keep } else { Edit::Put(new) })?;
        let events: Events =
            if new == 0 { &[Event::Hash("hpersist")] } else { &[Event::Hash("hexpire")] };
        evaluation.save(hash, events)?;
    }
    Ok(Reply::Array(values))
}

fn get_del<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let fields = fields_at(arguments, 1)?;
    let mut hash = evaluation.open(argument(arguments, 0)?, Hash)?;
    let values = take(&mut hash, fields)?;
    evaluation.save(hash, &[Event::Hash("hdel")]).map(|()| values)
}

/// Removes fields, and returns their values. A field that is named again is absent by then.
fn take(hash: &mut Collection<'_, '_>, fields: List<'_>) -> Result<Reply> {
    let mut named = BTreeSet::new();
    let values = each(fields, |field| match named.insert(field) {
        true => value_of(hash, field),
        false => Ok(Reply::Null),
    })?;
    hash.remove_all(named).map(|_| Reply::Array(values))
}
