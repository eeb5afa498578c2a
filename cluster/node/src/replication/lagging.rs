//! HEADER

use std::cell::Cell;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use crate::diagnostics::bugs::{Bug, planted};
use crate::storage::Quota;

/// Who has lacked nothing for so long has caught up, or has gone.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// Who has not said yet that it has what it was sent is waited for so long: the core asks for nothing more until then.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How often a waiting task checks that the log can still afford to keep the entries.
const PAUSE: Duration = Duration::from_millis(100);

/// A peer that lacks what the core has no more.
#[derive(Default)]
pub(crate) struct LaggingFollower {
    /// The first slot that it lacks, until somebody sees to it.
    first: Cell<Option<LogIndex>>,
    /// From this slot on it will need all entries.
    held: Cell<Option<LogIndex>>,
    news: Notify,
}

impl LaggingFollower {
    pub(super) fn lacks(&self, first: LogIndex) {
        self.first.set(Some(first));
        // What was sent may be lost, and is asked for once more.
        self.held.set(Some(self.held.get().map_or(first, |held| held.min(first))));
        self.news.notify_one();
    }

    /// It is being sent what was there at a slot.
    pub(crate) fn note_snapshot(&self, slot: LogIndex) {
        self.held.set(Some(slot.next()));
    }

    pub(crate) fn held(&self) -> Option<LogIndex> {
        self.held.get().filter(|_| !planted(Bug::StateIsNeverEnough))
    }

    /// What it lacks next. `None`: nothing for a while, or nobody can afford to wait for it.
    pub(crate) async fn next(
        &self,
        quota: &Quota,
        is_behind: impl Fn() -> bool,
    ) -> Option<LogIndex> {
        let mut idle = Duration::ZERO;
        let is_patient = |idle| idle < IDLE_MAX || idle < SILENCE_MAX && is_behind();
        while self.first.get().is_none() && is_patient(idle) && !quota.is_blocked_by_pins() {
            let news = runtime::timeout(PAUSE, self.news.notified()).await;
            idle += if news.is_ok() { Duration::ZERO } else { PAUSE };
        }
        self.first.take()
    }

    /// Sets the index from which the follower needs all entries. `None` if it needs none for now.
    pub(crate) fn hold_from(&self, first: Option<LogIndex>) {
        self.held.set(first);
    }

    /// Drops a request for entries that a snapshot has made obsolete.
    pub(crate) fn clear_request(&self) {
        self.first.set(None);
    }
}
