//! Whims: what this crate may do at any time, and hardly ever does. The simulator has it do some of that all
//! the time, so that what lies behind a rare moment is met in many worlds
//! ([0025](../../docs/decisions/0025-whims-beside-planted-bugs.md)).
//!
//! **Invariant.** Whims are no bugs: with any of them, or all, every promise holds.
//!
//! Without the feature `planted-bugs` the question is a constant `false`.

use std::sync::atomic::{AtomicU64, Ordering};

/// One thing that is allowed, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
pub enum Whim {
    /// `compaction`: a checkpoint is worth it after one segment.
    ShortReplay = 1,
    /// `log::gather`: each chunk is a write of its own.
    ChunkByChunk = 1 << 1,
    /// `log::segments`: the next segment is made when it is needed, and not before.
    LateSegments = 1 << 2,
    /// `store::pages`: a page of a checkpoint has a few keys only.
    SmallPages = 1 << 3,
    /// `store`: half of all keys have one tag, and the others another.
    SameTags = 1 << 4,
}

impl Whim {
    /// All of them, as people type them.
    pub const ALL: &[(Whim, &str)] = &[
        (Whim::ShortReplay, "short-replay"),
        (Whim::ChunkByChunk, "chunk-by-chunk"),
        (Whim::LateSegments, "late-segments"),
        (Whim::SmallPages, "small-pages"),
        (Whim::SameTags, "same-tags"),
    ];
}

static HAD: AtomicU64 = AtomicU64::new(0);
static FELT: AtomicU64 = AtomicU64::new(0);

/// From now on this process has this one, too. Without the feature, none.
pub fn have(whim: Whim) {
    HAD.fetch_or(whim as u64, Ordering::Relaxed);
}

/// Whether it has ever made a difference.
pub fn was_felt(whim: Whim) -> bool {
    FELT.load(Ordering::Relaxed) & whim as u64 != 0
}

/// Whether to give in to this one.
pub(crate) fn whim(whim: Whim) -> bool {
    let has = cfg!(feature = "planted-bugs") && HAD.load(Ordering::Relaxed) & whim as u64 != 0;
    if has {
        FELT.fetch_or(whim as u64, Ordering::Relaxed);
    }
    has
}
