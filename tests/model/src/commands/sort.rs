//! `SORT` and `SORT_RO`. The entry of `SORT` is with the lists.

use super::collections::replace;
use super::strings::float;
use super::{Failure, Model, Options, Outcome, WrongType, integer, read};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::{List, Value};

pub(super) const MODELS: &[Model] = &[read("sort_ro", -2, "sort-arguments", |it, words| {
    evaluate(it, &words[0], &Options::parse(&words[1..], &OPTIONS[1..])?)
})];

const OPTIONS: &[&str] =
    &["STORE key", "ASC", "DESC", "ALPHA", "LIMIT offset count", "BY pattern", "GET pattern"];

pub(super) fn sort(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    evaluate(it, &words[0], &Options::parse(&words[1..], OPTIONS)?)
}

fn evaluate(it: &mut Evaluation<'_>, key: &[u8], options: &Options<'_>) -> Outcome {
    let (offset, count) = match options.values("LIMIT")[..] {
        [.., offset, count] => (integer(offset)?.max(0) as usize, integer(count)?),
        _ => (0, -1),
    };
    let mut patterns = options.values("GET");
    if patterns.is_empty() {
        patterns.push(b"#");
    }
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let mut values = Vec::new();
    for element in sorted(it, key, options)?.iter().skip(offset).take(count) {
        values.extend(patterns.iter().map(|pattern| look_up(it, pattern, element)));
    }
    let count = values.len();
    let values = values.into_iter();
    let Some(target) = options.value("STORE") else {
        return Ok(Expected::Array(values.map(Expected::bulk_or_null).collect()));
    };
    replace(it, target, List::from_iter(values.map(Option::unwrap_or_default)));
    Ok(Expected::count(count))
}

fn sorted(it: &mut Evaluation<'_>, key: &[u8], options: &Options<'_>) -> Result<List, Failure> {
    let mut all = match it.get(key).map(|entry| entry.value) {
        None => List::new(),
        Some(Value::List(list)) => list,
        Some(Value::Set(set)) => List::from_iter(set),
        Some(Value::SortedSet(set)) => {
            let mut members = List::from_iter(set.keys().cloned());
            members.sort_by(|one, other| set[one].get().total_cmp(&set[other].get()));
            members
        }
        Some(_) => return Err(WrongType),
    };
    if options.value("BY").is_none_or(|pattern| pattern.contains(&b'*')) {
        let mut rows = Vec::new();
        for element in all {
            rows.push(match look_up(it, options.value("BY").unwrap_or(b"#"), &element) {
                Some(weight) if !options.has("ALPHA") => (float(&weight)?, None, element),
                weight => (0.0, weight, element),
            });
        }
        rows.sort_by(|one, other| one.partial_cmp(other).expect("weights are finite"));
        all = rows.into_iter().map(|(_, _, element)| element).collect();
    }
    if options.last_of(&["ASC", "DESC"]) == Some("DESC") {
        all.reverse();
    }
    Ok(all)
}

/// Supports `#`, `prefix*` and `prefix*->field`.
fn look_up(it: &mut Evaluation<'_>, pattern: &[u8], element: &[u8]) -> Option<Vec<u8>> {
    if pattern == b"#" {
        return Some(element.to_vec());
    }
    let (prefix, rest) = pattern.split_at(pattern.iter().position(|byte| *byte == b'*')?);
    match (it.get(&[prefix, element].concat())?.value, rest.strip_prefix(b"*->")) {
        (Value::String(value), None) => Some(value),
        (Value::Hash(mut hash), Some(field)) => hash.remove(field).map(|entry| entry.value),
        _ => None,
    }
}
