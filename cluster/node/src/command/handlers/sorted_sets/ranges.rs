//! Commands on the members of a sorted set between two ranks, scores or names.

use std::ops::Range;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;

use crate::command::handlers::arguments::{argument, integer, keyword, parse_score};
use crate::command::handlers::collections::{End, count_reply, names_or_pairs, ranks_between};
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::SortedSet;
use crate::types::collection::{Collection, Element, Result, each};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Name,
}

enum Interval {
    /// Inclusive ranks that count from an end.
    Ranks(End, i64, i64),
    Between([Boundary; 2]),
}

/// A position between two members.
enum Boundary {
    BeforeScore(f64),
    /// This assumes that the names are in order, as they are if all scores are equal.
    BeforeName(Vec<u8>),
    End,
}

/// The arguments of `ZRANGE` after its key.
struct Query {
    interval: Interval,
    end: End,
    /// The ranks to take within the interval.
    limit: Range<usize>,
    has_scores: bool,
}

pub(super) fn count<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    by: By,
) -> EvalResult<'a> {
    let interval = Interval::parse(arguments, 1, by, End::First)?;
    Ok(count_reply(
        interval.ranks(&mut evaluation.open(argument(arguments, 0)?, SortedSet)?)?.len(),
    ))
}

pub(super) fn remove<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    by: By,
    events: Events,
) -> EvalResult<'a> {
    let interval = Interval::parse(arguments, 1, by, End::First)?;
    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    let ranks = interval.ranks(&mut set)?;
    set.remove_ranks(ranks.clone())?;
    evaluation.save(set, events).map(|()| count_reply(ranks.len()))
}

/// `order` is what the name of the command says.
pub(super) fn read<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    order: Option<(By, End)>,
) -> EvalResult<'a> {
    let query = Query::parse(arguments, false, order)?;
    let members = query.run(&mut evaluation.open(argument(arguments, 0)?, SortedSet)?)?;
    Ok(names_or_pairs(SortedSet, members, query.has_scores))
}

pub(super) fn store<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let members = Query::parse(arguments, true, None)?
        .run(&mut evaluation.open(argument(arguments, 1)?, SortedSet)?)?;
    evaluation
        .store(argument(arguments, 0)?, SortedSet, &members, &[Event::SortedSet("zrangestore")])
        .map(count_reply)
}

impl Query {
    fn parse(arguments: List<'_>, stores: bool, order: Option<(By, End)>) -> Result<Query> {
        let first = 1 + usize::from(stores);
        let (mut by, mut end) = order.unzip();
        let mut at = first + 2;
        let mut has_scores = false;
        let mut offset = 0;
        let mut count = -1;

        while at < arguments.count() {
            match keyword(arguments, at, &["withscores", "limit", "rev", "byscore", "bylex"])? {
                "withscores" if !stores => has_scores = true,
                "limit" if at + 2 < arguments.count() => {
                    (offset, count, at) =
                        (integer(arguments, at + 1)?, integer(arguments, at + 2)?, at + 2)
                }
                "rev" if end.is_none() => end = Some(End::Last),
                "byscore" if by.is_none() => by = Some(By::Score),
                "bylex" if by.is_none() => by = Some(By::Name),
                _ => return Err(CommandError::Syntax.into()),
            }
            at += 1;
        }

        let by = by.unwrap_or(By::Rank);
        let end = end.unwrap_or(End::First);
        if count != -1 && by == By::Rank {
            return Err(rejected(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        } else if has_scores && by == By::Name {
            return Err(rejected(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }

        let [offset, count] = [if by == By::Rank { 0 } else { offset }, count]
            .map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let limit = offset..offset.saturating_add(count);
        Ok(Query { interval: Interval::parse(arguments, first, by, end)?, end, limit, has_scores })
    }

    fn run(&self, set: &mut Collection<'_, '_>) -> Result<Vec<Element>> {
        let all = self.interval.ranks(set)?;
        let taken = self.end.ranks(self.limit.clone(), all.len());
        Ok(self.end.order(set.read(all.start + taken.start..all.start + taken.end)?))
    }
}

impl Interval {
    fn parse(arguments: List<'_>, first: usize, by: By, end: End) -> Result<Interval> {
        let (parse, error): (fn(&[u8], bool) -> _, &str) = match by {
            By::Rank => {
                return Ok(Interval::Ranks(
                    end,
                    integer(arguments, first)?,
                    integer(arguments, first + 1)?,
                ));
            }
            By::Score => (Boundary::of_score, "ERR min or max is not a float"),
            By::Name => (Boundary::of_name, "ERR min or max not valid string range item"),
        };
        let (min, max) = if end == End::First { (first, first + 1) } else { (first + 1, first) };
        let boundaries =
            parse(argument(arguments, min)?, false).zip(parse(argument(arguments, max)?, true));
        Ok(Interval::Between(boundaries.ok_or_else(|| rejected(error))?.into()))
    }

    fn ranks(&self, set: &mut Collection<'_, '_>) -> Result<Range<usize>> {
        match self {
            Interval::Ranks(from, start, end) => {
                Ok(from.ranks(ranks_between(*start, *end, set.len()), set.len()))
            }
            Interval::Between(both) => {
                each(both, |it| it.rank(set)).map(|it| it[0]..it[1].max(it[0]))
            }
        }
    }
}

impl Boundary {
    fn of_score(text: &[u8], is_max: bool) -> Option<Boundary> {
        let exclusive = text.strip_prefix(b"(");
        Some(match parse_score(exclusive.unwrap_or(text))? {
            score if exclusive.is_some() == is_max => Boundary::BeforeScore(score),
            f64::INFINITY => Boundary::End,
            score => Boundary::BeforeScore(score.next_up()),
        })
    }

    fn of_name(text: &[u8], is_max: bool) -> Option<Boundary> {
        match (text, is_max) {
            (b"-", _) => Some(Boundary::BeforeScore(f64::NEG_INFINITY)),
            (b"+", _) => Some(Boundary::End),
            ([b'[', name @ ..], false) | ([b'(', name @ ..], true) => {
                Some(Boundary::BeforeName(name.to_vec()))
            }
            ([b'[' | b'(', name @ ..], _) => Some(Boundary::BeforeName([name, &[0]].concat())),
            _ => None,
        }
    }

    fn rank(&self, set: &mut Collection<'_, '_>) -> Result<usize> {
        match self {
            Boundary::BeforeScore(score) => set.rank(*score, &[]),
            Boundary::BeforeName(name) => rank_of_name(set, name),
            Boundary::End => Ok(set.len()),
        }
    }
}

/// Searches by halves until the remaining members have one score.
fn rank_of_name(set: &mut Collection<'_, '_>, name: &[u8]) -> Result<usize> {
    let mut start = 0;
    let mut end = set.len();
    while start < end {
        let middle = start.midpoint(end);
        let found = each([start, middle, end - 1], |rank| Ok(set.read(rank..rank + 1)?.remove(0)))?;
        if found[0].score == found[2].score {
            return set.rank(found[0].score, name);
        }
        (start, end) = if *found[1].name < *name { (middle + 1, end) } else { (start, middle) };
    }
    Ok(start)
}
