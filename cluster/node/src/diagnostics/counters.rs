//! What a node counts.

use std::cell::Cell;

use evenkeel_engine::Histogram;

/// Adds one.
pub(crate) fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

/// Lets one line a second into the log, of something that may happen at any rate.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    next_us: Cell<u64>,
    untold: Cell<u64>,
}

impl Throttle {
    const PAUSE_US: u64 = 1_000_000;

    /// It has happened, at `now_us` on a monotonic clock. If that is to be told: how often it was not since the last line.
    pub(crate) fn admit(&self, now_us: u64) -> Option<u64> {
        if now_us < self.next_us.get() {
            count(&self.untold);
            return None;
        }
        self.next_us.set(now_us + Self::PAUSE_US);
        Some(self.untold.take())
    }
}

/// The median, the 99th percentile, the highest.
pub(crate) fn quantiles(histogram: &Histogram) -> [u64; 3] {
    [histogram.quantile(500), histogram.quantile(990), histogram.max()]
}
