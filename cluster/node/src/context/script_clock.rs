//! The time that `TIME` gives a script. Rate limiters use it as a unique name, and subtract it from later
//! ones.
//!
//! **Invariant.** Each time is greater than all that this node has given out or observed, unless those
//! came from a clock that was far ahead.

use std::cell::Cell;

use evenkeel_runtime::clock::wall_us;

/// A time that is further ahead is ignored, or `TIME` would stand still until the clock has caught up.
const LEAD_US_MAX: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct ScriptClock {
    latest_us: Cell<u64>,
}

impl ScriptClock {
    /// Returns a new time in Unix microseconds, for a script that is evaluated at `now_ms`.
    pub(crate) fn next_us(&self, now_ms: u64) -> u64 {
        let now_us = now_ms.saturating_mul(1000);
        let wall_us = wall_us();
        let now_us = if is_near(wall_us, now_us) { now_us.max(wall_us) } else { now_us };
        let next_us = self.latest_us.get().saturating_add(1);
        let is_valid = is_near(next_us, now_us.max(wall_us));
        self.latest_us.set(if is_valid { now_us.max(next_us) } else { now_us });
        self.latest_us.get()
    }

    /// Records the time of a script that another node has evaluated.
    pub(crate) fn observe(&self, time_us: u64) {
        if self.latest_us.get() < time_us && is_near(time_us, wall_us()) {
            self.latest_us.set(time_us);
        }
    }
}

fn is_near(time_us: u64, now_us: u64) -> bool {
    time_us.saturating_sub(now_us) <= LEAD_US_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_a_clock_that_is_slightly_ahead_but_none_that_is_far_ahead() {
        let clock = ScriptClock::default();
        let start_us = wall_us();
        let now_ms = start_us / 1000;
        let hour_us = 3_600_000_000;
        [LEAD_US_MAX / 2, hour_us].iter().for_each(|lead_us| clock.observe(start_us + lead_us));
        let times = [start_us + LEAD_US_MAX / 2, clock.next_us(now_ms), clock.next_us(now_ms)];
        assert!(times.is_sorted_by(|one, other| one < other), "{times:?}");
        assert!(start_us + hour_us < clock.next_us(now_ms + 2 * hour_us / 1000));
        assert!(clock.next_us(now_ms) < start_us + hour_us);
    }
}
