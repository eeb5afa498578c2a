//! The watchdog of the current node. Simulated tasks take no time, so only a fault runs it.

use std::io;
use std::time::Duration;

use crate::simulated::world::world;
use crate::simulated::{NodeId, now_ns};

pub(crate) type Check = Box<dyn FnMut(u64, &dyn Fn() -> bool) -> Option<Duration>>;

/// Keeps `check` for `run_once`.
///
/// # Errors
/// None in the simulator.
pub fn spawn(
    check: impl FnMut(u64, &dyn Fn() -> bool) -> Option<Duration> + Send + 'static,
) -> io::Result<()> {
    world().this_node().watchdog.replace(Some(Box::new(check)));
    Ok(())
}

/// Runs the watchdog of a paused node as if that were computing. Returns the time until the next run.
pub fn run_once(id: NodeId) -> Option<Duration> {
    let node = world().node(id);
    let now_us = node.clock.borrow().monotonic_ns(now_ns()) / 1000;
    node.watchdog.borrow_mut().as_mut().filter(|_| node.compute())?(now_us, &|| true)
}
