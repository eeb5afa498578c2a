//! The `stalls` workload: holds up single tasks between two steps of a protocol, while the rest of their
//! node runs on. A state that lasts for one round trip then lasts long enough for other requests and
//! faults to meet it.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_core::probes::Probe;
use evenkeel_runtime::simulated;

use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{host_name, world};

const DURATIONS_MS: [u64; 6] = [5, 20, 60, 60, 150, 700];
/// After a stall, its probe has no other for up to this long for each time that it was reached. Rare
/// steps therefore stall often, and frequent ones do not stop the workload.
const PAUSE_MS_PER_VISIT: u64 = 20;
const PAUSE_MS_MAX: u64 = 3_000;
/// A stall of this length is noted, and may start a burst.
const LONG_MS: u64 = 60;

/// Each probe's random stream, its number of visits, and the time from which it may stall again.
#[derive(Default)]
pub(crate) struct Stalls(BTreeMap<Probe, (Random, u64, u64)>);

pub(crate) fn decide(probe: Probe) -> Option<Duration> {
    let world = world();
    let now_ns = simulated::now_ns();
    let mut stalls = world.stalls.borrow_mut();
    let (random, count, next_ns) = stalls.0.entry(probe).or_insert_with(|| {
        let mut random = Random::new(world.plan.seed, probe.name());
        let is_enabled =
            world.plan.knobs.has_workload(NamedWorkload::Stalls) && random.below(5) != 0;
        (random, 0, if is_enabled { 0 } else { u64::MAX })
    });
    *count += 1;
    if now_ns < *next_ns || world.is_healed.get() || random.coin() {
        return None;
    }
    let ms = *random.pick(&DURATIONS_MS);
    *next_ns =
        now_ns + (ms + random.below(PAUSE_MS_MAX.min(*count * PAUSE_MS_PER_VISIT))) * 1_000_000;
    if LONG_MS <= ms {
        world.note(&format!(
            "a task of {} stalls for {ms}ms at {}",
            host_name(world.this_node()?),
            probe.name()
        ));
        world.bursts.begin_at(probe, LONG_MS * 1_000_000);
    }
    Some(Duration::from_millis(ms))
}
