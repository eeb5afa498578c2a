//! The time by which a group judges expiry.
//!
//! Every entry says how late it is by its leader's wall clock, and a key that was over by then is gone for
//! good: a group's time does not go back. But wall clocks do, and leaders change.
//!
//! ```text
//!   group  ────────────▶│ an hour ahead ───────────────▶ runs on, a little slower
//!   wall   ─────────────┘ set right ┌───────────────────────────────────▶
//! ```
//!
//! **Invariant.** A group's time is no earlier than what any entry applied here has said, and it never stands
//! still: who takes a lock for ten seconds holds it for ten seconds, whatever a clock said before.

use evenkeel_core::consensus::Micros;
use evenkeel_runtime as runtime;

use crate::diagnostics::bugs::{Bug, planted};

/// A time that is ahead of the wall clock runs slower by one part in so many, until the wall clock has caught
/// up: of an hour, in four days. Times to live are that much longer meanwhile.
const SLOWER_PARTS: u64 = 100;

/// A moment by both clocks of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) monotonic_us: u64,
    pub(crate) wall_ms: u64,
}

/// What one replica knows of its group's time.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    /// The latest time that an entry has said, in Unix milliseconds.
    said_ms: u64,
    /// When that was, on this node's monotonic clock.
    last_remote_reply_us: u64,
}

impl Moment {
    pub(crate) fn now() -> Moment {
        Moment { monotonic_us: runtime::clock::monotonic_us(), wall_ms: runtime::clock::wall_ms() }
    }

    /// How long before this one the other was, by whichever clock says more. The monotonic one may have stood
    /// still while a host had stopped its virtual machine; the wall clock may have jumped ahead.
    pub(crate) fn since_us(self, earlier: Moment) -> u64 {
        let monotonic_us = self.monotonic_us.saturating_sub(earlier.monotonic_us);
        let wall_ms = self.wall_ms.saturating_sub(earlier.wall_ms);
        monotonic_us.max(wall_ms.saturating_sub(1).saturating_mul(1000)) // One may be of rounding.
    }

    /// As the consensus cores count.
    pub(crate) fn micros(self) -> Micros {
        Micros(self.monotonic_us)
    }
}

impl Clock {
    /// Unix milliseconds.
    pub(crate) fn time_ms(&self, now: Moment) -> u64 {
        now.wall_ms.max(self.runs_on_ms(now.monotonic_us))
    }

    /// How far the wall clock is behind it, in microseconds.
    pub(crate) fn set_back_us(&self) -> u64 {
        let now = Moment::now();
        (self.time_ms(now) - now.wall_ms) * 1000
    }

    /// An entry says that it is so late.
    pub(crate) fn hear(&mut self, said_ms: u64, now_us: u64) {
        if self.runs_on_ms(now_us) < said_ms {
            *self = Clock { said_ms, last_remote_reply_us: now_us };
        }
    }

    fn runs_on_ms(&self, now_us: u64) -> u64 {
        if planted(Bug::TimeStandsStill) {
            return self.said_ms;
        }
        let since_us = now_us.saturating_sub(self.last_remote_reply_us);
        self.said_ms + (since_us - since_us / SLOWER_PARTS) / 1000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn at(monotonic_ms: u64, wall_ms: u64) -> Moment {
        Moment { monotonic_us: monotonic_ms * 1000, wall_ms }
    }

    /// Goal: a lock that is taken for ten seconds ends after ten, though the clock was an hour ahead for one
    /// write. Method: that write, then the right time again.
    #[test]
    fn time_runs_on_after_a_clock_was_ahead() {
        let mut clock = Clock::default();
        let set_ms = 5 * HOUR_MS;
        clock.hear(set_ms + HOUR_MS, 1_000_000);
        let taken_ms = clock.time_ms(at(1_000, set_ms));
        assert_eq!(taken_ms, set_ms + HOUR_MS, "it does not go back");
        let later_ms = clock.time_ms(at(11_000, set_ms + 10_000));
        assert_eq!(later_ms - taken_ms, 9_900);
    }

    /// Goal: the wall clock is followed again once it has caught up. Method: the end of the fifth day.
    #[test]
    fn the_wall_clock_catches_up() {
        let mut clock = Clock::default();
        clock.hear(HOUR_MS, 0);
        let [fourth, fifth] = [4, 5].map(|day| day * 24 * HOUR_MS);
        assert!(fourth < clock.time_ms(at(fourth, fourth)));
        assert_eq!(clock.time_ms(at(fifth, fifth)), fifth);
    }

    /// Goal: writes in quick succession do not hold time up. Method: each says what time it was when it was
    /// proposed, and is applied two milliseconds later, when the next one is proposed.
    #[test]
    fn what_is_heard_late_does_not_hold_time_up() {
        let mut clock = Clock::default();
        clock.hear(HOUR_MS, 0);
        for now_ms in (0..1_000).step_by(2) {
            let said_ms = clock.time_ms(at(now_ms, 0));
            clock.hear(said_ms, (now_ms + 2) * 1000);
        }
        assert_eq!(clock.time_ms(at(1_000, 0)), HOUR_MS + 990);
    }
}
