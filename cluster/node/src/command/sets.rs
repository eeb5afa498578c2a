//! Commands on sets.

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::arguments::{at_least, keyword, word};
use super::collection::Kind::Set;
use super::collection::each;
use super::collection_commands::{
    ADDS, FAST, READS, REMOVES, contains, count_reply, count_true, first_name, len, names,
    pop_count, remove, returns, row,
};
use super::events::Events;
use super::permissions::{UPDATE, WRITE};
use super::registry::DataCommand;
use super::sampling::{WHOLE_LEN_MAX, draw, random, scan};
use super::set_algebra::Operator::{self, Difference, Intersection, Union};
use super::set_algebra::{Operand, combine, count_common, sum};
use super::{EvalError, EvalResult, Evaluation, rejected};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(Set, "sadd", -3, ADDS | FAST, ("1.0.0", "Adds members."), add),
    row(Set, "scard", 2, READS | FAST, ("1.0.0", "Counts the members."), |it, words| len(it, words, Set)),
    row(Set, "sdiff", -2, READS, ("1.0.0", "Returns the members that only the first set has."), |it, words| compute(it, words, Difference)).keys(1, -1).returning(returns::all),
    row(Set, "sdiffstore", -3, ADDS, ("1.0.0", "Stores the result of SDIFF."), |it, words| store(it, words, Difference, &["ssdiffstore"])).keys(1, -1).storing(),
    row(Set, "sinter", -2, READS, ("1.0.0", "Returns the members that all sets have."), |it, words| compute(it, words, Intersection)).keys(1, -1).returning(returns::all),
    row(Set, "sintercard", -3, READS, ("7.0.0", "Counts the members that all sets have."), intersection_len).keys(0, 0).counting_keys(1),
    row(Set, "sinterstore", -3, ADDS, ("1.0.0", "Stores the result of SINTER."), |it, words| store(it, words, Intersection, &["ssinterstore"])).keys(1, -1).storing(),
    row(Set, "sismember", 3, READS | FAST, ("1.0.0", "Tests for a member."), |it, words| contains(it, words, Set)),
    row(Set, "smembers", 2, READS, ("1.0.0", "Returns all members."), |it, words| compute(it, words, Intersection)).returning(returns::all),
    row(Set, "smismember", -3, READS | FAST, ("6.2.0", "Tests for several members."), contains_many),
    row(Set, "smove", 4, REMOVES | FAST, ("1.0.0", "Moves a member to another set."), move_member).keys(1, 2).needing(&[UPDATE, WRITE]),
    row(Set, "spop", -2, REMOVES | FAST, ("1.0.0", "Pops random members."), pop).popping(returns::counted::<1>),
    row(Set, "srandmember", -2, READS, ("1.0.0", "Returns random members."), |it, words| random(it, words, Set)).returning(returns::counted::<1>),
    row(Set, "srem", -3, REMOVES | FAST, ("1.0.0", "Removes members."), |it, words| remove(it, words, Set, &["ssrem"])),
    row(Set, "sscan", -3, READS, ("2.8.0", "Returns the next page of members."), |it, words| scan(it, words, Set)).returning(returns::counted::<WHOLE_LEN_MAX>),
    row(Set, "sunion", -2, READS, ("1.0.0", "Returns the members that any set has."), |it, words| compute(it, words, Union)).keys(1, -1).returning(returns::all),
    row(Set, "sunionstore", -3, ADDS, ("1.0.0", "Stores the result of SUNION."), |it, words| store(it, words, Union, &["ssunionstore"])).keys(1, -1).storing(),
];

fn add<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>) -> EvalResult<'a> {
    let mut set = it.open(word(words, 0)?, Set)?;
    let added = each(words.iter().skip(1), |member| set.put(member, &[], 0.0))?;
    it.save(set, &["ssadd"]).map(|()| count_true(&added))
}

fn contains_many<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>) -> EvalResult<'a> {
    let mut set = it.open(word(words, 0)?, Set)?;
    each(words.iter().skip(1), |member| Ok(Reply::Integer(set.get(member)?.is_some().into())))
        .map(Reply::Array)
}

fn move_member<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>) -> EvalResult<'a> {
    let (mut source, member) = (it.open(word(words, 0)?, Set)?, word(words, 2)?);
    if source.len() == 0 || words.get(0) == words.get(1) {
        return Ok(Reply::Integer(source.get(member)?.is_some().into()));
    }
    let mut target = it.open(word(words, 1)?, Set)?;
    let is_moved = source.remove(member)?;
    if is_moved {
        target.put(member, &[], 0.0)?;
    }
    it.save(source, &["ssrem"])?;
    it.save(target, &["ssadd"]).map(|()| Reply::Integer(is_moved.into()))
}

fn pop<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>) -> EvalResult<'a> {
    let (count, seed) = (pop_count(words)?, it.view.random_seed());
    let mut set = it.open(word(words, 0)?, Set)?;
    let members = draw(&mut set, count.unwrap_or(1) as i64, seed)?;
    match members.len() == set.len() {
        true => set.remove_ranks(0..members.len())?,
        false => drop(each(&members, |member| set.remove(&member.name))?),
    }
    it.save(set, &["sspop"])?;
    Ok(if count.is_some() { Reply::Set(names(members)) } else { first_name(members) })
}

fn compute<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>, operator: Operator) -> EvalResult<'a> {
    Ok(Reply::Set(names(combine(operator, &mut operands(it, words.iter())?, sum)?)))
}

fn store<'a>(
    it: &mut Evaluation<'_, 'a>,
    words: List<'a>,
    operator: Operator,
    events: Events,
) -> EvalResult<'a> {
    let members = combine(operator, &mut operands(it, words.iter().skip(1))?, sum)?;
    it.store(word(words, 0)?, Set, &members, events).map(count_reply)
}

fn intersection_len<'a>(it: &mut Evaluation<'_, 'a>, words: List<'a>) -> EvalResult<'a> {
    let (key_count, mut limit) =
        (at_least(words, 0, 1, "ERR numkeys should be greater than 0")?, 0);
    if words.count() <= key_count {
        return Err(rejected("ERR Number of keys can't be greater than number of args"));
    }
    for at in (key_count + 1..words.count()).step_by(2) {
        keyword(words, at, &["limit"])?;
        limit = at_least(words, at + 1, 0, "ERR LIMIT can't be negative")?;
    }
    count_common(&mut operands(it, words.iter().skip(1).take(key_count))?, limit).map(count_reply)
}

fn operands<'v, 'a>(
    it: &mut Evaluation<'v, 'a>,
    keys: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Operand<'v, 'a>>, EvalError<'a>> {
    each(keys, |key| Ok((it.open(key, Set)?, 1.0)))
}
