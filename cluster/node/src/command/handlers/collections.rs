//! What the commands on several types of collection have in common.

use std::ops::Range;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, UPDATE, WRITE};

use super::arguments::{argument, at_least, integer, keyword};
use super::{Docs, spec};
use crate::command::blocking::parse_timeout;
use crate::command::registry::{Action, DataCommand, Handler};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalError, EvalResult, Evaluation};
use crate::types::collection::{Element, Kind};

/// An end of a list or a sorted set.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    First,
    Last,
}

/// A key and the elements that were popped from it.
type Popped<'a> = Option<(&'a [u8], Vec<Element>)>;

/// Describes a command whose first argument is its key.
pub(in crate::command) const fn row(
    kind: Kind,
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    handler: Handler,
) -> DataCommand {
    let group = match kind {
        Kind::Hash => "hash",
        Kind::List => "list",
        Kind::Set => "set",
        Kind::SortedSet => "sorted-set",
        Kind::Stream => "stream",
    };
    let spec = spec(group, name, arity, flags, docs);
    DataCommand::new(spec, Action::OnKeys(handler)).on(kind)
}

impl DataCommand {
    /// Marks a write whose reply has elements.
    pub(super) const fn popping(self, count: fn(List<'_>) -> usize) -> DataCommand {
        self.needing(&[UPDATE]).returning(count)
    }

    /// Marks a command that writes its first key from the others.
    pub(super) const fn storing(self) -> DataCommand {
        self.needing(&[WRITE, READ])
    }
}

/// The bounds on the number of elements in a reply.
pub(super) mod returns {
    use super::{List, integer};

    pub(crate) fn one(_: List<'_>) -> usize {
        1
    }

    pub(crate) fn all(_: List<'_>) -> usize {
        usize::MAX
    }

    /// The last number after the key, or else `DEFAULT`.
    pub(crate) fn counted<const DEFAULT: usize>(arguments: List<'_>) -> usize {
        let last = (1..arguments.count()).rev().find_map(|index| integer(arguments, index).ok());
        last.map_or(DEFAULT, |count| DEFAULT.max(count.unsigned_abs() as usize))
    }

    /// A range of ranks after the key, or a final `LIMIT`.
    pub(crate) fn ranged(arguments: List<'_>) -> usize {
        let is_by = |it: &[u8]| it.get(..2).is_some_and(|it| it.eq_ignore_ascii_case(b"by"));
        match (integer(arguments, 1), integer(arguments, 2)) {
            (Ok(start), Ok(end))
                if (start < 0) == (end < 0) && !arguments.iter().skip(3).any(is_by) =>
            {
                start.abs_diff(end) as usize + 1
            }
            _ => limited(arguments),
        }
    }

    pub(crate) fn limited(arguments: List<'_>) -> usize {
        let at =
            (3..arguments.count()).rfind(|at| super::keyword(arguments, *at, &["limit"]).is_ok());
        at.and_then(|at| integer(arguments, at + 2).ok()?.try_into().ok()).unwrap_or(usize::MAX)
    }
}

impl End {
    pub(super) fn parse(
        arguments: List<'_>,
        index: usize,
        kind: Kind,
    ) -> Result<End, CommandError> {
        let names = if kind == Kind::List { ["left", "right"] } else { ["min", "max"] };
        Ok(if keyword(arguments, index, &names)? == names[0] { End::First } else { End::Last })
    }

    /// Converts ranks that count from this end.
    pub(super) fn ranks(self, ranks: Range<usize>, len: usize) -> Range<usize> {
        let start = ranks.start.min(len);
        let end = ranks.end.min(len);
        if self == End::First { start..end } else { len - end..len - start }
    }

    /// Orders elements from this end.
    pub(super) fn order<T>(self, mut elements: Vec<T>) -> Vec<T> {
        if self == End::Last {
            elements.reverse();
        }
        elements
    }
}

pub(super) fn len<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
) -> EvalResult<'a> {
    Ok(count_reply(evaluation.open(argument(arguments, 0)?, kind)?.unexpired_len()?))
}

pub(super) fn contains<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
) -> EvalResult<'a> {
    Ok(Reply::Integer(
        evaluation
            .open(argument(arguments, 0)?, kind)?
            .get(argument(arguments, 1)?)?
            .is_some()
            .into(),
    ))
}

pub(super) fn remove<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
    events: Events,
) -> EvalResult<'a> {
    let mut collection = evaluation.open(argument(arguments, 0)?, kind)?;
    let removed = collection.remove_all(arguments.skip(1))?;
    evaluation.save(collection, events).map(|()| count_reply(removed))
}

/// Pops from the first of the keys that exists.
pub(super) fn pop<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    keys: impl IntoIterator<Item = &'a [u8]>,
    (kind, end): (Kind, End),
    count: usize,
) -> Result<Popped<'a>, EvalError<'a>> {
    for key in keys {
        let mut collection = evaluation.open(key, kind)?;
        if collection.len() != 0 {
            let ranks = end.ranks(0..count, collection.len());
            let elements = end.order(collection.read(ranks.clone())?);
            collection.remove_ranks(ranks)?;
            return evaluation
                .save(collection, pop_events(kind, end))
                .map(|()| Some((key, elements)));
        }
    }
    Ok(None)
}

pub(super) fn pop_events(kind: Kind, end: End) -> Events {
    match (kind, end) {
        (Kind::List, End::First) => &[Event::List("lpop")],
        (Kind::List, End::Last) => &[Event::List("rpop")],
        (_, End::First) => &[Event::SortedSet("zpopmin")],
        (_, End::Last) => &[Event::SortedSet("zpopmax")],
    }
}

/// One attempt of `BLPOP`, `BRPOP`, `BZPOPMIN` or `BZPOPMAX`.
pub(super) fn pop_any<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
    end: End,
) -> EvalResult<'a> {
    parse_timeout(argument(arguments, arguments.count() - 1)?)?;
    let popped = pop(evaluation, arguments.iter().take(arguments.count() - 1), (kind, end), 1)?;
    Ok(popped.map_or(Reply::NullArray, |(key, mut elements)| {
        let Element { name, score, .. } = elements.remove(0);
        let score = (kind == Kind::SortedSet).then_some(Reply::Double(score));
        Reply::Array([Reply::bulk(key), Reply::Bulk(name)].into_iter().chain(score).collect())
    }))
}

/// `LMPOP` or `ZMPOP`, or one attempt of the blocking forms, where the number of keys has the index 1.
pub(super) fn pop_many<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
    index: usize,
) -> EvalResult<'a> {
    let key_count = at_least(arguments, index, 1, "ERR numkeys should be greater than 0")?;
    let at = index + 1 + key_count;
    let end = End::parse(arguments, at, kind)?;
    let mut count = 1;
    if at + 1 < arguments.count() {
        keyword(arguments, at + 1, &["count"])?;
        count = at_least(arguments, at + 2, 1, "ERR count should be greater than 0")?;
        at_most(arguments, at + 3)?;
    }
    arguments.iter().take(index).try_for_each(|timeout| parse_timeout(timeout).map(drop))?;
    let Some((key, elements)) =
        pop(evaluation, arguments.iter().take(at).skip(index + 1), (kind, end), count)?
    else {
        return Ok(Reply::NullArray);
    };
    let elements = match kind {
        Kind::List => Reply::Array(names(elements)),
        _ => nest_pairs(pairs(kind, elements)),
    };
    Ok(Reply::Array(vec![Reply::bulk(key), elements]))
}

/// Reads the optional count of a pop.
pub(super) fn pop_count(arguments: List<'_>) -> Result<Option<usize>, CommandError> {
    at_most(arguments, 2)?;
    arguments
        .get(1)
        .map(|_| at_least(arguments, 1, 0, "ERR value is out of range, must be positive"))
        .transpose()
}

pub(super) fn at_most(arguments: List<'_>, count: usize) -> Result<(), CommandError> {
    if arguments.count() <= count { Ok(()) } else { Err(CommandError::Syntax) }
}

/// Returns the ranks from `start` to `end` inclusive. A negative one counts from the end.
pub(super) fn ranks_between(start: i64, end: i64, len: usize) -> Range<usize> {
    let resolve = |index: i64| if index < 0 { index + len as i64 } else { index };
    let end = resolve(end).saturating_add(1).clamp(0, len as i64);
    resolve(start).clamp(0, end) as usize..end as usize
}

pub(super) fn names(elements: Vec<Element>) -> Vec<Reply> {
    elements.into_iter().map(|it| Reply::Bulk(it.name)).collect()
}

pub(super) fn first_name(elements: Vec<Element>) -> Reply {
    elements.into_iter().next().map_or(Reply::Null, |it| Reply::Bulk(it.name))
}

/// Returns a map from each name to its value or score; see `DataCommand::reply_for_resp3`.
pub(super) fn pairs(kind: Kind, elements: Vec<Element>) -> Reply {
    let pair = |it: Element| {
        (
            Reply::Bulk(it.name),
            if kind == Kind::Hash { Reply::Bulk(it.value) } else { Reply::Double(it.score) },
        )
    };
    Reply::Map(elements.into_iter().map(pair).collect())
}

pub(super) fn names_or_pairs(kind: Kind, elements: Vec<Element>, has_pairs: bool) -> Reply {
    if has_pairs { pairs(kind, elements) } else { Reply::Array(names(elements)) }
}

/// Turns a map into an array of pairs.
pub(crate) fn nest_pairs(reply: Reply) -> Reply {
    let Reply::Map(pairs) = reply else { return reply };
    Reply::Array(pairs.into_iter().map(|(name, value)| Reply::Array(vec![name, value])).collect())
}

pub(super) fn count_reply(count: usize) -> Reply {
    Reply::Integer(count as i64)
}

pub(super) fn count_true(results: &[bool]) -> Reply {
    count_reply(results.iter().filter(|it| **it).count())
}
