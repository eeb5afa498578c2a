//! Limits the work of scripts, which run on the thread that also sends the node's heartbeats.
//!
//! Steps are counted because simulated time stands still while a script runs. Time is measured
//! because one step on a large string is slow. It is CPU time, so a busy machine stops no script.

use std::cell::Cell;
use std::time::Duration;

use evenkeel_runtime::clock::monotonic_us;
use rustix::time::{ClockId, clock_gettime};

use crate::Stop;

pub(crate) const STEP_COUNT_MAX: u64 = 200_000_000;
const TIME_MAX_US: u64 = 100_000;
/// Enough for what Valkey does in a quarter of a second.
const LONG_TIME_MAX_US: u64 = 3_000_000;
/// The clock is read after this many steps.
pub(crate) const STEPS_PER_CHECK: u64 = 64;

/// Reading the CPU time is a system call. Most scripts end before the first one.
const CPU_CHECK_INTERVAL_US: u64 = 1_000;

/// Scripts pause once they have taken this much more than their share of the thread's time.
const EXCESS_MAX_US: u64 = 20_000;
/// That share, as a multiple of the time that is left for other work.
const SHARE: u64 = 3;

/// The work that the scripts of one request may do together. A thread has one budget at a time.
#[derive(Debug)]
pub struct Budget {
    started_us: u64,
}

#[derive(Default)]
struct Meter {
    /// Work outside a script's own code must not fail.
    is_enforcing: Cell<bool>,
    stop: Cell<Option<Stop>>,
    step_count: Cell<u64>,
    /// See `Budget::start_with`.
    may_continue: Cell<Option<fn() -> bool>>,
    next_cpu_check_us: Cell<u64>,
    first_cpu_us: Cell<Option<u64>>,
    /// The excess when the last budget ended, and the time of that.
    excess_us: Cell<(u64, u64)>,
}

thread_local! {
    static METER: Meter = Meter::default();
}

/// Returns how long the thread must do other work before it runs another script. Without that,
/// consecutive slow scripts would cost the node its leaderships.
pub fn pause() -> Option<Duration> {
    METER.with(|meter| {
        if meter.excess_us.get().0 <= EXCESS_MAX_US {
            return None;
        }
        let left_us = meter.excess_at(monotonic_us()) / SHARE;
        (0 < left_us).then(|| Duration::from_micros(left_us))
    })
}

impl Budget {
    /// Starts to measure.
    pub fn start() -> Budget {
        Budget::start_with(None)
    }

    /// With `may_continue`, the caller shares the thread's time itself, and scripts may take longer.
    /// It is called once a millisecond.
    pub fn start_with(may_continue: Option<fn() -> bool>) -> Budget {
        let started_us = monotonic_us();
        METER.with(|meter| {
            meter.stop.set(None);
            meter.step_count.set(0);
            meter.may_continue.set(may_continue);
            meter.first_cpu_us.set(None);
            meter.next_cpu_check_us.set(started_us + CPU_CHECK_INTERVAL_US);
        });
        Budget { started_us }
    }

    /// Checks the budget between scripts.
    ///
    /// # Errors
    /// The budget is used up, or a script was stopped.
    pub fn check(&self) -> Result<(), Stop> {
        METER.with(|meter| meter.add(STEPS_PER_CHECK))
    }

    /// Runs `work`, in which `charge` fails once the budget is used up.
    pub(crate) fn enforce<T>(&self, work: impl FnOnce() -> T) -> Result<T, Stop> {
        METER.with(|meter| {
            meter.is_enforcing.set(true);
            let result = work();
            meter.is_enforcing.set(false);
            meter.stop.get().map_or(Ok(result), Err)
        })
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        if METER.with(|meter| meter.may_continue.get().is_some()) {
            return;
        }
        let now_us = monotonic_us();
        // A longer time means that the process was suspended.
        let used_us = now_us.saturating_sub(self.started_us).min(4 * TIME_MAX_US);
        METER.with(|it| it.excess_us.set((it.excess_at(self.started_us) + used_us, now_us)));
    }
}

/// Counts steps of the running script. After one failure, every call fails.
#[cfg(feature = "interpreter")]
pub(crate) fn charge(step_count: u64) -> mlua::Result<()> {
    let result = METER.with(|it| if it.is_enforcing.get() { it.add(step_count) } else { Ok(()) });
    result.map_err(mlua::Error::runtime)
}

/// Like `charge`, for a step that may have been slow.
#[cfg(feature = "interpreter")]
pub(crate) fn check_time() -> mlua::Result<()> {
    if METER.with(|meter| meter.is_enforcing.get() && meter.is_out_of_time()) {
        return Err(stop(Stop::Work));
    }
    charge(0)
}

/// Stops the running script if a buffer outside the interpreter's memory would be too large.
#[cfg(feature = "interpreter")]
pub(crate) fn check_size(size: usize) -> mlua::Result<()> {
    if crate::OUTPUT_SIZE_MAX < size { Err(stop(Stop::Size)) } else { Ok(()) }
}

/// Stops the running script, and returns the error to raise in it.
#[cfg(feature = "interpreter")]
pub(crate) fn stop(reason: Stop) -> mlua::Error {
    METER.with(|meter| meter.stop.update(|earlier| earlier.or(Some(reason))));
    mlua::Error::runtime(reason)
}

impl Meter {
    fn add(&self, step_count: u64) -> Result<(), Stop> {
        let total = self.step_count.get().saturating_add(step_count);
        let is_due = self.step_count.replace(total) / STEPS_PER_CHECK != total / STEPS_PER_CHECK;
        if STEP_COUNT_MAX < total || is_due && self.is_out_of_time() {
            self.stop.update(|earlier| earlier.or(Some(Stop::Work)));
        }
        self.stop.get().map_or(Ok(()), Err)
    }

    fn is_out_of_time(&self) -> bool {
        let now_us = monotonic_us();
        if now_us < self.next_cpu_check_us.get() {
            return false;
        }
        let late_us = now_us - self.next_cpu_check_us.replace(now_us + CPU_CHECK_INTERVAL_US);
        let time = clock_gettime(ClockId::ThreadCPUTime);
        let cpu_us = time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000;
        // The time before the first check may have been another process's, so only some of it counts.
        let estimate_us = cpu_us.saturating_sub(late_us.min(TIME_MAX_US / 2));
        let first_us = self.first_cpu_us.get().unwrap_or(estimate_us);
        self.first_cpu_us.set(Some(first_us));
        match self.may_continue.get() {
            Some(may_continue) => first_us + LONG_TIME_MAX_US < cpu_us || !may_continue(),
            None => first_us + TIME_MAX_US < cpu_us,
        }
    }

    fn excess_at(&self, now_us: u64) -> u64 {
        let (excess_us, ended_us) = self.excess_us.get();
        excess_us.saturating_sub(SHARE * now_us.saturating_sub(ended_us))
    }
}
