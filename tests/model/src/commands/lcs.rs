//! `LCS`.

use super::collections::load;
use super::{Model, Options, Outcome, Rejected, read};
use crate::reply::Expected;
use crate::state::Evaluation;

pub(super) const MODELS: &[Model] =
    &[read("lcs", -3, "key key | key key IDX", lcs).keys(1, 2).with(OPTIONS)];

const OPTIONS: &[&str] = &["LEN", "IDX", "MINMATCHLEN index", "WITHMATCHLEN"];

fn lcs(it: &mut Evaluation<'_>, words: &[Vec<u8>]) -> Outcome {
    let options = Options::parse(&words[2..], OPTIONS)?;
    let length_min = options.integers("MINMATCHLEN")?.pop().unwrap_or(0);
    let mut string = |key| load::<Vec<u8>>(it, key).map_err(|_| Rejected);
    let one = string(&words[0])?;
    let other = string(&words[1])?;
    let pairs = common_positions(&one, &other);
    let length = Expected::count(pairs.len());
    let describe = |run: &[[usize; 2]]| {
        let range = |last: usize| [last + 1 - run.len(), last].map(Expected::count).to_vec();
        let mut parts = run[0].map(range).map(Expected::Array).to_vec();
        parts.extend(options.has("WITHMATCHLEN").then(|| Expected::count(run.len())));
        Expected::Array(parts)
    };
    Ok(match options.one_of(&["LEN", "IDX"])? {
        None => Expected::bulk(Vec::from_iter(pairs.iter().rev().map(|pair| one[pair[0]]))),
        Some("LEN") => length,
        Some(_) => {
            let runs = pairs.chunk_by(|later, earlier| *later == earlier.map(|at| at + 1));
            let runs = runs.filter(|run| length_min <= run.len() as i64);
            let matches = Expected::Array(runs.map(describe).collect());
            Expected::Array(vec![Expected::bulk("matches"), matches, Expected::bulk("len"), length])
        }
    })
}

/// Returns the positions of a longest common subsequence in both strings, from last to first. On a
/// tie, it skips a byte of `other`.
fn common_positions(one: &[u8], other: &[u8]) -> Vec<[usize; 2]> {
    let mut lengths = vec![vec![0; other.len() + 1]; one.len() + 1];
    for (row, left) in one.iter().enumerate() {
        for (column, right) in other.iter().enumerate() {
            let diagonal = lengths[row][column] + usize::from(left == right);
            lengths[row + 1][column + 1] =
                diagonal.max(lengths[row][column + 1]).max(lengths[row + 1][column]);
        }
    }
    let mut row = one.len();
    let mut column = other.len();
    let mut pairs = Vec::new();
    while lengths[row][column] != 0 {
        if one[row - 1] == other[column - 1] {
            (row, column) = (row - 1, column - 1);
            pairs.push([row, column]);
        } else if lengths[row][column - 1] == lengths[row][column] {
            column -= 1;
        } else {
            row -= 1;
        }
    }
    pairs
}
