//! With the workload `long-work`, a paused node is computing: its tasks stop, but its watchdog runs.
//!
//! **Invariant.** If a run has no other faults, no shard changes its leader, primary or in-sync set.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::probes::Probe;
use evenkeel_runtime::{self as runtime, simulated};

use super::fault::{Fault, NodeIndex};
use super::{injector, probes};
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;

/// How long after the work a change still counts as its result.
const AFTERMATH: Duration = Duration::from_millis(700);

pub(super) async fn run(world: &Rc<World>, node: NodeIndex, pause: impl Future<Output = ()>) {
    // Drawn runs create and alter keyspaces, which changes in-sync sets too.
    let set_count =
        || world.plan.written.as_ref().map_or(0, |_| probes::count(Probe::InSyncSetChanged));
    let changes = || (world.invariants.borrow().elections(), set_count());
    let watchdog = async {
        while let Some(interval) = runtime::watchdog::run_once(world.id(node)) {
            simulated::sleep_true(interval).await;
        }
        std::future::pending::<()>().await;
    };
    let before = changes();
    runtime::either(pause, watchdog).await;
    let is_work = |fault: &Fault| matches!(fault, Fault::Pause { .. } | Fault::PauseLeader { .. });
    if world.plan.faults.iter().all(|planned| is_work(&planned.fault))
        && !world.plan.knobs.has_workload(NamedWorkload::Stalls)
    {
        injector::wait(world, AFTERMATH).await;
        if changes() != before {
            let elections = changes().0 - before.0;
            let sets = changes().1 - before.1;
            let claim = format!(
                "long work caused {elections} elections and {sets} changes of in-sync sets"
            );
            world.fail(NamedWorkload::LongWork.oracle(), claim, Vec::new());
        }
    }
}
