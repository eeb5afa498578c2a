//! The audit at the end of every run. Elsewhere a timeout, a miss or a leftover is nearly always legal,
//! so this demands answers and an empty node, whatever the workload was.
//!
//! | module | what must hold |
//! | --- | --- |
//! | `disk_copies` | state that is recovered from a copy of a disk equals the running state |
//! | `expiry` | expired keys are deleted although nobody reads them |
//! | `disruptions`, `inventory` | a restart or a drain changes no key |
//! | `exports` | the exports of the disks have the keys that clients see |
//! | `keys` | each key that was used answers promptly through each node, and can be deleted |
//! | `tables` | without keys and clients, every table is back at its initial size |

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime::simulated;
use evenkeel_runtime::simulated::network::Link;

use crate::simulation::World;
use crate::simulation::check_phase::CONNECT_TIMEOUT;

pub(crate) mod disk_copies;
mod disruptions;
pub(crate) mod expiry;
mod exports;
mod inventory;
mod keys;
pub(crate) mod tables;

/// The time for an election, if a heartbeat has just been lost.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// The time in which the healed cluster executes a request.
const LATE_REQUEST_TIME: Duration = Duration::from_millis(100);

/// Call after the workloads' own checks, because it deletes their keys.
pub(crate) async fn run(world: &Rc<World>) {
    evenkeel_node::buggify::disable_message_loss();
    let since_healing = Duration::from_nanos(simulated::now_ns() - world.healed_ns.get());

    // The network delivers a request that a fault has held up even if its client has given it up.
    let last_retransmission = Duration::from_micros(Link::default().retransmit_max_us);
    let quiet = CONNECT_TIMEOUT.max(last_retransmission + LATE_REQUEST_TIME);
    simulated::sleep_true(quiet.saturating_sub(since_healing).max(SETTLING_TIME)).await;

    disk_copies::check(world).await;
    disruptions::check(world).await;
    keys::check(world).await;
    tables::check(world).await;
}
