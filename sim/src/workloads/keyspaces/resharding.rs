//! The `resharding` workload: an operator keeps changing the number of shards of the caches that are in use. The other
//! workloads check the keys and the replies meanwhile.
//!
//! **Invariant.** After healing, each cache gets the number of shards that was requested last.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use evenkeel_node::api::{KeyspaceInfo, Mode};
use evenkeel_runtime::simulated;

use super::probe::Probe;
use super::rebalancer::keyspaces;
use super::{refills, zones};
use crate::random::Random;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::{CONVERGE_TIMEOUT, is_done_within};
use crate::simulation::{World, world};

const WORKLOAD: NamedWorkload = NamedWorkload::Resharding;
/// Some are no multiples of each other.
const SHARD_COUNTS: [&str; 9] = ["1", "1", "1", "2", "3", "4", "6", "8", "auto"];
const THINK_MS_MAX: u64 = 400;
/// One request in this many replaces an unfinished one.
const REQUESTS_PER_OVERRIDE: u64 = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn start(simulation: &World) {
    if simulation.plan.knobs.has_workload(WORKLOAD) {
        let address = IpAddr::from([10, 2, 0, 6]);
        let host = simulated::create_node("resharding-operator", address, operate);
        simulation.operators.borrow_mut().push(host);
    }
}

pub(crate) async fn check(world: &World) {
    let unfinished = || {
        let all = zones::running(world).flat_map(|node| node.keyspaces());
        all.into_iter().find(|keyspace| keyspace.shard_count_target.is_some())
    };
    let finished = async {
        while unfinished().is_some() {
            simulated::sleep_true(POLL_INTERVAL).await;
        }
    };

    if world.plan.knobs.has_workload(WORKLOAD)
        && !is_done_within(CONVERGE_TIMEOUT, finished).await
        && let Some(KeyspaceInfo { name, shard_count_target, shards, .. }) = unfinished()
    {
        let count = shard_count_target.unwrap_or_default();
        let claim = format!("`{name}` does not get {count} shards after healing: {shards:?}");
        world.fail(WORKLOAD.oracle(), claim, Vec::new());
    }
}

/// A refusal changes nothing that is checked.
async fn operate() {
    let world = &*world();
    let mut random = Random::new(world.plan.seed, WORKLOAD.name());
    let mut probe = Probe::new(world, 0);

    while !world.is_healed.get() {
        simulated::sleep_true(Duration::from_millis(1 + random.below(THINK_MS_MAX))).await;
        let everywhere = zones::running(world).flat_map(|node| node.keyspaces());
        let with_keys = everywhere.filter(|keyspace| keyspace.status.keys != 0);
        let used = BTreeSet::from_iter(with_keys.map(|keyspace| keyspace.number));

        let overrides = random.below(REQUESTS_PER_OVERRIDE) == 0;
        let mut caches = keyspaces(world);
        caches.retain(|keyspace| {
            keyspace.mode == Mode::PrimaryReplica
                && used.contains(&keyspace.number)
                && !refills::needs_one_shard(keyspace.number)
                && (overrides || keyspace.shard_count_target.is_none())
        });

        if !caches.is_empty() {
            let name = &random.pick(&caches).name;
            let count = random.pick(&SHARD_COUNTS);
            let command = format!("EVENKEEL KEYSPACE ALTER {name} SHARDS {count}");
            probe.ask_unless(&command, |_| true).await;
        }
    }
}
