//! The commands that combine many strings into one, in any grouping: `PFCOUNT`, `PFMERGE` and `BITOP`.
//!
//! A *fold* is the internal command that returns the combination of some of their sources.

use evenkeel_core::placement::catalog::VERSION_FOLDS;
use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::arguments::keyword;
use super::{READS, bits, hyperloglog, spec};
use crate::command::Invocation;
use crate::command::properties::{PROCESSES_STRINGS, RETURNS_STRINGS};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::{EvalResult, Evaluation, REPLY_SIZE_MAX, past_limit};
use crate::types::bitmap::Operator;

const UNION: &str = "union";
const OPERATORS: [&str; 4] = [UNION, "and", "or", "xor"];

pub(in crate::command) static FOLD: DataCommand = DataCommand::new(
    spec("generic", "\0fold", -3, READS, ("", "")),
    VERSION_FOLDS,
    Action::OnKeys(fold),
)
.keys(2, -1)
.with(PROCESSES_STRINGS | RETURNS_STRINGS);

/// How a command combines its sources.
#[derive(Clone, Copy)]
pub(crate) struct Folding {
    pub(crate) operator: &'static str,
    /// The position of the first source among the arguments. All later arguments are sources too.
    pub(crate) first_source: usize,
}

impl Invocation<'_> {
    /// Returns `None` unless the command gives the same result with the fold of some sources in their place.
    pub(crate) fn folding(&self) -> Option<Folding> {
        let (operator, first_source) = match self.row.spec().name {
            "pfcount" => (UNION, 1),
            "pfmerge" => (UNION, 2),
            "bitop" => (keyword(self.arguments, 1, &OPERATORS[1..]).ok()?, 3),
            _ => return None,
        };
        Some(Folding { operator, first_source })
    }
}

fn fold<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let value = match keyword(arguments, 0, &OPERATORS)? {
        UNION => hyperloglog::encoded_union(evaluation, arguments.skip(1))?,
        name => {
            let operator =
                Operator::named(name.as_bytes()).expect("the others are those of `BITOP`");
            bits::combine(evaluation, operator, arguments.skip(1))?
        }
    };
    if REPLY_SIZE_MAX < value.len() {
        return Err(past_limit(format!(
            "ERR a source in another shard has more than {REPLY_SIZE_MAX} bytes: give the keys the same {{tag}}"
        )));
    }
    Ok(Reply::Bulk(value.into()))
}
