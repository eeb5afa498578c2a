//! Commands on streams. This file has the rows, and the commands that add, remove and list entries.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;

use self::ids::{NewId, id_reply, parse_id, parse_interval};
pub(crate) use self::read::{AFTER_ALL_IDS, Read, backlog, probe};
use self::trim::Trim;
use super::arguments::{argument, integer, keyword};
use super::collections::{End, count_reply, count_true, len, returns, row};
use super::{ADDS, FAST, READS, REMOVES};
use crate::command::properties::CONSUMES;
use crate::command::registry::DataCommand;
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::Stream;
use crate::types::collection::each;
use crate::types::collection::stream::{Entry, Id};

mod claim;
mod groups;
mod ids;
mod info;
mod read;
mod trim;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(Stream, "xack", -4, REMOVES | FAST, ("5.0.0", "Acknowledges pending entries."), groups::acknowledge).with(CONSUMES),
    row(Stream, "xadd", -5, ADDS | FAST, ("5.0.0", "Appends an entry."), add),
    row(Stream, "xautoclaim", -6, REMOVES | FAST, ("6.2.0", "Finds idle pending entries and gives them to a consumer."), claim::claim_idle).popping(returns::counted::<100>),
    row(Stream, "xclaim", -6, REMOVES | FAST, ("5.0.0", "Gives pending entries to a consumer."), claim::claim).popping(|arguments| arguments.count()),
    row(Stream, "xdel", -3, REMOVES | FAST, ("5.0.0", "Removes entries."), delete),
    row(Stream, "xgroup|create", -5, ADDS, ("5.0.0", "Creates a consumer group."), groups::create).keys(2, 2).with(CONSUMES),
    row(Stream, "xgroup|createconsumer", 5, ADDS, ("6.2.0", "Creates a consumer."), groups::create_consumer).keys(2, 2).with(CONSUMES),
    row(Stream, "xgroup|delconsumer", 5, REMOVES, ("5.0.0", "Removes a consumer and its pending entries."), groups::delete_consumer).keys(2, 2),
    row(Stream, "xgroup|destroy", 4, REMOVES, ("5.0.0", "Removes a consumer group."), groups::destroy).keys(2, 2),
    row(Stream, "xgroup|setid", -5, REMOVES, ("5.0.0", "Sets the last id that a group has delivered."), groups::set_id).keys(2, 2),
    row(Stream, "xinfo|consumers", 4, READS, ("5.0.0", "Describes the consumers of a group."), info::consumers).keys(2, 2).returning(returns::counted::<100>),
    row(Stream, "xinfo|groups", 3, READS, ("5.0.0", "Describes the consumer groups."), info::groups).keys(2, 2).returning(returns::counted::<100>),
    row(Stream, "xinfo|stream", -3, READS, ("5.0.0", "Describes a stream."), info::stream).keys(2, 2).returning(|arguments| if arguments.count() == 2 { 2 } else { usize::MAX }),
    row(Stream, "xlen", 2, READS | FAST, ("5.0.0", "Counts the entries."), |evaluation, arguments| len(evaluation, arguments, Stream)),
    row(Stream, "xpending", -3, READS, ("5.0.0", "Lists the pending entries of a group."), info::pending).returning(returns::counted::<100>),
    row(Stream, "xrange", -4, READS, ("5.0.0", "Returns the entries between two ids."), |evaluation, arguments| range(evaluation, arguments, End::First)).returning(|arguments| range_count(arguments).unwrap_or(0)),
    row(Stream, "xread", -4, READS, ("5.0.0", "Returns the entries after an id, or waits for them."), |evaluation, arguments| read::read(evaluation, arguments, false)).reading_streams().returning(|arguments| Read::parse(arguments, false).map_or(0, |it| it.count)),
    row(Stream, "xreadgroup", -7, REMOVES, ("5.0.0", "Delivers entries to a consumer, or waits for them."), |evaluation, arguments| read::read(evaluation, arguments, true)).reading_streams().popping(|arguments| Read::parse(arguments, true).map_or(0, |it| it.count)).with(CONSUMES),
    row(Stream, "xrevrange", -4, READS, ("5.0.0", "XRANGE from the newest entry to the oldest."), |evaluation, arguments| range(evaluation, arguments, End::Last)).returning(|arguments| range_count(arguments).unwrap_or(0)),
    row(Stream, "xsetid", -3, ADDS | FAST, ("5.0.0", "Sets the last id of a stream."), set_id),
    row(Stream, "xtrim", -4, REMOVES, ("5.0.0", "Removes the oldest entries."), trim),
];

/// Returns a stream's last id, to the node of a blocked client.
pub(crate) fn last_id<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    Ok(id_reply(evaluation.open(argument(arguments, 0)?, Stream)?.state().last_id))
}

fn add<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let trim = Trim::parse(arguments, true)?;
    let new_id = arguments.get(trim.end).map(NewId::parse).transpose()?;
    trim.check(true)?;
    let field_count = arguments.count().saturating_sub(trim.end + 1);
    let new_id = new_id.filter(|_| field_count != 0 && field_count.is_multiple_of(2));
    let new_id = new_id.ok_or_else(|| CommandError::ArgumentCount { name: "xadd".into() })?;
    if new_id == NewId::Exact(Id::MIN) {
        return Err(rejected("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    if !stream.key_exists && !trim.creates {
        return Ok(Reply::Null);
    }
    let state = stream.state_mut();
    let id = new_id.resolve(state.last_id, evaluation.now_ms)?;
    (state.last_id, state.added_count) = (id, state.added_count.saturating_add(1));
    stream.extend(&[Entry::export(id, arguments.iter().skip(trim.end + 1))])?;
    let is_trimmed = trim.apply(&mut stream)? != 0;
    evaluation
        .save(
            stream,
            if is_trimmed {
                &[Event::Stream("xadd"), Event::Stream("xtrim")]
            } else {
                &[Event::Stream("xadd")]
            },
        )
        .map(|()| id_reply(id))
}

fn trim<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let trim = Trim::parse(arguments, false)?;
    trim.check(false)?;
    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    let count = trim.apply(&mut stream)?;
    evaluation.save(stream, &[Event::Stream("xtrim")]).map(|()| count_reply(count))
}

fn delete<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    if !stream.key_exists {
        return Ok(Reply::Integer(0));
    }
    let removed = each(arguments.iter().skip(1), |text| {
        let id = parse_id(text)?;
        let ranks = stream.ranks_of(id..=id)?;
        if !ranks.is_empty() {
            stream.state_mut().max_deleted_id = stream.state().max_deleted_id.max(id);
        }
        stream.remove_entries(ranks.clone()).map(|()| !ranks.is_empty())
    })?;
    evaluation.save(stream, &[Event::Stream("xdel")]).map(|()| count_true(&removed))
}

fn range<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>, end: End) -> EvalResult<'a> {
    let bounds = end.order(vec![argument(arguments, 1)?, argument(arguments, 2)?]);
    let ids = parse_interval(bounds[0], bounds[1])?;
    let count = range_count(arguments)?;
    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    if stream.key_exists && count == 0 {
        return Ok(Reply::NullArray);
    }
    let all = stream.ranks_of(ids)?;
    let taken = end.ranks(0..count, all.len());
    Ok(entries_reply(end.order(stream.entries(all.start + taken.start..all.start + taken.end)?)))
}

fn range_count(arguments: List<'_>) -> Result<usize, CommandError> {
    (3..arguments.count()).step_by(2).try_fold(usize::MAX, |_, at| {
        keyword(arguments, at, &["count"])?;
        Ok(integer(arguments, at + 1)?.max(0) as usize)
    })
}

fn set_id<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let smaller =
        |than| Err(rejected(format!("ERR The ID specified in XSETID is smaller than {than}")));

    let id = parse_id(argument(arguments, 1)?)?;
    let mut added_count = None;
    let mut max_deleted_id = Id::MIN;
    for at in (2..arguments.count()).step_by(2) {
        if keyword(arguments, at, &["entriesadded", "maxdeletedid"])? == "entriesadded" {
            let count = u64::try_from(integer(arguments, at + 1)?);
            added_count = Some(count.map_err(|_| rejected("ERR entries_added must be positive"))?);
        } else {
            max_deleted_id = parse_id(argument(arguments, at + 1)?)?;
        }
        if id < max_deleted_id {
            return smaller("the provided max_deleted_entry_id");
        }
    }

    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    if !stream.key_exists {
        return Err(rejected("ERR no such key"));
    } else if id < stream.state().max_deleted_id {
        return smaller("current max_deleted_entry_id");
    } else if !stream.ranks_of(id.after())?.is_empty() {
        return smaller("the target stream top item");
    } else if added_count.is_some_and(|count| count < stream.len() as u64) {
        return Err(rejected(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }

    let state = stream.state_mut();
    (state.last_id, state.added_count) = (id, added_count.unwrap_or(state.added_count));
    if max_deleted_id != Id::MIN {
        state.max_deleted_id = max_deleted_id;
    }
    evaluation.save(stream, &[Event::Stream("xsetid")]).map(|()| Reply::OK)
}

fn entry_reply(Entry { id, fields }: Entry) -> Reply {
    Reply::Array(vec![id_reply(id), Reply::Array(fields.into_iter().map(Reply::Bulk).collect())])
}

fn entries_reply(entries: Vec<Entry>) -> Reply {
    Reply::Array(entries.into_iter().map(entry_reply).collect())
}
