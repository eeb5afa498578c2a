//! Hybrid logical clocks.

const COUNTER_BITS: u32 = 16;

/// Unix milliseconds in the high 48 bits, and a counter in the low 16.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Timestamp(pub u64);

/// A clock that follows the wall clock, never goes back, and passes the timestamps it observes.
#[derive(Debug, Clone, Copy, Default)]
pub struct HybridClock {
    latest: Timestamp,
}

impl Timestamp {
    /// Returns the first timestamp of a millisecond.
    pub(crate) fn from_ms(ms: u64) -> Timestamp {
        Timestamp(ms.saturating_mul(1 << COUNTER_BITS))
    }

    /// Returns the time in Unix milliseconds.
    pub fn ms(self) -> u64 {
        self.0 >> COUNTER_BITS
    }
}

impl HybridClock {
    /// How far the clock may run ahead of the wall clock, in milliseconds. Without a limit, one wrong
    /// clock would make a node's writes win every conflict for as long as it was ahead.
    pub const LEAD_MS_MAX: u64 = 5_000;

    /// Returns the timestamp of a write. It is later than `after`, even if that is far ahead.
    pub fn tick(&mut self, wall_ms: u64, after: Timestamp) -> Timestamp {
        if !is_plausible(self.latest, wall_ms) {
            self.latest = Timestamp::default(); // The wall clock was set back.
        }
        self.observe(wall_ms, after);
        self.latest = Timestamp(self.latest.0.saturating_add(1)).max(Timestamp::from_ms(wall_ms));
        self.latest.max(Timestamp(after.0.saturating_add(1)))
    }

    /// Advances the clock to another node's timestamp, unless that is too far ahead.
    pub fn observe(&mut self, wall_ms: u64, timestamp: Timestamp) {
        if is_plausible(timestamp, wall_ms) {
            self.latest = self.latest.max(timestamp);
        }
    }
}

fn is_plausible(timestamp: Timestamp, wall_ms: u64) -> bool {
    timestamp.ms() <= wall_ms.saturating_add(HybridClock::LEAD_MS_MAX)
}
