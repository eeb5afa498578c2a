//! The audit at the end of every run. Elsewhere a timeout, a miss or a leftover is nearly always legal,
//! so this demands answers and an empty node, whatever the workload was.
//!
//! | module | what must hold |
//! | --- | --- |
//! | `disk_copies` | state that is recovered from a copy of a disk equals the running state |
//! | `keys` | each key that was used answers promptly through each node, and can be deleted |
//! | `tables` | without keys and clients, every table is back at its initial size |

use std::rc::Rc;

use evenkeel_runtime::simulated;

use crate::simulation::World;
use crate::simulation::check_phase::CONNECT_TIMEOUT;

pub(crate) mod disk_copies;
mod keys;
pub(crate) mod tables;

/// Call after the workloads' own checks, because it deletes their keys.
pub(crate) async fn run(world: &Rc<World>) {
    evenkeel_node::buggify::disable_message_loss();
    simulated::sleep_true(CONNECT_TIMEOUT).await;
    disk_copies::check(world).await;
    keys::check(world).await;
    tables::check(world).await;
}
