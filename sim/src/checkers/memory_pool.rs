//! Checks that the keyspaces of each node return to their common memory limit, and to what the process leaves them.

use std::time::Duration;

use evenkeel_runtime::sleep;

use crate::environment::process_memory::SimulatedProcess;
use crate::simulation::{World, host_name};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const POLL_COUNT_MAX: usize = 100;

/// Call it after the cluster has converged.
pub(crate) async fn check(world: &World) {
    for (index, host) in world.hosts.iter().enumerate() {
        let process = SimulatedProcess::of(&world.plan, index);
        let room_bytes = || process.as_ref().map_or(u64::MAX, SimulatedProcess::room_bytes);
        let excess = || host.node.borrow().upgrade()?.memory_excess_over(room_bytes());
        let mut poll_count = 0;
        while let Some(bytes) = excess() {
            poll_count += 1;
            if POLL_COUNT_MAX < poll_count {
                let claim =
                    format!("{} stays {bytes} bytes above its memory pool", host_name(index));
                return world.fail("bounds", claim, Vec::new());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
