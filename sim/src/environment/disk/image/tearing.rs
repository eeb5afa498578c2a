//! The effect of a power loss on an unflushed write.

use super::Stage;
use crate::random::Random;

/// How a power loss treats unflushed writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Tearing {
    /// All unflushed writes are lost.
    LoseAll,
    /// Completed writes survive even if unflushed; in-flight writes are lost.
    KeepAll,
    /// Each write keeps a prefix of its sectors.
    Prefix,
    /// Each write keeps a random subset of its sectors, so a write can be lost while a later one
    /// survives.
    Shuffled,
}

impl Tearing {
    /// All tearing modes.
    pub const ALL: &[Tearing] =
        &[Tearing::LoseAll, Tearing::KeepAll, Tearing::Prefix, Tearing::Shuffled];
}

/// Returns, for each sector of a write, whether it survives.
pub(super) fn surviving(
    sectors: usize,
    stage: Stage,
    tearing: Tearing,
    random: &mut Random,
) -> Vec<bool> {
    if matches!(stage, Stage::FlushFailed(_)) {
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
