//! One attempt of `XREAD` or `XREADGROUP`; see `blocking`.
//!
//! **Invariant.** A reply has all entries that were asked for, or is an error. A reader could not tell a shorter
//! one from the end of the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use super::groups::{Counter, Member, open_group};
use super::ids::{id_reply, parse_id};
use super::{entries_reply, entry_reply};
use crate::command::handlers::arguments::{argument, integer, keyword};
use crate::evaluation::{EvalResult, Evaluation, REPLY_SIZE_MAX, past_limit, rejected};
use crate::types::collection::Kind::Stream;
use crate::types::collection::stream::{Entry, Id};
use crate::types::collection::{Collection, Result, each};

/// This many entries are read together even if they may be too large for the reply.
const STEP_LEN_MIN: usize = 8;
const IN_GROUP_READ: &str = " in XREADGROUP with GROUP option";
/// Asks `XREADGROUP` for the pending entries after the largest id. That id itself means `>`, as in Redis, so this is
/// the one before it, marked by a leading zero.
pub(crate) const AFTER_ALL_IDS: &str = "18446744073709551615-018446744073709551614";

/// The arguments of `XREAD` or `XREADGROUP`.
#[derive(Default)]
pub(crate) struct Read<'a> {
    /// The names of the group and of the consumer.
    pub(crate) member: Option<(&'a [u8], &'a [u8])>,
    pub(crate) block_ms: Option<u64>,
    pub(crate) count: usize,
    is_acknowledged: bool,
    /// The indexes of the keys. As many ids follow.
    keys: Range<usize>,
}

/// Counts the bytes of a reply, so that one which is too large fails before all of it is read.
#[derive(Default)]
struct Budget {
    used: usize,
}

impl<'a> Read<'a> {
    pub(crate) fn parse(arguments: List<'a>, has_group: bool) -> Result<Read<'a>> {
        let mut read = Read { count: usize::MAX, ..Read::default() };
        let mut at = 0;

        loop {
            let name = keyword(arguments, at, &["block", "count", "group", "noack", "streams"])?;
            let value_count = match name {
                "noack" => 0,
                "group" => 2,
                _ => 1,
            };
            argument(arguments, at + value_count)?;

            match name {
                "block" => read.block_ms = Some(parse_timeout_ms(arguments, at + 1)?),
                "count" => {
                    read.count = Some(integer(arguments, at + 1)?)
                        .filter(|it| 0 < *it)
                        .map_or(usize::MAX, |it| it as usize)
                }
                "streams" => break,
                _ if !has_group => {
                    let name = name.to_uppercase();
                    return Err(rejected(format!(
                        "ERR The {name} option is only supported by XREADGROUP. You called XREAD instead."
                    )));
                }
                "group" => read.member = arguments.get(at + 1).zip(arguments.get(at + 2)),
                _ => read.is_acknowledged = true,
            }
            at += 1 + value_count;
        }

        let rest = arguments.count() - at - 1;
        if !rest.is_multiple_of(2) {
            let (name, id) = if has_group { ("xreadgroup", '>') } else { ("xread", '$') };
            return Err(rejected(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' must be specified."
            )));
        } else if has_group && read.member.is_none() {
            return Err(rejected("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(Read { keys: at + 1..at + 1 + rest / 2, ..read })
    }
}

impl Budget {
    /// Reads the items with these ranks.
    fn take<'v, 'a, T>(
        &mut self,
        stream: &mut Collection<'v, 'a>,
        mut ranks: Range<usize>,
        read: impl Fn(&mut Collection<'v, 'a>, Range<usize>) -> Result<Vec<T>>,
        size_of: impl Fn(&T) -> usize,
    ) -> Result<Vec<T>> {
        let mut taken = Vec::new();
        while !ranks.is_empty() {
            let fitting_count = (REPLY_SIZE_MAX - self.used) / stream.element_size_max().max(1);
            let step = first(ranks.clone(), STEP_LEN_MIN.max(fitting_count));
            ranks.start = step.end;

            let items = read(stream, step)?;
            self.used += items.iter().map(&size_of).sum::<usize>();
            if REPLY_SIZE_MAX < self.used {
                return Err(past_limit(format!(
                    "ERR the reply would be more than {REPLY_SIZE_MAX} bytes: ask for fewer entries with COUNT"
                )));
            }
            taken.extend(items);
        }
        Ok(taken)
    }

    fn entries(
        &mut self,
        stream: &mut Collection<'_, '_>,
        ranks: Range<usize>,
    ) -> Result<Vec<Entry>> {
        self.take(stream, ranks, Collection::entries, Entry::size)
    }
}

pub(super) fn read<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    has_group: bool,
) -> EvalResult<'a> {
    let read = Read::parse(arguments, has_group)?;
    let mut budget = Budget::default();

    // A key may be named twice, so each stream is opened once and saved at the end.
    let mut members = BTreeMap::new();
    let mut active = BTreeSet::new();

    let replies = each(read.keys.clone(), |at| {
        let key = argument(arguments, at)?;
        let id = argument(arguments, at + read.keys.len())?;
        let entries = if let Some((group, consumer)) = read.member {
            let mut member = match members.remove(key) {
                Some(member) => member,
                None => open_group(evaluation, key, group, IN_GROUP_READ)
                    .and_then(|(stream, group)| Member::join(stream, group, consumer))?,
            };
            let entries = match parse_group_id(id)? {
                Some(id) => {
                    Some(redeliver(&mut member, id, read.count, &mut budget, evaluation.now_ms)?)
                }
                None => deliver(&mut member, &read, &mut budget, evaluation.now_ms)?
                    .inspect(|_| active.extend((!read.is_acknowledged).then_some(key))),
            };
            members.insert(key, member);
            entries
        } else {
            read_after(&mut evaluation.open(key, Stream)?, id, read.count, &mut budget)?
        };
        Ok(entries.map(|entries| Reply::Array(vec![Reply::bulk(key), entries])))
    })?;

    each(members, |(key, member)| member.save(evaluation, active.contains(key)))?;
    let replies = Vec::from_iter(replies.into_iter().flatten());
    Ok(if replies.is_empty() { Reply::NullArray } else { Reply::Array(replies) })
}

pub(crate) fn probe<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let is_empty = backlog(evaluation, arguments)? == Reply::Integer(0);
    Ok(if is_empty { Reply::Null } else { Reply::simple(Stream.name()) })
}

/// Counts the entries that a group has not delivered.
pub(crate) fn backlog<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let (mut stream, group) =
        open_group(evaluation, argument(arguments, 0)?, argument(arguments, 1)?, IN_GROUP_READ)?;
    Ok(Reply::Integer(stream.ranks_of(group.last_id.after())?.len() as i64))
}

/// Returns the first `count` ranks.
pub(super) fn first(ranks: Range<usize>, count: usize) -> Range<usize> {
    ranks.start..ranks.start + count.min(ranks.len())
}

fn read_after(
    stream: &mut Collection<'_, '_>,
    id: &[u8],
    count: usize,
    budget: &mut Budget,
) -> Result<Option<Reply>> {
    let ranks = match id {
        b"$" => 0..0,
        b"+" => stream.ranks_of(stream.state().last_id..=Id::MAX)?,
        b">" => {
            return Err(rejected(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            ));
        }
        _ => stream.ranks_of(parse_id(id)?.after())?,
    };
    Ok(Some(budget.entries(stream, first(ranks, count))?)
        .filter(|it| !it.is_empty())
        .map(entries_reply))
}

/// Delivers entries that are new to the group.
fn deliver(
    member: &mut Member<'_, '_>,
    read: &Read<'_>,
    budget: &mut Budget,
    now_ms: u64,
) -> Result<Option<Reply>> {
    let Member { stream, group, consumer, .. } = member;
    let ranks = first(stream.ranks_of(group.last_id.after())?, read.count);
    let entries = budget.entries(stream, ranks)?;
    if entries.is_empty() {
        return Ok(None);
    } else if !read.is_acknowledged {
        each(&entries, |it| stream.put_pending(group, &consumer.delivery(it.id, now_ms, 1)))?;
    }
    let counter = Counter::of(stream)?;
    entries.iter().for_each(|it| counter.advance(group, it.id));
    stream.extend(&[group.export()]).map(|()| Some(entries_reply(entries)))
}

/// Delivers the consumer's pending entries again. One that was deleted has no fields.
fn redeliver(
    member: &mut Member<'_, '_>,
    after: Id,
    count: usize,
    budget: &mut Budget,
    now_ms: u64,
) -> Result<Reply> {
    let Member { stream, group, consumer, .. } = member;
    let ranks = first(stream.pending_ranks(group, Some(consumer), after.after())?, count);
    let load = |stream: &mut Collection<'_, '_>, ranks| {
        each(stream.pending_at(group, ranks)?, |it| {
            Ok((
                stream.entry(it.id)?.unwrap_or(Entry { id: it.id, fields: Vec::new() }),
                it.delivery_count,
            ))
        })
    };
    let replies =
        each(budget.take(stream, ranks, load, |(entry, _)| entry.size())?, |(entry, count)| {
            if entry.fields.is_empty() {
                return Ok(Reply::Array(vec![id_reply(entry.id), Reply::NullArray]));
            }
            stream.put_pending(
                group,
                &consumer.delivery(entry.id, now_ms, count.saturating_add(1)),
            )?;
            Ok(entry_reply(entry))
        });
    replies.map(Reply::Array)
}

/// Returns `None` for new entries.
fn parse_group_id(text: &[u8]) -> Result<Option<Id>> {
    match text {
        b">" => Ok(None),
        _ if text == AFTER_ALL_IDS.as_bytes() => Ok(Some(Id::MAX)),
        [id @ (b'$' | b'+')] => Err(rejected(format!(
            "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
             consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID would just \
             return an empty result set.",
            id = char::from(*id)
        ))),
        _ => Ok(Some(parse_id(text)?).filter(|id| *id != Id::MAX)),
    }
}

fn parse_timeout_ms(arguments: List<'_>, index: usize) -> std::result::Result<u64, CommandError> {
    let ms = integer(arguments, index)
        .or(Err(CommandError::Other("ERR timeout is not an integer or out of range")))?;
    ms.try_into().or(Err(CommandError::Other("ERR timeout is negative")))
}
