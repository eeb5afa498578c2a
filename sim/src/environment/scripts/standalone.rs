//! Scripts from `FaultScript::STANDALONE`. Each produces the exact order of events that one planted
//! bug needs.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::{Blocked, Delayed, ReadOnlyClients, Roles, TICK};
use crate::environment::disk::image::Tearing;
use crate::environment::fault::{KillMode, NodeIndex};
use crate::environment::injector::{kill, wait};
use crate::environment::operator;
use crate::simulation::World;
use crate::workloads::backup;

/// Link latency that keeps a snapshot transfer in progress until a checkpoint is taken.
const SLOW_LINK: Duration = Duration::from_millis(60);

/// Waits until `holds` is true, `lasts` has elapsed or the cluster is healed. Returns true if it
/// holds and the cluster is not healed.
async fn until(world: &Rc<World>, lasts: Duration, holds: impl Fn() -> bool) -> bool {
    let held = async {
        while !holds() {
            simulated::sleep_true(TICK).await;
        }
    };
    runtime::either(held, wait(world, lasts)).await;
    holds() && !world.is_healed.get()
}

/// Requests a backup from the old leader while two nodes consider themselves leader.
pub(super) async fn stale_backup(
    world: &Rc<World>,
    roles: &Roles,
    step: Duration,
    lasts: Duration,
) -> bool {
    let _alone = Blocked::between(world, &[roles.leader], &followers(roles));
    let elected = until(world, lasts, || world.leader() != roles.leader).await;
    // Wait for the new leader's opening entry and a few acknowledged writes.
    let opening = world.committed().0;
    let written = until(world, lasts, || opening + 3 < world.committed().0).await;
    wait(world, step / 4).await;
    if elected && written {
        backup::start(world, Some(roles.leader));
    }
    wait(world, lasts).await;
    elected && written
}

/// Always uses the same node, so that any leaked state is still there in the check phase. The
/// operator closes the connections on each node in turn, because a connection closed by its client
/// is still served to completion.
pub(super) async fn lonely_start(world: &Rc<World>, lasts: Duration) -> bool {
    let node = world.plan.victim;
    let all_nodes: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let starts = world.hosts[node].starts.get();
    kill(world, node, KillMode::Process, TICK);
    let is_up = until(world, lasts, || starts < world.hosts[node].starts.get()).await;
    let alone = Blocked::between(world, &[node], &all_nodes);
    wait(world, lasts / 2).await;
    for _ in &world.hosts {
        operator::cut_clients(world).await;
    }
    wait(world, lasts / 2).await;
    is_up && alone.iter().any(Blocked::took_effect)
}

/// Clients only read once the snapshot transfer starts, because a second snapshot would repair what
/// the first one lacks.
pub(super) async fn split_snapshot(
    world: &Rc<World>,
    roles: &Roles,
    step: Duration,
    lasts: Duration,
) -> bool {
    let Some(&follower) = roles.others.first() else { return false };
    let senders: Vec<NodeIndex> = (0..world.hosts.len()).filter(|node| *node != follower).collect();
    let away = Blocked::between(world, &[follower], &senders);
    wait(world, step).await;
    let _reads = ReadOnlyClients::now(world);
    let _slow = Delayed::from_to(world, &senders, follower, SLOW_LINK);
    let installs = || world.invariants.borrow().installs(follower);
    let before = installs();
    drop(away);
    if !until(world, lasts, || before < installs()).await {
        return false;
    }
    let was_running = kill(world, follower, KillMode::Power(Tearing::LoseAll), TICK);
    // A restarted node first waits for one lease duration.
    wait(world, lasts / 4).await;
    operator::lead(world, 0, follower).await;
    wait(world, lasts / 2).await;
    was_running
}

fn followers(roles: &Roles) -> Vec<NodeIndex> {
    [&roles.kept[..], &roles.others[..]].concat()
}
