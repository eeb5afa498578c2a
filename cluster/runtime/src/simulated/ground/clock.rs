//! What time this node believes it is.

use crate::simulated::bugs::{Bug, planted};
use crate::simulated::now_ns;
use crate::simulated::world::world;

/// Microseconds since this process started, those included for which its machine was suspended. Never goes
/// back; says nothing about any other process.
pub fn monotonic_us() -> u64 {
    let node = world().this_node();
    node.clock_reads.set(node.clock_reads.get().wrapping_add(1));
    let clock = node.clock.borrow();
    let stands_still = clock.has_slept() && planted(Bug::SleepNotCounted);
    (if stands_still { clock.awake_ns(now_ns()) } else { clock.monotonic_ns(now_ns()) }) / 1000
}

/// Unix time in milliseconds, as this node believes it. May jump either way.
pub fn wall_ms() -> u64 {
    let world = world();
    let node = world.this_node();
    node.wall_reads.set(node.wall_reads.get() + 1);
    node.clock.borrow().wall_ms(world.now_ns(), world.wall_base_ms)
}
