//! Parses entry ids and their ranges.

use super::Words;
use crate::commands::{Failure, Options, Rejected};
use crate::value::stream::Id;

/// Parses `ms[-sequence]`.
pub(super) fn exact(word: &[u8]) -> Result<Id, Failure> {
    with_default_sequence(word, 0)
}

pub(super) fn all(words: &Words) -> Result<Vec<Id>, Failure> {
    words.iter().map(|word| exact(word)).collect()
}

/// Parses every value of an option.
pub(super) fn of_option(options: &Options<'_>, keyword: &str) -> Result<Vec<Id>, Failure> {
    options.0.iter().filter(|(found, _)| *found == keyword).map(|(_, word)| exact(word)).collect()
}

/// Returns the first id that a range includes.
pub(super) fn start(word: &[u8]) -> Result<Id, Failure> {
    bound(word, 0, Id::next)
}

/// Returns the last id that a range includes.
pub(super) fn end(word: &[u8]) -> Result<Id, Failure> {
    bound(word, u64::MAX, Id::previous)
}

/// Parses one half of an id.
pub(super) fn number(word: &[u8]) -> Result<u64, Failure> {
    str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or(Rejected)
}

fn bound(word: &[u8], sequence: u64, exclude: fn(Id) -> Option<Id>) -> Result<Id, Failure> {
    match word {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        [b'(', rest @ ..] => exclude(with_default_sequence(rest, sequence)?).ok_or(Rejected),
        _ => with_default_sequence(word, sequence),
    }
}

fn with_default_sequence(word: &[u8], sequence: u64) -> Result<Id, Failure> {
    let mut halves = word.splitn(2, |byte| *byte == b'-').map(number);
    Ok(Id::new(halves.next().ok_or(Rejected)??, halves.next().unwrap_or(Ok(sequence))?))
}
