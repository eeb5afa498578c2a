//! Per-node clocks and their faults.
//!
//! Each host has one oscillator, which may drift. The monotonic clock counts its ticks from the
//! start of the process. The wall clock is the same count plus an offset that may jump. Sleeps
//! follow the oscillator but stop while the machine is suspended. Freezing affects only the wall
//! clock, because leases assume a bounded drift of the monotonic clock and cannot tolerate one that
//! stops.

use super::NodeId;
use super::record::record;
use super::world::world;

/// The lowest allowed drift, in parts per million: half speed.
pub(crate) const DRIFT_PPM_MIN: i32 = -500_000;
/// The highest allowed drift, in parts per million: double speed.
pub(crate) const DRIFT_PPM_MAX: i32 = 1_000_000;

/// The values of a node's clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// Microseconds since the process started.
    pub monotonic_us: u64,
    /// Unix time in milliseconds.
    pub wall_ms: u64,
}

/// Returns the current values of `node`'s clocks.
pub fn reading(node: NodeId) -> Reading {
    let world = world();
    let now_ns = world.now_ns();
    let node = world.node(node);
    let clock = node.clock.borrow();
    Reading {
        monotonic_us: clock.monotonic_ns(now_ns) / 1000,
        wall_ms: clock.wall_ms(now_ns, world.wall_base_ms),
    }
}

/// The number of times that a node has read its clocks, summed over all of its process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reads {
    /// Reads of the monotonic clock.
    pub monotonic: u64,
    /// Reads of the wall clock.
    pub wall: u64,
}

/// Returns how often `node` has read its clocks.
pub fn reads(node: NodeId) -> Reads {
    let node = world().node(node);
    Reads { monotonic: node.clock_reads.get(), wall: node.wall_reads.get() }
}

/// Returns the current Unix time in milliseconds on a perfect clock.
pub fn true_wall_ms() -> u64 {
    let world = world();
    world.wall_base_ms + world.now_ns() / 1_000_000
}

/// Sets the drift of `node`'s oscillator. Positive values make it fast and negative values slow. A
/// pending sleep adjusts no later than at its old deadline.
///
/// # Panics
/// If `drift_ppm` is outside `DRIFT_PPM_MIN..=DRIFT_PPM_MAX`.
pub fn set_drift_ppm(node: NodeId, drift_ppm: i32) {
    assert!(
        (DRIFT_PPM_MIN..=DRIFT_PPM_MAX).contains(&drift_ppm),
        "drift of {drift_ppm} ppm is out of range"
    );
    record("clock-drift", node, || format!("{drift_ppm} ppm"));
    change(node, |clock, now_ns| clock.set_drift(now_ns, drift_ppm));
}

/// Sets the offset of `node`'s wall clock, in addition to its drift. Positive values put it ahead.
pub fn set_offset_ms(node: NodeId, offset_ms: i64) {
    record("clock-offset", node, || format!("{offset_ms} ms"));
    change(node, |clock, _| clock.offset_ms = offset_ms);
}

/// Moves `node`'s wall clock forward, or backward if `jump_ms` is negative. The monotonic clock is
/// unaffected.
pub fn jump_ms(node: NodeId, jump_ms: i64) {
    record("clock-jump", node, || format!("{jump_ms} ms"));
    change(node, |clock, _| clock.offset_ms += jump_ms);
}

/// Stops `node`'s wall clock at its current value.
pub fn freeze(node: NodeId) {
    record("clock-freeze", node, || "");
    let wall_base_ms = world().wall_base_ms;
    change(node, |clock, now_ns| clock.frozen_ms = Some(clock.wall_ms(now_ns, wall_base_ms)));
}

/// Unfreezes `node`'s wall clock, which jumps to the value it would have had.
pub fn thaw(node: NodeId) {
    record("clock-thaw", node, || "");
    change(node, |clock, _| clock.frozen_ms = None);
}

fn change(node: NodeId, action: impl FnOnce(&mut Clock, u64)) {
    let world = world();
    action(&mut world.node(node).clock.borrow_mut(), world.now_ns());
}

const MILLION: u64 = 1_000_000;

/// The state of one host's clocks. The default has no drift or offset.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    drift_ppm: i32,
    /// The true time of the last drift change. `anchor_count_ns` is the oscillator's count at that
    /// time.
    anchor_true_ns: u64,
    anchor_count_ns: u64,
    /// The oscillator's count when the process started.
    origin_ns: u64,
    offset_ms: i64,
    frozen_ms: Option<u64>,
    /// The part of the count since process start during which the machine was suspended.
    asleep_ns: u64,
    /// While the machine is suspended, the count at the start of the suspension.
    suspended_ns: Option<u64>,
}

impl Clock {
    /// Returns the nanoseconds since the process started, on the host's oscillator.
    pub(crate) fn monotonic_ns(&self, now_ns: u64) -> u64 {
        self.count_ns(now_ns) - self.origin_ns
    }

    pub(crate) fn wall_ms(&self, now_ns: u64, wall_base_ms: u64) -> u64 {
        self.frozen_ms.unwrap_or_else(|| {
            (wall_base_ms + self.count_ns(now_ns) / 1_000_000).saturating_add_signed(self.offset_ms)
        })
    }

    /// Like `monotonic_ns`, but excluding time spent suspended. Sleeps use this clock.
    pub(crate) fn awake_ns(&self, now_ns: u64) -> u64 {
        let count_ns = self.suspended_ns.unwrap_or_else(|| self.count_ns(now_ns));
        count_ns - self.origin_ns - self.asleep_ns
    }

    /// Returns true if the machine has been suspended at any point since the process started.
    pub(crate) fn was_suspended(&self) -> bool {
        self.asleep_ns != 0 || self.suspended_ns.is_some()
    }

    /// Returns the true time at which the clock reaches `awake_ns`, assuming constant drift and no
    /// suspension.
    pub(crate) fn true_ns(&self, awake_ns: u64) -> u64 {
        let count =
            (awake_ns + self.asleep_ns + self.origin_ns).saturating_sub(self.anchor_count_ns);
        if self.drift_ppm == 0 {
            return self.anchor_true_ns + count;
        }
        // Divide first to avoid overflow.
        let millions = count / self.rate();
        let rest = count % self.rate();
        self.anchor_true_ns + millions * MILLION + (rest * MILLION).div_ceil(self.rate())
    }

    /// Resets the monotonic clock to zero for a new process.
    pub(crate) fn restart(&mut self, now_ns: u64) {
        self.origin_ns = self.count_ns(now_ns);
        (self.asleep_ns, self.suspended_ns) = (0, None);
    }

    /// Marks the machine as suspended.
    pub(crate) fn suspend(&mut self, now_ns: u64) {
        self.suspended_ns = Some(self.count_ns(now_ns));
    }

    /// Ends the suspension, if there is one.
    pub(crate) fn wake(&mut self, now_ns: u64) {
        if let Some(suspended_ns) = self.suspended_ns.take() {
            self.asleep_ns += self.count_ns(now_ns) - suspended_ns;
        }
    }

    fn set_drift(&mut self, now_ns: u64, drift_ppm: i32) {
        self.anchor_count_ns = self.count_ns(now_ns);
        self.anchor_true_ns = now_ns;
        self.drift_ppm = drift_ppm;
    }

    #[inline]
    fn count_ns(&self, now_ns: u64) -> u64 {
        let elapsed_ns = now_ns - self.anchor_true_ns;
        if self.drift_ppm == 0 {
            return self.anchor_count_ns + elapsed_ns;
        }
        self.drifted_count_ns(elapsed_ns)
    }

    #[inline(never)]
    fn drifted_count_ns(&self, elapsed_ns: u64) -> u64 {
        let millions = elapsed_ns / MILLION;
        let rest = elapsed_ns % MILLION;
        self.anchor_count_ns + millions * self.rate() + rest * self.rate() / MILLION
    }

    /// Returns the oscillator's count per million true nanoseconds.
    fn rate(&self) -> u64 {
        MILLION.saturating_add_signed(self.drift_ppm.into())
    }
}
