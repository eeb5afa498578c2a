//! Reads the arguments of a command, with the errors of Redis.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
pub(super) use evenkeel_wire::command::options::{argument, integer};
use evenkeel_wire::number::{parse_float, parse_integer};

/// Returns which of the keywords an argument is, ignoring case.
pub(super) fn keyword(
    arguments: List<'_>,
    index: usize,
    keywords: &[&'static str],
) -> Result<&'static str, CommandError> {
    let argument = argument(arguments, index)?;
    let found = keywords.iter().find(|it| it.as_bytes().eq_ignore_ascii_case(argument));
    found.copied().ok_or(CommandError::Syntax)
}

/// Reads a count. `error` is the reply to anything but an integer from `min` on.
pub(super) fn at_least(
    arguments: List<'_>,
    index: usize,
    min: i64,
    error: &'static str,
) -> Result<usize, CommandError> {
    parse_integer(argument(arguments, index)?)
        .filter(|it| min <= *it)
        .map(|it| it as usize)
        .ok_or(CommandError::Other(error))
}

/// Reads an integer that can be negated.
pub(super) fn symmetric(arguments: List<'_>, index: usize) -> Result<i64, CommandError> {
    Some(integer(arguments, index)?).filter(|it| *it != i64::MIN).ok_or(CommandError::Other(
        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
    ))
}

/// Parses a number that may be infinite.
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    let unsigned = if let [b'+' | b'-', rest @ ..] = text { rest } else { text };
    match unsigned.eq_ignore_ascii_case(b"inf") || unsigned.eq_ignore_ascii_case(b"infinity") {
        true => Some(if text[0] == b'-' { f64::NEG_INFINITY } else { f64::INFINITY }),
        false => parse_float(text),
    }
}

/// Returns the arguments from `first` on, two at a time.
pub(super) fn pairs_from(
    arguments: List<'_>,
    first: usize,
) -> impl Iterator<Item = (&[u8], &[u8])> {
    (first..arguments.count())
        .step_by(2)
        .filter_map(move |at| arguments.get(at).zip(arguments.get(at + 1)))
}
