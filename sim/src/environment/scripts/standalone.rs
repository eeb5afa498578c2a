//! Scripts of [`Series::APART`](crate::environment::fault::script::Series::APART): each is the one order of events that one
//! planted bug needs.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::{AT_ONCE, Blocked, Cast, Late, OnlyReads};
use crate::environment::disk::image::Tearing;
use crate::environment::fault::{Death, NodeIndex};
use crate::environment::injector::{kill, wait};
use crate::environment::operator;
use crate::simulation::World;
use crate::workloads::backup;

/// So long takes what is sent to a node that must still be hearing it when a checkpoint is taken.
const SLOW_LINK: Duration = Duration::from_millis(60);

/// Until this holds, or the time is up, or the weather over; whether it holds.
async fn until(world: &Rc<World>, lasts: Duration, holds: impl Fn() -> bool) -> bool {
    let held = async {
        while !holds() {
            simulated::sleep_true(AT_ONCE).await;
        }
    };
    runtime::either(held, wait(world, lasts)).await;
    holds() && !world.is_healed.get()
}

/// For a moment there are two who lead, and one of them is asked what the shard is.
pub(super) async fn stale_backup(
    world: &Rc<World>,
    cast: &Cast,
    step: Duration,
    lasts: Duration,
) -> bool {
    let _alone = Blocked::between(world, &[cast.leader], &followers(cast));
    let elected = until(world, lasts, || world.leader() != cast.leader).await;
    // Its opening slot, and a few writes that clients have heard of.
    let opening = world.chosen().0;
    let written = until(world, lasts, || opening + 3 < world.chosen().0).await;
    wait(world, step / 4).await;
    if elected && written {
        backup::start(world, Some(cast.leader));
    }
    wait(world, lasts).await;
    elected && written
}

/// Always the same node: what it did wrong must be there when the weather is over. Connections are ended by an
/// operator, on every node in turn; one that its client has closed is served to the end.
pub(super) async fn lonely_start(world: &Rc<World>, lasts: Duration) -> bool {
    let node = world.plan.victim;
    let everybody: Vec<NodeIndex> = (0..world.hosts.len()).collect();
    let starts = world.hosts[node].starts.get();
    kill(world, node, Death::Process, AT_ONCE);
    let is_up = until(world, lasts, || starts < world.hosts[node].starts.get()).await;
    let alone = Blocked::between(world, &[node], &everybody);
    wait(world, lasts / 2).await;
    for _ in &world.hosts {
        operator::cut_clients(world).await;
    }
    wait(world, lasts / 2).await;
    is_up && alone.iter().any(Blocked::was_felt)
}

/// Nobody writes once the snapshot is on its way: another one would mend what this one lacks.
pub(super) async fn split_snapshot(
    world: &Rc<World>,
    cast: &Cast,
    step: Duration,
    lasts: Duration,
) -> bool {
    let Some(&laggard) = cast.others.first() else { return false };
    let senders: Vec<NodeIndex> = (0..world.hosts.len()).filter(|node| *node != laggard).collect();
    let away = Blocked::between(world, &[laggard], &senders);
    wait(world, step).await;
    let _reads = OnlyReads::now(world);
    let _slow = Late::from_to(world, &senders, laggard, SLOW_LINK);
    let installs = || world.invariants.borrow().installs(laggard);
    let before = installs();
    drop(away);
    if !until(world, lasts, || before < installs()).await {
        return false;
    }
    let lived = kill(world, laggard, Death::Power(Tearing::LoseAll), AT_ONCE);
    // Whoever restarts sits out a lease first.
    wait(world, lasts / 4).await;
    operator::lead(world, 0, laggard).await;
    wait(world, lasts / 2).await;
    lived
}

fn followers(cast: &Cast) -> Vec<NodeIndex> {
    [&cast.kept[..], &cast.others[..]].concat()
}
