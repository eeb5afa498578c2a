//! Commands on sets.

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{UPDATE, WRITE};

use super::arguments::{argument, at_least, keyword};
use super::collections::{
    contains, count_reply, first_name, len, names, pop_count, remove, returns, row,
};
use super::sampling::{WHOLE_LEN_MAX, draw, random, scan};
use super::set_algebra::Operator::{self, Difference, Intersection, Union};
use super::set_algebra::{Operand, combine, count_common, sum};
use super::{ADDS, FAST, READS, REMOVES};
use crate::command::registry::DataCommand;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalError, EvalResult, Evaluation, rejected};
use crate::types::collection::Kind::Set;
use crate::types::collection::each;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(Set, "sadd", -3, ADDS | FAST, ("1.0.0", "Adds members."), add),
    row(Set, "scard", 2, READS | FAST, ("1.0.0", "Counts the members."), |evaluation, arguments| len(evaluation, arguments, Set)),
    row(Set, "sdiff", -2, READS, ("1.0.0", "Returns the members that only the first set has."), |evaluation, arguments| compute(evaluation, arguments, Difference)).keys(1, -1).returning(returns::all),
    row(Set, "sdiffstore", -3, ADDS, ("1.0.0", "Stores the result of SDIFF."), |evaluation, arguments| store(evaluation, arguments, Difference, &[Event::Set("sdiffstore")])).keys(1, -1).storing(),
    row(Set, "sinter", -2, READS, ("1.0.0", "Returns the members that all sets have."), |evaluation, arguments| compute(evaluation, arguments, Intersection)).keys(1, -1).returning(returns::all),
    row(Set, "sintercard", -3, READS, ("7.0.0", "Counts the members that all sets have."), intersection_len).keys(0, 0).counting_keys(1),
    row(Set, "sinterstore", -3, ADDS, ("1.0.0", "Stores the result of SINTER."), |evaluation, arguments| store(evaluation, arguments, Intersection, &[Event::Set("sinterstore")])).keys(1, -1).storing(),
    row(Set, "sismember", 3, READS | FAST, ("1.0.0", "Tests for a member."), |evaluation, arguments| contains(evaluation, arguments, Set)),
    row(Set, "smembers", 2, READS, ("1.0.0", "Returns all members."), |evaluation, arguments| compute(evaluation, arguments, Intersection)).returning(returns::all),
    row(Set, "smismember", -3, READS | FAST, ("6.2.0", "Tests for several members."), contains_many),
    row(Set, "smove", 4, REMOVES | FAST, ("1.0.0", "Moves a member to another set."), move_member).keys(1, 2).needing(&[UPDATE, WRITE]),
    row(Set, "spop", -2, REMOVES | FAST, ("1.0.0", "Pops random members."), pop).popping(returns::counted::<1>),
    row(Set, "srandmember", -2, READS, ("1.0.0", "Returns random members."), |evaluation, arguments| random(evaluation, arguments, Set)).returning(returns::counted::<1>),
    row(Set, "srem", -3, REMOVES | FAST, ("1.0.0", "Removes members."), |evaluation, arguments| remove(evaluation, arguments, Set, &[Event::Set("srem")])),
    row(Set, "sscan", -3, READS, ("2.8.0", "Returns the next page of members."), |evaluation, arguments| scan(evaluation, arguments, Set)).returning(returns::counted::<WHOLE_LEN_MAX>),
    row(Set, "sunion", -2, READS, ("1.0.0", "Returns the members that any set has."), |evaluation, arguments| compute(evaluation, arguments, Union)).keys(1, -1).returning(returns::all),
    row(Set, "sunionstore", -3, ADDS, ("1.0.0", "Stores the result of SUNION."), |evaluation, arguments| store(evaluation, arguments, Union, &[Event::Set("sunionstore")])).keys(1, -1).storing(),
];

fn add<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut set = evaluation.open(argument(arguments, 0)?, Set)?;
    let member = |index| (arguments.get(index + 1).unwrap_or_default(), &[][..], 0.0);
    let added = set.put_all(arguments.count() - 1, member)?;
    evaluation.save(set, &[Event::Set("sadd")]).map(|()| count_reply(added))
}

fn contains_many<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut set = evaluation.open(argument(arguments, 0)?, Set)?;
    let scores = set.scores(arguments.skip(1).iter())?;
    Ok(Reply::Array(scores.iter().map(|score| Reply::Integer(score.is_some().into())).collect()))
}

fn move_member<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut source = evaluation.open(argument(arguments, 0)?, Set)?;
    let member = argument(arguments, 2)?;
    if source.len() == 0 || arguments.get(0) == arguments.get(1) {
        return Ok(Reply::Integer(source.get(member)?.is_some().into()));
    }
    let mut target = evaluation.open(argument(arguments, 1)?, Set)?;
    let is_moved = source.remove_all([member])? == 1;
    if is_moved {
        target.put(member, &[])?;
    }
    evaluation.save(source, &[Event::Set("srem")])?;
    evaluation.save(target, &[Event::Set("sadd")]).map(|()| Reply::Integer(is_moved.into()))
}

fn pop<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let count = pop_count(arguments)?;
    let seed = evaluation.view.random_seed();
    let mut set = evaluation.open(argument(arguments, 0)?, Set)?;
    let members = draw(&mut set, count.unwrap_or(1) as i64, seed)?;
    match members.len() == set.len() {
        true => set.remove_ranks(0..members.len())?,
        false => drop(set.remove_all(members.iter().map(|member| &member.name[..]))?),
    }
    evaluation.save(set, &[Event::Set("spop")])?;
    Ok(if count.is_some() { Reply::Set(names(members)) } else { first_name(members) })
}

fn compute<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    operator: Operator,
) -> EvalResult<'a> {
    Ok(Reply::Set(names(combine(operator, &mut operands(evaluation, arguments.iter())?, sum)?)))
}

fn store<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    operator: Operator,
    events: Events,
) -> EvalResult<'a> {
    let members = combine(operator, &mut operands(evaluation, arguments.iter().skip(1))?, sum)?;
    evaluation.store(argument(arguments, 0)?, Set, &members, events).map(count_reply)
}

fn intersection_len<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let key_count = at_least(arguments, 0, 1, "ERR numkeys should be greater than 0")?;
    let mut limit = 0;
    if arguments.count() <= key_count {
        return Err(rejected("ERR Number of keys can't be greater than number of args"));
    }
    for at in (key_count + 1..arguments.count()).step_by(2) {
        keyword(arguments, at, &["limit"])?;
        limit = at_least(arguments, at + 1, 0, "ERR LIMIT can't be negative")?;
    }
    count_common(&mut operands(evaluation, arguments.iter().skip(1).take(key_count))?, limit)
        .map(count_reply)
}

fn operands<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    keys: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Operand<'v, 'a>>, EvalError<'a>> {
    each(keys, |key| Ok((evaluation.open(key, Set)?, 1.0)))
}
