//! Commands on the TTLs of hash fields.
//!
//! **Invariant.** An absolute expiry time is long before or long after the run.

use super::collections::{at_least, keyword, load, update};
use super::expiry::Unit::{self, Ms, Seconds, UnixMs, UnixSeconds};
use super::expiry::{deadline, time_reply};
use super::{Failure, Model, Outcome, Rejected, read, write};
use crate::reply::{Expected, Reply};
use crate::state::{Evaluation, Interval};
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
    let (mut hash, mut replies) = (load::<Hash>(it, &words[0])?, Vec::new());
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
