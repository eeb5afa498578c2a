//! Commands on sorted sets.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use self::By::{Lex, Rank};
use self::Operation::{Difference, Intersection, Union};
use self::Order::{Ascending, Descending};
use super::collections::{
    Item, LIMIT_OPTIONS, SCAN_OPTIONS, before_timeout, counted_keys, has_flag, keyword, limit,
    load, multi_pop_arguments, optional_count, positions, random, replace, scan, timeout, update,
};
use super::strings::pairs;
use super::{Failure, Model, Options, Outcome, Rejected, WrongType, integer, read, write};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::{Score, SortedSet, Value};

pub(super) const MODELS: &[Model] = &[
    write("bzmpop", -5, "timeout counted-keys score-end pop-option", |it, words| {
        timeout(&words[0]).and_then(|()| multi_pop(it, &words[1..]))
    })
    .keys(3, 3),
    write("bzpopmax", -3, "keys timeout", |it, words| blocking_pop(it, words, Descending))
        .keys(1, -2),
    write("bzpopmin", -3, "keys timeout", |it, words| blocking_pop(it, words, Ascending))
        .keys(1, -2),
    write("zadd", -4, "key zadd-flags scored-members | key zadd-flags INCR score member", add),
    read("zcard", 2, "key", |it, words| {
        Ok(Expected::count(load::<SortedSet>(it, &words[0])?.len()))
    }),
    read("zcount", 4, BY_SCORE, |it, words| count_range(it, words, By::Score)),
    read("zdiff", -3, "counted-keys", |it, words| list(it, words, Difference))
        .keys(2, 2)
        .with(&["WITHSCORES"]),
    write("zdiffstore", -4, "key counted-keys", |it, words| store(it, words, Difference)),
    write("zincrby", 4, "key score member", |it, words| {
        add(it, &[&words[..1], &[b"INCR".to_vec()], &words[1..]].concat())
    }),
    read("zinter", -3, "counted-keys", |it, words| list(it, words, Intersection))
        .keys(2, 2)
        .with(COMBINE_OPTIONS),
    read("zintercard", -3, "counted-keys", count_common).keys(2, 2).with(LIMIT_OPTIONS),
    write("zinterstore", -4, "key counted-keys", |it, words| store(it, words, Intersection))
        .with(COMBINE_OPTIONS.split_at(2).0),
    read("zlexcount", 4, BY_LEX, |it, words| count_range(it, words, Lex)),
    write("zmpop", -4, "counted-keys score-end pop-option", multi_pop).keys(2, 2),
    read("zmscore", -3, "key members", |it, words| scores(it, words).map(Expected::Array)),
    write("zpopmax", -2, "key | key pop-count", |it, words| pop(it, words, Descending)),
    write("zpopmin", -2, "key | key pop-count", |it, words| pop(it, words, Ascending)),
    read("zrandmember", -2, "key | key signed-count | key signed-count WITHSCORES", |it, words| {
        random(items(it, &words[0])?, &words[1..], "WITHSCORES")
    }),
    read("zrange", -4, "any-range", |it, words| range(it, words, None)).with(RANGE_OPTIONS),
    read("zrangebylex", -4, BY_LEX, |it, words| range(it, words, Some((Lex, Ascending))))
        .with(&[LIMIT]),
    read("zrangebyscore", -4, BY_SCORE, |it, words| range(it, words, Some((By::Score, Ascending))))
        .with(RANGE_OPTIONS),
    write(
        "zrangestore",
        -5,
        "key any-range | key any-range LIMIT limit-offset signed-count",
        store_range,
    )
    .keys(1, 2),
    read("zrank", -3, RANK, |it, words| rank(it, words, Ascending)),
    write("zrem", -3, "key members", remove),
    write("zremrangebylex", 4, BY_LEX, |it, words| remove_range(it, words, Lex)),
    write("zremrangebyrank", 4, "key rank rank", |it, words| remove_range(it, words, Rank)),
    write("zremrangebyscore", 4, BY_SCORE, |it, words| remove_range(it, words, By::Score)),
    read("zrevrange", -4, "key first-rank last-rank", |it, words| {
        range(it, words, Some((Rank, Descending)))
    })
    .with(&["WITHSCORES"]),
    read("zrevrangebylex", -4, "lex-key lex-max lex-min", |it, words| {
        range(it, words, Some((Lex, Descending)))
    })
    .with(&[LIMIT]),
    read("zrevrangebyscore", -4, "key score-max score-min", |it, words| {
        range(it, words, Some((By::Score, Descending)))
    })
    .with(RANGE_OPTIONS),
    read("zrevrank", -3, RANK, |it, words| rank(it, words, Descending)),
    read("zscan", -3, "key cursor", |it, words| {
        items(it, &words[0]).and_then(|items| scan(it, items, &words[1..]))
    })
    .with(SCAN_OPTIONS),
    read("zscore", 3, "key member", |it, words| Ok(scores(it, words)?.remove(0))),
    read("zunion", -3, "counted-keys", |it, words| list(it, words, Union))
        .keys(2, 2)
        .with(COMBINE_OPTIONS),
    write("zunionstore", -4, "key counted-keys", |it, words| store(it, words, Union))
        .with(COMBINE_OPTIONS.split_at(2).0),
];

const BY_SCORE: &str = "key score-min score-max";
const BY_LEX: &str = "lex-key lex-min lex-max";
const RANK: &str = "key member | key member WITHSCORE";
const LIMIT: &str = "LIMIT limit-offset signed-count";
const RANGE_OPTIONS: &[&str] = &[LIMIT, "WITHSCORES"];
const COMBINE_OPTIONS: &[&str] = &["WEIGHTS weights", "AGGREGATE aggregate", "WITHSCORES"];
const ZADD_FLAGS: &[&str] = &["NX", "XX", "GT", "LT", "CH", "INCR"];
const AGGREGATES: &[(&str, Aggregate)] =
    &[("SUM", |one, other| zero_if_nan(one + other)), ("MIN", f64::min), ("MAX", f64::max)];

/// All servers print a multiple of 1/4 below this with the same digits.
const PLAIN_SCORE_MAX: f64 = 1e12;

type Members = Vec<(Vec<u8>, Score)>;
type Aggregate = fn(f64, f64) -> f64;

#[derive(Clone, Copy, PartialEq)]
enum Order {
    Ascending,
    Descending,
}

#[derive(Clone, Copy, PartialEq)]
enum By {
    Rank,
    Score,
    Lex,
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Difference,
    Intersection,
    Union,
}

/// One end of a range of scores or of members.
struct Bound<'a> {
    point: Point<'a>,
    is_inclusive: bool,
}

enum Point<'a> {
    Lowest,
    Score(f64),
    Member(&'a [u8]),
    Highest,
}

/// Returns whether Redis 7.0, which has no `WITHSCORE`, rejects this number of words.
pub(super) fn exceeds_old_arity(name: &str, word_count: usize) -> bool {
    matches!(name, "zrank" | "zrevrank") && 3 < word_count
}

pub(super) fn add(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let flags = words[1..].chunks(1).take_while(|word| Options::parse(word, ZADD_FLAGS).is_ok());
    let (flags, rest) = words[1..].split_at(flags.count());
    let flags = Options::parse(flags, ZADD_FLAGS)?;
    let pairs = pairs(rest)?;
    flags.one_of(&["NX", "XX"])?;
    let condition = flags.one_of(&["NX", "GT", "LT"])?;
    if pairs.is_empty() || flags.has("INCR") && pairs.len() != 1 {
        return Err(Rejected);
    }
    let mut set: SortedSet = load(it, &words[0])?;
    let old_count = set.len();
    let mut changed_count = 0;
    let mut last = Expected::NULL;
    for [score, member] in pairs {
        let old = set.get(member).map(|score| score.get());
        let new = number(score)? + old.filter(|_| flags.has("INCR")).unwrap_or(0.0);
        let is_allowed = match (old, condition) {
            (None, _) => !flags.has("XX"),
            (_, Some("NX")) => false,
            _ if new.is_nan() => return Err(Rejected),
            (Some(old), Some("GT")) => old < new,
            (Some(old), Some("LT")) => new < old,
            _ => true,
        };
        if is_allowed {
            changed_count += usize::from(old != Some(new));
            set.insert(member.clone(), Score::new(new));
            last = score_reply(Score::new(new));
        }
    }
    let count = if flags.has("CH") { changed_count } else { set.len() - old_count };
    update(it, &words[0], set);
    if changed_count != 0 {
        it.allow_abort(&words[0]); // A later pair may have undone the change.
    }
    Ok(if flags.has("INCR") { last } else { Expected::count(count) })
}

fn remove(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut set: SortedSet = load(it, &words[0])?;
    let count = words[1..].iter().filter_map(|member| set.remove(member)).count();
    update(it, &words[0], set);
    Ok(Expected::count(count))
}

fn scores(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Result<Vec<Expected>, Failure> {
    let set: SortedSet = load(it, &words[0])?;
    let scores = words[1..].iter().map(|member| set.get(member).copied());
    Ok(scores.map(|score| score.map_or(Expected::NULL, score_reply)).collect())
}

fn rank(it: &mut Evaluation<'_>, words: &[Vec<u8>], order: Order) -> Outcome {
    let has_score = has_flag(&words[2..], "WITHSCORE")?;
    let members = sorted(load(it, &words[0])?, order);
    Ok(match members.iter().position(|(member, _)| *member == words[1]) {
        Some(at) if has_score => {
            Expected::Array(vec![Expected::count(at), score_reply(members[at].1)])
        }
        Some(at) => Expected::count(at),
        None => Expected::NULL,
    })
}

fn pop(it: &mut Evaluation<'_>, words: &[Vec<u8>], order: Order) -> Outcome {
    let popped = pop_first(it, &words[..1], order, optional_count(&words[1..])?.unwrap_or(1))?;
    Ok(Expected::Array(flat(&popped.unwrap_or_default().1, true)))
}

fn blocking_pop(it: &mut Evaluation<'_>, words: &[Vec<u8>], order: Order) -> Outcome {
    Ok(pop_first(it, before_timeout(words)?, order, 1)?.map_or(Expected::NULL, |(key, popped)| {
        Expected::Array([vec![Expected::bulk(key)], flat(&popped, true)].concat())
    }))
}

fn multi_pop(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (keys, end, count) = multi_pop_arguments(words)?;
    let order = keyword(end, &[("MIN", Ascending), ("MAX", Descending)])?;
    Ok(pop_first(it, keys, order, count)?.map_or(Expected::NULL, |(key, popped)| {
        let pairs = popped.chunks(1).map(|one| Expected::Array(flat(one, true)));
        Expected::Array(vec![Expected::bulk(key), Expected::Array(pairs.collect())])
    }))
}

/// Pops from the first key that is present, and returns that key too.
fn pop_first(
    it: &mut Evaluation<'_>,
    keys: &[Vec<u8>],
    order: Order,
    count: usize,
) -> Result<Option<(Vec<u8>, Members)>, Failure> {
    for key in keys {
        let mut members = sorted(load(it, key)?, order);
        if !members.is_empty() {
            update(it, key, SortedSet::from_iter(members.split_off(count.min(members.len()))));
            return Ok(Some((key.clone(), members)));
        }
    }
    Ok(None)
}

fn range(it: &mut Evaluation<'_>, words: &[Vec<u8>], fixed: Option<(By, Order)>) -> Outcome {
    let (members, has_scores) = query(it, words, fixed)?;
    Ok(Expected::Array(flat(&members, has_scores)))
}

fn store_range(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (members, false) = query(it, &words[1..], None)? else { return Err(Rejected) };
    let count = members.len();
    replace(it, &words[0], SortedSet::from_iter(members));
    Ok(Expected::count(count))
}

fn count_range(it: &mut Evaluation<'_>, words: &[Vec<u8>], by: By) -> Outcome {
    Ok(Expected::count(select(it, words, by, Ascending)?.len()))
}

fn remove_range(it: &mut Evaluation<'_>, words: &[Vec<u8>], by: By) -> Outcome {
    let members = select(it, words, by, Ascending)?.into_iter().map(|(member, _)| member);
    remove(it, &[words[0].clone()].into_iter().chain(members).collect::<Vec<_>>())
}

/// Evaluates the arguments of `ZRANGE`, or of an older command whose name implies `fixed`. Also
/// returns whether `WITHSCORES` is given.
fn query(
    it: &mut Evaluation<'_>,
    words: &[Vec<u8>],
    fixed: Option<(By, Order)>,
) -> Result<(Members, bool), Failure> {
    let (mut by, mut order) = fixed.unzip();
    let mut rest = words[3..].iter();
    let mut has_scores = false;
    let mut offset = 0;
    let mut count = -1;
    while let Some(word) = rest.next() {
        let mut next = || integer(rest.next().ok_or(Rejected)?);
        match &word.to_ascii_uppercase()[..] {
            b"WITHSCORES" => has_scores = true,
            b"LIMIT" => (offset, count) = (next()?, next()?),
            b"REV" if order.is_none() => order = Some(Descending),
            b"BYSCORE" if by.is_none() => by = Some(By::Score),
            b"BYLEX" if by.is_none() => by = Some(Lex),
            _ => return Err(Rejected),
        }
    }
    let by = by.unwrap_or(Rank);
    // A range of ranks ignores a `LIMIT` whose count is -1.
    if by == Rank && count != -1 || by == Lex && has_scores {
        return Err(Rejected);
    }
    let all_if_negative = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    let offset = if by == Rank { 0 } else { all_if_negative(offset) };
    let members = select(it, words, by, order.unwrap_or(Ascending))?;
    Ok((members.into_iter().skip(offset).take(all_if_negative(count)).collect(), has_scores))
}

/// Returns the members in `key start stop`.
fn select(
    it: &mut Evaluation<'_>,
    words: &[Vec<u8>],
    by: By,
    order: Order,
) -> Result<Members, Failure> {
    let mut members = sorted(load(it, &words[0])?, order);
    if by == Rank {
        let range = positions(integer(&words[1])?, integer(&words[2])?, members.len());
        return Ok(members.drain(range).collect());
    }
    let start = Bound::parse(&words[1], by)?;
    let stop = Bound::parse(&words[2], by)?;
    let (min, max) = if order == Ascending { (start, stop) } else { (stop, start) };
    it.is_unspecified |= by == Lex && members.iter().any(|(_, score)| *score != members[0].1);
    members.retain(|one| min.admits(one, Ordering::Greater) && max.admits(one, Ordering::Less));
    Ok(members)
}

impl Bound<'_> {
    fn parse(word: &[u8], by: By) -> Result<Bound<'_>, Failure> {
        let point = match (by, word) {
            (Lex, b"-") => Point::Lowest,
            (Lex, b"+") => Point::Highest,
            (Lex, [b'[' | b'(', member @ ..]) => Point::Member(member),
            (Lex, _) => return Err(Rejected),
            (_, [b'(', score @ ..] | score) => Point::Score(number(score)? + 0.0),
        };
        Ok(Bound { point, is_inclusive: !word.starts_with(b"(") })
    }

    /// Returns whether a member is on this side of the bound.
    fn admits(&self, (member, score): &(Vec<u8>, Score), side: Ordering) -> bool {
        let found = match self.point {
            Point::Lowest => Ordering::Greater,
            Point::Score(point) => score.get().total_cmp(&point),
            Point::Member(point) => member[..].cmp(point),
            Point::Highest => Ordering::Less,
        };
        found == side || found.is_eq() && self.is_inclusive
    }
}

fn list(it: &mut Evaluation<'_>, words: &[Vec<u8>], operation: Operation) -> Outcome {
    let (set, has_scores) = combine(it, words, operation)?;
    Ok(Expected::Array(flat(&sorted(set, Ascending), has_scores)))
}

fn store(it: &mut Evaluation<'_>, words: &[Vec<u8>], operation: Operation) -> Outcome {
    let (set, false) = combine(it, &words[1..], operation)? else { return Err(Rejected) };
    let count = set.len();
    replace(it, &words[0], set);
    Ok(Expected::count(count))
}

fn count_common(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (keys, options) = counted_keys(words)?;
    let limit = limit(&Options::parse(options, LIMIT_OPTIONS)?, "LIMIT")?;
    Ok(Expected::count(combine(it, &words[..=keys.len()], Intersection)?.0.len().min(limit)))
}

/// Evaluates `numkeys key [key ...]` and its options. Also returns whether `WITHSCORES` is given.
fn combine(
    it: &mut Evaluation<'_>,
    words: &[Vec<u8>],
    operation: Operation,
) -> Result<(SortedSet, bool), Failure> {
    let (keys, options) = counted_keys(words)?;
    let sources = keys.iter().map(|key| Ok((source(it, key)?, 1.0)));
    let mut sources: Vec<(SortedSet, f64)> = sources.collect::<Result<_, _>>()?;
    let mut rest = options.iter();
    let mut aggregate = AGGREGATES[0].1;
    let mut has_scores = false;
    while let Some(word) = rest.next() {
        match &word.to_ascii_uppercase()[..] {
            b"WITHSCORES" => has_scores = true,
            _ if operation == Difference => return Err(Rejected),
            b"AGGREGATE" => aggregate = keyword(rest.next().ok_or(Rejected)?, AGGREGATES)?,
            b"WEIGHTS" => {
                for (_, weight) in &mut sources {
                    *weight = number(rest.next().ok_or(Rejected)?)?;
                }
            }
            _ => return Err(Rejected),
        }
    }
    if operation == Difference {
        let (mut set, _) = sources.remove(0);
        set.retain(|member, _| sources.iter().all(|(other, _)| !other.contains_key(member)));
        return Ok((set, has_scores));
    }
    let mut results = possible_results(sources, operation, aggregate);
    while 1 < results.len() && it.choose() {
        results.pop_first();
    }
    Ok((results.pop_first().unwrap_or_default(), has_scores))
}

/// A sum depends on the order of the sources, which is unspecified. Rotation and reversal give
/// every order of the three sources that the generator draws at most.
fn possible_results(
    mut sources: Vec<(SortedSet, f64)>,
    operation: Operation,
    aggregate: Aggregate,
) -> BTreeSet<SortedSet> {
    let mut results = BTreeSet::new();
    for _ in 0..2 {
        for _ in 0..sources.len() {
            results.insert(merge(&sources, operation, |old, new| aggregate(old, zero_if_nan(new))));
            // In an intersection, Redis takes 0 times infinity as 0 only in the first source.
            if operation == Intersection {
                results.insert(merge(&sources, operation, aggregate));
            }
            sources.rotate_left(1);
        }
        sources.reverse();
    }
    results
}

fn merge(
    sources: &[(SortedSet, f64)],
    operation: Operation,
    aggregate: impl Fn(f64, f64) -> f64,
) -> SortedSet {
    let mut merged = SortedSet::new();
    for (set, weight) in sources {
        for (member, score) in set {
            let new = weight * score.get();
            let new = merged.get(member).map_or(zero_if_nan(new), |old| aggregate(old.get(), new));
            merged.insert(member.clone(), Score::new(new));
        }
    }
    if operation == Intersection {
        merged.retain(|member, _| sources.iter().all(|(set, _)| set.contains_key(member)));
    }
    merged
}

/// Reads a sorted set, or a set as one whose scores are 1.
fn source(it: &mut Evaluation<'_>, key: &[u8]) -> Result<SortedSet, Failure> {
    match it.get(key).map(|entry| entry.value) {
        None => Ok(SortedSet::new()),
        Some(Value::SortedSet(set)) => Ok(set),
        Some(Value::Set(set)) => Ok(set.into_iter().map(|one| (one, Score::new(1.0))).collect()),
        Some(_) => Err(WrongType),
    }
}

fn sorted(set: SortedSet, order: Order) -> Members {
    let mut members = Members::from_iter(set);
    // The sort is stable, so equal scores stay in the order of their members.
    members.sort_by(|one, other| one.1.get().total_cmp(&other.1.get()));
    if order == Descending {
        members.reverse();
    }
    members
}

fn items(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Vec<Item>, Failure> {
    let set: SortedSet = load(it, key)?;
    Ok(set.into_iter().map(|(member, score)| (member, Some(score_reply(score)))).collect())
}

fn flat(members: &[(Vec<u8>, Score)], has_scores: bool) -> Vec<Expected> {
    let mut replies = Vec::new();
    for (member, score) in members {
        replies.push(Expected::bulk(member.clone()));
        replies.extend(has_scores.then(|| score_reply(*score)));
    }
    replies
}

/// Releases differ in the sign of zero, and in the digits of scores such as 0.1.
fn score_reply(score: Score) -> Expected {
    let number = score.get();
    let is_plain = number != 0.0 && number.abs() < PLAIN_SCORE_MAX && (4.0 * number).fract() == 0.0;
    match is_plain || number.is_infinite() {
        true => Expected::bulk(number.to_string()),
        false => Expected::Float(number),
    }
}

fn number(word: &[u8]) -> Result<f64, Failure> {
    let number = str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    number.filter(|number| !number.is_nan()).ok_or(Rejected)
}

fn zero_if_nan(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}
