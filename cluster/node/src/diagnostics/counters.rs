//! Helpers for counters, histograms and rate-limited log messages.

use std::cell::Cell;

use evenkeel_engine::Histogram;

/// Increments a counter.
pub(crate) fn count(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

/// Limits a log message to one per second.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    next_us: Cell<u64>,
    suppressed: Cell<u64>,
}

impl Throttle {
    const INTERVAL_US: u64 = 1_000_000;

    /// Records an event at the monotonic time `now_us`. If it should be logged, returns the number
    /// of events suppressed since the last message.
    pub(crate) fn admit(&self, now_us: u64) -> Option<u64> {
        if now_us < self.next_us.get() {
            count(&self.suppressed);
            return None;
        }
        self.next_us.set(now_us + Self::INTERVAL_US);
        Some(self.suppressed.take())
    }
}

/// Returns the median, the 99th percentile and the maximum.
pub(crate) fn quantiles(histogram: &Histogram) -> [u64; 3] {
    [histogram.quantile(500), histogram.quantile(990), histogram.max()]
}

/// What has become of the leases on keys since the process started.
#[derive(Debug, Clone, Default)]
pub struct LeaseCounters {
    pub granted: Cell<u64>,
    pub filled: Cell<u64>,
    pub refused: Cell<u64>,
    pub dropped: Cell<u64>,
}
