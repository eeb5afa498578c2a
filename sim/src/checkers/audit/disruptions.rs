//! Restarts or drains the nodes of the healed cluster while it still has the keys of all workloads, and compares
//! every key before and after.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_node::api::KeyspaceInfo;
use evenkeel_runtime::simulated;

use super::exports;
use super::inventory::{Inventory, ORACLE};
use crate::environment::disk::image::Tearing;
use crate::environment::fault::KillMode;
use crate::environment::{injector, operator};
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Setting, small};
use crate::simulation::World;
use crate::simulation::check_phase::{CONNECT_TIMEOUT, CONVERGE_TIMEOUT, converge, is_done_within};
use crate::workloads::keyspaces::warm_restart;

/// One small run in this many has a disruption. The others keep what the rest of the audit looks for.
const RUNS_PER_DISRUPTION: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Disruption {
    PlannedRestart,
    PowerLoss,
    Drain,
}

pub(super) async fn check(world: &Rc<World>) {
    let mut random = Random::new(world.plan.seed, "disruption");
    let Some(disruption) = draw(world, &mut random) else { return };
    if disruption == Disruption::PlannedRestart {
        warm_restart::write_keys_of_caches(world).await;
    }
    let Some(inventory) = Inventory::take(world).await.map(Arc::new) else { return };
    exports::check(world, &inventory).await;

    let event = match disruption {
        Disruption::PlannedRestart => "a planned restart of all nodes",
        Disruption::PowerLoss => "a power loss of all nodes",
        Disruption::Drain => "a drain and a balance",
    };
    world.note(&format!("the audit begins {event}"));
    let has_ended = disrupt(world, disruption, &mut random).await.is_some();
    if !has_ended || !settle(world, disruption).await {
        return world.fail(
            ORACLE,
            format!("the cluster does not converge after {event}"),
            Vec::new(),
        );
    }

    let may_lose: fn(&KeyspaceInfo) -> bool = match disruption {
        Disruption::PowerLoss => |info| !info.mode.is_durable(),
        Disruption::PlannedRestart | Disruption::Drain => |_| false,
    };
    inventory.check(world, event, may_lose).await;
}

fn draw(world: &World, random: &mut Random) -> Option<Disruption> {
    let knobs = &world.plan.knobs;
    let may_lose_keys = [Setting::ClusterVersion, Setting::MemoryPoolKib];
    if may_lose_keys.iter().any(|setting| knobs.setting(*setting).is_some()) {
        return None;
    } else if knobs.has_workload(NamedWorkload::WarmRestart) {
        return Some(Disruption::PlannedRestart);
    }

    // A node with a damaged disk may refuse to start, and only the faults' operator replaces it.
    let is_intact = world.hosts.iter().all(|host| !host.is_damaged.get());
    let is_due = small::is_small(&world.plan) && random.below(RUNS_PER_DISRUPTION) == 0;
    let all = [Disruption::PlannedRestart, Disruption::PowerLoss, Disruption::Drain];
    (is_due && is_intact).then(|| *random.pick(&all))
}

async fn disrupt(world: &Rc<World>, disruption: Disruption, random: &mut Random) -> Option<()> {
    match disruption {
        Disruption::PlannedRestart => warm_restart::restart_all(world, random).await?,
        Disruption::PowerLoss => {
            for node in 0..world.hosts.len() {
                let mode = KillMode::Power(*random.pick(Tearing::ALL));
                injector::kill(world, node, mode, Duration::ZERO);
            }
        }
        Disruption::Drain => {
            operator::drain(world, random.below(world.hosts.len() as u64) as usize).await;
            settle(world, disruption).await.then_some(())?;
            operator::balance(world).await;
        }
    }
    Some(())
}

async fn settle(world: &World, disruption: Disruption) -> bool {
    // A drain breaks no link.
    let pause =
        if disruption == Disruption::Drain { super::SETTLING_TIME } else { CONNECT_TIMEOUT };
    simulated::sleep_true(pause).await;
    is_done_within(CONVERGE_TIMEOUT, converge(world)).await
}
