//! Commands on the bits of string values. Bit 0 is the most significant bit of the first byte.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use evenkeel_engine::ValueType;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::reply::Reply;
use evenkeel_wire::table::permissions::{READ, UPDATE, WRITE};

use self::field::{Field, Operation, parse_offset};
use super::arguments::{argument, integer, keyword};
use super::{ADDS, Docs, FAST, READS, basic_row, spec};
use crate::command::properties::{COMBINES, PROCESSES_STRINGS};
use crate::command::registry::{DataCommand, Handler};
use crate::diagnostics::thresholds;
use crate::evaluation::events::Event;
use crate::evaluation::hidden_keys::{CombineRequest, CombinedSource};
use crate::evaluation::{
    EvalError, EvalResult, Evaluation, STRING_SIZE_MAX, announce, past_limit, rejected,
};
use crate::types::bitmap::Operator;
use crate::types::collection::each;
use crate::types::collection::sparse_string::{DIRECTORY_SPAN, count_ones};
use crate::types::string::StringValue;

mod field;

/// `BITPOS` searches this many bits first, and then ever larger parts.
const SEARCHED_BITS_MIN: usize = 8 * 4096;
/// A coordinator reads the sources of `BITOP` as they are up to this total size, and otherwise combined pages of them.
const DIRECT_SIZE_MAX: usize = 128 * 1024;
/// Maximum size of all sources that one evaluation may have to read from disk, in bytes.
const COMBINED_SIZE_MAX: usize = 128 * 1024 * 1024;

#[rustfmt::skip] // One row per line.
pub(super) const COMMANDS: &[DataCommand] = &[
    row("bitcount", -2, READS, ("2.6.0", "Counts the set bits of a value."), bit_count),
    row("bitfield", -2, ADDS, ("3.2.0", "Reads and changes integers of any width in a value."), bit_field).needing(&[UPDATE]).extending_to(bit_field_extent).notifying(&[Event::String("setbit")]),
    row("bitfield_ro", -2, READS | FAST, ("6.0.0", "Reads integers of any width in a value."), bit_field_ro),
    row("bitop", -4, ADDS, ("2.6.0", "Combines values bit by bit."), bit_op).keys(2, -1).needing(&[WRITE, READ]).extending_to(|_| 0).with(COMBINES),
    row("bitpos", -3, READS, ("2.8.7", "Finds the first set or clear bit of a value."), bit_pos),
    row("getbit", 3, READS | FAST, ("2.2.0", "Returns one bit of a value."), get_bit),
    row("setbit", 4, ADDS, ("2.2.0", "Sets or clears one bit, and returns its old state."), set_bit).needing(&[UPDATE]).extending_to(set_bit_extent).notifying(&[Event::String("setbit")]),
];

/// The optional `start end BYTE|BIT` of a command.
struct Span {
    start: i64,
    end: Option<i64>,
    bits_per_unit: usize,
}

const fn row(
    name: &'static str,
    arity: i8,
    flags: u16,
    docs: Docs,
    handler: Handler,
) -> DataCommand {
    let row = basic_row(spec("bitmap", name, arity, flags, docs), handler);
    row.with(if flags & FAST == 0 { PROCESSES_STRINGS } else { 0 })
}

fn get_bit<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let field = Field::bit(parse_offset(argument(arguments, 1)?, 1)?);
    Ok(apply(evaluation, argument(arguments, 0)?, &[Operation::get(field)])?.remove(0))
}

fn set_bit<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let field = Field::bit(parse_offset(argument(arguments, 1)?, 1)?);
    let Ok(bit @ 0..=1) = integer(arguments, 2) else {
        return Err(rejected("ERR bit is not an integer or out of range"));
    };
    Ok(apply(evaluation, argument(arguments, 0)?, &[Operation::set(field, bit)])?.remove(0))
}

fn set_bit_extent(arguments: List<'_>) -> usize {
    argument(arguments, 1).and_then(|it| parse_offset(it, 1)).map_or(0, |offset| offset / 8 + 1)
}

fn bit_field<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    apply(evaluation, argument(arguments, 0)?, &field::parse(arguments)?).map(Reply::Array)
}

fn bit_field_extent(arguments: List<'_>) -> usize {
    field::parse(arguments).map_or(0, |operations| field::extent(&operations))
}

fn bit_field_ro<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let operations = field::parse(arguments)?;
    if field::extent(&operations) != 0 {
        return Err(rejected("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    apply(evaluation, argument(arguments, 0)?, &operations).map(Reply::Array)
}

/// Runs operations on a key, and writes it if its value has changed or grown.
fn apply<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    key: &'a [u8],
    operations: &[Operation],
) -> Result<Vec<Reply>, EvalError<'a>> {
    let extent = field::extent(operations);
    evaluation.check_size(extent)?;
    let string = evaluation.open_string(key)?;
    let windows = field::windows(operations);
    let old = each(&windows, |window| string.read(window.clone()).map(Cow::into_owned))?;
    let mut new = old.clone();
    for (bytes, window) in new.iter_mut().zip(&windows) {
        bytes.resize(bytes.len().max(extent.min(window.end).saturating_sub(window.start)), 0);
    }
    let replies = Vec::from_iter(operations.iter().map(|operation| {
        let at = windows.partition_point(|it| it.end <= operation.bytes().start);
        operation
            .relative_to(windows[at].start)
            .apply(&mut new[at])
            .map_or(Reply::Null, Reply::Integer)
    }));
    if new != old {
        let changed = (0..new.len()).filter(|at| new[*at] != old[*at]);
        string.write(
            evaluation,
            &Vec::from_iter(changed.map(|at| (windows[at].start, &new[at][..]))),
        )?;
    }
    Ok(replies)
}

fn bit_count<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let span = Span::parse(arguments, 1)?;
    let string = evaluation.open_string(argument(arguments, 0)?)?;
    // Both ends of such a span could be clamped to the first unit.
    if span.start < 0 && span.end.is_some_and(|end| end < span.start) {
        return Ok(Reply::Integer(0));
    }
    let bits = span.bits(string.size());
    let mut unknown = vec![bits.clone()];
    let mut count = 0;
    if let Some((known, one_count)) = string.known_ones(bits.start.div_ceil(8)..bits.end / 8)? {
        (unknown, count) = (vec![bits.start..8 * known.start, 8 * known.end..bits.end], one_count);
    }
    let counts = each(unknown, |bits| {
        let (bytes, bits) = in_bytes(bits);
        let value = &string.read(bytes)?;
        let (head, whole, tail) = split_at_words(value, bits);
        let at_edges: i64 = head.chain(tail).map(|at| Field::bit(at).read(value)).sum();
        Ok(at_edges + count_ones(whole.as_flattened()) as i64)
    })?;
    Ok(Reply::Integer(count as i64 + counts.into_iter().sum::<i64>()))
}

fn bit_pos<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let bit @ 0..=1 = integer(arguments, 1)? else {
        return Err(rejected("ERR The bit argument must be 1 or 0."));
    };
    let span = Span::parse(arguments, 2)?;
    let string = evaluation.open_string(argument(arguments, 0)?)?;
    if !string.exists {
        return Ok(Reply::Integer(-bit));
    }
    let bits = span.bits(string.size());
    let mut start = bits.start;
    let mut searched_count = 0;
    loop {
        start = start.max(8 * string.skip_to(start / 8, bit == 1)?);
        if bits.end <= start {
            break;
        }
        let end = bits.end.min(start + SEARCHED_BITS_MIN + 3 * searched_count);
        let (bytes, part) = in_bytes(start..end);
        if let Some(at) = find_bit(&string.read(bytes.clone())?, part, bit) {
            return Ok(Reply::Integer((8 * bytes.start + at) as i64));
        }
        (start, searched_count) = (end, searched_count + end - start);
    }
    // Without an end, the value counts as followed by zeros.
    let padding = (bit == 0 && span.end.is_none() && !bits.is_empty()).then_some(bits.end);
    Ok(Reply::Integer(padding.map_or(-1, |at| at as i64)))
}

fn find_bit(value: &[u8], bits: Range<usize>, bit: i64) -> Option<usize> {
    let (head, whole, _) = split_at_words(value, bits.clone());
    let without = [if bit == 1 { 0 } else { u8::MAX }; 8];
    let rest = head.end + 64 * whole.iter().take_while(|word| **word == without).count()..bits.end;
    head.chain(rest).find(|at| Field::bit(*at).read(value) == bit)
}

/// Returns the bytes that cover a range of bits, and the range within those bytes.
fn in_bytes(bits: Range<usize>) -> (Range<usize>, Range<usize>) {
    (bits.start / 8..bits.end.div_ceil(8), bits.start % 8..bits.start % 8 + bits.len())
}

/// Divides a range of bits into whole 64-bit words, and the bits before and after them.
fn split_at_words(value: &[u8], bits: Range<usize>) -> (Range<usize>, &[[u8; 8]], Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let (whole, _) = value[start / 8..bits.end / 8].as_chunks();
    (bits.start..start, whole, start + 64 * whole.len()..bits.end)
}

fn bit_op<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let operator = Operator::named(argument(arguments, 0)?).ok_or(CommandError::Syntax)?;
    let target = argument(arguments, 1)?;
    let keys = arguments.skip(2);
    if operator == Operator::Not && keys.count() != 1 {
        return Err(rejected("ERR BITOP NOT must be called with a single source key."));
    }

    if evaluation.view.chunking().combines
        && let Some(request) = combine_request(evaluation, operator, target, keys)?
        && evaluation.adopt_combination(target, &request)?
    {
        return Ok(Reply::Integer(request.size as i64));
    }

    let result = combine(evaluation, operator, keys)?;
    let size = result.len();
    if size != 0 {
        evaluation.put(target, result, evaluation.default_expiry(target))?;
    } else if evaluation.lookup(target).is_some() {
        evaluation.delete(target);
    }
    Ok(Reply::Integer(size as i64))
}

/// Returns `None` if the sources are small.
fn combine_request<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    operator: Operator,
    target: &[u8],
    keys: List<'a>,
) -> Result<Option<CombineRequest>, EvalError<'a>> {
    let sizes = BTreeMap::from_iter(each(keys.iter(), |key| {
        let found = evaluation.lookup_as(key, ValueType::STRING)?;
        Ok((key, found.map_or(Ok(0), |found| evaluation.string_size(key, &found))?))
    })?);
    if sizes.values().sum::<usize>() <= thresholds::DIRECT_COMBINATION.or(DIRECT_SIZE_MAX) {
        return Ok(None);
    }

    let size = sizes.values().copied().max().unwrap_or(0);
    let source = |key: &[u8]| CombinedSource { key: key.to_vec(), size: sizes[key] as u64 };
    Ok(Some(CombineRequest {
        operator: operator.name().to_owned(),
        to: target.to_vec(),
        size: size as u64,
        is_staged: STRING_SIZE_MAX < size && !evaluation.view.chunking().tables,
        sources: operator.distinct_sources(keys.iter()).into_iter().map(source).collect(),
    }))
}

/// Applies an operator of `BITOP` to the values of at least one key.
fn combine<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    operator: Operator,
    keys: List<'a>,
) -> Result<Vec<u8>, EvalError<'a>> {
    let size_of = |key| evaluation.open_string(key).map(|string| string.size());
    let size = each(keys.iter(), size_of)?.into_iter().max().unwrap_or(0);
    let strings = each(operator.distinct_sources(keys.iter()), |key| evaluation.open_string(key))?;
    let total_size: usize = strings.iter().map(StringValue::size).sum();
    if !evaluation.view.chunking().tables && COMBINED_SIZE_MAX < total_size.max(size) {
        return Err(past_limit(format!(
            "ERR the source values are more than {COMBINED_SIZE_MAX} bytes: combine fewer keys at once"
        )));
    }

    // The result becomes chunks, which are copied into the store and for the other replicas.
    announce(3 * size)?;

    let mut result = operator.begin(size);
    each(result.chunks_mut(DIRECTORY_SPAN).enumerate(), |(index, part)| {
        operator.add_strings(part, index * DIRECTORY_SPAN, &strings)
    })?;
    Ok(result)
}

impl Span {
    fn parse(arguments: List<'_>, first: usize) -> Result<Span, CommandError> {
        let optional =
            |index| (index < arguments.count()).then(|| integer(arguments, index)).transpose();
        let bits_per_unit = match arguments.count() - first {
            4.. => return Err(CommandError::Syntax),
            3 if keyword(arguments, first + 2, &["byte", "bit"])? == "bit" => 1,
            _ => 8,
        };
        Ok(Span { start: optional(first)?.unwrap_or(0), end: optional(first + 1)?, bits_per_unit })
    }

    /// Returns the bits of a value of `size` bytes in the span. A negative index counts from the end.
    fn bits(&self, size: usize) -> Range<usize> {
        let count = (8 * size / self.bits_per_unit) as i64;
        let resolve = |index: i64| if index < 0 { (index + count).max(0) } else { index };
        let end = resolve(self.end.unwrap_or(-1)).saturating_add(1).min(count);
        let start = resolve(self.start).min(end);
        start as usize * self.bits_per_unit..end as usize * self.bits_per_unit
    }
}
