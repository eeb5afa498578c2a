//! The clocks of the current node.

use crate::simulated::bugs::{Bug, planted};
use crate::simulated::now_ns;
use crate::simulated::world::world;

/// Returns the microseconds since this process started, including time during which its machine was
/// suspended. The value never decreases and is not comparable across processes.
pub fn monotonic_us() -> u64 {
    let node = world().this_node();
    node.clock_reads.set(node.clock_reads.get().wrapping_add(1));
    let clock = node.clock.borrow();
    let skips_suspension = clock.was_suspended() && planted(Bug::SleepNotCounted);
    (if skips_suspension { clock.awake_ns(now_ns()) } else { clock.monotonic_ns(now_ns()) }) / 1000
}

/// Returns the node's Unix time in milliseconds. It may jump in either direction.
pub fn wall_ms() -> u64 {
    let world = world();
    let node = world.this_node();
    node.wall_reads.set(node.wall_reads.get() + 1);
    node.clock.borrow().wall_ms(world.now_ns(), world.wall_base_ms)
}

/// Like `wall_ms`, in microseconds. The simulated wall clock has whole milliseconds.
pub fn wall_us() -> u64 {
    wall_ms().saturating_mul(1000)
}
