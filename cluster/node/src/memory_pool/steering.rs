//! Lowers the pool while the process has more memory outside the stores than was reserved for that, or while large
//! work has claimed some.
//!
//! An allocator returns freed memory late, and eviction would go on after it had freed enough. So unused memory is
//! released before a measurement counts against the stores.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;
use evenkeel_runtime::clock::monotonic_us;

use crate::config::{PoolShare, PoolUsage, ProcessMemory};
use crate::work_memory::{Stores, WorkMemory};

/// The stores keep one part in this many of the pool, whatever else the process has.
const KEPT_PARTS: u64 = 8;
/// Released memory costs a page fault when it is used again. Below its target, the process releases it this seldom.
const RELEASE_INTERVAL_US: u64 = 100_000;
/// Clients can make a process grow by this many bytes in the longest pause between two measurements.
const GROWTH_BYTES_MAX: u64 = 100 << 20;

#[derive(evenkeel_derive::Tables)]
pub(super) struct Steering {
    process: Rc<dyn ProcessMemory>,
    work: Rc<WorkMemory>,
    /// What the stores may have by the latest measurement, if that is less than the pool.
    allowed_bytes: Cell<Option<u64>>,
    /// By how much the process was below its target.
    spare_bytes: Cell<u64>,
    next_release_us: Cell<u64>,
}

impl Steering {
    pub(super) fn new(process: Rc<dyn ProcessMemory>, work: &Rc<WorkMemory>) -> Steering {
        work.set_process(Rc::clone(&process));
        Steering {
            process,
            work: Rc::clone(work),
            allowed_bytes: Cell::default(),
            spare_bytes: Cell::default(),
            next_release_us: Cell::default(),
        }
    }

    pub(super) fn allowed_bytes(&self) -> Option<u64> {
        self.allowed_bytes.get().filter(|_| !PlantedBug::ProcessMemoryIgnored.is_planted())
    }

    /// Measures the process, whose stores share a pool of `pool_bytes`.
    pub(super) fn measure(&self, stores: Stores, pool_bytes: u64) {
        let stored_bytes = stores.bytes;
        let target_bytes = self.process.target_bytes().saturating_sub(self.work.claimed_bytes());
        let allowed_at =
            |charged_bytes| (target_bytes + stored_bytes).saturating_sub(charged_bytes);
        let mut charged_bytes = self.process.charged_bytes(stored_bytes);

        let now_us = monotonic_us();
        let is_due = target_bytes < charged_bytes || self.next_release_us.get() <= now_us;
        if allowed_at(charged_bytes) < pool_bytes && is_due {
            self.process.release_unused();
            self.next_release_us.set(now_us + RELEASE_INTERVAL_US);
            charged_bytes = self.process.charged_bytes(stored_bytes);
        }

        let kept_bytes = pool_bytes / KEPT_PARTS;
        let usage = PoolUsage {
            stored_bytes,
            evictable_bytes: stores.evictable_bytes,
            claimed_bytes: self.work.claimed_bytes(),
        };
        let alone =
            PoolShare { allowed_bytes: allowed_at(charged_bytes).max(kept_bytes), total: usage };
        let PoolShare { allowed_bytes, total } =
            self.process.share(usage, pool_bytes, charged_bytes).unwrap_or(alone);
        Probe::PoolLowered.reach_if(|| allowed_bytes < pool_bytes && allowed_bytes < stored_bytes);
        self.allowed_bytes.set(Some(allowed_bytes).filter(|bytes| *bytes < pool_bytes));
        self.spare_bytes.set(self.process.target_bytes().saturating_sub(charged_bytes));
        self.process.adapt_to(target_bytes.saturating_sub(charged_bytes));

        let evictable_bytes =
            total.evictable_bytes.min(total.stored_bytes.saturating_sub(kept_bytes));
        self.work.report(Stores { evictable_bytes, ..stores }, charged_bytes);
    }

    pub(super) fn has_reached_target(&self) -> bool {
        self.spare_bytes.get() == 0
    }

    /// Returns the part of `pause_max` after which the process could have reached its target.
    pub(super) fn pause(&self, pause_max: Duration) -> Duration {
        let growth_bytes = GROWTH_BYTES_MAX.min(self.process.target_bytes() / 2);
        let spare_bytes = self.spare_bytes.get().min(growth_bytes);
        pause_max.mul_f64(spare_bytes as f64 / growth_bytes.max(1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: u64 = 1_000;
    const POOL: u64 = 800;

    #[derive(Default)]
    struct Outside {
        used_bytes: Cell<u64>,
        unused_bytes: Cell<u64>,
    }

    impl ProcessMemory for Outside {
        fn target_bytes(&self) -> u64 {
            TARGET
        }

        fn charged_bytes(&self, stored_bytes: u64) -> u64 {
            stored_bytes + self.used_bytes.get() + self.unused_bytes.get()
        }

        fn release_unused(&self) {
            self.unused_bytes.set(0);
        }
    }

    #[test]
    fn only_memory_that_is_in_use_lowers_the_pool() {
        evenkeel_runtime::block_on(async {
            let outside = Rc::new(Outside::default());
            let steering = Steering::new(Rc::<Outside>::clone(&outside), &Rc::default());
            let allowed_with = |used_bytes, unused_bytes| {
                outside.used_bytes.set(used_bytes);
                outside.unused_bytes.set(unused_bytes);
                steering.measure(Stores { bytes: POOL, evictable_bytes: POOL }, POOL);
                steering.allowed_bytes()
            };

            assert_eq!(allowed_with(100, 100), None);
            assert_eq!(outside.unused_bytes.get(), 100, "the reserve holds it");
            assert_eq!(steering.pause(Duration::from_millis(50)), Duration::ZERO);
            assert_eq!(allowed_with(100, 500), None);
            assert_eq!(steering.pause(Duration::from_millis(50)), Duration::from_millis(10));
            assert_eq!(allowed_with(300, 500), Some(700));
            assert_eq!(allowed_with(5_000, 0), Some(POOL / KEPT_PARTS));
            assert_eq!(allowed_with(200, 0), None);
        });
    }
}
