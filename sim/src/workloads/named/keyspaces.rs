//! The keyspaces besides `default` that the clients of the named workloads share.

use super::PREFIX;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::World;
use crate::workloads::push_session::PushSession;

/// A consensus keyspace with key ranges, which the `bank` workload splits.
pub(crate) const RANGES: u8 = 8;
/// A primary-replica keyspace with `acks sync`.
pub(crate) const CACHE: u8 = 200;

/// Returns `RANGES` if the run has it, and otherwise `default`.
pub(crate) fn durable(world: &World) -> u8 {
    let knobs = &world.plan.knobs;
    let has_ranges = knobs.has_workload(NamedWorkload::Splits) && knobs.log_size_max == 0;
    if has_ranges && !knobs.redirect { RANGES } else { 0 }
}

/// If the node does not know the keyspace, requests its creation and ends the session.
pub(crate) async fn select(world: &World, session: &mut PushSession, number: u8) -> Option<()> {
    if session.keyspace() == number
        || !session.ask(&format!("SELECT {number}"), 1).await?.is_error()
    {
        return Some(());
    }
    let definition = if number == RANGES {
        let mode =
            if world.plan.knobs.has_workload(NamedWorkload::Raft) { "raft" } else { "paxos" };
        format!(
            "bank NUMBER {number} REPLICATION {mode} PARTITIONER range SPLIT-AT {PREFIX}account4"
        )
    } else {
        let replicas = world.plan.server_count().min(2 + world.plan.seed as usize % 2);
        let budget = 1 << 20;
        format!(
            "named NUMBER {number} REPLICATION primary-replica REPLICAS {replicas} SHARDS 16 MEMORY-MAX {budget} EVICTION lru"
        )
    };
    session.ask(&format!("EVENKEEL KEYSPACE CREATE {definition}"), 1).await;
    None
}
