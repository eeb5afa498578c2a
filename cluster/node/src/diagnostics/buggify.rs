//! Buggify points: behavior that is always legal but rare. The simulator forces some of them, so
//! that many runs reach the code that handles these cases. See docs/internals/simulator.md.
//!
//! **Invariant.** A buggify point is not a bug: every guarantee holds with any combination enabled.
//!
//! Without the feature `planted-bugs`, no point is ever triggered.

use std::sync::atomic::{AtomicU64, Ordering};

use super::observe::digest;

/// A legal but rare behavior. Each description starts with the modules that implement it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
pub enum BuggifyPoint {
    /// `replication`: the messages of a step are sent before its other effects are executed.
    SendsFirst = 1,
    /// `router`: the reply to a forwarded request is sometimes lost.
    AnswerLost = 1 << 1,
    /// `replication`: a leader keeps almost no applied entries for lagging followers.
    ShortTail = 1 << 2,
    /// `transport`: queued messages are never coalesced.
    NoCoalescing = 1 << 3,
    /// `transport`: the send queue sometimes rejects a message as if it were full.
    OutboxFull = 1 << 4,
    /// `recovery`: no entry that was applied before a restart is kept for lagging followers.
    NothingKept = 1 << 5,
    /// `state_machine`: the session table is tiny, so idle client sessions are evicted early.
    FewSessions = 1 << 6,
    /// `snapshot`, `state_machine`, `maintenance`: batched work proceeds one key at a time. This
    /// covers taking and installing snapshots, `FLUSHDB`, scans within a hash slot and base pages.
    /// A checkpoint also writes all of a group's pages ahead of the group's state. Refills,
    /// sweeps, hints and listings also take small steps, and the sweeper never rests. Small
    /// collections are trimmed, written and copied like large ones. `router`: batches are always
    /// tried, and sometimes declined.
    KeyByKey = 1 << 7,
    /// `maintenance`: a checkpoint waits 200 ms for pending work instead of 10 s. Not waiting
    /// at all would be a bug, because large snapshots would restart forever.
    HastyCheckpoint = 1 << 8,
    /// `snapshot`: the sender does not wait for the result of a snapshot and immediately sends
    /// another. This does not apply to retries, because the entries after a snapshot are retained
    /// only if the sender learns its result.
    SentTwice = 1 << 9,
    /// `router`: the reply to a forwarded read is sometimes delayed and treated as late.
    AnswerLate = 1 << 10,
    /// `replication`: of the replica reads that wait together, the first times out and the others
    /// are delayed.
    FirstReaderTimesOut = 1 << 11,
    /// `storage`, `maintenance`: every eligible key is spilled regardless of free memory, with
    /// extra checkpoints to make keys eligible. `recovery`: no index page stays in memory until its
    /// shard is loaded.
    SpillAll = 1 << 12,
}

impl BuggifyPoint {
    /// All buggify points, with their names in scenario files and on the command line.
    pub const ALL: &'static [(BuggifyPoint, &'static str)] = &[
        (BuggifyPoint::SendsFirst, "sends-first"),
        (BuggifyPoint::AnswerLost, "answer-lost"),
        (BuggifyPoint::ShortTail, "short-tail"),
        (BuggifyPoint::NoCoalescing, "unfolded"),
        (BuggifyPoint::OutboxFull, "outbox-full"),
        (BuggifyPoint::NothingKept, "nothing-kept"),
        (BuggifyPoint::FewSessions, "few-sessions"),
        (BuggifyPoint::KeyByKey, "key-by-key"),
        (BuggifyPoint::HastyCheckpoint, "hasty-checkpoint"),
        (BuggifyPoint::SentTwice, "sent-twice"),
        (BuggifyPoint::AnswerLate, "answer-late"),
        (BuggifyPoint::FirstReaderTimesOut, "first-gives-up"),
        (BuggifyPoint::SpillAll, "shelve-all"),
    ];
}

static ENABLED: AtomicU64 = AtomicU64::new(0);

/// The enabled points that apply only at the places which `PLACES_SEED` selects.
static PARTLY_ENABLED: AtomicU64 = AtomicU64::new(0);

static PLACES_SEED: AtomicU64 = AtomicU64::new(0);

/// Selects among the sizes of `thresholds`. With 0, each has its first.
static SIZES_SEED: AtomicU64 = AtomicU64::new(0);

static TRIGGERED: AtomicU64 = AtomicU64::new(0);

/// The calls of `buggify_sometimes` for each point, so that one point does not shift the choices of another.
static CALLS: [AtomicU64; BuggifyPoint::ALL.len()] = [const { AtomicU64::new(0) }; _];

/// Enables a buggify point for this process. Has no effect without the feature `planted-bugs`.
pub fn enable(point: BuggifyPoint) {
    ENABLED.fetch_or(point as u64, Ordering::Relaxed);
}

/// Like `enable`, for about a third of the places in the code that ask for the point. Each place is
/// drawn by itself, from the seed and its name.
pub fn enable_some_places(point: BuggifyPoint, seed: u64) {
    enable(point);
    PARTLY_ENABLED.fetch_or(point as u64, Ordering::Relaxed);
    PLACES_SEED.store(seed, Ordering::Relaxed);
}

/// Makes the small thresholds of `BuggifyPoint::KeyByKey` depend on a seed.
pub fn draw_thresholds(seed: u64) {
    SIZES_SEED.store(seed, Ordering::Relaxed);
}

/// Returns a number below `count` that is the same throughout a run.
pub(super) fn draw(name: &str, count: usize) -> usize {
    match SIZES_SEED.load(Ordering::Relaxed) {
        0 => 0,
        seed => (mix(digest(mix(seed), name.as_bytes())) >> 16) as usize % count,
    }
}

/// Disables the points that drop messages. Four lost heartbeats in a row would cause another
/// election.
pub fn disable_message_loss() {
    let lossy = BuggifyPoint::AnswerLost as u64 | BuggifyPoint::OutboxFull as u64;
    ENABLED.fetch_and(!lossy, Ordering::Relaxed);
}

/// Returns whether the point has been triggered in this process.
pub fn was_triggered(point: BuggifyPoint) -> bool {
    TRIGGERED.load(Ordering::Relaxed) & point as u64 != 0
}

/// Returns whether to take the rare path.
pub(crate) fn buggify(point: BuggifyPoint) -> bool {
    buggify_at(point, "")
}

/// Like `buggify`, for a point that many places ask for. A seed selects places by their names, so renaming one
/// changes runs.
pub(crate) fn buggify_at(point: BuggifyPoint, place: &str) -> bool {
    trigger(point, || applies_at(point, place))
}

/// Returns the most items that one step of some background work takes. With `KeyByKey` that is a few,
/// so that small data also needs several steps.
pub(crate) fn batch_limit(usual: usize, place: &str) -> usize {
    if buggify_at(BuggifyPoint::KeyByKey, place) { 3 } else { usual }
}

/// Like `buggify_at`, but true for only one call in 16 on average.
///
/// The choice is a hash of a call counter, so it consumes no randomness and runs stay reproducible.
/// A fixed period would not work: an idle cluster is periodic, so the same message would be lost
/// every time.
pub(crate) fn buggify_sometimes(point: BuggifyPoint, place: &str) -> bool {
    let is_due = || {
        let calls = &CALLS[(point as u64).trailing_zeros() as usize];
        mix(calls.fetch_add(1, Ordering::Relaxed).wrapping_add(1)) >> 60 == 0
    };
    trigger(point, || applies_at(point, place) && is_due())
}

fn trigger(point: BuggifyPoint, is_selected: impl FnOnce() -> bool) -> bool {
    let is_enabled =
        cfg!(feature = "planted-bugs") && ENABLED.load(Ordering::Relaxed) & point as u64 != 0;
    let is_triggered = is_enabled && is_selected();
    if is_triggered {
        TRIGGERED.fetch_or(point as u64, Ordering::Relaxed);
    }
    is_triggered
}

fn applies_at(point: BuggifyPoint, place: &str) -> bool {
    if PARTLY_ENABLED.load(Ordering::Relaxed) & point as u64 == 0 {
        return true;
    }

    assert!(!place.is_empty(), "each place of such a point has a name");
    let seed = mix(PLACES_SEED.load(Ordering::Relaxed));
    (mix(digest(seed, place.as_bytes())) >> 32).is_multiple_of(3)
}

fn mix(number: u64) -> u64 {
    let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9)
}
