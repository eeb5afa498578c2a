//! The state that the driver shares with the catch-up task of one lagging follower (see
//! `snapshot::catch_up`).

use std::cell::Cell;
use std::time::Duration;

use evenkeel_core::consensus::LogIndex;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;
use tokio::sync::Notify;

use crate::storage::Quota;

/// A follower that has needed no entries for this long has caught up or is gone.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// How long to wait for a follower to acknowledge the entries that it was sent. The core requests
/// no more until it does.
const ACK_WAIT_MAX: Duration = Duration::from_secs(30);

/// How often the waiting task checks whether its pins block client writes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A follower that needs entries which the core no longer has in memory.
#[derive(Default)]
pub(crate) struct LaggingFollower {
    /// The first index that the core has requested, until the catch-up task takes the request.
    requested: Cell<Option<LogIndex>>,
    /// The locations of all entries from this index on must be retained.
    retained_from: Cell<Option<LogIndex>>,
    wakeup: Notify,
}

impl LaggingFollower {
    /// Requests the entries from `first` on and wakes the catch-up task.
    pub(super) fn request_from(&self, first: LogIndex) {
        self.requested.set(Some(first));
        // Keep the minimum: entries that were already sent may be lost and requested again.
        self.retained_from
            .set(Some(self.retained_from.get().map_or(first, |from| from.min(first))));
        self.wakeup.notify_one();
    }

    /// Records that the follower is being sent a snapshot at `index`, and will need the entries
    /// after it.
    pub(crate) fn note_snapshot(&self, index: LogIndex) {
        self.retained_from.set(Some(index.next()));
    }

    pub(crate) fn retained_from(&self) -> Option<LogIndex> {
        self.retained_from.get().filter(|_| !PlantedBug::LogNotPinnedDuringSnapshot.is_planted())
    }

    /// Waits for the next request and returns its first index. `is_behind` returns whether an
    /// acknowledgement is outstanding.
    ///
    /// Returns `None` if no request arrives in time, or if pins block client writes.
    pub(crate) async fn next_request(
        &self,
        quota: &Quota,
        is_behind: impl Fn() -> bool,
    ) -> Option<LogIndex> {
        let mut idle = Duration::ZERO;
        let may_wait = |idle| idle < IDLE_MAX || idle < ACK_WAIT_MAX && is_behind();
        while self.requested.get().is_none() && may_wait(idle) && !quota.is_blocked_by_pins() {
            let woken = runtime::timeout(POLL_INTERVAL, self.wakeup.notified()).await;
            idle += if woken.is_ok() { Duration::ZERO } else { POLL_INTERVAL };
        }
        self.requested.take()
    }

    /// Sets the index from which the follower needs all entries. `None` if it needs none for now.
    pub(crate) fn retain_from(&self, first: Option<LogIndex>) {
        self.retained_from.set(first);
    }

    /// Drops a request for entries that a snapshot has made obsolete.
    pub(crate) fn clear_request(&self) {
        self.requested.set(None);
    }
}
