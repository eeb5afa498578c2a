//! Commands that set, remove and read a key's expiry time.

use super::{Failure, Model, Options, Outcome, Rejected, integer, model};
use crate::reply::Expected;
use crate::state::{Entry, Evaluation, Interval};

pub(super) const MODELS: &[Model] = &[
    model("expire", "key seconds", |it, words| expire(it, words, Unit::Seconds)).with(CONDITIONS),
    model("pexpire", "key ms", |it, words| expire(it, words, Unit::Ms)).with(CONDITIONS),
    model("expireat", "key unix-seconds", |it, words| expire(it, words, Unit::UnixSeconds))
        .with(CONDITIONS),
    model("pexpireat", "key unix-ms", |it, words| expire(it, words, Unit::UnixMs)).with(CONDITIONS),
    model("persist", "key", persist),
    model("ttl", "key", |it, words| read(it, &words[0], Unit::Seconds)),
    model("pttl", "key", |it, words| read(it, &words[0], Unit::Ms)),
    model("expiretime", "key", |it, words| read(it, &words[0], Unit::UnixSeconds)),
    model("pexpiretime", "key", |it, words| read(it, &words[0], Unit::UnixMs)),
];

const CONDITIONS: &[&str] = &["NX", "XX", "GT", "LT"];

/// The unit of a time, and whether it counts from now or from the Unix epoch.
#[derive(Clone, Copy)]
pub(super) enum Unit {
    Seconds,
    Ms,
    UnixSeconds,
    UnixMs,
}

impl Unit {
    fn ms(self) -> i64 {
        if matches!(self, Unit::Seconds | Unit::UnixSeconds) { 1000 } else { 1 }
    }

    fn origin(self, it: &Evaluation<'_>) -> Interval {
        match self {
            Unit::Seconds | Unit::Ms => it.time.now,
            Unit::UnixSeconds | Unit::UnixMs => Interval { earliest_ms: 0, latest_ms: 0 },
        }
    }
}

/// Converts an argument to an expiry time. Fails if that overflows.
pub(super) fn deadline(it: &Evaluation<'_>, number: i64, unit: Unit) -> Result<Interval, Failure> {
    let ms = number.checked_mul(unit.ms()).ok_or(Rejected)?;
    let origin = unit.origin(it);
    Ok(Interval {
        earliest_ms: ms.checked_add(origin.earliest_ms - it.time.skew_ms).ok_or(Rejected)?,
        latest_ms: ms.checked_add(origin.latest_ms + it.time.skew_ms).ok_or(Rejected)?,
    })
}

fn expire(it: &mut Evaluation<'_>, words: &[Vec<u8>], unit: Unit) -> Outcome {
    let options = Options::parse(&words[2..], CONDITIONS)?;
    options.one_of(&["NX", "XX"])?;
    let comparison = options.one_of(&["NX", "GT", "LT"])?;
    let new = deadline(it, integer(&words[1])?, unit)?;
    let Some(entry) = it.get(&words[0]) else { return Ok(Expected::integer(0)) };
    let is_allowed = match (entry.deadline, comparison) {
        // No expiry time counts as an infinite one.
        (None, _) => !options.has("XX") && !options.has("GT"),
        (Some(_), Some("NX")) => false,
        (Some(old), Some("GT")) => it.is_before(old, new),
        (Some(old), Some("LT")) => it.is_before(new, old),
        (Some(_), _) => true,
    };
    if is_allowed {
        it.put(&words[0], Entry { deadline: Some(new), ..entry });
    }
    Ok(Expected::integer(is_allowed))
}

fn persist(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let Some(entry) = it.get(&words[0]).filter(|entry| entry.deadline.is_some()) else {
        return Ok(Expected::integer(0));
    };
    it.put(&words[0], Entry { deadline: None, ..entry });
    Ok(Expected::integer(1))
}

fn read(it: &mut Evaluation<'_>, key: &[u8], unit: Unit) -> Outcome {
    let entry = it.get(key);
    Ok(time_reply(it, entry.as_ref(), unit))
}

/// Returns the TTL or the expiry time of a key or a hash field.
pub(super) fn time_reply<T>(it: &Evaluation<'_>, entry: Option<&Entry<T>>, unit: Unit) -> Expected {
    let Some(entry) = entry else { return Expected::integer(-2) };
    let Some(deadline) = entry.deadline else { return Expected::integer(-1) };
    let origin = unit.origin(it);
    let rounded = |ms: i64| (ms.max(0) + unit.ms() / 2) / unit.ms();
    let least = rounded(deadline.earliest_ms - origin.latest_ms);
    Expected::Between(least..=rounded(deadline.latest_ms - origin.earliest_ms))
}
