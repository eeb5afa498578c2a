//! Counts the probes that the nodes reach, and wakes the faults that wait for them.

use std::cell::{Cell, RefCell};
use std::fmt::Write as _;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use evenkeel_core::probes::{Probe, set_listener};

use super::fault::NodeIndex;
use crate::simulation::signal::Signal;
use crate::simulation::world;

/// Each run has its own process.
static COUNTS: [AtomicU64; Probe::ALL.len()] = [const { AtomicU64::new(0) }; _];

/// The faults that wait for a probe, oldest first.
#[derive(Default)]
pub(crate) struct Waiters(RefCell<Vec<(Probe, Rc<Waiter>)>>);

#[derive(Default)]
struct Waiter {
    node: Cell<NodeIndex>,
    is_reached: Signal,
}

impl Waiters {
    /// Returns the next node that reaches a probe.
    pub(super) async fn next(&self, probe: Probe) -> NodeIndex {
        let waiter = Rc::<Waiter>::default();
        self.0.borrow_mut().push((probe, Rc::clone(&waiter)));
        waiter.is_reached.wait().await;
        waiter.node.get()
    }
}

/// Wakes one waiter, so that the others hit later occurrences.
pub(crate) fn on_reached(probe: Probe) {
    COUNTS[probe as usize].fetch_add(1, Ordering::Relaxed);
    let world = world();
    let Some(node) = world.this_node() else { return };
    let mut waiters = world.probe_waiters.0.borrow_mut();
    if let Some((_, waiter)) = waiters.extract_if(.., |it| it.0 == probe).next() {
        waiter.node.set(node);
        waiter.is_reached.set();
    }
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
