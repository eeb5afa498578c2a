//! `ZUNION`, `ZINTER`, `ZDIFF` and their variants. A set can take the place of a sorted set.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;

use crate::command::handlers::arguments::{argument, at_least, integer, keyword, parse_score};
use crate::command::handlers::collections::{count_reply, names_or_pairs};
use crate::command::handlers::set_algebra::{
    Aggregate, Operand, Operator, combine, count_common, sum,
};
use crate::evaluation::events::Events;
use crate::evaluation::{EvalError, EvalResult, Evaluation, rejected};
use crate::types::collection::{Kind, each};

struct Request<'v, 'a> {
    operands: Vec<Operand<'v, 'a>>,
    aggregate: Aggregate,
    has_scores: bool,
    limit: usize,
}

pub(super) fn compute<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    operator: Operator,
    name: &str,
) -> EvalResult<'a> {
    let mut request = parse(evaluation, arguments, (name, 0), options_of(operator))?;
    let mut members = combine(operator, &mut request.operands, request.aggregate)?;
    members.sort_by(|one, other| {
        (one.score + 0.0).total_cmp(&(other.score + 0.0)).then_with(|| one.name.cmp(&other.name))
    });
    Ok(names_or_pairs(Kind::SortedSet, members, request.has_scores))
}

/// The event has the name of the command.
pub(super) fn store<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    operator: Operator,
    events: Events,
) -> EvalResult<'a> {
    let mut request =
        parse(evaluation, arguments, (events[0].name(), 1), &options_of(operator)[1..])?;
    let members = combine(operator, &mut request.operands, request.aggregate)?;
    evaluation.store(argument(arguments, 0)?, Kind::SortedSet, &members, events).map(count_reply)
}

pub(super) fn intersection_len<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
) -> EvalResult<'a> {
    let mut request = parse(evaluation, arguments, ("zintercard", 0), &["limit"])?;
    count_common(&mut request.operands, request.limit).map(count_reply)
}

fn options_of(operator: Operator) -> &'static [&'static str] {
    if operator == Operator::Difference {
        &["withscores"]
    } else {
        &["withscores", "weights", "aggregate"]
    }
}

/// `index` is that of the number of keys.
fn parse<'v, 'a>(
    evaluation: &mut Evaluation<'v, 'a>,
    arguments: List<'a>,
    (name, index): (&str, usize),
    options: &[&'static str],
) -> Result<Request<'v, 'a>, EvalError<'a>> {
    let Ok(count @ 1..) = usize::try_from(integer(arguments, index)?) else {
        return Err(rejected(format!("ERR at least 1 input key is needed for '{name}' command")));
    };
    argument(arguments, index + count)?;

    let operands = each(arguments.iter().skip(index + 1).take(count), |key| {
        let is_set = evaluation
            .lookup(key)
            .is_some_and(|found| Kind::of(found.value_type) == Some(Kind::Set));
        Ok((evaluation.open(key, if is_set { Kind::Set } else { Kind::SortedSet })?, 1.0))
    })?;

    let mut request = Request { operands, aggregate: sum, has_scores: false, limit: 0 };
    let mut rest = index + 1 + count..arguments.count();
    while let Some(at) = rest.next() {
        let left = rest.len();
        let mut next = || rest.next().ok_or(CommandError::Syntax);
        match keyword(arguments, at, options)? {
            "withscores" => request.has_scores = true,
            "limit" => {
                request.limit = at_least(arguments, next()?, 0, "ERR LIMIT can't be negative")?
            }
            "aggregate" => {
                request.aggregate = match keyword(arguments, next()?, &["sum", "min", "max"])? {
                    "sum" => sum,
                    "min" => f64::min,
                    _ => f64::max,
                };
            }
            _ if left < count => return Err(CommandError::Syntax.into()),
            _ => {
                for (_, weight) in &mut request.operands {
                    *weight = parse_score(argument(arguments, next()?)?)
                        .ok_or_else(|| rejected("ERR weight value is not a float"))?;
                }
            }
        }
    }

    Ok(request)
}
