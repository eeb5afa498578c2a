//! Commands on the bits of string values.

use super::strings::{string, string_entry};
use super::{Failure, Model, Outcome, Rejected, integer, read, write};
use crate::reply::Expected;
use crate::state::{Entry, Evaluation};

pub(super) const MODELS: &[Model] = &[
    read("bitcount", -2, "key", bit_count).with(SPANS),
    write("bitfield", -2, "key", |it, words| bit_field(it, words, true)).with(FIELD_OPERATIONS),
    read("bitfield_ro", -2, "key", |it, words| bit_field(it, words, false))
        .with(FIELD_OPERATIONS.split_at(2).0),
    write("bitop", -4, "operator key key", bit_op).keys(2, -1).with(&["key"]),
    read("bitpos", -3, "key bit", bit_pos).with(SPANS),
    read("getbit", 3, "key offset", |it, words| {
        let at = offset(&words[1], 1)?;
        Ok(Expected::integer(bits_of(it, &words[0])?.get(at) == Some(&true)))
    }),
    write("setbit", 4, "key offset bit", set_bit),
];

const SPANS: &[&str] = &["index", "index index", "index index unit"];
const FIELD_OPERATIONS: &[&str] = &[
    "GET field offset",
    "SET field offset amount",
    "INCRBY field offset amount",
    "OVERFLOW overflow",
];

fn set_bit(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let at = offset(&words[1], 1)?;
    let new = bit(&words[2])?;
    let old = string_entry(it, &words[0])?;
    let mut bits = to_bits(old.as_ref().map_or(&[], |it| &it.value));
    bits.resize(bits.len().max(at + 1), false);
    let reply = Expected::integer(std::mem::replace(&mut bits[at], new));
    store(it, &words[0], old, &bits);
    Ok(reply)
}

fn bit_count(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let value = string(it, &words[0])?;
    let is_reversed = matches!(&words[1..], [start, end, ..]
        if integer(start).is_ok_and(|start| start < 0 && integer(end).is_ok_and(|end| end < start)));
    // Some releases answer before they check all arguments, and some need an end after a start.
    if (value.is_none() || is_reversed) && it.choose_for_redis() {
        return Ok(Expected::count(0));
    } else if words.len() == 2 && it.choose_for_redis() {
        return Err(Rejected);
    }
    let selected = select(&value.unwrap_or_default(), &words[1..])?;
    Ok(Expected::count(selected.iter().filter(|(_, bit)| *bit && !is_reversed).count()))
}

fn bit_pos(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let wanted = bit(&words[1])?;
    let Some(value) = string(it, &words[0])? else {
        if !it.choose_for_redis() {
            select(&[], &words[2..])?;
        }
        return Ok(Expected::integer(if wanted { -1 } else { 0 }));
    };
    let mut selected = select(&value, &words[2..])?;
    if words.len() < 4 && !selected.is_empty() {
        selected.push((8 * value.len() as i64, false));
    }
    Ok(Expected::integer(selected.iter().find(|(_, bit)| *bit == wanted).map_or(-1, |it| it.0)))
}

/// Returns the bits in `[start [end [BYTE|BIT]]]`, with their positions.
fn select(value: &[u8], span: &[Vec<u8>]) -> Result<Vec<(i64, bool)>, Failure> {
    let unit = match span {
        [_, _, unit] if unit.eq_ignore_ascii_case(b"BIT") => 1,
        [_, _, unit] if unit.eq_ignore_ascii_case(b"BYTE") => 8,
        [] | [_] | [_, _] => 8,
        _ => return Err(Rejected),
    };
    let index = |position: usize, default| {
        let index = span.get(position).map_or(Ok(default), |word| integer(word))?;
        Ok(if index < 0 { 0.max(8 * value.len() as i64 / unit + index) } else { index })
    };
    let units = index(0, 0)?..=index(1, -1)?;
    Ok((0..).zip(to_bits(value)).filter(|(at, _)| units.contains(&(at / unit))).collect())
}

fn bit_op(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let is_set: fn(usize, usize) -> bool = match &words[0].to_ascii_uppercase()[..] {
        b"AND" => |ones, all| ones == all,
        b"OR" => |ones, _| ones != 0,
        b"XOR" => |ones, _| ones % 2 == 1,
        b"NOT" if words.len() == 3 => |ones, _| ones == 0,
        _ => return Err(Rejected),
    };
    let sources: Vec<Vec<bool>> =
        words[2..].iter().map(|key| bits_of(it, key)).collect::<Result<_, _>>()?;
    let ones = |at| sources.iter().filter(|bits| bits.get(at) == Some(&true)).count();
    let count = sources.iter().map(Vec::len).max().unwrap_or(0);
    let bits: Vec<bool> = (0..count).map(|at| is_set(ones(at), sources.len())).collect();
    if count != 0 {
        it.put(&words[1], Entry { value: to_bytes(&bits), deadline: None });
    } else if it.get(&words[1]).is_some() {
        it.remove(&words[1]);
    }
    Ok(Expected::count(count / 8))
}

fn bit_field(it: &mut Evaluation<'_>, words: &[Vec<u8>], may_write: bool) -> Outcome {
    let old = string_entry(it, &words[0])?;
    let mut bits = to_bits(old.as_ref().map_or(&[], |it| &it.value));
    let mut rest = words[1..].iter().map(|word| word.to_ascii_uppercase());
    let mut replies = Vec::new();
    let mut overflow = b"WRAP".to_vec();
    let mut has_written = false;
    while let Some(verb) = rest.next() {
        let mut next = || rest.next().ok_or(Rejected);
        if verb == b"OVERFLOW" {
            overflow = Some(next()?)
                .filter(|it| matches!(&it[..], b"WRAP" | b"SAT" | b"FAIL"))
                .ok_or(Rejected)?;
            continue;
        }
        let (range, min) = field(&next()?, &next()?)?;
        let modulus = 1_i128 << range.len();
        let wrap = |number: i128| (number - min).rem_euclid(modulus) + min;
        let held = wrap(
            range.clone().fold(0, |sum, at| 2 * sum + i128::from(bits.get(at) == Some(&true))),
        );
        let exact = match &verb[..] {
            b"GET" => {
                replies.push(Expected::integer(held as i64));
                continue;
            }
            b"SET" if may_write && min == 0 => i128::from(integer(&next()?)? as u64),
            b"SET" if may_write => i128::from(integer(&next()?)?),
            b"INCRBY" if may_write => held + i128::from(integer(&next()?)?),
            _ => return Err(Rejected),
        };
        bits.resize(bits.len().max(range.end), false);
        let new =
            if overflow == b"SAT" { exact.clamp(min, min + modulus - 1) } else { wrap(exact) };
        if overflow == b"FAIL" && new != exact {
            replies.push(Expected::NULL);
            continue;
        }
        has_written = true;
        range.clone().for_each(|at| bits[at] = new >> (range.end - 1 - at) & 1 == 1);
        replies.push(Expected::integer(if verb == b"SET" { held } else { new } as i64));
    }
    let must_abort = it.state.connection.watch.must_abort;
    store(it, &words[0], old, &bits);
    if has_written {
        it.allow_abort(&words[0]); // A later operation may have undone the change.
    } else if it.choose_for_redis() {
        it.state.connection.watch.must_abort = must_abort; // The value has only been padded.
    }
    Ok(Expected::Array(replies))
}

/// Returns the bits of a field, and its lowest value.
fn field(kind: &[u8], position: &[u8]) -> Result<(std::ops::Range<usize>, i128), Failure> {
    let (letter, width) = kind.split_first().ok_or(Rejected)?;
    let (width, min) = match (letter, integer(width)?) {
        (b'I', width @ 1..=64) => (width, -(1_i128 << width) / 2),
        (b'U', width @ 1..=63) => (width, 0),
        _ => return Err(Rejected),
    };
    let start = match position {
        [b'#', index @ ..] => offset(index, width)?,
        _ => offset(position, 1)?,
    };
    Ok((start..start + width as usize, min))
}

/// Writes the bits unless the key has them already.
fn store(it: &mut Evaluation<'_>, key: &[u8], old: Option<Entry<Vec<u8>>>, bits: &[bool]) {
    let value = to_bytes(bits);
    if value != old.as_ref().map_or(&[][..], |old| &old.value) {
        it.put(key, Entry { value, deadline: old.and_then(|old| old.deadline) });
    }
}

fn offset(word: &[u8], scale: i64) -> Result<usize, Failure> {
    let offset = integer(word)?.saturating_mul(scale);
    if (0..1 << 32).contains(&offset) { Ok(offset as usize) } else { Err(Rejected) }
}

fn bit(word: &[u8]) -> Result<bool, Failure> {
    if matches!(word, b"0" | b"1") { Ok(word == b"1") } else { Err(Rejected) }
}

fn bits_of(it: &mut Evaluation<'_>, key: &[u8]) -> Result<Vec<bool>, Failure> {
    Ok(to_bits(&string(it, key)?.unwrap_or_default()))
}

fn to_bits(value: &[u8]) -> Vec<bool> {
    value.iter().flat_map(|byte| (0..8).map(move |at| byte << at & 0x80 != 0)).collect()
}

fn to_bytes(bits: &[bool]) -> Vec<u8> {
    let byte =
        |bits: &[bool]| bits.iter().enumerate().map(|(at, bit)| u8::from(*bit) << (7 - at)).sum();
    bits.chunks(8).map(byte).collect()
}
