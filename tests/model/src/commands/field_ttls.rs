//! Commands on the TTLs of hash fields.
//!
//! **Invariant.** An absolute expiry time is long before or long after the run.

use super::collections::{at_least, keyword, load, rewrite, update};
use super::expiry::Unit::{self, Ms, Seconds, UnixMs, UnixSeconds};
use super::expiry::{deadline, time_reply};
use super::strings::pairs;
use super::{Failure, Model, Options, Outcome, Rejected, read, write};
use crate::reply::{Expected, Reply};
use crate::state::{Entry, Evaluation, Interval};
use crate::value::Hash;

pub(super) const MODELS: &[Model] = &[
    write("hexpire", -6, "key long-seconds condition fields", |it, words| {
        expire(it, words, Seconds)
    }),
    write("hpexpire", -6, "key long-ms condition fields", |it, words| expire(it, words, Ms)),
    write("hexpireat", -6, "key unix-seconds condition fields", |it, words| {
        expire(it, words, UnixSeconds)
    }),
    write("hpexpireat", -6, "key unix-ms condition fields", |it, words| expire(it, words, UnixMs)),
    write("hpersist", -5, "key fields", persist),
    read("httl", -5, "key fields", |it, words| times(it, words, Seconds)),
    read("hpttl", -5, "key fields", |it, words| times(it, words, Ms)),
    read("hexpiretime", -5, "key fields", |it, words| times(it, words, UnixSeconds)),
    read("hpexpiretime", -5, "key fields", |it, words| times(it, words, UnixMs)),
];

pub(super) const VALKEY_9_MODELS: &[Model] = &[
    write("hgetdel", -5, "key fields", get_del),
    write("hgetex", -5, "key read-field-ttl fields", get_ex),
    write("hsetex", -6, "key field-condition written-field-ttl field-pairs", set_ex),
];

const TTLS: [&str; 6] = ["KEEPTTL", "PERSIST", "EX", "PX", "EXAT", "PXAT"];
const TIMES: [&str; 4] = ["EX time", "PX time", "EXAT time", "PXAT time"];

/// What the options of `HSETEX` or `HGETEX` do to a TTL.
#[derive(Clone, Copy)]
enum Ttl {
    Keep,
    Set(Option<Interval>),
    Passed,
}

/// Parses the options before `FIELDS`, and also returns the words from there on.
fn options<'a>(
    words: &'a [Vec<u8>],
    flags: &[&'static str],
) -> Result<(Options<'a>, &'a [Vec<u8>]), Failure> {
    let end = words.iter().position(|word| word.eq_ignore_ascii_case(b"FIELDS")).ok_or(Rejected)?;
    Ok((Options::parse(&words[..end], &[flags, &TIMES].concat())?, &words[end..]))
}

fn ttl(it: &Evaluation<'_>, options: &Options<'_>) -> Result<Option<Ttl>, Failure> {
    let (keyword, unit) = match options.one_of(&TTLS)? {
        None => return Ok(None),
        Some("KEEPTTL") => return Ok(Some(Ttl::Keep)),
        Some("PERSIST") => return Ok(Some(Ttl::Set(None))),
        Some("EX") => ("EX", Seconds),
        Some("PX") => ("PX", Ms),
        Some("EXAT") => ("EXAT", UnixSeconds),
        Some(_) => ("PXAT", UnixMs),
    };
    let number = at_least(0, options.value(keyword).ok_or(Rejected)?)? as i64;
    let new = deadline(it, number, unit)?;
    let has_passed = number == 0 || new.latest_ms < it.time.now.earliest_ms;
    Ok(Some(if has_passed { Ttl::Passed } else { Ttl::Set(Some(new)) }))
}

fn set_ex(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (options, rest) = options(&words[1..], &["NX", "XX", "FNX", "FXX", "KEEPTTL"])?;
    let [_, count, items @ ..] = rest else { return Err(Rejected) };
    let items = pairs(items)?;
    options.one_of(&TTLS)?;
    let on_key = options.one_of(&["NX", "XX"])?;
    let on_fields = options.one_of(&["FNX", "FXX"])?;
    if at_least(1, count)? != items.len() {
        return Err(Rejected);
    }
    let mut hash: Hash = load(it, &words[0])?;
    let fails =
        |keyword| items.iter().any(|[field, _]| hash.contains_key(field) != (keyword == "FXX"));
    if on_key.is_some_and(|keyword| hash.is_empty() != (keyword == "NX")) {
        return Ok(Expected::integer(0));
    }
    let ttl = ttl(it, &options)?;
    if on_fields.is_some_and(fails) {
        return Ok(Expected::integer(0));
    }
    for [field, value] in items {
        let old = hash.remove(field);
        let deadline = match ttl {
            None => None,
            Some(Ttl::Keep) => old.and_then(|old| old.deadline),
            Some(Ttl::Set(new)) => new,
            Some(Ttl::Passed) => continue,
        };
        hash.insert(field.clone(), Entry { value: value.clone(), deadline });
    }
    rewrite(it, &words[0], hash);
    Ok(Expected::integer(1))
}

fn get_ex(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (options, rest) = options(&words[1..], &["PERSIST"])?;
    let ttl = ttl(it, &options)?.unwrap_or(Ttl::Keep);
    get_and_change(it, &words[0], fields(rest)?, ttl)
}

fn get_del(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    get_and_change(it, &words[0], fields(&words[1..])?, Ttl::Passed)
}

fn get_and_change(it: &mut Evaluation<'_>, key: &[u8], fields: &[Vec<u8>], ttl: Ttl) -> Outcome {
    let mut hash = load::<Hash>(it, key)?;
    let mut values = Vec::new();
    for field in fields {
        values.push(Expected::bulk_or_null(hash.get(field).map(|entry| entry.value.clone())));
        match (ttl, hash.get_mut(field)) {
            (Ttl::Set(new), Some(entry)) => {
                entry.deadline = new;
                it.allow_abort(key); // The time may be the same as before.
            }
            (Ttl::Passed, Some(_)) => drop(hash.remove(field)),
            _ => (),
        }
    }
    update(it, key, hash);
    Ok(Expected::Array(values))
}

/// Parses `FIELDS count field [field ...]`.
fn fields(words: &[Vec<u8>]) -> Result<&[Vec<u8>], Failure> {
    let [word, count, fields @ ..] = words else { return Err(Rejected) };
    keyword(word, &[("FIELDS", ())])?;
    if at_least(1, count)? == fields.len() { Ok(fields) } else { Err(Rejected) }
}

fn expire(it: &mut Evaluation<'_>, words: &[Vec<u8>], unit: Unit) -> Outcome {
    let condition = keyword(&words[2], &["NX", "XX", "GT", "LT"].map(|name| (name, name))).ok();
    let fields = fields(&words[2 + usize::from(condition.is_some())..])?;
    let number = at_least(0, &words[1])? as i64;
    let new = deadline(it, number, unit)?;
    let mut hash = load::<Hash>(it, &words[0])?;
    let mut replies = Vec::new();
    for (position, field) in fields.iter().enumerate() {
        // If two intervals overlap, the reply decides their order.
        let was_set = it.observed.elements().get(position) != Some(&Reply::Integer(0));
        let is_before = |one: Interval, other: Interval| {
            one.latest_ms < other.earliest_ms || one.earliest_ms < other.latest_ms && was_set
        };
        let code = match (hash.get(field).map(|entry| entry.deadline), condition) {
            (None, _) => -2,
            (Some(None), Some("XX" | "GT")) | (Some(Some(_)), Some("NX")) => 0,
            (Some(Some(old)), Some("GT")) if !is_before(old, new) => 0,
            (Some(Some(old)), Some("LT")) if !is_before(new, old) => 0,
            _ if number == 0 || new.latest_ms < it.time.now.earliest_ms => {
                hash.remove(field);
                2
            }
            _ => {
                hash.entry(field.clone()).or_default().deadline = Some(new);
                it.allow_abort(&words[0]); // The time may be the same as before.
                1
            }
        };
        replies.push(Expected::integer(code));
    }
    update(it, &words[0], hash);
    Ok(Expected::Array(replies))
}

fn persist(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut hash: Hash = load(it, &words[0])?;
    let code = |field| hash.get_mut(field).map_or(-2, |it| it.deadline.take().map_or(-1, |_| 1));
    let replies = fields(&words[1..])?.iter().map(code).map(Expected::integer).collect();
    update(it, &words[0], hash);
    Ok(Expected::Array(replies))
}

fn times(it: &mut Evaluation<'_>, words: &[Vec<u8>], unit: Unit) -> Outcome {
    let hash: Hash = load(it, &words[0])?;
    let replies = fields(&words[1..])?.iter().map(|field| time_reply(it, hash.get(field), unit));
    Ok(Expected::Array(replies.collect()))
}
