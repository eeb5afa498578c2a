//! Decides when a request stops waiting.
//!
//! | State of the request | It ends |
//! | --- | --- |
//! | Its shard has no quorum | One request timeout after the quorum was last heard |
//! | No client waits for it, or the node is stopping | One request timeout after its start |
//! | Any other | `EXTRA_WAIT_US` later than that |
//!
//! All of these count *running time*, which stands still while the node's thread misses its ticks.

use std::cell::Cell;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;

/// How much longer than the request timeout a request waits at most.
const EXTRA_WAIT_US: u64 = 30_000_000;
/// After its first request timeout, a waiting request checks its outlook at this interval.
const CHECK_INTERVAL_US: u64 = 100_000;
/// After a stall of this length, healthy peers may seem silent.
const LONG_STALL_US: u64 = 500_000;

/// The times that bound a request, in running time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    /// One request timeout after the request arrived.
    without_quorum_us: u64,
    /// One request timeout after its pipeline let it start.
    without_client_us: u64,
}

/// The reasons that a request has to keep waiting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outlook {
    pub(crate) has_client: bool,
    /// When this node last heard a quorum for the request, on the monotonic clock.
    pub(crate) quorum_heard_us: u64,
}

/// The node's running time, and the timers of its requests.
#[derive(evenkeel_derive::Tables)]
pub(crate) struct Timeouts {
    request_timeout_us: u64,
    /// The node is stalled once this time has passed without a tick.
    tick_gap_us_max: u64,
    /// `None` while no task ticks.
    last_tick_us: Cell<Option<u64>>,
    /// The sum of the stalls that have ended.
    stalled_us: Cell<u64>,
    last_stall: Cell<Stall>,
    is_stopping: Cell<bool>,
    timers: runtime::Deadlines,
}

/// A period on the monotonic clock.
#[derive(Clone, Copy, Default)]
struct Stall {
    start_us: u64,
    end_us: u64,
}

impl Outlook {
    /// That of a request which the node makes for itself. It gets one request timeout.
    pub(crate) const INTERNAL: Outlook = Outlook { has_client: false, quorum_heard_us: 0 };
}

impl Deadline {
    /// Returns the running time at which the request ends in any case.
    pub(crate) fn cap_us(self) -> u64 {
        self.without_client_us + EXTRA_WAIT_US
    }
}

impl Timeouts {
    pub(super) fn new(request_timeout: Duration, tick_interval_us: u64) -> Timeouts {
        Timeouts {
            request_timeout_us: request_timeout.as_micros() as u64,
            tick_gap_us_max: 2 * tick_interval_us,
            last_tick_us: Cell::default(),
            stalled_us: Cell::default(),
            last_stall: Cell::default(),
            is_stopping: Cell::default(),
            timers: runtime::Deadlines::default(),
        }
    }

    pub(crate) fn request_timeout_us(&self) -> u64 {
        self.request_timeout_us
    }

    /// Returns for how long a request waits at most.
    pub(crate) fn wait_us_max(&self) -> u64 {
        self.request_timeout_us + EXTRA_WAIT_US
    }

    /// Returns the deadline of a request that arrives and starts now.
    pub(crate) fn start(&self) -> Deadline {
        self.start_at(monotonic_us(), None)
    }

    /// Returns the deadline of a request that starts at `now_us`, and may have been queued earlier.
    ///
    /// The time in the queue counts only without a quorum. Otherwise the commands of a pipeline would
    /// each wait a full timeout for the same unavailable shard, one after the other.
    #[inline]
    pub(crate) fn start_at(&self, now_us: u64, queued_us: Option<u64>) -> Deadline {
        let without_client_us = self.running_us(now_us) + self.request_timeout_us;
        let arrival_us = queued_us.map_or(u64::MAX, |queued_us| self.running_us(queued_us));
        let without_quorum_us = arrival_us.saturating_add(self.request_timeout_us);
        Deadline { without_quorum_us: without_quorum_us.min(without_client_us), without_client_us }
    }

    /// Returns a deadline for an internal request that has another timeout.
    pub(crate) fn after(&self, timeout: Duration) -> Deadline {
        let end_us = self.running_us(monotonic_us()) + timeout.as_micros() as u64;
        Deadline { without_quorum_us: end_us, without_client_us: end_us }
    }

    pub(crate) fn has_passed(&self, deadline: Deadline, outlook: impl FnOnce() -> Outlook) -> bool {
        self.time_to_check_us(deadline, outlook, monotonic_us()) == 0
    }

    /// Waits for a future. Returns `None` if the deadline passes first.
    pub(crate) async fn wait<F: Future + Unpin>(
        &self,
        deadline: Deadline,
        outlook: impl Fn() -> Outlook,
        mut future: F,
    ) -> Option<F::Output> {
        loop {
            let now_us = monotonic_us();
            let wait_us = self.time_to_check_us(deadline, &outlook, now_us);
            match self.timers.timeout_at(now_us + wait_us, &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if wait_us == 0 => return None,
                Err(_) => (),
            }
        }
    }

    /// Converts a time of the monotonic clock. Before the latest stall, the result may be too early.
    #[inline]
    pub(crate) fn running_us(&self, time_us: u64) -> u64 {
        let last = self.last_stall.get();
        if time_us < last.end_us {
            let stalled_before_us = self.stalled_us.get() - (last.end_us - last.start_us);
            return time_us.min(last.start_us).saturating_sub(stalled_before_us);
        }
        time_us.min(self.stall_start_us()) - self.stalled_us.get()
    }

    /// Returns whether the node was stalled so recently that its links may not have recovered.
    pub(crate) fn has_stalled_lately(&self) -> bool {
        let now_us = monotonic_us();
        let last = self.last_stall.get();
        let is_long = LONG_STALL_US <= last.end_us - last.start_us;
        LONG_STALL_US <= now_us.saturating_sub(self.stall_start_us())
            || is_long && now_us < last.end_us + self.request_timeout_us
    }

    /// Must be called once in each tick interval, from the first call until `end_ticks`.
    pub(crate) fn tick(&self, now_us: u64) {
        let start_us = self.stall_start_us();
        if start_us < now_us {
            self.stalled_us.update(|total_us| total_us + now_us - start_us);
            self.last_stall.set(Stall { start_us, end_us: now_us });
        }
        self.last_tick_us.set(Some(now_us));
    }

    pub(crate) fn end_ticks(&self) {
        self.last_tick_us.set(None);
    }

    /// From now on no request waits longer than the request timeout, so that its client tries another node.
    pub(super) fn begin_stop(&self) {
        self.is_stopping.set(true);
    }

    /// Returns when a stall begins unless there is a tick first.
    #[inline]
    fn stall_start_us(&self) -> u64 {
        self.last_tick_us.get().map_or(u64::MAX, |tick_us| tick_us + self.tick_gap_us_max)
    }

    /// Returns for how long the request may wait before it asks again, or 0 if the deadline has passed.
    fn time_to_check_us(
        &self,
        deadline: Deadline,
        outlook: impl FnOnce() -> Outlook,
        now_us: u64,
    ) -> u64 {
        assert!(
            deadline.without_quorum_us <= deadline.without_client_us,
            "a request starts after it has arrived"
        );
        let running_us = self.running_us(now_us);
        if running_us < deadline.without_quorum_us {
            return deadline.without_quorum_us - running_us;
        }
        let outlook = outlook();
        let is_awaited = outlook.has_client && !self.is_stopping.get();
        let limit_us = if is_awaited { deadline.cap_us() } else { deadline.without_client_us };
        let without_quorum_us = match outlook.quorum_heard_us {
            0 => 0,
            heard_us => self.running_us(heard_us) + self.request_timeout_us,
        };
        limit_us.min(without_quorum_us).saturating_sub(running_us).min(CHECK_INTERVAL_US)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const TICK: u64 = 50_000;
    const START: u64 = 100 * SECOND;

    /// Ticks from `START` on, except during `stall`. Returns when the request ends, from `START`.
    fn end_of(
        queued_us: Option<u64>,
        stall: std::ops::Range<u64>,
        outlook: impl Fn(u64) -> Outlook,
    ) -> u64 {
        let timeouts = Timeouts::new(Duration::from_secs(2), TICK);
        timeouts.tick(START);
        let deadline = timeouts.start_at(START, queued_us);
        let has_ended = |now_us: &u64| {
            // After a stall, a request's timer may fire before the tick.
            let has_passed = timeouts.time_to_check_us(deadline, || outlook(*now_us), *now_us) == 0;
            timeouts.tick(*now_us);
            has_passed
        };
        let times = (START..).step_by(TICK as usize);
        times.filter(|now_us| !stall.contains(&(now_us - START))).find(has_ended).unwrap() - START
    }

    fn heard_until(end_us: u64) -> impl Fn(u64) -> Outlook {
        move |now_us| Outlook { has_client: true, quorum_heard_us: now_us.min(end_us) }
    }

    #[test]
    fn a_lost_quorum_is_reported_after_one_request_timeout() {
        assert_eq!(end_of(None, 0..0, heard_until(START - SECOND)), 2 * SECOND);
        assert_eq!(end_of(None, 0..0, heard_until(START + 5 * SECOND)), 7 * SECOND);
    }

    #[test]
    fn with_a_quorum_a_request_waits_until_the_cap_or_until_its_client_leaves() {
        assert_eq!(end_of(None, 0..0, heard_until(u64::MAX)), 32 * SECOND);
        for (left_us, end_us) in [(0, 2 * SECOND), (5 * SECOND, 5 * SECOND)] {
            let outlook =
                |now_us| Outlook { has_client: now_us < START + left_us, quorum_heard_us: now_us };
            assert_eq!(end_of(None, 0..0, outlook), end_us);
        }
    }

    #[test]
    fn time_in_a_pipeline_counts_only_without_a_quorum() {
        let queued_us = Some(START - 50 * SECOND);
        assert_eq!(end_of(queued_us, 0..0, heard_until(START - 50 * SECOND)), 0);
        assert_eq!(end_of(queued_us, 0..0, heard_until(u64::MAX)), 32 * SECOND);
    }

    #[test]
    fn a_stall_of_the_node_does_not_count() {
        let stall = SECOND + 1..61 * SECOND + 2 * TICK;
        assert_eq!(end_of(None, stall.clone(), |_| Outlook::INTERNAL), 62 * SECOND);
        assert_eq!(end_of(None, stall.clone(), heard_until(START + SECOND)), 63 * SECOND);
        assert_eq!(end_of(None, stall, heard_until(u64::MAX)), 92 * SECOND);
    }
}
