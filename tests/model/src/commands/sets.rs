//! Commands on sets.

use super::collections::{
    Item, LIMIT_OPTIONS, SCAN_OPTIONS, counted_keys, limit, load, optional_count, random, replace,
    scan, update,
};
use super::{Failure, Model, Options, Outcome, Rejected, read, write};
use crate::reply::{Expected, Reply};
use crate::state::Evaluation;
use crate::value::Set;

pub(super) const MODELS: &[Model] = &[
    write("sadd", -3, "key members", |it, words| {
        change(it, words, |set, member| set.insert(member.to_vec()))
    }),
    read("scard", 2, "key", |it, words| Ok(Expected::count(load::<Set>(it, &words[0])?.len()))),
    read("sdiff", -2, "keys", |it, words| list(it, words, DIFFERENCE)).keys(1, -1),
    write("sdiffstore", -3, "key keys", |it, words| store(it, words, DIFFERENCE)).keys(1, -1),
    read("sinter", -2, "keys", |it, words| list(it, words, INTERSECTION)).keys(1, -1),
    read("sintercard", -3, "counted-keys", count_common).keys(2, 2).with(LIMIT_OPTIONS),
    write("sinterstore", -3, "key keys", |it, words| store(it, words, INTERSECTION)).keys(1, -1),
    read("sismember", 3, "key member", |it, words| {
        Ok(Expected::integer(load::<Set>(it, &words[0])?.contains(&words[1])))
    }),
    read("smembers", 2, "key", |it, words| list(it, words, UNION)),
    read("smismember", -3, "key members", |it, words| {
        let set: Set = load(it, &words[0])?;
        let found = words[1..].iter().map(|member| Expected::integer(set.contains(member)));
        Ok(Expected::Array(found.collect()))
    }),
    write("smove", 4, "key key member", move_member).keys(1, 2),
    write("spop", -2, "key | key pop-count", pop),
    read("srandmember", -2, "key | key signed-count", random_members),
    write("srem", -3, "key members", |it, words| change(it, words, Set::remove)),
    read("sscan", -3, "key cursor", |it, words| {
        load(it, &words[0]).and_then(|set| scan(it, items(&set), &words[1..]))
    })
    .with(SCAN_OPTIONS),
    read("sunion", -2, "keys", |it, words| list(it, words, UNION)).keys(1, -1),
    write("sunionstore", -3, "key keys", |it, words| store(it, words, UNION)).keys(1, -1),
];

type Operation = fn(Set, Set) -> Set;

const DIFFERENCE: Operation = |one, other| &one - &other;
const INTERSECTION: Operation = |one, other| &one & &other;
const UNION: Operation = |one, other| &one | &other;

/// Counts the members for which `apply` returns true.
fn change(
    it: &mut Evaluation<'_>,
    words: &[Vec<u8>],
    apply: fn(&mut Set, &[u8]) -> bool,
) -> Outcome {
    let mut set: Set = load(it, &words[0])?;
    let count = words[1..].iter().filter(|member| apply(&mut set, member)).count();
    update(it, &words[0], set);
    Ok(Expected::count(count))
}

fn move_member(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut source: Set = load(it, &words[0])?;
    if source.is_empty() {
        return Ok(Expected::count(0));
    }
    let mut target: Set = load(it, &words[1])?;
    let is_member = source.remove(&words[2]);
    if is_member && words[0] != words[1] {
        target.insert(words[2].clone());
        update(it, &words[0], source);
        update(it, &words[1], target);
    }
    Ok(Expected::integer(is_member))
}

/// Removes the members that the server chose.
fn pop(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    optional_count(&words[1..])?;
    let mut set: Set = load(it, &words[0])?;
    let reply = random(items(&set), &words[1..], "")?;
    for member in it.observed.elements().iter().chain([it.observed]).filter_map(Reply::as_bulk) {
        set.remove(member);
    }
    update(it, &words[0], set);
    Ok(reply)
}

fn random_members(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    if 2 < words.len() {
        return Err(Rejected);
    }
    random(items(&load(it, &words[0])?), &words[1..], "")
}

fn list(it: &mut Evaluation<'_>, keys: &[Vec<u8>], operation: Operation) -> Outcome {
    combine(it, keys, operation).map(Expected::unordered)
}

fn store(it: &mut Evaluation<'_>, keys: &[Vec<u8>], operation: Operation) -> Outcome {
    let set = combine(it, &keys[1..], operation)?;
    let count = set.len();
    replace(it, &keys[0], set);
    Ok(Expected::count(count))
}

fn count_common(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (keys, options) = counted_keys(words)?;
    let limit = limit(&Options::parse(options, LIMIT_OPTIONS)?, "LIMIT")?;
    Ok(Expected::count(combine(it, keys, INTERSECTION)?.len().min(limit)))
}

fn combine(
    it: &mut Evaluation<'_>,
    keys: &[Vec<u8>],
    operation: Operation,
) -> Result<Set, Failure> {
    let sets: Vec<Set> = keys.iter().map(|key| load(it, key)).collect::<Result<_, _>>()?;
    Ok(sets.into_iter().reduce(operation).unwrap_or_default())
}

fn items(set: &Set) -> Vec<Item> {
    set.iter().map(|member| (member.clone(), None)).collect()
}
