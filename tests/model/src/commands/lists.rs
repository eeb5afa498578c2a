//! Commands on lists.

use super::collections::{
    before_timeout, keyword, limit, load, multi_pop_arguments, optional_count, positions, rewrite,
    timeout, update,
};
use super::sort::sort;
use super::{Failure, Model, Options, Outcome, Rejected, integer, read, write};
use crate::reply::Expected;
use crate::state::Evaluation;
use crate::value::List;

pub(super) const MODELS: &[Model] = &[
    write("blmove", 6, "key key list-end list-end timeout", |it, words| {
        move_between_ends(it, before_timeout(words)?)
    })
    .keys(1, 2),
    write("blmpop", -5, "timeout counted-keys list-end pop-option", |it, words| {
        timeout(&words[0]).and_then(|()| multi_pop(it, &words[1..]))
    })
    .keys(3, 3),
    write("blpop", -3, "keys timeout", |it, words| blocking_pop(it, words, End::Left)).keys(1, -2),
    write("brpop", -3, "keys timeout", |it, words| blocking_pop(it, words, End::Right)).keys(1, -2),
    write("brpoplpush", 4, "key key timeout", |it, words| {
        move_element(it, before_timeout(words)?, End::Right, End::Left)
    })
    .keys(1, 2),
    read("lindex", 3, "key rank", get),
    write("linsert", 5, "key side member member", insert),
    read("llen", 2, "key", |it, words| Ok(Expected::count(load::<List>(it, &words[0])?.len()))),
    write("lmove", 5, "key key list-end list-end", move_between_ends).keys(1, 2),
    write("lmpop", -4, "counted-keys list-end pop-option", multi_pop).keys(2, 2),
    write("lpop", -2, "key | key pop-count", |it, words| pop(it, words, End::Left)),
    read("lpos", -3, "key member", find).with(LPOS_OPTIONS),
    write("lpush", -3, "key members", |it, words| push(it, words, End::Left, true)),
    write("lpushx", -3, "key members", |it, words| push(it, words, End::Left, false)),
    read("lrange", 4, "key first-rank last-rank", |it, words| {
        range(it, words).map(Expected::bulks)
    }),
    write("lrem", 4, "key signed-count member", remove),
    write("lset", 4, "key rank member", set),
    write("ltrim", 4, "key first-rank last-rank", |it, words| {
        let kept = range(it, words)?;
        rewrite(it, &words[0], kept);
        Ok(Expected::ok())
    }),
    write("rpop", -2, "key | key pop-count", |it, words| pop(it, words, End::Right)),
    write("rpoplpush", 3, "key key", |it, words| move_element(it, words, End::Right, End::Left))
        .keys(1, 2),
    write("rpush", -3, "key members", |it, words| push(it, words, End::Right, true)),
    write("rpushx", -3, "key members", |it, words| push(it, words, End::Right, false)),
    // Without `STORE`, the order of `ALPHA` depends on the locale of Redis.
    write("sort", -2, "key STORE key ALPHA ASC", sort).with(&["ASC", "DESC"]),
];

const LPOS_OPTIONS: &[&str] = &["RANK signed-count", "COUNT pop-count", "MAXLEN pop-count"];
const ENDS: &[(&str, End)] = &[("LEFT", End::Left), ("RIGHT", End::Right)];

#[derive(Clone, Copy, PartialEq)]
enum End {
    Left,
    Right,
}

impl End {
    fn push(self, list: &mut List, element: &[u8]) {
        list.insert(if self == End::Left { 0 } else { list.len() }, element.to_vec());
    }

    fn pop(self, list: &mut List) -> Option<Vec<u8>> {
        if self == End::Left && !list.is_empty() { Some(list.remove(0)) } else { list.pop() }
    }
}

fn push(it: &mut Evaluation<'_>, words: &[Vec<u8>], end: End, may_create: bool) -> Outcome {
    let mut list: List = load(it, &words[0])?;
    if may_create || !list.is_empty() {
        words[1..].iter().for_each(|element| end.push(&mut list, element));
    }
    let length = list.len();
    update(it, &words[0], list);
    Ok(Expected::count(length))
}

fn pop(it: &mut Evaluation<'_>, words: &[Vec<u8>], end: End) -> Outcome {
    let count = optional_count(&words[1..])?;
    pop_first(it, &words[..1], end, count.unwrap_or(1), |_, mut popped| match count {
        Some(_) => Expected::bulks(popped),
        None => Expected::bulk_or_null(popped.pop()),
    })
}

fn blocking_pop(it: &mut Evaluation<'_>, words: &[Vec<u8>], end: End) -> Outcome {
    pop_first(it, before_timeout(words)?, end, 1, |key, popped| {
        Expected::bulks([key.to_vec()].into_iter().chain(popped))
    })
}

fn multi_pop(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let (keys, end, count) = multi_pop_arguments(words)?;
    pop_first(it, keys, keyword(end, ENDS)?, count, |key, popped| {
        Expected::Array(vec![Expected::bulk(key), Expected::bulks(popped)])
    })
}

/// Pops from the first key that is present. The reply is null if there is none.
fn pop_first(
    it: &mut Evaluation<'_>,
    keys: &[Vec<u8>],
    end: End,
    count: usize,
    reply: impl Fn(&[u8], List) -> Expected,
) -> Outcome {
    for key in keys {
        let mut list: List = load(it, key)?;
        if !list.is_empty() {
            let popped = (0..count).map_while(|_| end.pop(&mut list)).collect();
            update(it, key, list);
            return Ok(reply(key, popped));
        }
    }
    Ok(Expected::NULL)
}

fn move_between_ends(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    move_element(it, words, keyword(&words[2], ENDS)?, keyword(&words[3], ENDS)?)
}

fn move_element(it: &mut Evaluation<'_>, keys: &[Vec<u8>], from: End, to: End) -> Outcome {
    let mut list: List = load(it, &keys[0])?;
    let Some(element) = from.pop(&mut list) else { return Ok(Expected::NULL) };
    if keys[0] != keys[1] {
        let target = load(it, &keys[1])?;
        update(it, &keys[0], list);
        list = target;
    }
    to.push(&mut list, &element);
    rewrite(it, &keys[1], list);
    Ok(Expected::bulk(element))
}

fn range(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Result<List, Failure> {
    let list: List = load(it, &words[0])?;
    Ok(list[positions(integer(&words[1])?, integer(&words[2])?, list.len())].to_vec())
}

fn get(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let list: List = load(it, &words[0])?;
    // A server may reply for an absent key before it reads the index.
    if list.is_empty() && it.choose() {
        return Ok(Expected::NULL);
    }
    let index = integer(&words[1])?;
    Ok(Expected::bulk_or_null(list[positions(index, index, list.len())].first().cloned()))
}

fn set(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let mut list = load::<List>(it, &words[0])?;
    let index = integer(&words[1])?;
    let Some(at) = positions(index, index, list.len()).next() else {
        return Ok(Expected::Error("ERR"));
    };
    list[at] = words[2].clone();
    rewrite(it, &words[0], list);
    Ok(Expected::ok())
}

fn insert(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let offset = keyword(&words[1], &[("BEFORE", 0), ("AFTER", 1)])?;
    let mut list: List = load(it, &words[0])?;
    let Some(pivot) = list.iter().position(|element| *element == words[2]) else {
        return Ok(Expected::integer(if list.is_empty() { 0 } else { -1 }));
    };
    list.insert(pivot + offset, words[3].clone());
    let length = list.len();
    update(it, &words[0], list);
    Ok(Expected::count(length))
}

fn remove(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let list = load::<List>(it, &words[0])?;
    let count = integer(&words[1])?;
    let mut found: Vec<_> = search_order(&list, count).filter(|at| list[*at] == words[2]).collect();
    if count != 0 {
        found.truncate(count.unsigned_abs() as usize);
    }
    let kept = list.into_iter().enumerate().filter(|(at, _)| !found.contains(at));
    update(it, &words[0], kept.map(|(_, element)| element).collect::<List>());
    Ok(Expected::count(found.len()))
}

fn find(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[2..], LPOS_OPTIONS)?;
    let ranks = options.integers("RANK")?;
    if ranks.contains(&0) {
        return Err(Rejected);
    }
    let list = load::<List>(it, &words[0])?;
    let rank = *ranks.last().unwrap_or(&1);
    let searched = search_order(&list, rank).take(limit(&options, "MAXLEN")?);
    let found = searched.filter(|at| list[*at] == words[1]).skip(rank.unsigned_abs() as usize - 1);
    let mut found = found.take(limit(&options, "COUNT")?).map(Expected::count);
    Ok(match options.has("COUNT") {
        true => Expected::Array(found.collect()),
        false => found.next().unwrap_or(Expected::NULL),
    })
}

/// Returns all positions, from the end if `direction` is negative.
fn search_order(list: &List, direction: i64) -> impl Iterator<Item = usize> {
    (0..list.len()).map(move |at| if direction < 0 { list.len() - 1 - at } else { at })
}
