//! Commands that cover the whole keyspace.
//!
//! A reply may include keys that the model does not track: those of other clients, and those with
//! an unknown state. Such a key counts as present exactly if the reply has it.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use super::{Failure, Model, Options, Outcome, Rejected, glob, model};
use crate::Difference;
use crate::reply::{Expected, Reply};
use crate::state::Evaluation;
use crate::value::Value;

pub(super) const MODELS: &[Model] = &[
    model("dbsize", "", size),
    model("flushall", "", flush).with(FLUSH_OPTIONS),
    model("flushdb", "", flush).with(FLUSH_OPTIONS),
    model("keyrange", "min max", key_range).with(KEYRANGE_OPTIONS),
    model("keys", "pattern", |it, words| Ok(matching(it, &words[0], None, it.observed))),
    model("randomkey", "", random_key),
    model("scan", "cursor", scan).with(SCAN_OPTIONS),
];

const FLUSH_OPTIONS: &[&str] = &["ASYNC", "SYNC"];
const KEYRANGE_OPTIONS: &[&str] = &["REV", "COUNT count", "WITHVALUES"];
const SCAN_OPTIONS: &[&str] = &["MATCH pattern", "COUNT count", "TYPE type"];

const KEYRANGE_COUNT_DEFAULT: i64 = 1_000;
const KEYRANGE_COUNT_MAX: i64 = 10_000;

/// Returns the present keys, with the values of those that the model tracks. `listed` holds the keys
/// in the server's reply, each followed by its value if `step` is 2.
fn present(
    it: &mut Evaluation<'_>,
    listed: &[Reply],
    step: usize,
) -> BTreeMap<Vec<u8>, Option<Value>> {
    let mut present = BTreeMap::new();
    for item in listed.chunks_exact(step) {
        if let Some(key) = item[0].as_bulk().filter(|key| !it.context.is_modelled(key)) {
            present.insert(key.to_vec(), None);
        }
    }
    for key in it.state.keys.keys().cloned().collect::<Vec<_>>() {
        present.extend(it.get(&key).map(|entry| (key.to_vec(), Some(entry.value))));
    }
    present
}

fn matching(
    it: &mut Evaluation<'_>,
    pattern: &[u8],
    kind: Option<&[u8]>,
    listed: &Reply,
) -> Expected {
    let has_type = |value: &Value| {
        kind.is_none_or(|name| name.eq_ignore_ascii_case(value.kind().name().as_bytes()))
    };
    let mut keys = present(it, listed.elements(), 1);
    keys.retain(|key, value| glob::matches(pattern, key) && value.as_ref().is_none_or(has_type));
    Expected::unordered(keys.into_keys())
}

/// Models a complete iteration; see `crate::scan`.
fn scan(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[1..], SCAN_OPTIONS)?;
    if words[0] != b"0" || options.integers("COUNT")?.iter().any(|count| *count < 1) {
        return Err(Rejected);
    }
    let listed = it.observed.elements().get(1).unwrap_or(&Reply::Null);
    let keys = matching(it, options.value("MATCH").unwrap_or(b"*"), options.value("TYPE"), listed);
    Ok(Expected::Array(vec![Expected::bulk("0"), keys]))
}

fn random_key(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    let keys = present(it, std::slice::from_ref(it.observed), 1);
    if keys.is_empty() {
        return Ok(Expected::NULL);
    }
    Ok(Expected::OneOf(keys.into_keys().map(Expected::bulk).collect()))
}

/// A server may count expired keys that it has not deleted yet.
fn size(it: &mut Evaluation<'_>, _: &[Vec<u8>]) -> Outcome {
    let state = &it.state;
    let now_ms = it.time.now.latest_ms;
    let deadlines = state.keys.values().map(|entry| entry.deadline);
    let least = deadlines.filter(|at| at.is_none_or(|at| now_ms < at.earliest_ms)).count();
    let least = if it.context.is_cache { 0 } else { least };
    let most = state.keys.len() + state.expired.len() + it.context.unknown.len();
    let most = if it.context.prefix.is_empty() { most as i64 } else { i64::MAX };
    Ok(Expected::Between(least as i64..=most))
}

fn flush(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    if 1 < Options::parse(words, FLUSH_OPTIONS)?.0.len() {
        return Err(Rejected);
    }
    for key in it.state.keys.keys().cloned().collect::<Vec<_>>() {
        it.remove(&key);
    }
    Ok(Expected::ok())
}

fn key_range(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[2..], KEYRANGE_OPTIONS)?;
    let counts = options.integers("COUNT")?;
    let are_counts_valid = counts.iter().all(|count| (1..=KEYRANGE_COUNT_MAX).contains(count));
    if !it.has(Difference::KeyRange) || !are_counts_valid {
        return Err(Rejected);
    }
    let range = (bound(&words[0], b"-")?, bound(&words[1], b"+")?);
    let step = if options.has("WITHVALUES") { 2 } else { 1 };
    let mut items: Vec<_> = present(it, it.observed.elements(), step).into_iter().collect();
    items.retain(|(key, _)| range.contains(key));
    if options.has("REV") {
        items.reverse();
    }
    items.truncate(*counts.last().unwrap_or(&KEYRANGE_COUNT_DEFAULT) as usize);
    let expected = |value| match value {
        Some(Value::String(value)) => Expected::bulk(value),
        _ => Expected::OneOf(vec![Expected::AnyBulk, Expected::NULL]),
    };
    let pairs = items.into_iter().map(|(key, value)| [Expected::bulk(key), expected(value)]);
    Ok(Expected::Array(pairs.flat_map(|pair| pair.into_iter().take(step)).collect()))
}

fn bound(word: &[u8], unbounded: &[u8]) -> Result<Bound<Vec<u8>>, Failure> {
    match word {
        [b'[', key @ ..] => Ok(Bound::Included(key.to_vec())),
        [b'(', key @ ..] => Ok(Bound::Excluded(key.to_vec())),
        _ if word == unbounded => Ok(Bound::Unbounded),
        _ => Err(Rejected),
    }
}
