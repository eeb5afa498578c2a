//! Counts the probes that the nodes reach and the faults that follow them, and wakes the faults that wait
//! for them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_core::probes::{Probe, set_listener};
use evenkeel_runtime::{Either, either, simulated};

use super::fault::{Fault, NodeIndex};
use crate::checkers::audit::disk_copies;
use crate::random::Random;
use crate::scenarios::plan::{Trigger, small};
use crate::simulation::signal::Signal;
use crate::simulation::{World, world};

/// A trigger on an area picks one of the probes that were reached this recently, so that frequent ones
/// get no more faults than others. After this long again, it takes any probe of the area.
const RECENT_NS: u64 = 700_000_000;
const PATIENCE: Duration = Duration::from_millis(1_200);

/// Each run has its own process.
static COUNTS: [AtomicU64; Probe::ALL.len()] = [const { AtomicU64::new(0) }; _];
/// When each probe was last reached.
static LAST_NS: [AtomicU64; Probe::ALL.len()] = [const { AtomicU64::new(0) }; _];
/// Each probe with the faults that have followed it within a round trip.
static PAIRS: Mutex<BTreeSet<(Probe, &str)>> = Mutex::new(BTreeSet::new());

/// The faults that wait for a probe, oldest first.
#[derive(Default)]
pub(crate) struct Waiters(RefCell<Vec<Rc<Waiter>>>);

struct Waiter {
    trigger: Trigger,
    /// The one probe that it takes at first, and the time until which it does.
    preferred: Option<(Probe, u64)>,
    reached: Cell<Option<(Probe, NodeIndex)>>,
    is_reached: Signal,
}

impl Waiters {
    /// Like `next`. In a small run, returns `None` after `PATIENCE`, so that a rare probe costs no faults.
    pub(super) async fn next_in_time(
        &self,
        world: &World,
        trigger: Trigger,
    ) -> Option<(Probe, NodeIndex)> {
        let reached = self.next(world, trigger);
        if !small::is_small(&world.plan) {
            return Some(reached.await);
        }
        match either(reached, simulated::sleep_true(PATIENCE)).await {
            Either::Left(reached) => Some(reached),
            Either::Right(()) => None,
        }
    }

    /// Returns the next probe of a trigger that is reached, and the node that reaches it.
    pub(super) async fn next(&self, world: &World, trigger: Trigger) -> (Probe, NodeIndex) {
        let now_ns = simulated::now_ns();
        let recent = Vec::from_iter(reached_within(RECENT_NS).filter(|it| trigger.is_on(*it)));
        let mut random = Random::new(world.plan.seed, &format!("trigger at {now_ns}"));
        let preferred = (!recent.is_empty()).then(|| (*random.pick(&recent), now_ns + RECENT_NS));
        let (reached, is_reached) = Default::default();
        let waiter = Rc::new(Waiter { trigger, preferred, reached, is_reached });
        self.0.borrow_mut().push(Rc::clone(&waiter));
        waiter.is_reached.wait().await;
        waiter.reached.get().expect("it is set before the signal")
    }
}

/// Wakes one waiter, so that the others hit later occurrences.
pub(crate) fn on_reached(probe: Probe) {
    let world = world();
    let now_ns = simulated::now_ns();
    let Some(node) = world.this_node() else { return };
    let count = 1 + COUNTS[probe as usize].fetch_add(1, Ordering::Relaxed);
    disk_copies::on_probe(&world, probe, count, node);
    LAST_NS[probe as usize].store(now_ns, Ordering::Relaxed);
    let takes = |waiter: &mut Rc<Waiter>| match waiter.preferred {
        Some((preferred, until_ns)) if now_ns < until_ns => preferred == probe,
        _ => waiter.trigger.is_on(probe),
    };
    let mut waiters = world.probe_waiters.0.borrow_mut();
    waiters.retain(|waiter| 1 < Rc::strong_count(waiter)); // The others have given up.
    if let Some(waiter) = waiters.extract_if(.., takes).next() {
        waiter.reached.set(Some((probe, node)));
        waiter.is_reached.set();
    }
}

/// Records that a fault is being injected.
pub(super) fn record_pairs(world: &World, fault: &Fault) {
    let name = fault.on_node(0).family();
    if small::paired_faults().contains(&name) {
        let probes = reached_within(world.plan.knobs.round_trip().as_nanos() as u64);
        PAIRS.lock().expect("a run has one thread").extend(probes.map(|probe| (probe, name)));
    }
}

fn reached_within(span_ns: u64) -> impl Iterator<Item = Probe> {
    let since_ns = simulated::now_ns().saturating_sub(span_ns).max(1);
    let all = Probe::ALL.iter().copied();
    all.filter(move |probe| since_ns <= LAST_NS[*probe as usize].load(Ordering::Relaxed))
}

pub(super) fn count(probe: Probe) -> u64 {
    COUNTS[probe as usize].load(Ordering::Relaxed)
}

/// Runs code of the product for a checker. The probes that it reaches do not count.
pub(crate) fn uncounted<T>(run: impl FnOnce() -> T) -> T {
    set_listener(None);
    let result = run();
    set_listener(Some(on_reached));
    result
}

/// Returns the line `probes: NAME=COUNT ..`, which `cargo sim` sums over its runs.
pub fn line() -> String {
    Probe::ALL.iter().fold("probes:".to_owned(), |mut line, probe| {
        if let count @ 1.. = COUNTS[*probe as usize].load(Ordering::Relaxed) {
            let _ = write!(line, " {}={count}", probe.name());
        }
        line
    })
}

/// Returns the line `pairs: PROBE+FAULT ..`, which `cargo sim` collects from its runs.
pub fn pairs_line() -> String {
    let pairs = PAIRS.lock().expect("a run has one thread");
    let words = pairs.iter().map(|(probe, fault)| format!(" {}+{fault}", probe.name()));
    format!("pairs:{}", String::from_iter(words))
}
