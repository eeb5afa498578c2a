//! Reads the arguments of a registered command, with the errors of Redis.

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::number::parse_integer;

pub(super) fn word(words: List<'_>, index: usize) -> Result<&[u8], CommandError> {
    words.get(index).ok_or(CommandError::Syntax)
}

pub(super) fn integer(words: List<'_>, index: usize) -> Result<i64, CommandError> {
    parse_integer(word(words, index)?).ok_or(CommandError::NotInteger)
}

/// Returns which of the keywords an argument is, ignoring case.
pub(super) fn keyword(
    words: List<'_>,
    index: usize,
    keywords: &[&'static str],
) -> Result<&'static str, CommandError> {
    let word = word(words, index)?;
    let found = keywords.iter().find(|it| it.as_bytes().eq_ignore_ascii_case(word));
    found.copied().ok_or(CommandError::Syntax)
}
