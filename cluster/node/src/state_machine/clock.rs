//! The clock by which a group's keys expire.
//!
//! Every write entry carries its leader's time, and a key that has expired by that time stays
//! expired. A group's time must therefore never go back, although wall clocks do and leaders
//! change. If the wall clock is behind the logged time, the group's time advances from the logged
//! time by the monotonic clock, slightly slower, until the wall clock catches up.
//!
//! ```text
//!   group  ────────────▶│ an hour ahead ───────────────▶ keeps running, 1% slower
//!   wall   ─────────────┘ corrected ┌───────────────────────────────────▶
//! ```
//!
//! **Invariant.** A group's time is at least the time of every entry applied here, and it never
//! stops. A lock with a TTL of ten seconds expires after about ten seconds, even if a clock was
//! ahead earlier.

use evenkeel_core::consensus::Micros;
use evenkeel_core::planted::PlantedBug;
use evenkeel_runtime as runtime;

use crate::context::MajorityClock;

/// While the group's time is ahead of the wall clock, it runs slower by one part in this many. A
/// lead of one hour is gone after about four days.
pub(super) const SLEW_DIVISOR: u64 = 100;

/// A reading of this node's monotonic clock and wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) monotonic_us: u64,
    pub(crate) wall_ms: u64,
}

/// One replica's estimate of its group's time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    /// The latest entry time that advanced this clock, in Unix milliseconds.
    logged_ms: u64,
    /// When that entry was observed, on this node's monotonic clock.
    observed_at_us: u64,
}

impl Moment {
    pub(crate) fn now() -> Moment {
        Moment { monotonic_us: runtime::clock::monotonic_us(), wall_ms: runtime::clock::wall_ms() }
    }

    /// Returns the time elapsed since `earlier`, by whichever clock advanced more. The monotonic
    /// clock may stop while a virtual machine is paused, and the wall clock may jump ahead.
    pub(crate) fn since_us(self, earlier: Moment) -> u64 {
        let monotonic_us = self.monotonic_us.saturating_sub(earlier.monotonic_us);
        let wall_ms = self.wall_ms.saturating_sub(earlier.wall_ms);
        monotonic_us.max(wall_ms.saturating_sub(1).saturating_mul(1000)) // 1 ms may be rounding.
    }

    /// Returns this moment, with the majority's time if this node's wall clock is wrong.
    pub(crate) fn corrected(self, clock: &MajorityClock) -> Moment {
        Moment { wall_ms: clock.correct(self.monotonic_us, self.wall_ms), ..self }
    }

    /// Returns the monotonic time in the type that the consensus core uses.
    pub(crate) fn micros(self) -> Micros {
        Micros(self.monotonic_us)
    }
}

impl Clock {
    /// Returns the group's time in Unix milliseconds.
    pub(crate) fn time_ms(&self, now: Moment) -> u64 {
        now.wall_ms.max(self.extrapolated_ms(now.monotonic_us))
    }

    /// Returns how far the wall clock is behind the group's time, in microseconds.
    pub(crate) fn wall_clock_lag_us(&self) -> u64 {
        let now = Moment::now();
        (self.time_ms(now) - now.wall_ms) * 1000
    }

    /// Advances the clock to an entry's time, unless it is already later.
    pub(crate) fn observe(&mut self, entry_ms: u64, now_us: u64) {
        if self.extrapolated_ms(now_us) < entry_ms {
            *self = Clock { logged_ms: entry_ms, observed_at_us: now_us };
        }
    }

    /// Returns the last observed entry time plus the slowed monotonic time since then.
    fn extrapolated_ms(&self, now_us: u64) -> u64 {
        if PlantedBug::TimeStandsStill.is_planted() {
            return self.logged_ms;
        }
        let since_us = now_us.saturating_sub(self.observed_at_us);
        self.logged_ms + (since_us - since_us / SLEW_DIVISOR) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn at(monotonic_ms: u64, wall_ms: u64) -> Moment {
        Moment { monotonic_us: monotonic_ms * 1000, wall_ms }
    }

    /// One write is stamped an hour ahead, then the wall clock is corrected. A TTL of ten seconds
    /// must still run out.
    #[test]
    fn time_keeps_running_after_a_clock_was_ahead() {
        let mut clock = Clock::default();
        let set_ms = 5 * HOUR_MS;
        clock.observe(set_ms + HOUR_MS, 1_000_000);
        let taken_ms = clock.time_ms(at(1_000, set_ms));
        assert_eq!(taken_ms, set_ms + HOUR_MS, "time must not go back");
        let later_ms = clock.time_ms(at(11_000, set_ms + 10_000));
        assert_eq!(later_ms - taken_ms, 9_900);
    }

    /// A lead of one hour remains after four days and is gone after five.
    #[test]
    fn the_wall_clock_catches_up() {
        let mut clock = Clock::default();
        clock.observe(HOUR_MS, 0);
        let [fourth, fifth] = [4, 5].map(|day| day * 24 * HOUR_MS);
        assert!(fourth < clock.time_ms(at(fourth, fourth)));
        assert_eq!(clock.time_ms(at(fifth, fifth)), fifth);
    }

    /// Each write carries the time of its proposal and is applied 2 ms later, when the next one is
    /// proposed. That delay must not slow the clock.
    #[test]
    fn entries_applied_late_do_not_slow_the_clock() {
        let mut clock = Clock::default();
        clock.observe(HOUR_MS, 0);
        for now_ms in (0..1_000).step_by(2) {
            let entry_ms = clock.time_ms(at(now_ms, 0));
            clock.observe(entry_ms, (now_ms + 2) * 1000);
        }
        assert_eq!(clock.time_ms(at(1_000, 0)), HOUR_MS + 990);
    }
}
