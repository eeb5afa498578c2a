//! Whims: what this crate may do at any time, and hardly ever does. The simulator has it do some of that all
//! the time, so that what lies behind a rare moment is met in many worlds
//! ([0025](../../../docs/decisions/0025-whims-beside-planted-bugs.md)).
//!
//! **Invariant.** Whims are no bugs: with any of them, or all, every promise holds.
//!
//! Without the feature `planted-bugs` both questions are a constant `false`.

use std::sync::atomic::{AtomicU64, Ordering};

/// One thing that is allowed, and where.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u64)]
pub enum BuggifyPoint {
    /// `driver`: what a step sends leaves before anything else that it asks for is done.
    SendsFirst = 1,
    /// `retry_loop`: now and then the answer to a request that was sent on is lost.
    AnswerLost = 1 << 1,
    /// `node`: a leader keeps next to nothing for those who are behind.
    ShortTail = 1 << 2,
    /// `send_queue`: messages never travel as one.
    NoCoalescing = 1 << 3,
    /// `send_queue`: now and then there is no room for a message.
    OutboxFull = 1 << 4,
    /// `recovery`: nothing that was applied before a restart is kept for those who are behind.
    NothingKept = 1 << 5,
    /// `sessions`: whoever was idle for a while is forgotten.
    FewSessions = 1 << 6,
    /// `view`, `snapshot`: it is taken, and arrives, key by key. `checkpoint`: all pages are written before their group's
    /// turn, bases key by key. `flush`, `sweep`: keys go, and those of one slot are shown, one by one.
    KeyByKey = 1 << 7,
    /// `checkpoint`: it waits for others for a fifth of a second, not for ten. (Not at all would be
    /// against the rules: large snapshots would begin anew for ever.)
    HastyCheckpoint = 1 << 8,
    /// `snapshot`: its sender does not wait to hear what became of it, and sends another one at once. (Not when it
    /// tries again: what was written behind a state is kept only for one that the sender hears of.)
    SentTwice = 1 << 9,
    /// `retry_loop`: now and then the answer to a read that was sent on takes its time, and counts as late.
    AnswerLate = 1 << 10,
    /// `replica`: of reads that have waited together the first gives up, and the others take their time.
    FirstReaderTimesOut = 1 << 11,
    /// `shelving`: every key is shelved that may be, however much memory there is; for that, now and then a checkpoint is
    /// taken. `recovery`: no page is kept for its shard's turn.
    SpillAll = 1 << 12,
}

impl BuggifyPoint {
    /// All of them, as people type them.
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

static TRIGGERED: AtomicU64 = AtomicU64::new(0);

static CALLS: AtomicU64 = AtomicU64::new(0);

/// From now on this process has this one, too. Without the feature, none.
pub fn enable(point: BuggifyPoint) {
    ENABLED.fetch_or(point as u64, Ordering::Relaxed);
}

/// From now on nothing gets lost by a whim: four heartbeats in a row would be enough for another election.
pub fn disable_message_loss() {
    let lossy = BuggifyPoint::AnswerLost as u64 | BuggifyPoint::OutboxFull as u64;
    ENABLED.fetch_and(!lossy, Ordering::Relaxed);
}

/// Whether it has ever made a difference.
pub fn was_triggered(point: BuggifyPoint) -> bool {
    TRIGGERED.load(Ordering::Relaxed) & point as u64 != 0
}

/// Whether to give in to this one, every time.
pub(crate) fn buggify(point: BuggifyPoint) -> bool {
    trigger(point, || true)
}

/// Whether to give in to this one now: once in sixteen times. Counted, not drawn: a run stays the same run. But not
/// every sixteenth time: an idle cluster repeats itself, and it would always be the same message that is lost.
pub(crate) fn buggify_sometimes(point: BuggifyPoint) -> bool {
    let is_now = || {
        let call = CALLS.fetch_add(1, Ordering::Relaxed);
        let mixed = call.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 60 == 0
    };
    trigger(point, is_now)
}

fn trigger(point: BuggifyPoint, now: impl FnOnce() -> bool) -> bool {
    let has = cfg!(feature = "planted-bugs") && ENABLED.load(Ordering::Relaxed) & point as u64 != 0;
    let is_triggered = has && now();
    if is_triggered {
        TRIGGERED.fetch_or(point as u64, Ordering::Relaxed);
    }
    is_triggered
}
