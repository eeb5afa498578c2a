//! What a power cut leaves of a write that no flush has covered.

use super::Stage;
use crate::random::Random;

/// How unkind a power cut is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tearing {
    /// What was not flushed is lost, whole.
    LoseAll,
    /// What had completed is there, even unflushed; what was in flight is lost.
    KeepAll,
    /// Each write keeps some sectors from its beginning.
    Prefix,
    /// Each write keeps any subset of its sectors; whole writes are lost while later ones survive.
    Shuffled,
}

impl Tearing {
    /// All there are.
    pub const ALL: &[Tearing] =
        &[Tearing::LoseAll, Tearing::KeepAll, Tearing::Prefix, Tearing::Shuffled];
}

/// Which sectors of a write are there afterwards.
pub(super) fn surviving(
    sectors: usize,
    stage: Stage,
    tearing: Tearing,
    random: &mut Random,
) -> Vec<bool> {
    if matches!(stage, Stage::Doomed(_)) {
        return vec![false; sectors];
    }
    match tearing {
        Tearing::LoseAll => vec![false; sectors],
        Tearing::KeepAll => vec![matches!(stage, Stage::Cached(_)); sectors],
        Tearing::Prefix => {
            let kept = random.below(sectors as u64 + 1) as usize;
            (0..sectors).map(|sector| sector < kept).collect()
        }
        Tearing::Shuffled => match random.below(4) {
            0 => vec![false; sectors],
            1 => vec![true; sectors],
            _ => (0..sectors).map(|_| random.coin()).collect(),
        },
    }
}
