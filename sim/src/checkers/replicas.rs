//! When all is calm each replica is held against the others, and asked for all that it has: what it would have said
//! once it led, and what no digest of its history shows.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::observe::Alike;
use evenkeel_runtime::simulated;

use crate::environment::fault::NodeIndex;
use crate::environment::operator;
use crate::simulation::check_phase::{SERVES_WITHIN, is_done_within};
use crate::simulation::{World, host_name, world};
use crate::workloads::clients;

/// Clients in the ledger that ask replicas are numbered from here.
const FIRST_CLIENT: u32 = 200;

/// To be called in a cluster that has converged just now, and to which nobody writes.
pub(crate) async fn check(world: &Rc<World>) {
    if let Err(claim) = compare(world) {
        return world.fail("replicas", claim, Vec::new());
    }
    // By then nothing that they may still say is older than the last write.
    simulated::sleep_true(2 * world.plan.knobs.replica_staleness).await;
    if !is_done_within(SERVES_WITHIN, look_at_all(world)).await {
        let claim = format!("not every replica answers for its keys within {SERVES_WITHIN:?}");
        world.fail("service", claim, Vec::new());
    }
}

/// Voters that have applied the same slots have the same keys, with the same versions and deadlines.
fn compare(world: &World) -> Result<(), String> {
    for group in 1..=world.plan.knobs.shard_count {
        let mut first = None;
        for node in world.invariants.borrow().voters(group) {
            let Some(running) = world.hosts[node].node.borrow().upgrade() else { continue };
            let (applied, keys) = running.keys_of(group);
            let (other, wanted, known) = first.get_or_insert_with(|| (node, applied, keys.clone()));
            let (mut places, none) = (keys.keys().chain(known.keys()), Alike::default());
            let both = |place| [&keys, &*known].map(|all| all.get(place).unwrap_or(&none));
            let differs = places.find(|place| !may_be_same(both(place)));
            if let Some([here, there]) = differs.filter(|_| applied == *wanted).map(both) {
                let (shard, slot) = (group - 1, applied.0);
                let (node, other) = (host_name(node), host_name(*other));
                return Err(format!(
                    "shard {shard}, slot {slot}: {node} has {here:?}, and {other} has {there:?}"
                ));
            }
        }
    }
    Ok(())
}

/// Of a shelved key only its place is known, and that it has no deadline; its value is asked for next.
fn may_be_same([one, other]: [&Alike; 2]) -> bool {
    let mut all = one.named.clone();
    let agree = other.named.iter().all(|(key, it)| all.entry(key.clone()).or_insert(*it) == it);
    let volatile = |it: &Alike| it.named.values().filter(|key| key.expires_at_ms != 0).count();
    agree && volatile(one) == volatile(other) && one.count == other.count && all.len() <= one.count
}

async fn look_at_all(world: &Rc<World>) {
    let start = |node: NodeIndex| {
        let number = operator::next_number(world);
        let name = format!("reader-{number}");
        simulated::create_node(&name, operator::address(number), move || look_at(node))
    };
    let readers: Vec<_> = (0..world.hosts.len()).map(start).collect();
    while readers.iter().any(|&reader| simulated::is_running(reader)) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

async fn look_at(node: NodeIndex) {
    let world = world();
    clients::look_at(&*world, node, FIRST_CLIENT + node as u32, &world.objects()).await;
}
