//! Commands on string values.

use super::collections::at_least;
use super::expiry::{self, Unit};
use super::{Failure, Model, Options, Outcome, Rejected, WrongType, integer, model, typed, write};
use crate::reply::Expected;
use crate::state::{Entry, Evaluation, Interval};
use crate::value::{Contents, Type};

/// A key and its value.
type Pair = [Vec<u8>; 2];

pub(super) const MODELS: &[Model] = &[
    model("append", "key value", append),
    model("decr", "key", |it, words| add(it, &words[0], -1)),
    model("decrby", "key integer", |it, words| {
        add(it, &words[0], integer(&words[1])?.checked_neg().ok_or(Rejected)?)
    }),
    model("get", "key", |it, words| Ok(Expected::bulk_or_null(string(it, &words[0])?))),
    model("getdel", "key", get_del),
    model("getex", "key", get_ex).with(GETEX_OPTIONS),
    model("getrange", "key index index", get_range),
    model("getset", "key value", get_set),
    model("incr", "key", |it, words| add(it, &words[0], 1)),
    model("incrby", "key integer", |it, words| add(it, &words[0], integer(&words[1])?)),
    model("incrbyfloat", "key float", add_float),
    model("mget", "any-key ...", m_get),
    model("mset", "any-key value ...", m_set),
    model("msetnx", "key value ...", m_set_nx),
    model("psetex", "key ms value", |it, words| set_ex(it, words, Unit::Ms)),
    model("set", "key value", set).with(SET_OPTIONS),
    model("setex", "key seconds value", |it, words| set_ex(it, words, Unit::Seconds)),
    model("setnx", "key value", m_set_nx),
    model("setrange", "key index value", set_range),
    model("strlen", "key", |it, words| {
        Ok(Expected::count(string(it, &words[0])?.unwrap_or_default().len()))
    }),
    model("substr", "key index index", get_range),
];

pub(super) const VALKEY_9_MODELS: &[Model] = &[
    write("delifeq", 3, "key compared", del_if_equal),
    write("msetex", -4, "counted-pairs", m_set_ex).keys(2, 2).with(MSETEX_OPTIONS),
];

type Words = [Vec<u8>];

const MSETEX_OPTIONS: &[&str] =
    &["NX", "XX", "KEEPTTL", "EX seconds", "PX ms", "EXAT unix-seconds", "PXAT unix-ms"];
/// `IFEQ` is drawn only with the commands of Valkey 9.
const SET_OPTIONS: &[&str] =
    &["NX", "XX", "GET", "KEEPTTL", "EX seconds", "PX ms", "EXAT unix-seconds", "PXAT unix-ms"];
const GETEX_OPTIONS: &[&str] =
    &["PERSIST", "EX seconds", "PX ms", "EXAT unix-seconds", "PXAT unix-ms"];
const EXPIRY_KEYWORDS: &[&str] = &["KEEPTTL", "PERSIST", "EX", "PX", "EXAT", "PXAT"];

/// A sum of multiples of 1/4 below this is exact in the arithmetic of every server.
const EXACT_FLOAT_MAX: f64 = 1e12;
/// The error allowed in other sums, relative to the operands.
const FLOAT_TOLERANCE: f64 = 1e-14;

fn set(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[2..], &[SET_OPTIONS, &["IFEQ value"]].concat())?;
    let condition = options.one_of(&["NX", "XX", "IFEQ"])?;
    if 1 < options.values("IFEQ").len() {
        return Err(Rejected);
    }
    let deadline = deadline_option(it, &options)?;
    let old = it.get(&words[0]);
    if options.has("GET") && old.as_ref().is_some_and(|old| old.value.kind() != Type::String) {
        return Err(WrongType);
    }
    let is_allowed = match options.value("IFEQ") {
        Some(expected) => string(it, &words[0])?.as_deref() == Some(expected),
        None => condition.is_none_or(|keyword| old.is_some() == (keyword == "XX")),
    };
    if is_allowed {
        let kept = old.as_ref().and_then(|old| old.deadline).filter(|_| options.has("KEEPTTL"));
        it.put(&words[0], Entry { value: words[1].clone(), deadline: deadline.or(kept) });
    }
    Ok(match (options.has("GET"), is_allowed) {
        (true, _) => Expected::bulk_or_null(old.and_then(|old| Contents::of(old.value))),
        (false, true) => Expected::ok(),
        (false, false) => Expected::NULL,
    })
}

/// Returns the expiry time that the options of `SET` or `GETEX` give.
fn deadline_option(
    it: &Evaluation<'_>,
    options: &Options<'_>,
) -> Result<Option<Interval>, Failure> {
    let (keyword, unit) = match options.one_of(EXPIRY_KEYWORDS)? {
        Some("EX") => ("EX", Unit::Seconds),
        Some("PX") => ("PX", Unit::Ms),
        Some("EXAT") => ("EXAT", Unit::UnixSeconds),
        Some("PXAT") => ("PXAT", Unit::UnixMs),
        _ => return Ok(None),
    };
    options.value(keyword).map(|word| positive_deadline(it, word, unit)).transpose()
}

fn positive_deadline(it: &Evaluation<'_>, word: &[u8], unit: Unit) -> Result<Interval, Failure> {
    let number = integer(word)?;
    if number <= 0 { Err(Rejected) } else { expiry::deadline(it, number, unit) }
}

fn set_ex(it: &mut Evaluation<'_>, words: &[Vec<u8>], unit: Unit) -> Outcome {
    let deadline = Some(positive_deadline(it, &words[1], unit)?);
    it.put(&words[0], Entry { value: words[2].clone(), deadline });
    Ok(Expected::ok())
}

fn get_set(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let old = string(it, &words[0])?;
    m_set(it, words)?;
    Ok(Expected::bulk_or_null(old))
}

fn get_del(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let old = string(it, &words[0])?;
    it.remove(&words[0]);
    Ok(Expected::bulk_or_null(old))
}

fn get_ex(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[1..], GETEX_OPTIONS)?;
    let keyword = options.one_of(EXPIRY_KEYWORDS)?;
    let deadline = deadline_option(it, &options);
    let Some(old) = string_entry(it, &words[0])? else {
        // Some releases look up the key before they validate the time.
        let is_rejected = deadline.is_err() && !it.choose_for_redis();
        return if is_rejected { Err(Rejected) } else { Ok(Expected::NULL) };
    };
    let deadline = deadline?;
    let may_be_same = match (old.deadline, deadline) {
        (Some(old), Some(new)) => !it.is_before(old, new) && !it.is_before(new, old),
        (old, new) => old == new,
    };
    match keyword {
        None => (),
        // A server may skip the write.
        Some(_) if may_be_same => it.allow_abort(&words[0]),
        Some(_) => it.put(&words[0], Entry { value: old.value.clone(), deadline }),
    }
    Ok(Expected::bulk(old.value))
}

fn m_get(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    // A key of another type counts as absent.
    let values = keys.iter().map(|key| string(it, key).unwrap_or_default());
    Ok(Expected::Array(values.map(Expected::bulk_or_null).collect()))
}

fn m_set(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    for [key, value] in pairs(words)? {
        it.put(key, Entry { value: value.clone(), deadline: None });
    }
    Ok(Expected::ok())
}

fn m_set_nx(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let are_absent = pairs(words)?.iter().all(|[key, _]| it.get(key).is_none());
    if are_absent {
        m_set(it, words)?;
    }
    Ok(Expected::integer(are_absent))
}

fn m_set_ex(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let (pairs, options) = counted_pairs(words)?;
    let options = Options::parse(options, MSETEX_OPTIONS)?;
    let condition = options.one_of(&["NX", "XX"])?;
    let deadline = deadline_option(it, &options)?;
    let mut old = Vec::new();
    if condition.is_some() || options.has("KEEPTTL") {
        old.extend(pairs.iter().map(|[key, _]| it.get(key)));
    }
    if condition.is_some_and(|keyword| old.iter().any(|old| old.is_some() != (keyword == "XX"))) {
        return Ok(Expected::integer(0));
    }
    old.resize(pairs.len(), None);
    for ([key, value], old) in pairs.iter().zip(old) {
        let kept = old.and_then(|old| old.deadline).filter(|_| options.has("KEEPTTL"));
        it.put(key, Entry { value: value.clone(), deadline: deadline.or(kept) });
    }
    Ok(Expected::integer(1))
}

fn del_if_equal(it: &mut Evaluation<'_>, words: &Words) -> Outcome {
    let is_equal = string(it, &words[0])?.as_ref() == Some(&words[1]);
    if is_equal {
        it.remove(&words[0]);
    }
    Ok(Expected::integer(is_equal))
}

/// Parses `count key value [key value ...]`, and also returns the words after those.
pub(super) fn counted_pairs(words: &Words) -> Result<(&[Pair], &Words), Failure> {
    let (count, rest) = words.split_first().ok_or(Rejected)?;
    let (counted, rest) =
        rest.split_at_checked(at_least(1, count)?.saturating_mul(2)).ok_or(Rejected)?;
    Ok((pairs(counted)?, rest))
}

pub(super) fn pairs(words: &[Vec<u8>]) -> Result<&[[Vec<u8>; 2]], Failure> {
    if let (pairs, []) = words.as_chunks() { Ok(pairs) } else { Err(Rejected) }
}

fn append(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut entry = string_entry(it, &words[0])?.unwrap_or_default();
    entry.value.extend(&words[1]);
    let size = entry.value.len();
    it.put(&words[0], entry);
    Ok(Expected::count(size))
}

fn get_range(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let first = integer(&words[1])?;
    let last = integer(&words[2])?;
    let value = string(it, &words[0])?.unwrap_or_default();
    if last < first && first < 0 {
        return Ok(Expected::bulk(""));
    }
    let position = |index: i64| if index < 0 { (value.len() as i64 + index).max(0) } else { index };
    let range = position(first)..=position(last);
    let bytes = (0..).zip(&value).filter(|(at, _)| range.contains(at)).map(|(_, byte)| *byte);
    Ok(Expected::bulk(bytes.collect::<Vec<u8>>()))
}

fn set_range(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let offset = usize::try_from(integer(&words[1])?).map_err(|_| Rejected)?;
    let mut entry = string_entry(it, &words[0])?.unwrap_or_default();
    if !words[2].is_empty() {
        let end = offset + words[2].len();
        entry.value.resize(entry.value.len().max(end), 0);
        entry.value[offset..end].copy_from_slice(&words[2]);
        it.put(&words[0], entry.clone());
    }
    Ok(Expected::count(entry.value.len()))
}

fn add(it: &mut Evaluation<'_>, key: &[u8], amount: i64) -> Outcome {
    let old = string_entry(it, key)?.unwrap_or_else(zero);
    let sum = integer(&old.value)?.checked_add(amount).ok_or(Rejected)?;
    it.put(key, Entry { value: sum.to_string().into_bytes(), ..old });
    Ok(Expected::integer(sum))
}

fn add_float(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let old = string_entry(it, &words[0])?.unwrap_or_else(zero);
    let value = float_sum(it, &old.value, &words[1])?;
    it.put(&words[0], Entry { value: value.clone(), ..old });
    Ok(Expected::bulk(value))
}

/// Servers round differently, so an inexact sum takes the server's digits if they are close.
pub(super) fn float_sum(
    it: &Evaluation<'_>,
    old: &[u8],
    amount: &[u8],
) -> Result<Vec<u8>, Failure> {
    let operands = [float(old)?, float(amount)?];
    let sum = operands[0] + operands[1] + 0.0; // Adding zero turns -0 into 0.
    let is_short = |number: f64, text: &[u8]| number.to_string().as_bytes() == text;
    let is_exact = is_short(operands[0], old)
        && operands.iter().all(|it| it.abs() < EXACT_FLOAT_MAX && (4.0 * it).fract() == 0.0);
    let error_max = FLOAT_TOLERANCE * (1.0 + operands[0].abs() + operands[1].abs());
    let is_close = |text: &&[u8]| float(text).is_ok_and(|found| (found - sum).abs() <= error_max);
    let observed = it.observed.as_bulk().filter(|text| !is_exact && is_close(text));
    Ok(observed.map_or_else(|| sum.to_string().into_bytes(), <[u8]>::to_vec))
}

pub(super) fn string(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
    Ok(string_entry(it, key)?.map(|entry| entry.value))
}

pub(super) fn string_entry(
    it: &mut Evaluation<'_>,
    key: &[u8],
) -> Result<Option<Entry<Vec<u8>>>, Failure> {
    typed(it, key)
}

pub(super) fn float(word: &[u8]) -> Result<f64, Failure> {
    let number = str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| number.is_finite()).ok_or(Rejected)
}

fn zero() -> Entry<Vec<u8>> {
    Entry { value: b"0".to_vec(), deadline: None }
}
