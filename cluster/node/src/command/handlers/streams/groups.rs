//! `XGROUP` and `XACK`, and what the other commands on consumer groups share.

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::limits::KEY_SIZE_MAX;
use evenkeel_wire::reply::Reply;

use super::ids::{parse_bound, parse_id};
use crate::command::handlers::arguments::{argument, integer, keyword};
use crate::command::handlers::collections::{count_reply, count_true};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalError, EvalResult, Evaluation, past_limit, rejected};
use crate::types::collection::Kind::Stream;
use crate::types::collection::consumer_groups::{Consumer, Group};
use crate::types::collection::stream::{Id, State};
use crate::types::collection::{Collection, Result, each};

/// A consumer that gets no entries causes at most one write in this time.
const SEEN_INTERVAL_MS: u64 = 100;
const SHOWN_SIZE_MAX: usize = 256;

type Opened<'a, T> = std::result::Result<T, EvalError<'a>>;

/// A consumer, with its group and its stream.
pub(super) struct Member<'v, 'a> {
    pub(super) stream: Collection<'v, 'a>,
    pub(super) group: Group,
    pub(super) consumer: Consumer,
    is_new: bool,
}

/// Tells how many entries were added up to an id. A deletion after the first entry can hide that.
pub(super) struct Counter {
    state: State,
    first_id: Id,
    len: u64,
}

impl<'v, 'a> Member<'v, 'a> {
    /// Finds or creates the consumer.
    pub(super) fn join(mut stream: Collection<'v, 'a>, group: Group, name: &[u8]) -> Result<Self> {
        let found = stream.consumer(&group, name)?;
        let is_new = found.is_none();
        let consumer = match found {
            Some(consumer) => consumer,
            None => Consumer {
                name: new_name(name)?,
                number: stream.state_mut().next_number(),
                ..Consumer::default()
            },
        };
        Ok(Member { stream, group, consumer, is_new })
    }

    /// `is_active` says that the consumer has got entries.
    pub(super) fn save(self, evaluation: &mut Evaluation<'v, 'a>, is_active: bool) -> Result<()> {
        let Member { mut stream, group, consumer, is_new } = self;
        if is_new || is_active || SEEN_INTERVAL_MS <= evaluation.now_ms.abs_diff(consumer.seen_ms) {
            let active_ms = is_active.then_some(evaluation.now_ms).or(consumer.active_ms);
            stream.extend(&[
                Consumer { seen_ms: evaluation.now_ms, active_ms, ..consumer }.export(&group)
            ])?;
        }
        evaluation.save(
            stream,
            if is_new { &[Event::Stream("xgroup-createconsumer")] } else { &[Event::Silent] },
        )
    }
}

impl Counter {
    pub(super) fn of(stream: &mut Collection<'_, '_>) -> Result<Counter> {
        Ok(Counter { state: stream.state(), first_id: stream.id_at(0)?, len: stream.len() as u64 })
    }

    /// Moves a group on to its next entry.
    pub(super) fn advance(&self, group: &mut Group, id: Id) {
        let count = self.trusted_count(group).filter(|_| self.first_id <= group.last_id);
        group.read_count = count.map(|it| it.saturating_add(1)).or(self.count_up_to(id));
        group.last_id = id;
    }

    /// Returns the number of entries that the group has yet to deliver.
    pub(super) fn lag(&self, group: &Group) -> Option<i64> {
        let read_count = self.trusted_count(group).or(self.count_up_to(group.last_id))?;
        Some(self.state.added_count.wrapping_sub(read_count) as i64)
    }

    fn trusted_count(&self, group: &Group) -> Option<u64> {
        let has_gap = self.len != 0 && self.has_deleted_from(group.last_id);
        group.read_count.filter(|_| self.state.added_count != 0 && !has_gap)
    }

    fn has_deleted_from(&self, id: Id) -> bool {
        self.state.max_deleted_id != Id::MIN && id <= self.state.max_deleted_id
    }

    fn count_up_to(&self, id: Id) -> Option<u64> {
        let State { last_id, added_count, .. } = self.state;
        if added_count == 0 || id == last_id || self.len == 0 && id < last_id {
            return Some(added_count);
        }
        let is_before_gap = Id::MIN < id && id < self.state.max_deleted_id;
        (id <= self.first_id && !is_before_gap && !self.has_deleted_from(self.first_id))
            .then(|| added_count.saturating_sub(self.len) + u64::from(id == self.first_id))
    }
}

pub(super) fn create<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let (makes_stream, read_count) = parse_options(arguments, &["entriesread", "mkstream"])?;
    let mut stream = if makes_stream {
        evaluation.open(argument(arguments, 1)?, Stream)?
    } else {
        open(evaluation, arguments)?
    };
    if 7 < arguments.count() {
        return Err(bad_subcommand(arguments, "XGROUP"));
    }
    let name = new_name(argument(arguments, 2)?)?;
    let id = argument(arguments, 3)?;
    let last_id = if id == b"$" { stream.state().last_id } else { parse_id(id)? };
    if stream.group(&name)?.is_some() {
        return Err(rejected("BUSYGROUP Consumer Group name already exists"));
    }
    let group = Group { name, number: stream.state_mut().next_number(), last_id, read_count };
    save_group(evaluation, stream, &group, &[Event::Stream("xgroup-create")])
}

pub(super) fn set_id<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let (_, read_count) = parse_options(arguments, &["entriesread"])?;
    let mut stream = open(evaluation, arguments)?;
    let group = named_group(&mut stream, arguments)?;
    let id = argument(arguments, 3)?;
    if 6 < arguments.count() {
        return Err(bad_subcommand(arguments, "XGROUP"));
    }
    let last_id = if id == b"$" { stream.state().last_id } else { parse_bound(id, 0)? };
    save_group(
        evaluation,
        stream,
        &Group { last_id, read_count, ..group },
        &[Event::Stream("xgroup-setid")],
    )
}

pub(super) fn destroy<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let removed =
        each(stream.group(argument(arguments, 2)?)?, |group| stream.remove_group(&group))?;
    evaluation.save(stream, &[Event::Stream("xgroup-destroy")]).map(|()| count_reply(removed.len()))
}

pub(super) fn create_consumer<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let group = named_group(&mut stream, arguments)?;
    let member = Member::join(stream, group, argument(arguments, 3)?)?;
    if member.is_new {
        member.save(evaluation, false).map(|()| Reply::Integer(1))
    } else {
        Ok(Reply::Integer(0))
    }
}

pub(super) fn delete_consumer<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = open(evaluation, arguments)?;
    let group = named_group(&mut stream, arguments)?;
    let count = stream
        .consumer(&group, argument(arguments, 3)?)?
        .map_or(Ok(0), |it| stream.remove_consumer(&group, &it))?;
    evaluation.save(stream, &[Event::Stream("xgroup-delconsumer")]).map(|()| count_reply(count))
}

pub(super) fn acknowledge<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut stream = evaluation.open(argument(arguments, 0)?, Stream)?;
    let Some(group) = stream.group(argument(arguments, 1)?)? else { return Ok(Reply::Integer(0)) };
    let removed =
        each(arguments.iter().skip(2), |id| stream.remove_pending(&group, parse_id(id)?))?;
    evaluation.save(stream, &[Event::Silent]).map(|()| count_true(&removed))
}

/// `context` ends the error for an absent group.
pub(super) fn open_group<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    key: &'a [u8],
    name: &[u8],
    context: &str,
) -> Opened<'a, (Collection<'v, 'a>, Group)> {
    let mut stream = evaluation.open(key, Stream)?;
    let absent = || {
        rejected(format!(
            "NOGROUP No such key '{}' or consumer group '{}'{context}",
            shown(key),
            shown(name)
        ))
    };
    let group = stream.group(name)?.ok_or_else(absent)?;
    Ok((stream, group))
}

/// Returns the group that a subcommand names after its key.
pub(super) fn named_group(stream: &mut Collection<'_, '_>, arguments: List<'_>) -> Result<Group> {
    let key = argument(arguments, 1)?;
    let name = argument(arguments, 2)?;
    stream.group(name)?.ok_or_else(|| {
        rejected(format!(
            "NOGROUP No such consumer group '{}' for key name '{}'",
            shown(name),
            shown(key)
        ))
    })
}

pub(super) fn bad_subcommand(arguments: List<'_>, command: &str) -> EvalError<'static> {
    let name = shown(arguments.get(0).unwrap_or_default());
    rejected(format!(
        "ERR unknown subcommand or wrong number of arguments for '{name}'. Try {command} HELP."
    ))
}

/// Shortens a client's text for an error, and replaces its control characters.
pub(super) fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_SIZE_MAX)]).replace(char::is_control, " ")
}

fn open<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    arguments: List<'a>,
) -> Opened<'a, Collection<'v, 'a>> {
    Some(evaluation.open(argument(arguments, 1)?, Stream)?).filter(|it| it.key_exists).ok_or(rejected(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
         MKSTREAM option to create an empty stream automatically.",
    ))
}

fn save_group<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    mut stream: Collection<'v, 'a>,
    group: &Group,
    events: Events,
) -> EvalResult<'a> {
    stream.extend(&[group.export()])?;
    evaluation.save(stream, events).map(|()| Reply::OK)
}

/// Returns whether there is `MKSTREAM`, and the value of `ENTRIESREAD`.
fn parse_options(arguments: List<'_>, names: &[&'static str]) -> Result<(bool, Option<u64>)> {
    let mut makes_stream = false;
    let mut read_count = -1;
    let mut at = 4;
    while at < arguments.count() {
        match keyword(arguments, at, names) {
            Ok("mkstream") => (makes_stream, at) = (true, at + 1),
            Ok(_) if at + 1 < arguments.count() => {
                (read_count, at) = (integer(arguments, at + 1)?, at + 2)
            }
            _ => return Err(bad_subcommand(arguments, "XGROUP")),
        }
        if read_count < -1 {
            return Err(rejected("ERR value for ENTRIESREAD must be positive or -1"));
        }
    }
    Ok((makes_stream, read_count.try_into().ok()))
}

fn new_name(name: &[u8]) -> Result<Bytes> {
    match name.len() {
        ..=KEY_SIZE_MAX => Ok(Bytes::copy_from_slice(name)),
        size => Err(past_limit(format!(
            "ERR the name of a group or consumer is {size} bytes, at most {KEY_SIZE_MAX} are allowed"
        ))),
    }
}
