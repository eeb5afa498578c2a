//! Buggify points: legal but rare behaviours that the simulator can force, so that many runs cover
//! the code behind them.
//!
//! **Invariant.** Unlike planted bugs, buggify points preserve every guarantee, in any combination.
//!
//! Without the `planted-bugs` feature, `buggify` is a constant `false`.

use std::sync::atomic::{AtomicU64, Ordering};

/// A rare behaviour that can be forced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
pub enum BuggifyPoint {
    /// `compaction`: a checkpoint is due after one segment of log.
    ShortReplay = 1,
    /// `log::write_buffer`: each chunk is written and flushed separately.
    ChunkByChunk = 1 << 1,
    /// `log::segments`: the next segment is created on demand instead of in advance.
    LateSegments = 1 << 2,
    /// `store::pages`: an index page holds only a few keys.
    SmallPages = 1 << 3,
    /// `store`: keys hash to only two distinct tags.
    SameTags = 1 << 4,
}

impl BuggifyPoint {
    /// All points, with their command-line names.
    pub const ALL: &[(BuggifyPoint, &str)] = &[
        (BuggifyPoint::ShortReplay, "short-replay"),
        (BuggifyPoint::ChunkByChunk, "chunk-by-chunk"),
        (BuggifyPoint::LateSegments, "late-segments"),
        (BuggifyPoint::SmallPages, "small-pages"),
        (BuggifyPoint::SameTags, "same-tags"),
    ];
}

static ENABLED: AtomicU64 = AtomicU64::new(0);
static TRIGGERED: AtomicU64 = AtomicU64::new(0);

/// Enables `point` for this process. Has no effect without the `planted-bugs` feature.
pub fn enable(point: BuggifyPoint) {
    ENABLED.fetch_or(point as u64, Ordering::Relaxed);
}

/// Returns whether `point` was reached while enabled.
pub fn was_triggered(point: BuggifyPoint) -> bool {
    TRIGGERED.load(Ordering::Relaxed) & point as u64 != 0
}

/// Returns whether `point` is enabled, and if so records that it was triggered.
pub(crate) fn buggify(point: BuggifyPoint) -> bool {
    let is_enabled =
        cfg!(feature = "planted-bugs") && ENABLED.load(Ordering::Relaxed) & point as u64 != 0;
    if is_enabled {
        TRIGGERED.fetch_or(point as u64, Ordering::Relaxed);
    }
    is_enabled
}
