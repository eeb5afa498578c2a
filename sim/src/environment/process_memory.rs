//! The memory of a simulated process, whose node has a memory pool. Besides its stores, it has an amount that
//! changes while faults are injected, and memory that its allocator has not released yet.

use std::cell::Cell;

use evenkeel_node::config::ProcessMemory;
use evenkeel_runtime::simulated;

use super::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::{Plan, Setting};

/// The amount changes this often.
const PERIOD_NS: u64 = 700_000_000;
/// The stores must give up at most this many eighths of the pool.
const TAKEN_EIGHTHS_MAX: u64 = 4;

pub(crate) struct SimulatedProcess {
    seed: u64,
    pool_bytes: u64,
    /// The amount stays from this time on.
    settled_ns: u64,
    /// The most that the stores have had since unused memory was released.
    peak_bytes: Cell<u64>,
}

impl SimulatedProcess {
    /// Returns `None` unless the plan has a memory pool.
    pub(crate) fn of(plan: &Plan, node: NodeIndex) -> Option<SimulatedProcess> {
        Some(SimulatedProcess {
            seed: plan.seed ^ (node as u64) << 32,
            pool_bytes: plan.knobs.setting(Setting::MemoryPoolKib)? << 10,
            settled_ns: plan.duration.as_nanos() as u64,
            peak_bytes: Cell::default(),
        })
    }

    /// Returns the most that the stores can have now, with the process at its target.
    pub(crate) fn room_bytes(&self) -> u64 {
        let period = simulated::now_ns().min(self.settled_ns) / PERIOD_NS;
        let mut random = Random::new(self.seed ^ period << 40, "process-memory");
        self.pool_bytes - self.pool_bytes / 8 * random.below(TAKEN_EIGHTHS_MAX + 1)
    }
}

impl ProcessMemory for SimulatedProcess {
    fn target_bytes(&self) -> u64 {
        2 * self.pool_bytes
    }

    /// The pool is far smaller than the requests, whose memory is not simulated. A buggify point makes them wait.
    fn ceiling_bytes(&self) -> u64 {
        self.target_bytes() + (1 << 30)
    }

    fn charged_bytes(&self, stored_bytes: u64) -> u64 {
        self.peak_bytes.update(|bytes| bytes.max(stored_bytes));
        self.peak_bytes.get() + self.target_bytes() - self.room_bytes()
    }

    fn release_unused(&self) {
        self.peak_bytes.set(0);
    }
}
