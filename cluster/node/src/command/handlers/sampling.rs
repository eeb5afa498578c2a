//! The scans of hashes, sets and sorted sets, and their random elements.

use std::collections::BTreeMap;

use evenkeel_wire::arguments::List;
use evenkeel_wire::command::CommandError;
use evenkeel_wire::limits::PATTERN_SIZE_MAX;
use evenkeel_wire::reply::double_text;

use super::arguments::{argument, integer, keyword, symmetric};
use super::collections::{at_most, first_name, names_or_pairs};
use crate::command::scan::{self, Filter};
use crate::diagnostics::observe::digest;
use crate::evaluation::{EvalResult, Evaluation, rejected};
use crate::types::collection::{Collection, Element, Kind, Result, each};

/// A scan returns a collection of up to this length at once, as Redis does.
pub(super) const WHOLE_LEN_MAX: usize = 128;
const PAGE_LEN_MAX: usize = 16 * 1024;
/// Bounds the size of a page, and the work of matching it.
const PAGE_SIZE_MAX: usize = 12 * 1024 * 1024;
/// What finding one random element counts against the limit of a command, in bytes.
const DRAW_COST: usize = 128;

pub(super) fn scan<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
) -> EvalResult<'a> {
    let cursor = std::str::from_utf8(argument(arguments, 1)?).ok().and_then(|it| it.parse().ok());
    let cursor: u64 = cursor.ok_or_else(|| rejected("ERR invalid cursor"))?;
    let mut collection = evaluation.open(argument(arguments, 0)?, kind)?;

    let mut pattern = None;
    let mut count = 10;
    let mut has_values = true;
    let mut at = 2;
    while at < arguments.count() && collection.len() != 0 {
        match keyword(arguments, at, &["match", "count", "novalues"])? {
            "novalues" if kind == Kind::Hash => (has_values, at) = (false, at - 1),
            "novalues" => return Err(rejected("ERR NOVALUES option can only be used in HSCAN")),
            "match" => pattern = Some(argument(arguments, at + 1)?),
            _ => {
                count = Some(integer(arguments, at + 1)?)
                    .filter(|it| 0 < *it)
                    .ok_or(CommandError::Syntax)? as usize
            }
        }
        at += 2;
    }

    let size = pattern.map_or(0, <[u8]>::len);
    if PATTERN_SIZE_MAX < size {
        return Err(CommandError::PatternSize { size }.into());
    }

    let count_max = (PAGE_SIZE_MAX / (collection.element_size_max() * (1 + size / 8) + 1))
        .clamp(1, PAGE_LEN_MAX);
    let (page, next) = match cursor == 0 && collection.len() <= WHOLE_LEN_MAX.min(count_max) {
        true => (collection.all()?, 0),
        false => collection.scan(cursor, count.min(count_max))?,
    };

    let filter = Filter::new(pattern, None);
    let shown = page.into_iter().filter(|it| filter.shows(&it.name)).flat_map(|it| match kind {
        Kind::Hash => [Some(it.name), has_values.then_some(it.value)],
        Kind::SortedSet => [Some(it.name), Some(double_text(it.score).into())],
        Kind::Set | Kind::List | Kind::Stream => [Some(it.name), None],
    });
    Ok(scan::reply(next, shown.flatten().collect()))
}

/// `HRANDFIELD`, `SRANDMEMBER` or `ZRANDMEMBER`.
pub(super) fn random<'a>(
    evaluation: &mut Evaluation<'_, 'a>,
    arguments: List<'a>,
    kind: Kind,
) -> EvalResult<'a> {
    at_most(arguments, if kind == Kind::Set { 2 } else { usize::MAX })?;
    let count = arguments.get(1).map(|_| symmetric(arguments, 1)).transpose()?;
    let has_pairs = 2 < arguments.count();
    if has_pairs {
        keyword(arguments, 2, &[if kind == Kind::Hash { "withvalues" } else { "withscores" }])?;
        at_most(arguments, 3)?;
        count
            .and_then(|it| it.abs().checked_mul(2))
            .ok_or_else(|| rejected("ERR value is out of range"))?;
    }
    let seed = evaluation.view.random_seed();
    let drawn =
        draw(&mut evaluation.open(argument(arguments, 0)?, kind)?, count.unwrap_or(1), seed)?;
    Ok(if count.is_none() { first_name(drawn) } else { names_or_pairs(kind, drawn, has_pairs) })
}

/// Returns uniformly random elements, which are distinct unless `count` is negative.
pub(super) fn draw(
    collection: &mut Collection<'_, '_>,
    count: i64,
    seed: u64,
) -> Result<Vec<Element>> {
    let len = collection.len();
    let live = collection.unexpired_len()?;
    let wanted = count.unsigned_abs() as usize;
    // Ranks count expired fields. Drawing more than are wanted is cheaper than purging many.
    let attempts = wanted.saturating_add(8).saturating_mul(2 * len) / live.max(1);
    if attempts < len - live {
        let drawn = draw_stored(collection, count.signum() * attempts as i64, seed)?;
        let mut drawn = collection.without_expired(drawn)?;
        if wanted <= drawn.len() {
            drawn.truncate(wanted);
            return Ok(drawn);
        }
    }
    collection.purge_fields(usize::MAX)?;
    draw_stored(collection, count, seed)
}

fn draw_stored(collection: &mut Collection<'_, '_>, count: i64, seed: u64) -> Result<Vec<Element>> {
    let len = collection.len();
    if len == 0 || len as i64 <= count {
        return collection.all();
    }
    collection.charge((count.unsigned_abs() as usize).saturating_mul(DRAW_COST))?;
    // The positions that a Fisher-Yates shuffle has changed.
    let mut swapped = BTreeMap::new();
    each(0..count.unsigned_abs() as usize, |index| {
        let first = if count < 0 { 0 } else { index };
        let random = digest(digest(0, &seed.to_le_bytes()), &(index as u64).to_le_bytes());
        let mut rank = first + ((u128::from(random) * (len - first) as u128) >> u64::BITS) as usize;
        if 0 < count {
            rank =
                swapped.insert(rank, swapped.get(&index).map_or(index, |it| *it)).unwrap_or(rank);
        }
        let element = collection.read(rank..rank + 1)?.remove(0);
        collection.charge(element.name.len() + element.value.len()).map(|()| element)
    })
}
