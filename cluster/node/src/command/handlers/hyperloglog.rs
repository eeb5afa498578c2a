//! HyperLogLogs, as strings in the representation of Redis.
//!
//! ```text
//! header:  `HYLL`, 0 for dense or 1 for sparse, three zeros, a cached count (8) whose highest bit marks it as stale
//! dense:   16,384 registers of 6 bits, from the lowest bit of each byte
//! sparse:  runs of registers: 00LLLLLL or 01LLLLLL LLLLLLLL for L + 1 zeros, 1VVVVVLL for L + 1 times V + 1
//! ```

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, UPDATE};

use super::arguments::argument;
use super::{ADDS, FAST, READS, spec};
use crate::command::properties::PROCESSES_STRINGS;
use crate::command::registry::{Action, DataCommand, Handler};
use crate::evaluation::events::Event;
use crate::evaluation::{EvalError, EvalResult, Evaluation, rejected};
use crate::types::collection::{Result, each};

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("pfadd", ADDS | FAST, "Adds elements to a HyperLogLog.", add),
    row("pfcount", READS, "Estimates the number of distinct elements.", count).keys_every(1).with(PROCESSES_STRINGS),
    row("pfmerge", ADDS, "Adds other HyperLogLogs to one.", merge).keys_every(1).with(PROCESSES_STRINGS).needing(&[UPDATE, READ]),
];

const INDEX_BITS: u32 = 14;
const REGISTER_COUNT: usize = 1 << INDEX_BITS;
/// The bits of a hash in which zeros are counted.
const RANK_BITS: usize = 50;
const HEADER_SIZE: usize = 16;
const DENSE_SIZE: usize = REGISTER_COUNT * 6 / 8;
const SPARSE_SIZE_MAX: usize = 3000;
const SPARSE_RANK_MAX: u8 = 32;

/// The index of a register, and its value.
type Register = (u16, u8);

enum Registers {
    /// Those that are not 0, by index.
    Sparse(Vec<Register>),
    /// As stored, and one more byte.
    Dense(Vec<u8>),
}

const fn row(
    name: &'static str,
    flags: u16,
    summary: &'static str,
    handler: Handler,
) -> DataCommand {
    DataCommand::new(
        spec("hyperloglog", name, -2, flags, ("2.8.9", summary)),
        Action::OnKeys(handler),
    )
    .extending_to(|_| HEADER_SIZE + DENSE_SIZE)
    .notifying(&[Event::String("pfadd")])
}

fn add<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let mut registers = open(evaluation, key)?;
    let string = evaluation.open_string(key)?;
    let mut is_changed = !string.exists;
    for hash in arguments.skip(1).iter().map(murmur_64a) {
        let rank = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros() as u8 + 1;
        is_changed |= registers.raise(((hash as usize % REGISTER_COUNT) as u16, rank));
    }
    if is_changed {
        evaluation.put(key, registers.encode(), string.expires_at_ms)?;
    }
    Ok(Reply::Integer(is_changed.into()))
}

/// The count is not cached, because that would turn a read into a write.
fn count<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    Ok(Reply::Integer(union(evaluation, arguments)?.estimate().round() as i64))
}

fn merge<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let registers = union(evaluation, arguments)?;
    let expires_at_ms = evaluation.open_string(key)?.expires_at_ms;
    evaluation.put(key, registers.encode(), expires_at_ms).map(|()| Reply::OK)
}

pub(super) fn encoded_union<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    keys: List<'a>,
) -> std::result::Result<Vec<u8>, EvalError<'a>> {
    union(evaluation, keys).map(Registers::encode)
}

fn union<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    keys: List<'a>,
) -> std::result::Result<Registers, EvalError<'a>> {
    let mut sum = Registers::Sparse(Vec::new());
    each(std::collections::BTreeSet::from_iter(keys), |key| {
        let mut other = open(evaluation, key)?;
        if matches!((&sum, &other), (Registers::Sparse(_), Registers::Dense(_))) {
            std::mem::swap(&mut sum, &mut other);
        }
        match (&mut sum, &other) {
            (Registers::Dense(sum), Registers::Dense(other)) => raise_all(sum, other),
            _ => other.for_each(|register| _ = sum.raise(register)),
        }
        Ok(())
    })?;
    Ok(sum)
}

fn open<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    key: &'a [u8],
) -> std::result::Result<Registers, EvalError<'a>> {
    let string = evaluation.open_string(key)?;
    if string.exists {
        Registers::decode(&string.all()?)
    } else {
        Ok(Registers::Sparse(Vec::new()))
    }
}

impl Registers {
    fn decode(bytes: &[u8]) -> Result<Registers> {
        match bytes.split_at_checked(HEADER_SIZE).map(|(header, body)| (&header[..5], body)) {
            Some((b"HYLL\0", body)) if body.len() == DENSE_SIZE => {
                Ok(Registers::Dense([body, &[0]].concat()))
            }
            Some((b"HYLL\x01", body)) => decode_runs(body)
                .map(Registers::Sparse)
                .ok_or_else(|| rejected("INVALIDOBJ Corrupted HLL object detected")),
            _ => Err(rejected("WRONGTYPE Key is not a valid HyperLogLog string value.")),
        }
    }

    fn encode(self) -> Vec<u8> {
        let with_header =
            |form: u8, body: &[u8]| [&b"HYLL"[..], &[form], &[0; 10], &[0x80], body].concat();
        match &self {
            Registers::Dense(bytes) => with_header(0, &bytes[..DENSE_SIZE]),
            Registers::Sparse(all) => encode_runs(all)
                .map_or_else(|| self.to_dense().encode(), |runs| with_header(1, &runs)),
        }
    }

    fn to_dense(&self) -> Registers {
        let mut dense = Registers::Dense(vec![0; DENSE_SIZE + 1]);
        self.for_each(|register| _ = dense.raise(register));
        dense
    }

    /// Returns whether the register was lower.
    fn raise(&mut self, (index, rank): Register) -> bool {
        match self {
            Registers::Sparse(all) if SPARSE_SIZE_MAX < all.len() => {
                *self = self.to_dense();
                return self.raise((index, rank));
            }
            Registers::Sparse(all) => match all.binary_search_by_key(&index, |it| it.0) {
                Ok(at) if rank <= all[at].1 => return false,
                Ok(at) => all[at].1 = rank,
                Err(at) => all.insert(at, (index, rank)),
            },
            Registers::Dense(bytes) => {
                let at = usize::from(index) * 6 / 8;
                let shift = usize::from(index) * 6 % 8;
                let word = u16::from_le_bytes([bytes[at], bytes[at + 1]]);
                if u16::from(rank) <= word >> shift & 63 {
                    return false;
                }
                [bytes[at], bytes[at + 1]] =
                    (word & !(63 << shift) | u16::from(rank) << shift).to_le_bytes();
            }
        }
        true
    }

    /// May leave out the registers that are 0.
    fn for_each(&self, mut visit: impl FnMut(Register)) {
        match self {
            Registers::Sparse(all) => all.iter().copied().for_each(visit),
            Registers::Dense(bytes) => {
                for (&[low, middle, high], group) in bytes.as_chunks().0.iter().zip(0..) {
                    let word = u32::from_le_bytes([low, middle, high, 0]);
                    (0..4).for_each(|at| visit((4 * group + at, (word >> (6 * at)) as u8 & 63)));
                }
            }
        }
    }

    /// The improved raw estimator of O. Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017).
    fn estimate(&self) -> f64 {
        let mut counts = [0_u32; 64];
        let size = REGISTER_COUNT as f64;
        self.for_each(|(_, rank)| counts[usize::from(rank) % 64] += 1);
        let empty = 1.0 - f64::from(counts[1..].iter().sum::<u32>()) / size;
        let unsaturated = 1.0 - f64::from(counts[RANK_BITS + 1]) / size;
        // Both series have converged after 64 terms.
        let mut sigma = empty;
        let mut power = empty;
        let mut tau = 1.0 - unsaturated;
        let mut root = unsaturated;
        let mut weight = 1.0;
        for _ in 0..64 {
            (power, root) = (power * power, root.sqrt());
            sigma += power * weight;
            weight *= 2.0;
            tau -= (1.0 - root) * (1.0 - root) / weight;
        }
        let sum = counts[1..=RANK_BITS]
            .iter()
            .rfold(size * tau / 3.0, |sum, count| (sum + f64::from(*count)) / 2.0);
        0.5 / std::f64::consts::LN_2 * size * size / (sum + size * sigma)
    }
}

/// Raises each dense register to that of `other`, eight at a time.
fn raise_all(registers: &mut [u8], other: &[u8]) {
    /// Every second register of a word, and the bit above each of those.
    const EVEN: u64 = 0x03f_03f_03f_03f;
    const ABOVE: u64 = 0x040_040_040_040;
    let word_of = |&[a, b, c, d, e, f]: &[u8; 6]| u64::from_le_bytes([a, b, c, d, e, f, 0, 0]);
    let maxima = |one: u64, other: u64| {
        // The subtraction leaves the bit above a register set if that of `one` is not lower.
        let is_kept = ((one & EVEN | ABOVE) - (other & EVEN)) & ABOVE;
        let kept = is_kept - (is_kept >> 6);
        one & kept | other & (EVEN ^ kept)
    };
    for (own, other) in registers.as_chunks_mut().0.iter_mut().zip(other.as_chunks().0) {
        let one = word_of(own);
        let other = word_of(other);
        let word = maxima(one, other) | maxima(one >> 6, other >> 6) << 6;
        let [bytes @ .., _, _] = word.to_le_bytes();
        *own = bytes;
    }
}

fn decode_runs(mut body: &[u8]) -> Option<Vec<Register>> {
    let mut all = Vec::with_capacity(body.len().min(REGISTER_COUNT));
    let mut next = 0;
    while let Some(&byte) = body.split_off_first() {
        let len = 1 + match byte >> 6 {
            0 => u16::from(byte),
            1 => u16::from(byte & 63) << 8 | u16::from(*body.split_off_first()?),
            _ => u16::from(byte & 3),
        };
        if 0x80 <= byte {
            all.extend((next..next + len).map(|index| (index, (byte >> 2 & 31) + 1)));
        }
        next = Some(next + len).filter(|it| usize::from(*it) <= REGISTER_COUNT)?;
    }
    (usize::from(next) == REGISTER_COUNT).then_some(all)
}

/// Returns `None` if the dense form is needed.
fn encode_runs(all: &[Register]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(2 * all.len() + 2);
    let mut next = 0;
    let put_zeros = |count: u16, bytes: &mut Vec<u8>| match count {
        0 => (),
        1..=64 => bytes.push(count as u8 - 1),
        _ => bytes.extend([0x40 | ((count - 1) >> 8) as u8, (count - 1) as u8]),
    };
    for run in all.chunk_by(|one, other| (one.0 + 1, one.1) == *other).flat_map(|it| it.chunks(4)) {
        let (index, rank) = Some(run[0]).filter(|it| it.1 <= SPARSE_RANK_MAX)?;
        put_zeros(index - next, &mut bytes);
        bytes.push(0x80 | (rank - 1) << 2 | (run.len() as u8 - 1));
        next = index + run.len() as u16;
    }
    put_zeros(REGISTER_COUNT as u16 - next, &mut bytes);
    (HEADER_SIZE + bytes.len() <= SPARSE_SIZE_MAX).then_some(bytes)
}

/// A. Appleby's MurmurHash64A, with the seed that the representation prescribes.
fn murmur_64a(bytes: &[u8]) -> u64 {
    let multiply = |it: u64| it.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |it: u64| it ^ it >> 47;
    let (words, tail) = bytes.as_chunks();
    let words = words.iter().map(|it| multiply(fold(multiply(u64::from_le_bytes(*it)))));
    let tail = tail.iter().rev().map(|it| u64::from(*it)).reduce(|word, byte| word << 8 | byte);
    fold(multiply(fold(
        words
            .chain(tail)
            .fold(0xadc8_3b19 ^ multiply(bytes.len() as u64), |hash, word| multiply(hash ^ word)),
    )))
}
