//! Wakes the task that ends a round: it sends what the requests of one pass of the event loop have produced.

use std::cell::Cell;

use evenkeel_core::consensus::Micros;
use tokio::sync::Notify;

use crate::context::now;

#[derive(Default, evenkeel_derive::Tables)]
pub(super) struct Wakeup {
    notify: Notify,
    /// Saves an atomic operation for each write.
    is_woken: Cell<bool>,
    round_time: Cell<Option<Micros>>,
}

impl Wakeup {
    #[inline]
    pub(super) fn wake(&self) {
        if !self.is_woken.replace(true) {
            self.notify.notify_one();
        }
    }

    /// Returns a time in the current round, which saves a reading of the clock for each request. It
    /// serves deadlines and routing, but never a lease check.
    #[inline]
    pub(super) fn round_time(&self) -> Micros {
        self.round_time.get().unwrap_or_else(|| {
            let now = now();
            self.round_time.set(Some(now));
            self.wake();
            now
        })
    }

    /// Must be called before the task sends what the round has produced.
    pub(super) fn begin_next_round(&self) {
        self.is_woken.set(false);
        self.round_time.set(None);
    }

    pub(super) async fn woken(&self) {
        self.notify.notified().await;
    }
}
