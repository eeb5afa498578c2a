//! Whether other nodes' clocks run as fast as this one, as far as leases rely on it.
//!
//! Every second a node tells each other one what its monotonic clock shows. Of what arrives within half a minute
//! only the quickest message counts: all others were held up, and nobody knows for how long.
//!
//! ```text
//!   theirs  ──●──────────────────────●───────▶   as much time has passed by both clocks,
//!   ours    ────●──────────────────────●─────▶   or one of them is faster
//! ```
//!
//! A network that has become slower looks like a clock that has fallen behind, but only once. So several
//! windows in a row have to say the same.

/// How long a window is, by this node's clock.
const WINDOW_US: u64 = 30_000_000;

/// The quickest message of a window may be so much slower than that of the one before.
const JITTER_US: u64 = 10_000;

/// So many windows in a row must agree.
const WINDOW_COUNT: u32 = 3;

/// How often a clock is told of.
pub(crate) const REPORT_INTERVAL_US: u64 = 1_000_000;

/// What both clocks showed: the other one when a message left, this one when it arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) theirs_us: u64,
    pub(crate) ours_us: u64,
}

/// What is known of one other clock.
#[derive(Debug, Default)]
pub(crate) struct ClockDrift {
    /// The last thing that it has shown.
    latest_us: u64,
    /// The quickest message of the last window, and of this one.
    before: Option<Reading>,
    quickest: Option<Reading>,
    /// When this window ends.
    end_us: u64,
    /// 1 if it was too fast by the last window, -1 if too slow; and how many in a row have said so.
    way: i64,
    way_count: u32,
}

impl Reading {
    /// How long the message took, but for a constant that nobody knows.
    fn delay_us(self) -> i64 {
        self.ours_us.wrapping_sub(self.theirs_us) as i64
    }
}

impl ClockDrift {
    /// Takes a reading in. If that proves that the two clocks are further apart in speed than two may be of which
    /// each is `ppm_max` off at most: by how many parts in a million the other one is faster. Once.
    pub(crate) fn hear(&mut self, heard: Reading, ppm_max: u32) -> Option<i64> {
        if heard.theirs_us < self.latest_us {
            *self = ClockDrift::default(); // It was started anew.
        }
        self.latest_us = heard.theirs_us;
        match self.quickest {
            Some(quickest) if heard.ours_us < self.end_us => {
                if heard.delay_us() < quickest.delay_us() {
                    self.quickest = Some(heard);
                }
                None
            }
            ended => {
                self.quickest = Some(heard);
                self.end_us = heard.ours_us + WINDOW_US;
                let (ended, before) = (ended?, self.before);
                self.before = Some(ended);
                self.judge(before?, ended, ppm_max)
            }
        }
    }

    fn judge(&mut self, from: Reading, to: Reading, ppm_max: u32) -> Option<i64> {
        let passed_us = to.ours_us - from.ours_us;
        let gained_us = from.delay_us() - to.delay_us();
        let allowed_us = passed_us * 2 * u64::from(ppm_max) / 1_000_000 + JITTER_US;
        let way = if gained_us.unsigned_abs() <= allowed_us { 0 } else { gained_us.signum() };
        self.way_count = if way == self.way { self.way_count + 1 } else { 1 };
        self.way = way;
        let is_proved = way != 0 && self.way_count == WINDOW_COUNT;
        is_proved.then(|| gained_us * 1_000_000 / passed_us as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is said of a clock that is so much faster, over so many seconds. Each message takes between 1 and 80 ms.
    fn said(ppm: i64, seconds: u64, delay_us: impl Fn(u64) -> u64) -> Vec<i64> {
        let mut clock_drift = ClockDrift::default();
        let reading = |second: u64| {
            let sent_us = 1_000_000_000 + second * 1_000_000;
            let theirs_us = (second as i64 * (1_000_000 + ppm)) as u64;
            let jitter_us = 1_000 + second * 7_919 % 80_000;
            Reading { theirs_us, ours_us: sent_us + delay_us(second) + jitter_us }
        };
        (0..seconds).filter_map(|second| clock_drift.hear(reading(second), 500)).collect()
    }

    /// Goal: two clocks that are both at the end of what is allowed are let be, and a third beyond is noticed, in
    /// either direction and once. Method: ten minutes.
    #[test]
    fn clocks_beyond_their_bounds_are_noticed() {
        assert_eq!(said(1_000, 600, |_| 0), []);
        assert_eq!(said(-1_000, 600, |_| 0), []);
        for ppm in [3_000, -3_000] {
            let said = said(ppm, 600, |_| 0);
            assert!(said.len() == 1 && said[0].abs_diff(ppm) < 500, "{said:?}");
        }
    }

    /// Goal: a slower network is no slower clock. Method: from the fifth minute on all takes a second longer.
    #[test]
    fn a_detour_is_no_drift() {
        assert_eq!(said(0, 600, |second| if second < 300 { 0 } else { 1_000_000 }), []);
    }

    /// Goal: a process that was started anew counts from zero, and its clock is as good as before. Method: one that
    /// restarts every minute.
    #[test]
    fn a_restart_is_no_drift() {
        let mut clock_drift = ClockDrift::default();
        for second in 0..600 {
            let (theirs_us, ours_us) = (second % 60 * 1_000_000, second * 1_000_000);
            assert_eq!(clock_drift.hear(Reading { theirs_us, ours_us }, 500), None);
        }
    }
}
