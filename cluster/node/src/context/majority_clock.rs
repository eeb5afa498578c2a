//! The wall time by which keys expire in every mode, which one wrong clock does not move.
//!
//! An expiry cannot be undone, so a node whose clock is ahead would lose keys for good. Each node
//! therefore compares its wall clock with its peers' (see `transport::clock_probe`). If it differs from
//! the latest time that a majority of all clocks have reached, the node uses that time instead. With
//! three members, this is the median.

use std::cell::Cell;
use std::cmp::Reverse;

use evenkeel_runtime::clock;

/// This node's wall clock is used unchanged while it is this close to the majority's time.
const TOLERANCE_MS: i64 = 500;

/// A peer's wall clock minus this node's monotonic clock, in milliseconds. It is a range because
/// the peer read its clock at an unknown time during a round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Offset {
    pub(crate) min_ms: i64,
    pub(crate) max_ms: i64,
}

/// The bounds that the peers' wall clocks put on this node's.
#[derive(Debug, Default)]
pub(crate) struct MajorityClock {
    /// The latest time that a majority including this node can have reached.
    upper: Cell<Option<Offset>>,
    /// The latest time that a majority without this node has reached.
    lower: Cell<Option<Offset>>,
    is_checked: Cell<bool>,
}

impl MajorityClock {
    /// Returns the time in Unix milliseconds.
    #[inline]
    pub(crate) fn now_ms(&self) -> u64 {
        match (self.lower.get(), self.upper.get()) {
            (None, None) => clock::wall_ms(),
            _ => self.correct(clock::monotonic_us(), clock::wall_ms()),
        }
    }

    /// Returns whether enough clocks have been read since the start to show that this one is ahead.
    pub(crate) fn is_checked(&self) -> bool {
        self.is_checked.get()
    }

    /// Returns `wall_ms`, or the majority's time at that moment if this node's clock is wrong.
    pub(crate) fn correct(&self, monotonic_us: u64, wall_ms: u64) -> u64 {
        let monotonic_ms = (monotonic_us / 1000) as i64;
        let own_ms = wall_ms as i64 - monotonic_ms;
        let offset_ms = match (self.lower.get(), self.upper.get()) {
            (_, Some(upper)) if upper.max_ms + TOLERANCE_MS < own_ms => upper.min_ms,
            (Some(lower), _) if own_ms < lower.min_ms - TOLERANCE_MS => lower.min_ms,
            _ => return wall_ms,
        };
        (monotonic_ms + offset_ms).max(0) as u64
    }

    /// Sets the bounds from recent readings of the peers' clocks.
    ///
    /// With too few readings the last upper bound stays: a node that reconnects may lead a shard
    /// before it has new ones.
    pub(crate) fn update(&self, member_count: usize, mut offsets: Vec<Offset>) {
        offsets.sort_by_key(|offset| Reverse(offset.min_ms));
        let peers_in_majority = member_count / 2;
        self.lower.set(offsets.get(peers_in_majority).copied());
        if peers_in_majority == 0 {
            self.upper.set(None);
        } else if let Some(upper) = offsets.get(peers_in_majority - 1) {
            self.upper.set(Some(*upper));
        }
        self.is_checked.set(peers_in_majority == 0 || self.upper.get().is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_800_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// Updates `clock` with peers whose clocks are wrong by `errors_ms`.
    fn update(clock: &MajorityClock, member_count: usize, errors_ms: &[i64]) {
        let offset = |error: &i64| Offset { min_ms: NOW_MS + error, max_ms: NOW_MS + error + 10 };
        clock.update(member_count, errors_ms.iter().map(offset).collect());
    }

    /// Returns the error that remains after correcting a local clock that is wrong by `own_ms`.
    fn error_ms(clock: &MajorityClock, own_ms: i64) -> i64 {
        let now_ms = NOW_MS + 7_000;
        clock.correct(7_000_000, (now_ms + own_ms) as u64) as i64 - now_ms
    }

    #[test]
    fn a_minority_of_wrong_clocks_has_no_effect() {
        let cases: [(usize, i64, &[i64]); 8] = [
            (3, DAY_MS, &[0, 0]),
            (3, -DAY_MS, &[0, 0]),
            (3, 0, &[DAY_MS, 0]),
            (3, 0, &[-DAY_MS, 0]),
            (3, DAY_MS, &[0]),
            (3, 0, &[DAY_MS]),
            (5, DAY_MS, &[0, DAY_MS, 0, 0]),
            (5, -DAY_MS, &[0, 0, -DAY_MS, 0]),
        ];
        for (member_count, own_ms, peers_ms) in cases {
            let clock = MajorityClock::default();
            update(&clock, member_count, peers_ms);
            assert_eq!(error_ms(&clock, own_ms), 0, "{own_ms} against {peers_ms:?}");
        }
    }

    #[test]
    fn a_clock_within_the_tolerance_is_used_unchanged() {
        let clock = MajorityClock::default();
        update(&clock, 3, &[0, 0]);
        assert_eq!([error_ms(&clock, 400), error_ms(&clock, -400)], [400, -400]);
    }

    #[test]
    fn a_node_without_readings_keeps_the_upper_bound_until_it_is_the_only_member() {
        let clock = MajorityClock::default();
        update(&clock, 3, &[0, 0]);
        update(&clock, 3, &[]);
        assert_eq!([error_ms(&clock, DAY_MS), error_ms(&clock, -DAY_MS)], [0, -DAY_MS]);
        update(&clock, 1, &[]);
        assert_eq!(error_ms(&clock, DAY_MS), DAY_MS);
    }
}
