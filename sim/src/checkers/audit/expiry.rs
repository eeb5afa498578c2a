//! Lets every short TTL pass while nobody names a key, and then counts what the nodes still store. Reading a key
//! would do the work of the background tasks for them.

use std::time::Duration;

use evenkeel_core::placement::catalog::{KeyspaceId, ShardId};
use evenkeel_engine::store::TRANSFER_PREFIX;
use evenkeel_model::SHORT_LIFETIME_MS_MAX;
use evenkeel_node::api::{KeyspaceInfo, Mode};
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::inventory::keyspaces;
use super::keys::{Checked, ask, command, scan};
use crate::random::Random;
use crate::reports::text::word;
use crate::scenarios::plan::small;
use crate::simulation::{World, host_name, world};
use crate::workloads::commands::clock_error_ms;
use crate::workloads::keyspaces::probe::{self, Probe};

const ORACLE: &str = "expiry";
/// The time in which an idle node deletes an expired key, even a spilled one.
const DELETION_DELAY_MAX: Duration = Duration::from_secs(2);
/// One small run in this many is checked, and each in which keys are spilled.
const RUNS_PER_CHECK: u64 = 6;

/// Call when the cluster has converged, before any key is read back.
pub(crate) async fn check(simulation: &World) {
    let plan = &simulation.plan;
    let is_drawn = Random::new(plan.seed, ORACLE).below(RUNS_PER_CHECK) == 0;
    let is_due = small::is_small(plan) && (is_drawn || plan.knobs.has_point("node/shelve-all"));
    if !is_due || clock_error_ms(plan) != 0 {
        return;
    }

    simulation.note("nobody names a key until the short TTLs have passed");
    simulated::sleep_true(Duration::from_millis(SHORT_LIFETIME_MS_MAX as u64) + DELETION_DELAY_MAX)
        .await;

    let work = || async {
        let world = &*world();
        for info in keyspaces(world) {
            let checked = match info.mode {
                Mode::PrimaryReplica => check_copies(world, &info),
                mode if mode.uses_consensus() => check_count(world, &info).await,
                _ => Ok(()),
            };
            if let Err((claim, key)) = checked {
                world.fail_keyspace(ORACLE, claim, (info.number, Some(&key)), Vec::new());
            }
        }
        true
    };
    // Each request has its own limit.
    probe::run_within(simulation, Duration::from_secs(3_600), work).await;
}

/// `DBSIZE` counts the stored keys, and `SCAN` lists the live ones.
async fn check_count(world: &World, info: &KeyspaceInfo) -> Checked {
    for node in 0..if world.plan.knobs.redirect { world.hosts.len() } else { 1 } {
        let mut probe = Probe::new(world, info.number).pinned_to(node);
        let replies = ask(&mut probe, &[command("DBSIZE", b"")]).await?;
        let listed = scan(&mut probe, None).await?;
        let transfers = scan(&mut probe, Some(&[TRANSFER_PREFIX, b"*"].concat())).await?;

        let live_count = listed.len() + transfers.len();
        if let [Reply::Integer(stored_count)] = replies[..]
            && live_count < stored_count as usize
        {
            let claim = format!(
                "`{}` stores {stored_count} keys, of which {live_count} are live",
                info.name
            );
            return Err((claim, Vec::new()));
        }
    }
    Ok(())
}

fn check_copies(world: &World, info: &KeyspaceInfo) -> Checked {
    let Some(keyspace) = info.id.map(KeyspaceId) else { return Ok(()) };
    let overdue_ms = 1..evenkeel_runtime::clock::wall_ms() - DELETION_DELAY_MAX.as_millis() as u64;

    for (node, host) in world.hosts.iter().enumerate() {
        let Some(running) = host.node.borrow().upgrade() else { continue };
        let shards = (0..info.shards.len() as u16).map(|shard| ShardId { keyspace, shard });
        let mut items = shards.filter_map(|shard| running.cached_items(shard)).flatten();
        if let Some((key, (_, at_ms))) = items.find(|(_, (_, at_ms))| overdue_ms.contains(at_ms)) {
            let claim = format!(
                "{} still stores {}, which expired at {at_ms}",
                host_name(node),
                word(&key)
            );
            return Err((claim, key));
        }
    }
    Ok(())
}
