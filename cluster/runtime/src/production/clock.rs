//! The monotonic clock and the wall clock. Reading either takes about 25 ns through the vDSO,
//! without a system call.

use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// Returns the microseconds since the first call in this process. The value never decreases and is
/// not comparable across processes.
///
/// It includes time during which the machine was suspended, so that a leader does not trust an
/// expired lease after resuming. `std::time::Instant` does not count that time.
pub fn monotonic_us() -> u64 {
    static START: OnceLock<u64> = OnceLock::new();
    let now_us = since_boot_us();
    // Another thread may have set a later start.
    now_us.saturating_sub(*START.get_or_init(|| now_us))
}

fn since_boot_us() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000 + now.tv_nsec as u64 / 1_000
}

/// Returns the operating system's Unix time in milliseconds. It may jump in either direction.
pub fn wall_ms() -> u64 {
    wall_us() / 1000
}

/// Like `wall_ms`, in microseconds.
#[expect(clippy::disallowed_methods, reason = "the only place that reads the wall clock")]
pub fn wall_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |duration| duration.as_micros() as u64)
}
