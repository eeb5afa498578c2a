//! Commands on sorted sets. The handler of a blocking command makes one attempt; see `blocking`.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::UPDATE;
use smallvec::SmallVec;

use self::ranges::By::{Name, Rank, Score};
use super::arguments::{argument, keyword, pairs_from, parse_score};
use super::collections::End::{self, First, Last};
use super::collections::{
    count_reply, len, pairs, pop, pop_any, pop_count, pop_many, remove, returns, row,
};
use super::sampling::{WHOLE_LEN_MAX, random, scan};
use super::set_algebra::Operator::{Difference, Intersection, Union};
use super::{ADDS, FAST, READS, REMOVES};
use crate::command::registry::DataCommand;
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::SortedSet;
use crate::types::collection::{Edit, Result};

mod algebra;
mod ranges;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(SortedSet, "bzmpop", -5, REMOVES, ("7.0.0", "ZMPOP that waits for a member."), |evaluation, arguments| pop_many(evaluation, arguments, SortedSet, 1)).keys(0, 0).counting_keys(2).popping(returns::counted::<1>).blocking(),
    row(SortedSet, "bzpopmax", -3, REMOVES | FAST, ("5.0.0", "Waits for the highest member of any of the keys."), |evaluation, arguments| pop_any(evaluation, arguments, SortedSet, Last)).keys(1, -2).popping(returns::one).blocking(),
    row(SortedSet, "bzpopmin", -3, REMOVES | FAST, ("5.0.0", "Waits for the lowest member of any of the keys."), |evaluation, arguments| pop_any(evaluation, arguments, SortedSet, First)).keys(1, -2).popping(returns::one).blocking(),
    row(SortedSet, "zadd", -4, ADDS | FAST, ("1.2.0", "Sets the scores of members."), |evaluation, arguments| add(evaluation, arguments, false)).needing(&[UPDATE]),
    row(SortedSet, "zcard", 2, READS | FAST, ("1.2.0", "Counts the members."), |evaluation, arguments| len(evaluation, arguments, SortedSet)),
    row(SortedSet, "zcount", 4, READS | FAST, ("2.0.0", "Counts the members between two scores."), |evaluation, arguments| ranges::count(evaluation, arguments, Score)),
    row(SortedSet, "zdiff", -3, READS, ("6.2.0", "Returns the members that only the first key has."), |evaluation, arguments| algebra::compute(evaluation, arguments, Difference, "zdiff")).keys(0, 0).counting_keys(1).returning(returns::all).with_pairs(),
    row(SortedSet, "zdiffstore", -4, ADDS, ("6.2.0", "Stores the result of ZDIFF."), |evaluation, arguments| algebra::store(evaluation, arguments, Difference, &[Event::SortedSet("zdiffstore")])).counting_keys(2).storing(),
    row(SortedSet, "zincrby", 4, ADDS | FAST, ("1.2.0", "Adds to a member's score."), |evaluation, arguments| add(evaluation, arguments, true)).needing(&[UPDATE]),
    row(SortedSet, "zinter", -3, READS, ("6.2.0", "Returns the members that all keys have."), |evaluation, arguments| algebra::compute(evaluation, arguments, Intersection, "zinter")).keys(0, 0).counting_keys(1).returning(returns::all).with_pairs(),
    row(SortedSet, "zintercard", -3, READS, ("7.0.0", "Counts the members that all keys have."), algebra::intersection_len).keys(0, 0).counting_keys(1),
    row(SortedSet, "zinterstore", -4, ADDS, ("2.0.0", "Stores the result of ZINTER."), |evaluation, arguments| algebra::store(evaluation, arguments, Intersection, &[Event::SortedSet("zinterstore")])).counting_keys(2).storing(),
    row(SortedSet, "zlexcount", 4, READS | FAST, ("2.8.9", "Counts the members between two names."), |evaluation, arguments| ranges::count(evaluation, arguments, Name)),
    row(SortedSet, "zmpop", -4, REMOVES, ("7.0.0", "Pops from the first key that exists."), |evaluation, arguments| pop_many(evaluation, arguments, SortedSet, 0)).keys(0, 0).counting_keys(1).popping(returns::counted::<1>),
    row(SortedSet, "zmscore", -3, READS | FAST, ("6.2.0", "Returns the scores of several members."), scores),
    row(SortedSet, "zpopmax", -2, REMOVES | FAST, ("5.0.0", "Pops the highest members."), |evaluation, arguments| pop_end(evaluation, arguments, Last)).popping(returns::counted::<1>).with_pairs(),
    row(SortedSet, "zpopmin", -2, REMOVES | FAST, ("5.0.0", "Pops the lowest members."), |evaluation, arguments| pop_end(evaluation, arguments, First)).popping(returns::counted::<1>).with_pairs(),
    row(SortedSet, "zrandmember", -2, READS, ("6.2.0", "Returns random members."), |evaluation, arguments| random(evaluation, arguments, SortedSet)).returning(returns::counted::<1>).with_pairs(),
    row(SortedSet, "zrange", -4, READS, ("1.2.0", "Returns the members between two ranks, scores or names."), |evaluation, arguments| ranges::read(evaluation, arguments, None)).returning(returns::ranged).with_pairs(),
    row(SortedSet, "zrangebylex", -4, READS, ("2.8.9", "Returns the members between two names."), |evaluation, arguments| ranges::read(evaluation, arguments, Some((Name, First)))).returning(returns::limited),
    row(SortedSet, "zrangebyscore", -4, READS, ("1.0.5", "Returns the members between two scores."), |evaluation, arguments| ranges::read(evaluation, arguments, Some((Score, First)))).returning(returns::limited).with_pairs(),
    row(SortedSet, "zrangestore", -5, ADDS, ("6.2.0", "Stores the result of ZRANGE."), ranges::store).keys(1, 2).storing(),
    row(SortedSet, "zrank", -3, READS | FAST, ("2.0.0", "Counts the members below one."), |evaluation, arguments| rank(evaluation, arguments, First, "zrank")),
    row(SortedSet, "zrem", -3, REMOVES | FAST, ("1.2.0", "Removes members."), |evaluation, arguments| remove(evaluation, arguments, SortedSet, &[Event::SortedSet("zrem")])),
    row(SortedSet, "zremrangebylex", 4, REMOVES, ("2.8.9", "Removes the members between two names."), |evaluation, arguments| ranges::remove(evaluation, arguments, Name, &[Event::SortedSet("zremrangebylex")])),
    row(SortedSet, "zremrangebyrank", 4, REMOVES, ("2.0.0", "Removes the members between two ranks."), |evaluation, arguments| ranges::remove(evaluation, arguments, Rank, &[Event::SortedSet("zremrangebyrank")])),
    row(SortedSet, "zremrangebyscore", 4, REMOVES, ("1.2.0", "Removes the members between two scores."), |evaluation, arguments| ranges::remove(evaluation, arguments, Score, &[Event::SortedSet("zremrangebyscore")])),
    row(SortedSet, "zrevrange", -4, READS, ("1.2.0", "ZRANGE from the highest member."), |evaluation, arguments| ranges::read(evaluation, arguments, Some((Rank, Last)))).returning(returns::ranged).with_pairs(),
    row(SortedSet, "zrevrangebylex", -4, READS, ("2.8.9", "ZRANGEBYLEX from the highest member."), |evaluation, arguments| ranges::read(evaluation, arguments, Some((Name, Last)))).returning(returns::limited),
    row(SortedSet, "zrevrangebyscore", -4, READS, ("2.2.0", "ZRANGEBYSCORE from the highest member."), |evaluation, arguments| ranges::read(evaluation, arguments, Some((Score, Last)))).returning(returns::limited).with_pairs(),
    row(SortedSet, "zrevrank", -3, READS | FAST, ("2.0.0", "Counts the members above one."), |evaluation, arguments| rank(evaluation, arguments, Last, "zrevrank")),
    row(SortedSet, "zscan", -3, READS, ("2.8.0", "Returns the next page of members."), |evaluation, arguments| scan(evaluation, arguments, SortedSet)).returning(returns::counted::<WHOLE_LEN_MAX>),
    row(SortedSet, "zscore", 3, READS | FAST, ("1.2.0", "Returns a member's score."), score),
    row(SortedSet, "zunion", -3, READS, ("6.2.0", "Returns the members that any key has."), |evaluation, arguments| algebra::compute(evaluation, arguments, Union, "zunion")).keys(0, 0).counting_keys(1).returning(returns::all).with_pairs(),
    row(SortedSet, "zunionstore", -4, ADDS, ("2.0.0", "Stores the result of ZUNION."), |evaluation, arguments| algebra::store(evaluation, arguments, Union, &[Event::SortedSet("zunionstore")])).counting_keys(2).storing(),
];

/// The options of `ZADD`.
#[derive(Default)]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    increments: bool,
}

impl AddOptions {
    /// Also returns the index of the first score.
    fn parse(arguments: List<'_>, increments: bool) -> Result<(AddOptions, usize)> {
        let mut it = AddOptions { increments, ..AddOptions::default() };
        let mut first = 1;
        while let Ok(option) = keyword(arguments, first, &["nx", "xx", "gt", "lt", "ch", "incr"]) {
            match option {
                "nx" => it.only_new = true,
                "xx" => it.only_existing = true,
                "gt" => it.only_greater = true,
                "lt" => it.only_less = true,
                "ch" => it.counts_changes = true,
                _ => it.increments = true,
            }
            first += 1;
        }
        let count = arguments.count() - first;
        let condition_count =
            u8::from(it.only_new) + u8::from(it.only_greater) + u8::from(it.only_less);
        if count == 0 || count % 2 == 1 {
            Err(CommandError::Syntax.into())
        } else if it.only_new && it.only_existing {
            Err(rejected("ERR XX and NX options at the same time are not compatible"))
        } else if 1 < condition_count {
            Err(rejected("ERR GT, LT, and/or NX options at the same time are not compatible"))
        } else if it.increments && 2 < count {
            Err(rejected("ERR INCR option supports a single increment-element pair"))
        } else {
            Ok((it, first))
        }
    }

    /// Returns a member's new score, or `None` if the options leave it alone.
    fn new_score(&self, old: Option<f64>, score: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(score)) };
        let new = if self.increments { old + score } else { score };
        if new.is_nan() && !self.only_new {
            return Err(rejected("ERR resulting score is not a number (NaN)"));
        }
        let is_kept =
            self.only_new || self.only_greater && new <= old || self.only_less && old <= new;
        Ok((!is_kept).then_some(new))
    }
}

fn add<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    increments: bool,
) -> EvalResult<'a> {
    let (options, first) = AddOptions::parse(arguments, increments)?;
    let mut members = SmallVec::<(f64, &[u8]), 4>::new();
    for (score, name) in pairs_from(arguments, first) {
        let Some(score) = parse_score(score) else { return Err(CommandError::NotFloat.into()) };
        members.push((score, name));
    }

    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    let mut last = None;
    let mut count = 0;
    set.edit(members.iter().map(|(_, name)| *name), |index, old| {
        last = options.new_score(old, members[index].0)?;
        let Some(new) = last else { return Ok(Edit::Keep) };
        count += usize::from(old.is_none() || options.counts_changes && old != last);
        Ok(Edit::Put((&[][..], new)))
    })?;
    match options.increments {
        true => evaluation
            .save(set, &[Event::SortedSet("zincr")])
            .map(|()| last.map_or(Reply::Null, Reply::Double)),
        false => evaluation.save(set, &[Event::SortedSet("zadd")]).map(|()| count_reply(count)),
    }
}

fn score<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    evaluation
        .open(argument(arguments, 0)?, SortedSet)?
        .score(argument(arguments, 1)?)
        .map(score_reply)
}

fn scores<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    Ok(Reply::Array(set.scores(arguments.skip(1).iter())?.into_iter().map(score_reply).collect()))
}

fn score_reply(score: Option<f64>) -> Reply {
    score.map_or(Reply::Null, Reply::Double)
}

fn rank<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    end: End,
    command: &str,
) -> EvalResult<'a> {
    let has_score = match arguments.count() {
        2 => false,
        3 => keyword(arguments, 2, &["withscore"]).map(|_| true)?,
        _ => return Err(CommandError::ArgumentCount { name: command.into() }.into()),
    };
    let mut set = evaluation.open(argument(arguments, 0)?, SortedSet)?;
    let name = argument(arguments, 1)?;
    let Some(score) = set.score(name)? else {
        return Ok(if has_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = set.rank(score, name)?;
    let rank = count_reply(end.ranks(rank..rank + 1, set.len()).start);
    Ok(if has_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank })
}

fn pop_end<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    end: End,
) -> EvalResult<'a> {
    let count = pop_count(arguments)?;
    let (_, members) = pop(evaluation, arguments.get(0), (SortedSet, end), count.unwrap_or(1))?
        .unwrap_or_default();
    Ok(match count {
        Some(_) => pairs(SortedSet, members),
        None => Reply::Array(
            members
                .into_iter()
                .flat_map(|it| [Reply::Bulk(it.name), Reply::Double(it.score)])
                .collect(),
        ),
    })
}
