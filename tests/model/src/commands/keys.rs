//! Commands that delete, move and inspect keys of any type.

use super::{Model, Options, Outcome, Rejected, integer, model};
use crate::Difference;
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::Value;

pub(super) const MODELS: &[Model] = &[
    model("copy", "key key", copy).with(COPY_OPTIONS),
    model("del", "any-key ...", delete),
    model("exists", "any-key ...", count),
    model("memory|usage", "key", memory_usage).with(MEMORY_USAGE_OPTIONS),
    model("object|encoding", "key", encoding),
    // The servers run without the LFU policy.
    model("object|freq", "key", frequency),
    model("object|idletime", "key", idle_time),
    model("object|refcount", "key", reference_count),
    model("rename", "key key", |it, words| {
        Ok(rename(it, words, true).map_or(Expected::Error("ERR"), |_| Expected::ok()))
    }),
    model("renamenx", "key key", |it, words| {
        Ok(rename(it, words, false).map_or(Expected::Error("ERR"), Expected::integer))
    }),
    model("touch", "any-key ...", count),
    model("type", "key", |it, words| {
        Ok(Expected::simple(it.get(&words[0]).map_or("none", |entry| entry.value.kind().name())))
    }),
    model("unlink", "any-key ...", delete),
];

const COPY_OPTIONS: &[&str] = &["REPLACE", "DB database"];
const MEMORY_USAGE_OPTIONS: &[&str] = &["SAMPLES samples"];

/// The longest value whose encoding is `embstr`, in bytes.
const EMBEDDED_SIZE_MAX: usize = 44;

fn delete(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    let mut count = 0;
    for key in keys {
        count += usize::from(it.get(key).is_some());
        it.remove(key);
    }
    Ok(Expected::count(count))
}

fn count(it: &mut Evaluation<'_>, keys: &[Vec<u8>]) -> Outcome {
    Ok(Expected::count(keys.iter().filter(|key| it.get(key).is_some()).count()))
}

/// Returns whether the entry moved, or `None` if the source is absent.
fn rename(it: &mut Evaluation<'_>, words: &[Vec<u8>], replaces: bool) -> Option<bool> {
    let source = &words[0];
    let target = &words[1];
    let entry = it.get(source)?;
    if source == target || !replaces && it.get(target).is_some() {
        return Some(false);
    }
    it.remove(source);
    it.put(target, entry);
    Some(true)
}

/// `DB` is assumed to name the current keyspace.
fn copy(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let source = &words[0];
    let target = &words[1];
    let options = Options::parse(&words[2..], COPY_OPTIONS)?;
    options.integers("DB")?;
    if source == target {
        return Ok(Expected::Error("ERR"));
    }
    let entry = it.get(source).filter(|_| options.has("REPLACE") || it.get(target).is_none());
    Ok(Expected::integer(entry.map(|entry| it.put(target, entry)).is_some()))
}

fn inspect(it: &mut Evaluation<'_>, key: &[u8], if_present: Expected) -> Outcome {
    Ok(it.get(key).map_or(Expected::NULL, |_| if_present))
}

fn memory_usage(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let samples = Options::parse(&words[1..], MEMORY_USAGE_OPTIONS)?.integers("SAMPLES")?;
    if samples.iter().any(|count| *count < 0) && !it.has(Difference::SamplesIgnored) {
        return Err(Rejected);
    }
    let key = &words[0][..];
    // Redis reports an expired key until it has deleted it.
    let is_stored =
        it.get(key).is_some() || it.state.expired.contains(key) && it.choose_for_redis();
    Ok(if is_stored { Expected::Between(key.len() as i64..=i64::MAX) } else { Expected::NULL })
}

fn encoding(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let Some(entry) = it.get(&words[0]) else { return Ok(Expected::NULL) };
    let Value::String(value) = entry.value else { return Ok(Expected::AnyBulk) };
    if !it.has(Difference::EncodingFromValue) {
        return Ok(Expected::OneOf(["int", "embstr", "raw"].map(Expected::bulk).to_vec()));
    }
    Ok(Expected::bulk(match integer(&value) {
        Ok(_) => "int",
        Err(_) if value.len() <= EMBEDDED_SIZE_MAX => "embstr",
        Err(_) => "raw",
    }))
}

fn idle_time(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let is_error = it.has(Difference::NoIdleTime);
    let reply = if is_error { Expected::Error("ERR") } else { Expected::Between(0..=i64::MAX) };
    inspect(it, &words[0], reply)
}

/// The reply depends on the eviction policy, which the model does not know.
fn frequency(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let replies = vec![Expected::Error("ERR"), Expected::Between(0..=255)];
    inspect(it, &words[0], Expected::OneOf(replies))
}

/// Redis shares the objects of small integers.
fn reference_count(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let count_max = if it.has(Difference::EncodingFromValue) { 1 } else { i64::MAX };
    inspect(it, &words[0], Expected::Between(1..=count_max))
}
