//! Converts deadlines between wall time and a group's time.
//!
//! If most clocks were once ahead, a group's time stays ahead of the wall clock for a long while
//! (see `clock`). Clients keep using wall time: a deadline is stored as the time that the group will
//! have reached by then, and converted back when it is read.

use evenkeel_core::placement::slots;
use evenkeel_engine::ValueType;

use crate::evaluation::{Chunking, Seen, View};
use crate::state_machine::clock::SLEW_DIVISOR;

/// A smaller lead is normal after a leader change, and deadlines are then stored unchanged.
const LEAD_MS_MIN: u64 = 250;

/// A group's time and the wall time at the same instant, in Unix milliseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeMapping {
    group_ms: u64,
    wall_ms: u64,
}

/// A view whose deadlines are in wall time.
pub(crate) struct WallTimeView<'a> {
    view: &'a dyn View,
    mapping: TimeMapping,
}

impl TimeMapping {
    /// Creates the mapping for a group whose time is `group_ms`, `lead_ms` ahead of the wall clock.
    pub(crate) fn new(group_ms: u64, lead_ms: u64) -> TimeMapping {
        let lead_ms = if lead_ms < LEAD_MS_MIN { 0 } else { lead_ms };
        TimeMapping { group_ms, wall_ms: group_ms.saturating_sub(lead_ms).max(1).min(group_ms) }
    }

    pub(crate) fn wall_ms(self) -> u64 {
        self.wall_ms
    }

    pub(crate) fn view(self, view: &dyn View) -> WallTimeView<'_> {
        WallTimeView { view, mapping: self }
    }

    /// Converts a future deadline, or 0 for none, to the group's time.
    pub(crate) fn to_group(self, deadline_ms: u64) -> u64 {
        if deadline_ms <= self.wall_ms {
            return deadline_ms;
        }
        let ttl_ms = deadline_ms - self.wall_ms;
        deadline_ms.max(self.group_ms.saturating_add(ttl_ms - ttl_ms / SLEW_DIVISOR))
    }

    /// Converts a stored deadline, or 0 for none, to wall time. `to_group` reverses this exactly,
    /// so a command that keeps a key's TTL does not move its deadline.
    pub(crate) fn to_wall(self, deadline_ms: u64) -> u64 {
        if deadline_ms <= self.group_ms {
            return deadline_ms.min(self.wall_ms);
        }
        let ttl_ms = deadline_ms - self.group_ms;
        let ttl_ms = ttl_ms.saturating_add(ttl_ms / (SLEW_DIVISOR - 1));
        deadline_ms.min(self.wall_ms.saturating_add(ttl_ms))
    }
}

impl View for WallTimeView<'_> {
    fn get(&self, key: &[u8]) -> Seen<'_> {
        self.get_typed(key).0
    }

    fn get_typed(&self, key: &[u8]) -> (Seen<'_>, ValueType) {
        self.get_in_slot(slots::slot(key), key)
    }

    fn get_in_slot(&self, slot: u16, key: &[u8]) -> (Seen<'_>, ValueType) {
        let (mut seen, value_type) = self.view.get_in_slot(slot, key);
        if let Seen::Present { expires_at_ms, .. } | Seen::PresentElsewhere { expires_at_ms, .. } =
            &mut seen
        {
            *expires_at_ms = self.mapping.to_wall(*expires_at_ms);
        }
        (seen, value_type)
    }

    fn chunking(&self) -> Chunking {
        self.view.chunking()
    }

    fn needs_versions(&self) -> bool {
        self.view.needs_versions()
    }

    /// A field expires in wall time, which the log does not have while the group's time is ahead. Only an entry with
    /// the present time then shows that no earlier write still renews the field.
    fn observe_expiry(&self, at_ms: u64) {
        let TimeMapping { group_ms, wall_ms } = self.mapping;
        self.view.observe_expiry(if wall_ms < group_ms { group_ms } else { at_ms });
    }

    fn frequency(&self, key: &[u8]) -> Option<u8> {
        self.view.frequency(key)
    }

    fn fetch_totals(&self) -> (u32, usize) {
        self.view.fetch_totals()
    }

    fn random_seed(&self) -> u64 {
        self.view.random_seed()
    }

    fn ttl_jitter_percent(&self) -> u8 {
        self.view.ttl_jitter_percent()
    }

    fn default_ttl_ms(&self) -> u64 {
        self.view.default_ttl_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::{Clock, Moment};

    const WALL_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    /// Has no keys, and records the time that the log must have reached.
    #[derive(Default)]
    struct Recorder(std::cell::Cell<u64>);

    impl View for Recorder {
        fn get(&self, _: &[u8]) -> Seen<'_> {
            unreachable!("the test reads no key")
        }

        fn observe_expiry(&self, at_ms: u64) {
            self.0.set(at_ms);
        }
    }

    #[test]
    fn an_expired_field_waits_for_the_log_also_while_the_group_is_ahead() {
        for (lead_ms, needed_ms) in [(0, WALL_MS - 5), (9_000, WALL_MS + 9_000)] {
            let recorder = Recorder::default();
            TimeMapping::new(WALL_MS + lead_ms, lead_ms)
                .view(&recorder)
                .observe_expiry(WALL_MS - 5);
            assert_eq!(recorder.0.get(), needed_ms);
        }
    }

    #[test]
    fn a_key_expires_at_its_wall_time_deadline() {
        let mut clock = Clock::default();
        clock.observe(WALL_MS + DAY_MS, 0);
        let mapping = TimeMapping::new(WALL_MS + DAY_MS, DAY_MS);
        // The wall clock catches up after 100 days.
        for ttl_ms in [10, 3_600_000, 99 * DAY_MS, 100 * DAY_MS, 365 * DAY_MS] {
            let stored_ms = mapping.to_group(WALL_MS + ttl_ms);
            let time_after =
                |ms: u64| clock.time_ms(Moment { monotonic_us: ms * 1000, wall_ms: WALL_MS + ms });
            assert!(time_after(ttl_ms - 2) < stored_ms, "{ttl_ms}");
            assert!(stored_ms <= time_after(ttl_ms + 2), "{ttl_ms}");
        }
    }

    #[test]
    fn a_stored_deadline_survives_the_round_trip() {
        let mapping = TimeMapping::new(WALL_MS + 300, 300);
        for deadline_ms in (WALL_MS + 301..WALL_MS + 40_000).chain([0, i64::MAX as u64]) {
            assert_eq!(mapping.to_group(mapping.to_wall(deadline_ms)), deadline_ms);
        }
        assert_eq!(mapping.to_wall(WALL_MS + 300), WALL_MS, "an expired key stays expired");
    }

    #[test]
    fn a_small_lead_changes_no_deadline() {
        let mapping = TimeMapping::new(WALL_MS, LEAD_MS_MIN - 1);
        for deadline_ms in [0, 1, WALL_MS, WALL_MS + 1, WALL_MS + DAY_MS] {
            assert_eq!(mapping.to_group(deadline_ms), deadline_ms);
            assert_eq!(mapping.to_wall(deadline_ms), deadline_ms);
        }
    }
}
