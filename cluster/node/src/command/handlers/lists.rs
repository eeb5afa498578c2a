//! Commands on lists. The handler of a blocking command makes one attempt; see `blocking`.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{UPDATE, WRITE};

use super::arguments::{argument, at_least, integer, keyword, symmetric};
use super::collections::End::{self, First, Last};
use super::collections::{
    count_reply, first_name, len, names, pop, pop_any, pop_count, pop_events, pop_many,
    ranks_between, returns, row,
};
use super::{ADDS, FAST, READS, REMOVES};
use crate::command::blocking::parse_timeout;
use crate::command::properties::CONSUMES;
use crate::command::registry::DataCommand;
use crate::evaluation::events::{Event, Events};
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::{Collection, Kind, Result, each};

const LIST: Kind = Kind::List;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row(LIST, "blmove", 6, ADDS, ("6.2.0", "LMOVE that waits for an element."), move_between).keys(1, 2).needing(&[UPDATE, WRITE]).returning(returns::one).blocking().with(CONSUMES),
    row(LIST, "blmpop", -5, REMOVES, ("7.0.0", "LMPOP that waits for an element."), |evaluation, arguments| pop_many(evaluation, arguments, LIST, 1)).keys(0, 0).counting_keys(2).popping(returns::counted::<1>).blocking(),
    row(LIST, "blpop", -3, REMOVES, ("2.0.0", "Waits for the first element of any of the lists."), |evaluation, arguments| pop_any(evaluation, arguments, LIST, First)).keys(1, -2).popping(returns::one).blocking(),
    row(LIST, "brpop", -3, REMOVES, ("2.0.0", "Waits for the last element of any of the lists."), |evaluation, arguments| pop_any(evaluation, arguments, LIST, Last)).keys(1, -2).popping(returns::one).blocking(),
    row(LIST, "brpoplpush", 4, ADDS, ("2.2.0", "RPOPLPUSH that waits for an element."), |evaluation, arguments| move_one(evaluation, arguments, [Last, First], arguments.get(2))).keys(1, 2).needing(&[UPDATE, WRITE]).returning(returns::one).blocking().with(CONSUMES),
    row(LIST, "lindex", 3, READS, ("1.0.0", "Returns the element at an index."), get).returning(returns::one),
    row(LIST, "linsert", 5, ADDS, ("2.2.0", "Inserts an element next to another."), insert),
    row(LIST, "llen", 2, READS | FAST, ("1.0.0", "Counts the elements."), |evaluation, arguments| len(evaluation, arguments, LIST)),
    row(LIST, "lmove", 5, ADDS, ("6.2.0", "Moves an element between the ends of two lists."), move_between).keys(1, 2).needing(&[UPDATE, WRITE]).returning(returns::one).with(CONSUMES),
    row(LIST, "lmpop", -4, REMOVES, ("7.0.0", "Pops from the first list that exists."), |evaluation, arguments| pop_many(evaluation, arguments, LIST, 0)).keys(0, 0).counting_keys(1).popping(returns::counted::<1>).with(CONSUMES),
    row(LIST, "lpop", -2, REMOVES | FAST, ("1.0.0", "Pops the first elements."), |evaluation, arguments| pop_end(evaluation, arguments, First, "lpop")).popping(returns::counted::<1>).with(CONSUMES),
    row(LIST, "lpos", -3, READS, ("6.0.6", "Finds the indexes of an element."), position),
    row(LIST, "lpush", -3, ADDS | FAST, ("1.0.0", "Adds elements at the start."), |evaluation, arguments| push(evaluation, arguments, First, true)),
    row(LIST, "lpushx", -3, ADDS | FAST, ("2.2.0", "LPUSH if the list exists."), |evaluation, arguments| push(evaluation, arguments, First, false)),
    row(LIST, "lrange", 4, READS, ("1.0.0", "Returns the elements between two indexes."), range).returning(returns::ranged),
    row(LIST, "lrem", 4, REMOVES, ("1.0.0", "Removes occurrences of an element."), remove).with(CONSUMES),
    row(LIST, "lset", 4, ADDS, ("1.0.0", "Replaces the element at an index."), set),
    row(LIST, "ltrim", 4, REMOVES, ("1.0.0", "Keeps only the elements between two indexes."), trim),
    row(LIST, "rpop", -2, REMOVES | FAST, ("1.0.0", "Pops the last elements."), |evaluation, arguments| pop_end(evaluation, arguments, Last, "rpop")).popping(returns::counted::<1>).with(CONSUMES),
    row(LIST, "rpoplpush", 3, ADDS, ("1.2.0", "Moves the last element to the start of a list."), |evaluation, arguments| move_one(evaluation, arguments, [Last, First], None)).keys(1, 2).needing(&[UPDATE, WRITE]).returning(returns::one).with(CONSUMES),
    row(LIST, "rpush", -3, ADDS | FAST, ("1.0.0", "Adds elements at the end."), |evaluation, arguments| push(evaluation, arguments, Last, true)),
    row(LIST, "rpushx", -3, ADDS | FAST, ("2.2.0", "RPUSH if the list exists."), |evaluation, arguments| push(evaluation, arguments, Last, false)),
];

fn push<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    end: End,
    creates: bool,
) -> EvalResult<'a> {
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    if creates || list.len() != 0 {
        match end {
            First => {
                list.insert(0, (1..arguments.count()).rev().filter_map(|at| arguments.get(at)))?
            }
            Last => list.insert(list.len(), arguments.skip(1))?,
        }
    }
    let reply = count_reply(list.len());
    evaluation.save(list, push_events(end)).map(|()| reply)
}

fn push_one(list: &mut Collection<'_, '_>, end: End, element: &[u8]) -> Result<()> {
    list.insert(if end == First { 0 } else { list.len() }, [element])
}

fn push_events(end: End) -> Events {
    if end == First { &[Event::List("lpush")] } else { &[Event::List("rpush")] }
}

fn pop_end<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    end: End,
    name: &str,
) -> EvalResult<'a> {
    if 2 < arguments.count() {
        return Err(CommandError::ArgumentCount { name: name.into() }.into());
    }
    let count = pop_count(arguments)?;
    let popped = pop(evaluation, arguments.get(0), (LIST, end), count.unwrap_or(1))?
        .map(|(_, elements)| elements);
    Ok(match count {
        None => popped.map_or(Reply::Null, first_name),
        Some(_) => popped.map(names).map_or(Reply::NullArray, Reply::Array),
    })
}

fn move_between<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    move_one(
        evaluation,
        arguments,
        [End::parse(arguments, 2, LIST)?, End::parse(arguments, 3, LIST)?],
        arguments.get(4),
    )
}

fn move_one<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    [from, to]: [End; 2],
    timeout: Option<&[u8]>,
) -> EvalResult<'a> {
    timeout.map(parse_timeout).transpose()?;
    let mut source = evaluation.open(argument(arguments, 0)?, LIST)?;
    let is_rotation = arguments.get(0) == arguments.get(1);
    if is_rotation {
        source.expect_several_changes();
    }

    let ranks = from.ranks(0..1, source.len());
    let Some(element) = source.read(ranks.clone())?.pop() else { return Ok(Reply::Null) };
    source.remove_ranks(ranks)?;
    let events: Events = if is_rotation {
        push_one(&mut source, to, &element.name)?;
        match (to, from) {
            (First, First) => &[Event::List("lpush"), Event::List("lpop")],
            (First, Last) => &[Event::List("lpush"), Event::List("rpop")],
            (Last, First) => &[Event::List("rpush"), Event::List("lpop")],
            (Last, Last) => &[Event::List("rpush"), Event::List("rpop")],
        }
    } else {
        let mut target = evaluation.open(argument(arguments, 1)?, LIST)?;
        push_one(&mut target, to, &element.name)?;
        evaluation.save(target, push_events(to))?;
        pop_events(LIST, from)
    };
    evaluation.save(source, events).map(|()| Reply::Bulk(element.name))
}

fn get<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    let index = if list.len() == 0 { 0 } else { integer(arguments, 1)? };
    list.read(ranks_between(index, index, list.len())).map(first_name)
}

fn set<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    if list.len() == 0 {
        return Err(rejected("ERR no such key"));
    }
    let index = integer(arguments, 1)?;
    let rank = ranks_between(index, index, list.len())
        .next()
        .ok_or_else(|| rejected("ERR index out of range"))?;
    list.expect_several_changes();
    list.remove_ranks(rank..rank + 1)?;
    list.insert(rank, [argument(arguments, 2)?])?;
    evaluation.save(list, &[Event::List("lset")]).map(|()| Reply::OK)
}

fn range<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let start = integer(arguments, 1)?;
    let end = integer(arguments, 2)?;
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    Ok(Reply::Array(names(list.read(ranks_between(start, end, list.len()))?)))
}

fn trim<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let start = integer(arguments, 1)?;
    let end = integer(arguments, 2)?;
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    let kept =
        Some(ranks_between(start, end, list.len())).filter(|it| !it.is_empty()).unwrap_or(0..0);
    list.remove_ranks(kept.end..list.len())?;
    list.remove_ranks(0..kept.start)?;
    evaluation.save(list, &[Event::List("ltrim")]).map(|()| Reply::OK)
}

fn insert<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let is_after = keyword(arguments, 1, &["before", "after"])? == "after";
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    let Some(rank) = search(&mut list, argument(arguments, 2)?, First, 1, usize::MAX)?.pop() else {
        return Ok(Reply::Integer(if list.len() == 0 { 0 } else { -1 }));
    };
    list.insert(rank + usize::from(is_after), [argument(arguments, 3)?])?;
    let reply = count_reply(list.len());
    evaluation.save(list, &[Event::List("linsert")]).map(|()| reply)
}

fn remove<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let (end, count) = directed(symmetric(arguments, 1)?);
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    let ranks = end.order(search(
        &mut list,
        argument(arguments, 2)?,
        end,
        unlimited_if_zero(count),
        usize::MAX,
    )?);
    let runs = ranks.chunk_by(|rank, next| rank + 1 == *next).rev();
    each(runs, |run| list.remove_ranks(run[0]..run[0] + run.len()))?;
    evaluation.save(list, &[Event::List("lrem")]).map(|()| count_reply(ranks.len()))
}

fn position<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let mut rank = 1;
    let mut count = None;
    let mut examined_max = 0;
    for at in (2..arguments.count()).step_by(2) {
        match keyword(arguments, at, &["rank", "count", "maxlen"])? {
            "rank" => rank = symmetric(arguments, at + 1)?,
            "count" => count = Some(at_least(arguments, at + 1, 0, "ERR COUNT can't be negative")?),
            _ => examined_max = at_least(arguments, at + 1, 0, "ERR MAXLEN can't be negative")?,
        }
        if rank == 0 {
            return Err(rejected(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                 negative to start from the end of the list",
            ));
        }
    }
    let mut list = evaluation.open(argument(arguments, 0)?, LIST)?;
    let (end, rank) = directed(rank);
    let wanted = count.map_or(1, unlimited_if_zero).saturating_add(rank - 1);
    let found =
        search(&mut list, argument(arguments, 1)?, end, wanted, unlimited_if_zero(examined_max))?;
    let mut found = found.into_iter().skip(rank - 1).map(count_reply);
    Ok(if count.is_some() {
        Reply::Array(found.collect())
    } else {
        found.next().unwrap_or(Reply::Null)
    })
}

/// Returns the ranks of the first `count` occurrences from one end. The steps double, so that a search
/// reads few chunks that it does not need, and takes few rounds if they are on disk.
fn search(
    list: &mut Collection<'_, '_>,
    element: &[u8],
    end: End,
    count: usize,
    examined_max: usize,
) -> Result<Vec<usize>> {
    let mut found = Vec::new();
    let mut examined = 0;
    while found.len() < count && examined < list.len().min(examined_max) {
        let next = examined_max.min(2 * examined + 8);
        found.extend(end.order(list.positions(end.ranks(examined..next, list.len()), element)?));
        examined = next;
    }
    found.truncate(count);
    Ok(found)
}

/// A negative count starts at the last element.
fn directed(count: i64) -> (End, usize) {
    (if count < 0 { Last } else { First }, count.unsigned_abs() as usize)
}

fn unlimited_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}
