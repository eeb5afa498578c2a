//! The commands that combine many HyperLogLogs into one, in any grouping: `PFCOUNT` and `PFMERGE`.
//!
//! A *fold* is the internal command that returns the combination of some of their sources.

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::arguments::keyword;
use super::{READS, hyperloglog, spec};
use crate::command::Invocation;
use crate::command::properties::{PROCESSES_STRINGS, RETURNS_STRINGS};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::{EvalResult, Evaluation};

pub(in crate::command) const UNION: &str = "union";

pub(in crate::command) static FOLD: DataCommand =
    DataCommand::new(spec("generic", "\0fold", -3, READS, ("", "")), Action::OnKeys(fold))
        .keys(2, -1)
        .with(PROCESSES_STRINGS | RETURNS_STRINGS);

impl Invocation<'_> {
    /// Returns the position of the first source among the arguments, if the command gives the same result with the fold
    /// of some sources in their place. All later arguments are sources too.
    pub(crate) fn first_folded_source(&self) -> Option<usize> {
        match self.row.spec().name {
            "pfcount" => Some(1),
            "pfmerge" => Some(2),
            _ => None,
        }
    }
}

fn fold<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    keyword(arguments, 0, &[UNION])?;
    let value = hyperloglog::encoded_union(evaluation, arguments.skip(1))?;
    Ok(Reply::Bulk(value.into()))
}
