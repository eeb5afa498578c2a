//! `XINFO` and `XPENDING`.

use std::ops::{Range, RangeInclusive};

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use super::groups::{Counter, bad_subcommand, named_group, open_group};
use super::ids::{id_reply, parse_interval};
use super::read::first;
use super::{entries_reply, entry_reply};
use crate::command::handlers::arguments::{argument, integer, keyword};
use crate::command::handlers::collections::count_reply;
use crate::evaluation::{EvalError, EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::Stream;
use crate::types::collection::consumer_groups::{Consumer, Group, Pending};
use crate::types::collection::stream::Id;
use crate::types::collection::{Collection, Result, each};

const ALL_IDS: RangeInclusive<Id> = Id::MIN..=Id::MAX;
/// The length of each list in `XINFO STREAM FULL`.
const COUNT_DEFAULT: usize = 10;

type Field = (&'static str, Reply);

pub(super) fn stream<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let is = |at, name| keyword(arguments, at, &[name]).is_ok();
    let full_count = match arguments.count() {
        2 => None,
        3 if is(2, "full") => Some(COUNT_DEFAULT),
        5 if is(2, "full") && is(3, "count") => Some(match integer(arguments, 4)? {
            0 => usize::MAX,
            count => count.try_into().unwrap_or(COUNT_DEFAULT),
        }),
        _ => return Err(bad_subcommand(arguments, "XINFO")),
    };

    let state = stream.state();
    let len = stream.len();
    let groups = stream.groups()?;

    let mut fields = vec![
        ("length", count_reply(len)),
        // There is no radix tree, but clients expect these fields.
        ("radix-tree-keys", Reply::Integer(0)),
        ("radix-tree-nodes", Reply::Integer(0)),
        ("last-generated-id", id_reply(state.last_id)),
        ("max-deleted-entry-id", id_reply(state.max_deleted_id)),
        ("entries-added", number(state.added_count)),
        ("recorded-first-entry-id", id_reply(stream.id_at(0)?)),
    ];

    if let Some(count) = full_count {
        fields.push(("entries", entries_reply(stream.entries(first(0..len, count))?)));
        fields.push((
            "groups",
            Reply::Array(each(groups, |it| full_group(&mut stream, &it, count))?),
        ));
    } else {
        let ends = each(ends_of(0..len), |it| {
            Ok(stream.entries(it)?.pop().map_or(Reply::Null, entry_reply))
        })?;
        fields.push(("groups", count_reply(groups.len())));
        fields.extend(["first-entry", "last-entry"].into_iter().zip(ends));
    }
    Ok(map(fields))
}

pub(super) fn groups<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let all = each(stream.groups()?, |group| {
        let fields = [
            ("name", Reply::Bulk(group.name.clone())),
            ("consumers", count_reply(stream.consumer_count(&group)?)),
            ("pending", count_reply(stream.pending_ranks(&group, None, ALL_IDS)?.len())),
        ];
        Ok(map(fields.into_iter().chain(progress(&mut stream, &group)?)))
    });
    all.map(Reply::Array)
}

pub(super) fn consumers<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let group = named_group(&mut stream, arguments)?;
    let since = |ms| number(evaluation.now_ms.saturating_sub(ms));
    let all = each(stream.consumers(&group)?, |consumer| {
        Ok(map([
            ("name", Reply::Bulk(consumer.name.clone())),
            ("pending", count_reply(stream.pending_ranks(&group, Some(&consumer), ALL_IDS)?.len())),
            ("idle", since(consumer.seen_ms)),
            ("inactive", consumer.active_ms.map_or(Reply::Integer(-1), since)),
        ]))
    });
    all.map(Reply::Array)
}

pub(super) fn pending<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let name = argument(arguments, 1)?;

    let (idle_ms_min, at) = match arguments.count() {
        2 => {
            return open_group(evaluation, key, name, "")
                .and_then(|(mut stream, group)| summary(&mut stream, &group));
        }
        5..=8 if keyword(arguments, 2, &["idle"]).is_ok() => {
            (integer(arguments, 3)?.max(0) as u64, 4)
        }
        5..=8 => (0, 2),
        _ => return Err(CommandError::Syntax.into()),
    };

    let count = integer(arguments, at + 2)?.max(0) as usize;
    let ids = parse_interval(argument(arguments, at)?, argument(arguments, at + 1)?)?;
    let (mut stream, group) = open_group(evaluation, key, name, "")?;
    let mut ranks =
        match arguments.get(at + 3).map(|name| stream.consumer(&group, name)).transpose()? {
            Some(None) => 0..0,
            consumer => stream.pending_ranks(&group, consumer.flatten().as_ref(), ids)?,
        };

    let mut found = Vec::new();
    let start = ranks.start;
    let idle_ms = |pending: &Pending| evaluation.now_ms.saturating_sub(pending.delivered_ms);
    while found.len() < count && !ranks.is_empty() {
        // The steps double, so that chunks on disk take few rounds.
        let step = first(ranks.clone(), count.max(ranks.start - start));
        ranks.start = step.end;
        found.extend(
            stream.pending_at(&group, step)?.into_iter().filter(|it| idle_ms_min <= idle_ms(it)),
        );
    }

    Ok(Reply::Array(
        found.into_iter().take(count).map(|it| pending_reply(idle_ms(&it), it, true)).collect(),
    ))
}

fn summary(stream: &mut Collection<'_, '_>, group: &Group) -> Result<Reply> {
    let ranks = stream.pending_ranks(group, None, ALL_IDS)?;
    let mut reply = vec![count_reply(ranks.len())];
    reply.extend(each(ends_of(ranks), |it| {
        Ok(stream.pending_at(group, it)?.pop().map_or(Reply::Null, |it| id_reply(it.id)))
    })?);
    let counts = each(stream.consumers(group)?, |it| {
        let count = stream.pending_ranks(group, Some(&it), ALL_IDS)?.len();
        Ok((count != 0)
            .then(|| Reply::Array(vec![Reply::Bulk(it.name), Reply::bulk(count.to_string())])))
    })?;
    let counts = Vec::from_iter(counts.into_iter().flatten());
    reply.push(if counts.is_empty() { Reply::NullArray } else { Reply::Array(counts) });
    Ok(Reply::Array(reply))
}

fn full_group(stream: &mut Collection<'_, '_>, group: &Group, count: usize) -> Result<Reply> {
    let consumers = each(stream.consumers(group)?, |it| {
        let fields = [
            ("name", Reply::Bulk(it.name.clone())),
            ("seen-time", number(it.seen_ms)),
            ("active-time", it.active_ms.map_or(Reply::Integer(-1), number)),
        ];
        Ok(map(fields.into_iter().chain(pending_fields(stream, group, Some(&it), count)?)))
    })?;
    let mut fields = vec![("name", Reply::Bulk(group.name.clone()))];
    fields.extend(progress(stream, group)?);
    fields.extend(pending_fields(stream, group, None, count)?);
    fields.push(("consumers", Reply::Array(consumers)));
    Ok(map(fields))
}

fn progress(stream: &mut Collection<'_, '_>, group: &Group) -> Result<[Field; 3]> {
    Ok([
        ("last-delivered-id", id_reply(group.last_id)),
        ("entries-read", group.read_count.map_or(Reply::Null, number)),
        ("lag", Counter::of(stream)?.lag(group).map_or(Reply::Null, Reply::Integer)),
    ])
}

fn pending_fields(
    stream: &mut Collection<'_, '_>,
    group: &Group,
    consumer: Option<&Consumer>,
    count: usize,
) -> Result<[Field; 2]> {
    let ranks = stream.pending_ranks(group, consumer, ALL_IDS)?;
    let listed = stream.pending_at(group, first(ranks.clone(), count))?.into_iter();
    let listed = listed.map(|it| pending_reply(it.delivered_ms, it, consumer.is_none()));
    Ok([("pel-count", count_reply(ranks.len())), ("pending", Reply::Array(listed.collect()))])
}

fn pending_reply(ms: u64, pending: Pending, has_consumer: bool) -> Reply {
    let head = [id_reply(pending.id)]
        .into_iter()
        .chain(has_consumer.then_some(Reply::Bulk(pending.consumer)));
    Reply::Array(head.chain([ms, pending.delivery_count].map(number)).collect())
}

fn open<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    arguments: List<'a>,
) -> std::result::Result<Collection<'v, 'a>, EvalError<'a>> {
    Some(evaluation.open(argument(arguments, 1)?, Stream)?)
        .filter(|it| it.key_exists)
        .ok_or(rejected("ERR no such key"))
}

/// Returns the first rank and the last.
fn ends_of(ranks: Range<usize>) -> [Range<usize>; 2] {
    [first(ranks.clone(), 1), ranks.end - ranks.len().min(1)..ranks.end]
}

fn number(number: u64) -> Reply {
    Reply::Integer(number as i64)
}

fn map(fields: impl IntoIterator<Item = Field>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
}
