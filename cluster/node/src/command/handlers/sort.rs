//! `SORT`, without the patterns that name other keys, as in Redis Cluster.

use evenkeel_core::placement::catalog::VERSION_COLLECTIONS;
use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::Spec;
use evenkeel_wire::table::permissions::{READ, WRITE};

use super::ADDS;
use super::arguments::{argument, integer, keyword, parse_score};
use super::collections::{End, count_reply, names, returns};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::{Kind, Result};

const SPEC: Spec = Spec::new("sort", -2, ADDS, "Sorts the elements of a list, set or sorted set.")
    .in_group("generic", "1.0.0")
    .with_keys(1, 1);

pub(super) const COMMANDS: &[DataCommand] =
    &[DataCommand::new(SPEC, VERSION_COLLECTIONS, Action::OnKeys(sort))
        .needing(&[READ, WRITE])
        .on(Kind::List)
        .returning(returns::all)
        .with_key_option("STORE", |arguments| Options::parse(arguments).ok()?.target)];

/// What sorting one element counts against the limit of a command, in bytes.
const ELEMENT_COST: usize = 64;

struct Options<'a> {
    end: End,
    is_numeric: bool,
    /// The offset and the count.
    limit: (i64, i64),
    target: Option<&'a [u8]>,
}

impl Options<'_> {
    fn parse(arguments: List<'_>) -> Result<Options<'_>> {
        let (mut it, mut at) =
            (Options { end: End::First, is_numeric: true, limit: (0, -1), target: None }, 1);
        while at < arguments.count() {
            match keyword(arguments, at, &["asc", "desc", "alpha", "limit", "store", "by", "get"])?
            {
                "asc" => it.end = End::First,
                "desc" => it.end = End::Last,
                "alpha" => it.is_numeric = false,
                "limit" => {
                    (it.limit, at) =
                        ((integer(arguments, at + 1)?, integer(arguments, at + 2)?), at + 2)
                }
                "store" => (it.target, at) = (Some(argument(arguments, at + 1)?), at + 1),
                _ => return Err(rejected("ERR the options BY and GET of SORT are not supported")),
            }
            at += 1;
        }
        Ok(it)
    }
}

fn sort<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let (key, Options { end, is_numeric, limit: (offset, count), target }) =
        (argument(arguments, 0)?, Options::parse(arguments)?);
    let kind = evaluation
        .lookup(key)
        .and_then(|found| Kind::of(found.value_type))
        .filter(|it| !matches!(it, Kind::Hash | Kind::Stream));
    let mut source = evaluation.open(key, kind.unwrap_or(Kind::List))?;
    source.charge(source.len() * ELEMENT_COST)?;
    let mut all = source.all()?;
    for element in &mut all {
        let score = if is_numeric { parse_score(&element.name) } else { Some(0.0) };
        element.score = score
            .ok_or_else(|| rejected("ERR One or more scores can't be converted into double"))?;
    }
    all.sort_by(|one, other| {
        one.score.total_cmp(&other.score).then_with(|| one.name.cmp(&other.name))
    });
    let rest = end.order(all).into_iter().skip(offset.max(0) as usize);
    let taken = Vec::from_iter(rest.take(count.try_into().unwrap_or(usize::MAX)));
    match target {
        Some(target) => evaluation
            .store(target, Kind::List, &taken, &[Event::List("sortstore")])
            .map(count_reply),
        None => Ok(Reply::Array(names(taken))),
    }
}
