//! Detects a peer whose clock rate differs from this node's by more than leases allow.
//!
//! Every second, each node sends its monotonic clock reading to every other node. In each 30-second
//! window only the message with the lowest delay is used, because the others were delayed by an
//! unknown amount.
//!
//! ```text
//!   peer   ──●──────────────────────●───────▶   both clocks measure the same interval,
//!   local  ────●──────────────────────●─────▶   unless one of them is faster
//! ```
//!
//! An increase in network latency looks like a slow clock, but only in one window. Several
//! consecutive windows must therefore agree.

/// Length of a window, on this node's clock.
const WINDOW_US: u64 = 30_000_000;

/// Allowed difference between the lowest delays of two consecutive windows.
const JITTER_US: u64 = 10_000;

/// Number of consecutive windows that must agree.
const WINDOW_COUNT: u32 = 3;

/// Interval at which a node sends its clock reading.
pub(crate) const REPORT_INTERVAL_US: u64 = 1_000_000;

/// The peer's clock when it sent a message, and this node's clock when the message arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reading {
    pub(crate) theirs_us: u64,
    pub(crate) ours_us: u64,
}

/// The drift estimate for one peer's clock.
#[derive(Debug, Default)]
pub(super) struct ClockDrift {
    /// The peer's latest clock reading.
    latest_us: u64,
    /// The readings with the lowest delay in the previous window and in the current one.
    previous: Option<Reading>,
    fastest: Option<Reading>,
    /// The end of the current window.
    end_us: u64,
    /// 1 if the last window found the peer's clock too fast, -1 if too slow, otherwise 0; and the
    /// number of consecutive windows with that result.
    direction: i64,
    streak: u32,
}

impl Reading {
    /// Returns the message's delay plus the unknown offset between the clocks.
    fn delay_us(self) -> i64 {
        self.ours_us.wrapping_sub(self.theirs_us) as i64
    }
}

impl ClockDrift {
    /// Records a reading. If it confirms that the rates differ by more than twice `ppm_max`, the
    /// bound for each clock, returns how much faster the peer's clock is, in parts per million.
    /// Reports a persistent drift only once.
    pub(super) fn record(&mut self, reading: Reading, ppm_max: u32) -> Option<i64> {
        if reading.theirs_us < self.latest_us {
            *self = ClockDrift::default(); // The peer has restarted.
        }
        self.latest_us = reading.theirs_us;
        match self.fastest {
            Some(fastest) if reading.ours_us < self.end_us => {
                if reading.delay_us() < fastest.delay_us() {
                    self.fastest = Some(reading);
                }
                None
            }
            ended => {
                self.fastest = Some(reading);
                self.end_us = reading.ours_us + WINDOW_US;
                let ended = ended?;
                let previous = self.previous;
                self.previous = Some(ended);
                self.compare(previous?, ended, ppm_max)
            }
        }
    }

    fn compare(&mut self, from: Reading, to: Reading, ppm_max: u32) -> Option<i64> {
        let elapsed_us = to.ours_us - from.ours_us;
        let gained_us = from.delay_us() - to.delay_us();
        let allowed_us = elapsed_us * 2 * u64::from(ppm_max) / 1_000_000 + JITTER_US;
        let direction = if gained_us.unsigned_abs() <= allowed_us { 0 } else { gained_us.signum() };
        self.streak = if direction == self.direction { self.streak + 1 } else { 1 };
        self.direction = direction;
        let is_confirmed = direction != 0 && self.streak == WINDOW_COUNT;
        is_confirmed.then(|| gained_us * 1_000_000 / elapsed_us as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the alarms raised within `seconds` for a clock that is `ppm` faster. Each message
    /// takes between 1 and 80 ms, plus `delay_us`.
    fn alarms(ppm: i64, seconds: u64, delay_us: impl Fn(u64) -> u64) -> Vec<i64> {
        let mut clock_drift = ClockDrift::default();
        let reading = |second: u64| {
            let sent_us = 1_000_000_000 + second * 1_000_000;
            let theirs_us = (second as i64 * (1_000_000 + ppm)) as u64;
            let jitter_us = 1_000 + second * 7_919 % 80_000;
            Reading { theirs_us, ours_us: sent_us + delay_us(second) + jitter_us }
        };
        (0..seconds).filter_map(|second| clock_drift.record(reading(second), 500)).collect()
    }

    /// Over ten minutes, two clocks at opposite ends of the allowed range raise no alarm. A clock
    /// beyond the range raises exactly one, in either direction.
    #[test]
    fn drift_beyond_the_bound_raises_one_alarm() {
        assert_eq!(alarms(1_000, 600, |_| 0), []);
        assert_eq!(alarms(-1_000, 600, |_| 0), []);
        for ppm in [3_000, -3_000] {
            let alarms = alarms(ppm, 600, |_| 0);
            assert!(alarms.len() == 1 && alarms[0].abs_diff(ppm) < 500, "{alarms:?}");
        }
    }

    /// After five minutes, every message takes one second longer.
    #[test]
    fn a_latency_increase_is_not_drift() {
        assert_eq!(alarms(0, 600, |second| if second < 300 { 0 } else { 1_000_000 }), []);
    }

    /// The monotonic clock of a restarted process starts from zero. This peer restarts every
    /// minute.
    #[test]
    fn a_restart_is_not_drift() {
        let mut clock_drift = ClockDrift::default();
        for second in 0..600 {
            let theirs_us = second % 60 * 1_000_000;
            let ours_us = second * 1_000_000;
            assert_eq!(clock_drift.record(Reading { theirs_us, ours_us }, 500), None);
        }
    }
}
