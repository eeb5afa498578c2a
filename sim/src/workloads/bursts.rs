//! The `bursts` workload: short periods in which the clients of the other workloads hardly pause, and
//! all use the same two or three keys. Each begins just before a fault, if the plan has any.

use std::cell::Cell;
use std::ops::Range;

use evenkeel_core::probes::Probe;
use evenkeel_runtime::simulated;

use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Plan, small};

const BURST_COUNT: usize = 4;
const HALF_DURATION_NS: u64 = 120_000_000;
/// Pauses are this many times shorter.
pub(super) const SPEEDUP: u64 = 8;

pub(crate) struct Bursts {
    /// The time of each burst, and its number of keys.
    planned: Vec<(Range<u64>, u64)>,
    /// The probe at which a task has last stalled, and the end of the burst that meets it.
    at_stall: Cell<Option<(Probe, u64)>>,
    /// Outside of bursts, clients are this many times as fast as their workload says.
    usual_speedup: u64,
}

impl Bursts {
    pub(crate) fn of(plan: &Plan) -> Bursts {
        let mut random = Random::new(plan.seed, "bursts");
        let draw = |_| {
            let at_ns = match plan.faults.is_empty() {
                true => random.below(1 + plan.duration.as_nanos() as u64),
                false => random.pick(&plan.faults).at.as_nanos() as u64,
            };
            (at_ns.saturating_sub(HALF_DURATION_NS)..at_ns + HALF_DURATION_NS, random.between(2, 3))
        };
        let count = if plan.knobs.has_workload(NamedWorkload::Bursts) { BURST_COUNT } else { 0 };

        // The large values of `Eviction` already take most of their run's time.
        let is_busy = small::is_small(plan) && !plan.knobs.has_workload(NamedWorkload::Eviction);
        let usual_speedup = if is_busy { 2 } else { 1 };
        Bursts { planned: (0..count).map(draw).collect(), at_stall: Cell::default(), usual_speedup }
    }

    /// Starts a burst for the clients of the probe's protocol, unless the run has no bursts.
    pub(crate) fn begin_at(&self, probe: Probe, duration_ns: u64) {
        self.at_stall
            .set((!self.planned.is_empty()).then(|| (probe, simulated::now_ns() + duration_ns)));
    }

    /// Returns whether a protocol is stalled. Its clients then send their rare commands as often as the
    /// common ones.
    pub(super) fn is_stalled(&self, area: &str) -> bool {
        self.at_stall.get().is_some_and(|(probe, end_ns)| {
            simulated::now_ns() < end_ns && probe.name().starts_with(area)
        })
    }

    /// Returns the longest pause that a client makes now.
    pub(super) fn think_us(&self, usual_us: u64) -> u64 {
        usual_us / self.current().map_or(self.usual_speedup, |_| SPEEDUP)
    }

    /// Returns how many of its keys a client uses now.
    pub(super) fn key_count(&self, usual: u64) -> u64 {
        self.current().map_or(usual, |count| count.min(usual))
    }

    fn current(&self) -> Option<u64> {
        let now_ns = simulated::now_ns();
        self.planned.iter().find(|(span, _)| span.contains(&now_ns)).map(|(_, count)| *count)
    }
}
