//! After convergence, compares the replicas with each other and reads every key from each. This
//! checks what a replica would serve as leader, which the digest of its applied entries does not
//! cover.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::observe::KeysAtRank;
use evenkeel_runtime::simulated;

use crate::checkers::invariants::names::ShardName;
use crate::environment::fault::NodeIndex;
use crate::environment::operator;
use crate::simulation::check_phase::{SERVE_TIMEOUT, is_done_within};
use crate::simulation::{World, host_name, world};
use crate::workloads::clients;

/// The first client number of the replica readers in the history.
const FIRST_CLIENT: u32 = 200;

/// Call right after the cluster has converged, with no writes in progress.
pub(crate) async fn check(world: &Rc<World>) {
    if let Err(claim) = compare(world) {
        return world.fail("replicas", claim, Vec::new());
    }
    // After this wait, even the stalest allowed reply includes the last write.
    simulated::sleep_true(2 * world.plan.knobs.replica_staleness).await;
    if !is_done_within(SERVE_TIMEOUT, read_from_all_nodes(world)).await {
        let claim = format!("not every replica serves its keys within {SERVE_TIMEOUT:?}");
        world.fail("service", claim, Vec::new());
    }
}

/// Checks that voters at the same applied index have the same keys, versions and expiry times.
fn compare(world: &World) -> Result<(), String> {
    let first_node = world.hosts[0].node.borrow().upgrade();
    let catalog = first_node.map_or(Vec::new(), |node| node.catalog_groups());
    for group in (1..=world.plan.knobs.shard_count).chain(catalog.into_iter().map(|(it, _)| it)) {
        let mut first = None;
        for node in world.invariants.borrow().voters(group) {
            let Some(running) = world.hosts[node].node.borrow().upgrade() else { continue };
            let (applied, keys) = running.keys_of(group);
            let (other, wanted, known) = first.get_or_insert_with(|| (node, applied, keys.clone()));
            let (mut places, none) = (keys.keys().chain(known.keys()), KeysAtRank::default());
            let both = |place| [&keys, &*known].map(|all| all.get(place).unwrap_or(&none));
            let differs = places.find(|place| !may_be_same(both(place)));
            if let Some([here, there]) = differs.filter(|_| applied == *wanted).map(both) {
                let (shard, index) = (ShardName(group), applied.0);
                let (node, other) = (host_name(node), host_name(*other));
                return Err(format!(
                    "shard {shard}, index {index}: {node} has {here:?}, but {other} has {there:?}"
                ));
            }
        }
    }
    Ok(())
}

/// For a spilled key, only its position is known and that it has no expiry. Its value is read
/// afterwards.
fn may_be_same([one, other]: [&KeysAtRank; 2]) -> bool {
    let mut all = one.named.clone();
    let agree = other.named.iter().all(|(key, it)| all.entry(key.clone()).or_insert(*it) == it);
    let volatile = |it: &KeysAtRank| it.named.values().filter(|key| key.expires_at_ms != 0).count();
    agree && volatile(one) == volatile(other) && one.count == other.count && all.len() <= one.count
}

async fn read_from_all_nodes(world: &Rc<World>) {
    let start = |node: NodeIndex| {
        let number = operator::next_number(world);
        let name = format!("reader-{number}");
        simulated::create_node(&name, operator::address(number), move || read_all_keys(node))
    };
    let readers: Vec<_> = (0..world.hosts.len()).map(start).collect();
    while readers.iter().any(|&reader| simulated::is_running(reader)) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
}

async fn read_all_keys(node: NodeIndex) {
    let world = world();
    clients::read_all_keys(&*world, node, FIRST_CLIENT + node as u32, &world.objects()).await;
}
