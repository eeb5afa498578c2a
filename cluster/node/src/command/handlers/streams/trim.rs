//! The options of `XADD` and `XTRIM`, and the trimming that they ask for.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;

use super::ids::parse_id;
use crate::command::handlers::arguments::{argument, integer, keyword};
use crate::evaluation::rejected;
use crate::types::collection::stream::Id;
use crate::types::collection::{Collection, Result};

/// With `~`, entries are removed in steps of this many, so that few writes change the oldest chunk.
const STEP_LEN_MAX: usize = 100;
/// A step has fewer entries if they could exceed this size, in bytes.
const STEP_SIZE_MAX: usize = 256 * 1024;
const LIMIT_DEFAULT: usize = 10_000;

#[derive(Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    pub(super) creates: bool,
    /// The index of the first argument after the options.
    pub(super) end: usize,
}

#[derive(Clone, Copy)]
enum Threshold {
    MaxLen(usize),
    MinId(Id),
}

impl Trim {
    pub(super) fn parse(arguments: List<'_>, is_add: bool) -> Result<Trim> {
        let mut trim = Trim { creates: true, ..Trim::default() };
        let mut at = 1;
        let count = |at, name| {
            usize::try_from(integer(arguments, at)?)
                .map_err(|_| rejected(format!("ERR The {name} argument must be >= 0.")))
        };

        while at < arguments.count() {
            let rest = arguments.count() - at - 1;
            match keyword(arguments, at, &["maxlen", "minid", "limit", "nomkstream"]) {
                Ok("maxlen" | "minid") if rest != 0 && trim.threshold.is_some() => {
                    return Err(rejected(
                        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
                    ));
                }
                Ok(name @ ("maxlen" | "minid")) if rest != 0 => {
                    let operator =
                        keyword(arguments, at + 1, &["~", "="]).ok().filter(|_| rest != 1);
                    (at, trim.is_approximate) =
                        (at + 1 + usize::from(operator.is_some()), operator == Some("~"));
                    trim.threshold = Some(match name {
                        "maxlen" => Threshold::MaxLen(count(at, "MAXLEN")?),
                        _ => Threshold::MinId(parse_id(argument(arguments, at)?)?),
                    });
                }
                Ok("limit") if rest != 0 => {
                    (at, trim.limit) = (at + 1, Some(count(at + 1, "LIMIT")?))
                }
                Ok("nomkstream") if is_add => trim.creates = false,
                _ if is_add => break,
                _ => return Err(CommandError::Syntax.into()),
            }
            at += 1;
        }

        Ok(Trim { end: at, ..trim })
    }

    /// Refuses options that do not go together.
    pub(super) fn check(&self, is_add: bool) -> Result<()> {
        let cause = match (self.threshold, self.limit) {
            (None, Some(1..)) => "LIMIT cannot be used without specifying a trimming strategy",
            (None, _) if !is_add => "XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_approximate => {
                "LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        };
        Err(rejected(format!("ERR syntax error, {cause}")))
    }

    /// Returns the number of removed entries.
    pub(super) fn apply(&self, stream: &mut Collection<'_, '_>) -> Result<usize> {
        let mut count = match self.threshold {
            None => 0,
            Some(Threshold::MaxLen(len)) => stream.len().saturating_sub(len),
            Some(Threshold::MinId(id)) => stream.ranks_of(id..=Id::MAX)?.start,
        };
        if self.is_approximate && self.limit != Some(0) {
            count = count.min(self.limit.unwrap_or(LIMIT_DEFAULT));
        }
        if self.is_approximate && count != stream.len() {
            count -=
                count % (STEP_SIZE_MAX / stream.element_size_max().max(1)).clamp(1, STEP_LEN_MAX);
        }
        stream.trim(count).map(|()| count)
    }
}
