//! `SORT` and `SORT_RO`. With patterns that name other keys, they run in a script; see `script::sort`.

use std::borrow::Cow;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, WRITE};

use super::arguments::{argument, integer, keyword, parse_score};
use super::collections::{End, count_reply, names, returns};
use super::{ADDS, READS, spec};
use crate::command::properties::{HAS_PATTERNS, Properties, only_if};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::events::Event;
use crate::evaluation::{EvalResult, Evaluation, past_limit, rejected};
use crate::types::collection::Kind;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    DataCommand::new(spec("generic", "sort", -2, ADDS, ("1.0.0", "Sorts the elements of a list, set or sorted set.")), Action::OnKeys(|evaluation, arguments| sort(evaluation, arguments, true))).checked_by(|arguments| Ok(properties(arguments, true))).needing(&[READ, WRITE]).on(Kind::List).returning(returns::all).with_key_option("STORE", |arguments| Options::parse(arguments, true).ok()?.target),
    DataCommand::new(spec("generic", "sort_ro", -2, READS, ("7.0.0", "SORT without STORE.")), Action::OnKeys(|evaluation, arguments| sort(evaluation, arguments, false))).checked_by(|arguments| Ok(properties(arguments, false))).on(Kind::List).returning(returns::all).with_key_option("STORE", |_| None),
];

/// What sorting one element counts against the limit of a command, in bytes.
const ELEMENT_COST: usize = 64;
/// The arguments of a sort with patterns must fit on Lua's stack.
const ARGUMENT_COUNT_MAX: usize = 4096;

#[derive(Default)]
pub(in crate::command) struct Options<'a> {
    pub(in crate::command) is_descending: bool,
    is_alphabetic: bool,
    /// A pattern of `BY` has no `*`.
    pub(in crate::command) is_unsorted: bool,
    /// The offset and the count.
    pub(in crate::command) limit: (i64, i64),
    pub(in crate::command) by: Option<&'a [u8]>,
    pub(in crate::command) gets: Vec<&'a [u8]>,
    pub(in crate::command) target: Option<&'a [u8]>,
}

impl Options<'_> {
    pub(in crate::command) fn parse(
        arguments: List<'_>,
        may_store: bool,
    ) -> Result<Options<'_>, CommandError> {
        let mut it = Options { limit: (0, -1), ..Options::default() };
        let mut at = 1;
        while at < arguments.count() {
            match keyword(arguments, at, &["asc", "desc", "alpha", "limit", "store", "by", "get"])?
            {
                order @ ("asc" | "desc") => it.is_descending = order == "desc",
                "alpha" => it.is_alphabetic = true,
                "limit" => {
                    argument(arguments, at + 2)?;
                    (it.limit, at) =
                        ((integer(arguments, at + 1)?, integer(arguments, at + 2)?), at + 2)
                }
                option => {
                    at += 1;
                    match (option, argument(arguments, at)?) {
                        ("store", key) if may_store => it.target = Some(key),
                        ("by", pattern) if pattern.contains(&b'*') => it.by = Some(pattern),
                        ("by", _) => it.is_unsorted = true,
                        ("get", pattern) => it.gets.push(pattern),
                        _ => return Err(CommandError::Syntax),
                    }
                }
            }
            at += 1;
        }
        Ok(it)
    }

    /// Sorts items and applies the limit. `view` returns the weight of an item, and its name, which breaks ties.
    pub(in crate::command) fn order<T>(
        &self,
        all: Vec<T>,
        view: impl Fn(&T) -> (Option<&[u8]>, &[u8]),
    ) -> Result<Vec<T>, Cow<'static, str>> {
        let scored = all.into_iter().map(|item| match view(&item).0 {
            Some(weight @ [_, ..]) if !self.is_alphabetic => {
                Some((parse_score(weight.trim_ascii_start())? + 0.0, item))
            }
            _ => Some((0.0, item)),
        });
        let mut all: Vec<(f64, T)> = scored
            .collect::<Option<_>>()
            .ok_or("ERR One or more scores can't be converted into double")?;
        all.sort_by(|(one, first), (other, second)| match self.is_alphabetic {
            true => view(first).cmp(&view(second)),
            false => one.total_cmp(other).then_with(|| view(first).1.cmp(view(second).1)),
        });
        let ranks = self.ranks(all.len());
        Ok(self.end().order(all.drain(ranks).map(|it| it.1).collect()))
    }

    fn ranks(&self, len: usize) -> std::ops::Range<usize> {
        let start = self.limit.0.max(0) as usize;
        let count = self.limit.1.try_into().unwrap_or(len);
        self.end().ranks(start..start.saturating_add(count), len)
    }

    fn end(&self) -> End {
        if self.is_descending { End::Last } else { End::First }
    }

    fn has_patterns(&self) -> bool {
        self.by.is_some() && !self.is_unsorted || !self.gets.is_empty()
    }
}

fn properties(arguments: List<'_>, may_store: bool) -> Properties {
    let has_patterns = Options::parse(arguments, may_store).is_ok_and(|it| it.has_patterns());
    only_if(has_patterns && arguments.count() <= ARGUMENT_COUNT_MAX, HAS_PATTERNS)
}

fn sort<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    may_store: bool,
) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let mut options = Options::parse(arguments, may_store)?;
    if options.has_patterns() && ARGUMENT_COUNT_MAX < arguments.count() {
        return Err(past_limit(format!(
            "ERR SORT with patterns takes at most {ARGUMENT_COUNT_MAX} arguments"
        )));
    } else if options.has_patterns() {
        return Err(rejected(
            "ERR the patterns of SORT need a RESP connection to an upgraded node",
        ));
    }
    let kind = evaluation
        .lookup(key)
        .and_then(|found| Kind::of(found.value_type))
        .filter(|it| !matches!(it, Kind::Hash | Kind::Stream));
    let mut source = evaluation.open(key, kind.unwrap_or(Kind::List))?;
    let taken = if options.is_unsorted && kind != Some(Kind::Set) {
        options.end().order(source.read(options.ranks(source.len()))?)
    } else {
        // A set has no order of its own.
        options.is_alphabetic |= options.is_unsorted;
        source.charge(source.len() * ELEMENT_COST)?;
        options.order(source.all()?, |it| (Some(&it.name), &it.name)).map_err(rejected)?
    };
    match options.target {
        Some(target) => evaluation
            .store(target, Kind::List, &taken, &[Event::List("sortstore")])
            .map(count_reply),
        None => Ok(Reply::Array(names(taken))),
    }
}
