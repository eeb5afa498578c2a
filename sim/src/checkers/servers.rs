//! Checks every placement map against the servers as the simulator has made them.
//!
//! **Invariant.** No shard has two replicas on one server, and only first members vote on the map.

use std::collections::BTreeSet;

use evenkeel_core::consensus::Configuration;
use evenkeel_core::placement::PlacementMap;

use super::rules::host_of;
use crate::environment::fault::{first_member, member_number};
use crate::simulation::{World, host_name};

const ORACLE: &str = "servers";

pub(crate) fn check_map(world: &World, map: &PlacementMap) {
    if world.plan.server_count() == world.hosts.len() {
        return;
    }

    let hosts = |nodes: &Configuration| {
        Vec::from_iter(nodes.voters.iter().filter_map(|member| host_of(map, *member)))
    };
    let default = map.shards().iter().map(|shard| ("default", &shard.voters));
    let others = map.catalog().shards().map(|(_, entry, shard)| (&*entry.name, &shard.replicas));
    for (keyspace, replicas) in default.chain(others) {
        let holders = hosts(replicas);
        if BTreeSet::from_iter(holders.iter().copied().map(first_member)).len() < holders.len() {
            let names = Vec::from_iter(holders.into_iter().map(host_name)).join(", ");
            let claim = format!("a shard of `{keyspace}` has two replicas on one server: {names}");
            return world.fail(ORACLE, claim, Vec::new());
        }
    }

    if let Some(voter) = hosts(&map.voters()).into_iter().find(|host| member_number(*host) != 0) {
        let claim = format!("the further member {} votes on the map", host_name(voter));
        world.fail(ORACLE, claim, Vec::new());
    }
}
