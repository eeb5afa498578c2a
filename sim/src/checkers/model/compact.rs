//! A compact equivalent of `Keys`, whose state can be copied and hashed a million times per second.
//!
//! **Invariant.** Two values are equal here exactly if they are equal in `Keys`, except with a
//! probability below 2^-100. A text is stored as its size and two polynomial hashes modulo the
//! prime 2^61 - 1. The hash of a concatenation follows from the hashes of its parts (Karp and
//! Rabin, 1987).

use super::HashMap;
use crate::checkers::linearizability::{Footprint, Model};

/// Objects with more keys are checked with `Keys`.
pub(super) const KEY_COUNT_MAX: usize = 4;

/// The value of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) enum Held {
    #[default]
    Nil,
    Number(i64),
    Text(Text),
}

/// The fingerprint of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Text {
    lanes: [u64; 2],
    /// Size in bytes; zero for keys whose size no operation observes.
    size: u64,
}

/// A text to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Suffix {
    text: Text,
    /// The factors by which the hashes of the preceding text are multiplied.
    shifts: [u64; 2],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Change {
    Get,
    Set(Held),
    SetIfAbsent(Held),
    CompareAndSet(Held, Held),
    Delete,
    Increment(i64),
    Append(Suffix),
    /// An append whose preceding value is known from a read.
    Grow {
        before: Held,
        after: Text,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reply {
    Holds(Held),
    Done,
    Happened(bool),
    Number(i64),
    Size(u64),
    NotANumber,
}

const PRIME: u64 = (1 << 61) - 1;
const BASES: [u64; 2] = [0x0123_4567_89ab_cdef % PRIME, 0x1f83_d9ab_fb41_bd6b % PRIME];

/// Multiplies two numbers modulo the prime.
const fn times(left: u64, right: u64) -> u64 {
    reduced(left as u128 * right as u128)
}

/// Reduces a number below 2^122 modulo the prime.
const fn reduced(product: u128) -> u64 {
    let folded = (product >> 61) as u64 + (product as u64 & PRIME);
    if folded >= PRIME { folded - PRIME } else { folded }
}

/// Raises `base` to `exponent` modulo the prime.
const fn power(base: u64, mut exponent: u64) -> u64 {
    let mut square = base;
    let mut result = 1;
    while exponent != 0 {
        if exponent & 1 == 1 {
            result = times(result, square);
        }
        square = times(square, square);
        exponent >>= 1;
    }
    result
}

/// Number of bytes hashed at a time. The sum of this many products fits in 128 bits.
const STRIDE: usize = 16;
/// The factor for each byte of a stride, per lane.
const WEIGHTS: [[u64; STRIDE]; 2] = {
    let mut weights = [[0; STRIDE]; 2];
    let mut place = 0;
    while place < STRIDE {
        weights[0][place] = power(BASES[0], (STRIDE - 1 - place) as u64);
        weights[1][place] = power(BASES[1], (STRIDE - 1 - place) as u64);
        place += 1;
    }
    weights
};

/// Evaluates the polynomial whose coefficients are these bytes, with the last byte as the constant
/// term.
fn polynomial(value: &[u8], lane: usize) -> u64 {
    let (strides, rest) = value.as_chunks::<STRIDE>();
    let shift = times(WEIGHTS[lane][0], BASES[lane]);
    // Most of a long value is padding, so consecutive strides are often identical.
    let whole = strides.chunk_by(PartialEq::eq).fold(0, |hash, alike| {
        let products = alike[0].iter().zip(&WEIGHTS[lane]);
        let sum: u128 =
            products.map(|(&byte, &weight)| (u128::from(byte) + 1) * u128::from(weight)).sum();
        alike.iter().fold(hash, |hash, _| plus(times(hash, shift), reduced(sum)))
    });
    rest.iter().fold(whole, |hash, &byte| plus(times(hash, BASES[lane]), u64::from(byte) + 1))
}

fn plus(left: u64, right: u64) -> u64 {
    let sum = left + right;
    if sum >= PRIME { sum - PRIME } else { sum }
}

impl Held {
    /// Converts a value. `counts_size` is false if no operation observes the key's size.
    pub(super) fn new(value: &str, counts_size: bool) -> Held {
        match value.parse() {
            Ok(number) if is_canonical(value, number) => Held::Number(number),
            _ => Held::Text(Text::new(value, counts_size)),
        }
    }
}

/// Returns true if formatting `number` yields `value`.
pub(super) fn is_canonical(value: &str, number: i64) -> bool {
    number.to_string() == value
}

impl Text {
    pub(super) fn new(value: &str, counts_size: bool) -> Text {
        let lanes = [0, 1].map(|lane| polynomial(value.as_bytes(), lane));
        Text { lanes, size: if counts_size { value.len() as u64 } else { 0 } }
    }

    /// Returns the size in bytes, or zero if sizes are not tracked.
    pub(super) fn size(&self) -> u64 {
        self.size
    }
}

impl Suffix {
    pub(super) fn new(value: &str, counts_size: bool) -> Suffix {
        let shifts = BASES.map(|base| power(base, value.len() as u64));
        Suffix { text: Text::new(value, counts_size), shifts }
    }

    fn after(&self, before: Text) -> Text {
        let lane =
            |lane: usize| plus(times(before.lanes[lane], self.shifts[lane]), self.text.lanes[lane]);
        Text { lanes: [lane(0), lane(1)], size: before.size + self.text.size }
    }
}

/// The compact model; see `Keys`.
#[derive(Debug, Clone, Default)]
pub(super) struct Compact {
    /// Numbers the transient values: those that a key holds at most once, because part of them was
    /// written only once.
    pub(super) transient: HashMap<(u8, Held), usize>,
}

impl Model for Compact {
    type State = [Held; KEY_COUNT_MAX];
    type Input = Vec<(u8, Change)>;
    /// An unknown answer matches anything.
    type Output = Vec<Option<Reply>>;

    fn initial(&self) -> Self::State {
        [Held::Nil; KEY_COUNT_MAX]
    }

    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State> {
        let mut state = *state;
        for (index, (key, change)) in input.iter().enumerate() {
            let reply = act(&mut state[usize::from(*key)], change);
            let known = output.and_then(|output| output[index]);
            if known.is_some_and(|known| known != reply) {
                return None;
            }
        }
        Some(state)
    }

    fn footprint(&self, input: &Self::Input) -> Footprint {
        let mut footprint = Footprint::default();
        for (key, change) in input {
            let bit = 1 << key;
            if matches!(change, Change::Set(_)) && footprint.touched & bit == 0 {
                footprint.overwritten |= bit;
            }
            footprint.touched |= bit;
        }
        footprint
    }

    fn only_looks(&self, input: &Self::Input, output: Option<&Self::Output>) -> bool {
        input.iter().enumerate().all(|(index, (_, change))| {
            let reply = output.and_then(|output| output[index]);
            matches!(change, Change::Get)
                || matches!(reply, Some(Reply::Happened(false) | Reply::NotANumber))
        })
    }

    fn needs(&self, input: &Self::Input, output: Option<&Self::Output>) -> Vec<usize> {
        let held = |(index, (key, change)): (usize, &(u8, Change))| {
            let held = match (change, output?[index].as_ref()?) {
                (_, Reply::Holds(held)) => *held,
                (Change::CompareAndSet(expected, _), Reply::Happened(true)) => *expected,
                (Change::Grow { before, .. }, _) => *before,
                _ => return None,
            };
            self.transient.get(&(*key, held)).copied()
        };
        input.iter().enumerate().filter_map(held).collect()
    }

    fn leaves(
        &self,
        before: &Self::State,
        after: &Self::State,
        is_needed: impl Fn(usize) -> bool,
    ) -> bool {
        let pairs = (0..).zip(before.iter().zip(after));
        let mut gone = pairs.filter(|(_, (before, after))| before != after);
        gone.any(|(key, (held, _))| {
            self.transient.get(&(key, *held)).is_some_and(|&id| is_needed(id))
        })
    }
}

fn act(held: &mut Held, change: &Change) -> Reply {
    match change {
        Change::Get => Reply::Holds(*held),
        Change::Set(value) => {
            *held = *value;
            Reply::Done
        }
        Change::SetIfAbsent(value) => set_if(held, *value, Held::Nil),
        Change::CompareAndSet(expected, value) => set_if(held, *value, *expected),
        Change::Delete => Reply::Happened(std::mem::take(held) != Held::Nil),
        Change::Increment(by) => {
            let number = match held {
                Held::Nil => Some(*by),
                Held::Number(number) => number.checked_add(*by),
                Held::Text(_) => None,
            };
            let Some(number) = number else { return Reply::NotANumber };
            *held = Held::Number(number);
            Reply::Number(number)
        }
        Change::Grow { before, after } => {
            let fits = held == before;
            *held = if fits { Held::Text(*after) } else { *held };
            // Otherwise return a reply that no append can have, which rejects this position.
            if fits { Reply::Size(after.size) } else { Reply::Happened(false) }
        }
        Change::Append(suffix) => {
            let text = match held {
                Held::Nil => suffix.text,
                Held::Text(before) => suffix.after(*before),
                Held::Number(_) => unreachable!("`compile` leaves keys that mix both to `Keys`"),
            };
            *held = Held::Text(text);
            Reply::Size(text.size)
        }
    }
}

fn set_if(held: &mut Held, value: Held, expected: Held) -> Reply {
    let happens = *held == expected;
    if happens {
        *held = value;
    }
    Reply::Happened(happens)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashing in strides gives the same result as hashing byte by byte.
    #[test]
    fn a_text_hashes_as_the_sum_of_its_parts() {
        let text: String =
            (0..100).map(|index| char::from(b' ' + (index * 7 % 90) as u8)).collect();
        for whole in 0..text.len() {
            let text = &text[..whole];
            let by_one = text.bytes().fold([0; 2], |lanes, byte| {
                [0, 1].map(|lane| plus(times(lanes[lane], BASES[lane]), u64::from(byte) + 1))
            });
            assert_eq!(Suffix::new(text, true).text.lanes, by_one, "{whole} bytes");
            for cut in [0, whole / 3, whole] {
                let (before, after) = text.split_at(cut);
                let before = Text::new(before, true);
                let joined = Suffix::new(after, true).after(before);
                assert_eq!(joined, Text::new(text, true), "{whole} bytes, cut at {cut}");
            }
        }
    }
}
