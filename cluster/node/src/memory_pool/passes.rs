//! Paces the passes that move the values of all stores to new allocations. See `Store::relocate_some`.

use evenkeel_engine::store::Relocation;
use evenkeel_runtime::clock::monotonic_us;

/// The pause after a pass is this many times its duration, and at least `PAUSE_US_MIN`.
const PAUSE_FACTOR: u64 = 4;
const PAUSE_US_MIN: u64 = 500_000;
/// It ends early once one part in this many of the pool has been evicted.
const EVICTED_PARTS: u64 = 16;

#[derive(Default)]
pub(super) struct Passes {
    current: Option<Pass>,
    next_start_us: u64,
    /// The bytes that the stores have lost since the latest pass began.
    evicted_bytes: u64,
}

struct Pass {
    started_us: u64,
    store_index: usize,
    position: Relocation,
}

impl Passes {
    pub(super) fn is_running(&self) -> bool {
        self.current.is_some()
    }

    pub(super) fn count_evicted(&mut self, bytes: u64) {
        self.evicted_bytes += bytes;
    }

    /// Starts a pass, unless one is running, or has just ended and little of the pool was evicted since it began.
    pub(super) fn request(&mut self, pool_bytes: u64) {
        let now_us = monotonic_us();
        let is_due =
            self.next_start_us <= now_us || pool_bytes / EVICTED_PARTS < self.evicted_bytes;
        if self.current.is_none() && is_due {
            self.evicted_bytes = 0;
            let position = Relocation::default();
            self.current = Some(Pass { started_us: now_us, store_index: 0, position });
        }
    }

    /// Does one step of the running pass. `relocate` does it in the store with this index, and returns whether that
    /// needs another.
    pub(super) fn step(
        &mut self,
        store_count: usize,
        relocate: impl FnOnce(usize, &mut Relocation) -> bool,
    ) {
        let Some(pass) = &mut self.current else { return };

        if store_count <= pass.store_index {
            let now_us = monotonic_us();
            let pause_us = PAUSE_US_MIN.max(PAUSE_FACTOR * (now_us - pass.started_us));
            self.next_start_us = now_us + pause_us;
            self.current = None;
        } else if !relocate(pass.store_index, &mut pass.position) {
            pass.store_index += 1;
            pass.position = Relocation::default();
        }
    }
}
