//! `LCS`: the longest common subsequence of two strings.

use evenkeel_wire::arguments::List;
use evenkeel_wire::reply::Reply;

use super::arguments::{argument, integer, keyword};
use super::collections::count_reply;
use super::{READS, spec};
use crate::command::properties::{PROCESSES_STRINGS, RETURNS_STRINGS};
use crate::command::registry::{Action, DataCommand};
use crate::evaluation::{EvalResult, Evaluation, past_limit, rejected};
use crate::long_work;
use crate::types::collection::each;

pub(super) const COMMANDS: &[DataCommand] = &[DataCommand::new(
    spec("string", "lcs", -3, READS, ("7.0.0", "Finds the longest common subsequence.")),
    Action::OnKeys(lcs),
)
.keys(1, 2)
.with(RETURNS_STRINGS | PROCESSES_STRINGS)];

/// Maximum product of the two sizes, as in Redis.
const CELL_COUNT_MAX: usize = 1 << 27;

fn lcs<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let keys = [argument(arguments, 0)?, argument(arguments, 1)?];
    if keys.iter().any(|key| evaluation.lookup(key).is_some_and(|it| !it.is_string())) {
        return Err(rejected("ERR The specified keys must contain string values"));
    }

    let mut options = Vec::new();
    let mut len_min = 0;
    let mut at = 2;
    while at < arguments.count() {
        match keyword(arguments, at, &["len", "idx", "withmatchlen", "minmatchlen"])? {
            "minmatchlen" => (len_min, at) = (integer(arguments, at + 1)?, at + 1),
            option => options.push(option),
        }
        at += 1;
    }

    let [wants_len, wants_runs, has_lens] =
        ["len", "idx", "withmatchlen"].map(|it| options.contains(&it));
    if wants_len && wants_runs {
        return Err(rejected("ERR If you want both the length and indexes, please just use IDX."));
    }

    let strings = each(keys, |key| evaluation.open_string(key))?;
    let cell_count = strings[0].size() * strings[1].size();
    if CELL_COUNT_MAX < cell_count {
        return Err(past_limit(format!(
            "ERR the product of the two sizes is {cell_count}, at most {CELL_COUNT_MAX} is allowed"
        )));
    } else if !long_work::allows(cell_count) {
        return Err(rejected(long_work::STOPPED));
    }

    let strings = each(&strings, |it| it.all())?;
    let pairs = matching_positions(&strings[0], &strings[1]);
    let runs = pairs.chunk_by(|later, earlier| *later == earlier.map(|at| at + 1));
    let runs = runs.filter(|run| len_min <= run.len() as i64).map(|run| {
        let span = |side: usize| {
            Reply::Array([run[run.len() - 1][side], run[0][side]].map(count_reply).into())
        };
        Reply::Array(
            [0, 1].map(span).into_iter().chain(has_lens.then(|| count_reply(run.len()))).collect(),
        )
    });

    Ok(if wants_runs {
        Reply::Map(vec![
            (Reply::bulk("matches"), Reply::Array(runs.collect())),
            (Reply::bulk("len"), count_reply(pairs.len())),
        ])
    } else if wants_len {
        count_reply(pairs.len())
    } else {
        Reply::Bulk(pairs.iter().rev().map(|it| strings[0][it[0]]).collect())
    })
}

/// Returns the positions of the subsequence in both strings, from its end. Ties are broken as in Redis.
fn matching_positions(first: &[u8], second: &[u8]) -> Vec<[usize; 2]> {
    // One bit for each pair of prefixes says that dropping the last byte of `first` is better.
    let mut drops_first = vec![0_u8; (first.len() * second.len()).div_ceil(8)];
    let mut lens = vec![0_u16; second.len()];
    let mut cell = 0;
    for byte in first {
        let mut diagonal = 0;
        let mut left = 0;
        for (above, other) in lens.iter_mut().zip(second) {
            drops_first[cell / 8] |= u8::from(left < *above) << (cell % 8);
            left = left.max(*above).max(diagonal + u16::from(byte == other));
            (diagonal, cell) = (std::mem::replace(above, left), cell + 1);
        }
    }
    let mut ends = [first.len(), second.len()];
    let mut pairs = Vec::new();
    while let [Some(row), Some(column)] = ends.map(|end| end.checked_sub(1)) {
        let cell = row * second.len() + column;
        if first[row] == second[column] {
            ends = [row, column];
            pairs.push(ends);
        } else {
            ends[usize::from(drops_first[cell / 8] >> (cell % 8) & 1 == 0)] -= 1;
        }
    }
    pairs
}
