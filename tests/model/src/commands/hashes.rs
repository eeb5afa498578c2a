//! Commands on hashes.

use super::collections::{Item, SCAN_OPTIONS, load, random, rewrite, scan, unordered, update};
use super::strings::{float_sum, pairs};
use super::{Failure, Model, Outcome, Rejected, integer, read, write};
use crate::reply::Expected;
use crate::state::{Entry, Evaluation};
use crate::value::Hash;

pub(super) const MODELS: &[Model] = &[
    write("hdel", -3, "key members", delete),
    read("hexists", 3, "key member", |it, words| Ok(Expected::integer(get(it, words)?.is_some()))),
    read("hget", 3, "key member", |it, words| get(it, words).map(Expected::bulk_or_null)),
    read("hgetall", 2, "key", |it, words| items(it, &words[0]).map(unordered)),
    write("hincrby", 4, "key member integer", add),
    write("hincrbyfloat", 4, "key member float", add_float),
    read("hkeys", 2, "key", |it, words| {
        Ok(Expected::unordered(load::<Hash>(it, &words[0])?.into_keys()))
    }),
    read("hlen", 2, "key", |it, words| Ok(Expected::count(load::<Hash>(it, &words[0])?.len()))),
    read("hmget", -3, "key members", |it, words| {
        let hash: Hash = load(it, &words[0])?;
        let values = words[1..].iter().map(|field| hash.get(field).map(|it| it.value.clone()));
        Ok(Expected::Array(values.map(Expected::bulk_or_null).collect()))
    }),
    write("hmset", -4, "key field-values", |it, words| set(it, words).map(|_| Expected::ok())),
    read("hrandfield", -2, "key | key signed-count | key signed-count WITHVALUES", |it, words| {
        random(items(it, &words[0])?, &words[1..], "WITHVALUES")
    }),
    read("hscan", -3, "key cursor", |it, words| {
        let mut items = items(it, &words[0])?;
        let mut rest = words[1..].to_vec();
        if let Some(at) = (1..rest.len()).find(|at| rest[*at].eq_ignore_ascii_case(b"NOVALUES")) {
            rest.remove(at);
            items.iter_mut().for_each(|(_, value)| *value = None);
        }
        scan(it, items, &rest)
    })
    .with(SCAN_OPTIONS),
    write("hset", -4, "key field-values", set),
    write("hsetnx", 4, "key member field-value", |it, words| {
        if get(it, words)?.is_some() { Ok(Expected::count(0)) } else { set(it, words) }
    }),
    read("hstrlen", 3, "key member", |it, words| {
        Ok(Expected::count(get(it, words)?.unwrap_or_default().len()))
    }),
    read("hvals", 2, "key", |it, words| {
        Ok(Expected::unordered(load::<Hash>(it, &words[0])?.into_values().map(|it| it.value)))
    }),
];

fn get(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Result<Option<Vec<u8>>, Failure> {
    Ok(load::<Hash>(it, &words[0])?.remove(&words[1]).map(|it| it.value))
}

fn items(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Vec<Item>, Failure> {
    let hash: Hash = load(it, key)?;
    Ok(hash.into_iter().map(|(field, it)| (field, Some(Expected::bulk(it.value)))).collect())
}

fn set(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut hash = load::<Hash>(it, &words[0])?;
    let mut count = 0;
    for [field, value] in pairs(&words[1..])? {
        let entry = Entry { value: value.clone(), deadline: None };
        count += usize::from(hash.insert(field.clone(), entry).is_none());
    }
    rewrite(it, &words[0], hash);
    Ok(Expected::count(count))
}

fn delete(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut hash: Hash = load(it, &words[0])?;
    let count = words[1..].iter().filter_map(|field| hash.remove(field)).count();
    update(it, &words[0], hash);
    Ok(Expected::count(count))
}

fn add(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut hash: Hash = load(it, &words[0])?;
    let old = hash.get(&words[1]).map_or(Ok(0), |old| integer(&old.value))?;
    let sum = old.checked_add(integer(&words[2])?).ok_or(Rejected)?;
    hash.entry(words[1].clone()).or_default().value = sum.to_string().into_bytes();
    rewrite(it, &words[0], hash);
    Ok(Expected::integer(sum))
}

fn add_float(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut hash: Hash = load(it, &words[0])?;
    let sum = float_sum(it, hash.get(&words[1]).map_or(b"0", |old| &old.value), &words[2])?;
    hash.entry(words[1].clone()).or_default().value = sum.clone();
    rewrite(it, &words[0], hash);
    Ok(Expected::bulk(sum))
}
