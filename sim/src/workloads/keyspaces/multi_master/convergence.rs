//! Checks the multi-master keyspaces after healing: all moves complete, all nodes return the same
//! siblings, all tombstones are purged, and the final state has every write that must survive.
//!
//! **Invariant.** The check reads only at `one`, so read repair cannot hide a gap in anti-entropy.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::client::split_siblings;
use super::{EVENTUAL, KEYSPACES, REGISTERS, SIBLINGS, VERSIONED, WORKLOAD, may_lose_data};
use crate::checkers::stale_reads::{Key, Sent, WriteId};
use crate::environment::fault::NodeIndex;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};
use crate::workloads::auxiliary;
use crate::workloads::keyspaces::client::write_id;
use crate::workloads::keyspaces::{probe, words};

/// The replicas have this many times `SERVE_TIMEOUT` to converge.
const PROBE_COUNT: u32 = 2;
const COMPARISON_PAUSE: Duration = Duration::from_secs(1);
/// A fault-free run with fewer acknowledged writes has tested nothing.
const ACKNOWLEDGED_COUNT_MIN: u64 = 10;

/// The siblings of each key, as `VGET key DETAILS` returns them.
type State = Vec<(Key, Vec<Reply>)>;

/// Call after the clients have stopped.
pub(crate) async fn check(world: &World) {
    check_work(world);
    if keyspace_numbers(world).is_empty() {
        return;
    }
    for _ in 0..PROBE_COUNT {
        if probe::run(world, wait_and_verify).await {
            return;
        }
    }
    let claim = format!(
        "the multi-master keyspaces do not converge within {:?}: {}",
        PROBE_COUNT * SERVE_TIMEOUT,
        world.keyspaces.borrow().multi_master.divergence
    );
    world.fail(WORKLOAD.oracle(), claim, Vec::new());
}

fn check_work(world: &World) {
    if !world.plan.knobs.has_workload(WORKLOAD) {
        return;
    }
    let shared = &world.keyspaces.borrow().multi_master;
    let (writes, conflicts) = (shared.acknowledged_count, shared.conflict_count);
    let work = format!(
        "multi-master clients had {writes} acknowledged writes and {conflicts} reads with siblings"
    );
    world.note(&work);
    let is_undisturbed = world.plan.faults.is_empty() && world.script.is_none();
    if is_undisturbed && (writes < ACKNOWLEDGED_COUNT_MIN || conflicts == 0) {
        world.fail("work", format!("{work} in a run without faults"), Vec::new());
    }
}

fn keyspace_numbers(world: &World) -> Vec<u8> {
    let nodes = || world.hosts.iter().filter_map(|host| host.node.borrow().upgrade());
    let numbers = KEYSPACES.into_iter().map(|(number, _)| number);
    numbers.filter(|number| nodes().any(|node| node.has_keyspace(*number))).collect()
}

async fn wait_and_verify() -> bool {
    let world = &*world();
    let state = loop {
        match converged_state(world).await {
            Ok(state) => break state,
            Err(divergence) => world.keyspaces.borrow_mut().multi_master.divergence = divergence,
        }
        runtime::sleep(COMPARISON_PAUSE).await;
    };
    world.note("the multi-master keyspaces have converged");
    if !may_lose_data(&world.plan) {
        world.keyspaces.borrow_mut().multi_master.checker.stabilize_acknowledged();
    }
    if let Err(claim) = state.iter().try_for_each(|(key, siblings)| verify(world, *key, siblings)) {
        world.fail(WORKLOAD.oracle(), format!("after convergence, {claim}"), Vec::new());
    }
    true
}

/// Returns the state that all nodes agree on, or why they have not converged.
async fn converged_state(world: &World) -> Result<State, String> {
    (0..world.hosts.len()).try_for_each(|node| check_moves(world, node))?;
    let first = read_state(world, 0).await?;
    for node in 1..world.hosts.len() {
        let other = read_state(world, node).await?;
        if let Some((((keyspace, key), left), (_, right))) =
            first.iter().zip(&other).find(|(left, right)| left != right)
        {
            return Err(format!(
                "key {key} in keyspace {keyspace} has the siblings {left:?} on {} and {right:?} \
                 on {}",
                host_name(0),
                host_name(node)
            ));
        }
    }
    // A tombstone is kept if it depends on the last writes of a replica that has lost its data.
    for (index, host) in world.hosts.iter().enumerate().filter(|_| !may_lose_data(&world.plan)) {
        let count = host.node.borrow().upgrade().map(|node| node.multi_master_status().tombstones);
        if let Some(count @ 1..) = count {
            return Err(format!("{} still has {count} tombstones", host_name(index)));
        }
    }
    Ok(first)
}

fn check_moves(world: &World, index: NodeIndex) -> Result<(), String> {
    let name = host_name(index);
    let node = world.hosts[index].node.borrow().upgrade().ok_or(format!("{name} is down"))?;
    let numbers = keyspace_numbers(world);
    for keyspace in node.keyspaces().iter().filter(|it| numbers.contains(&it.number)) {
        if let Some(shard) = keyspace.shards.iter().find(|it| it.replicas != it.in_sync) {
            return Err(format!(
                "{name} reports that a shard of `{}` is still moving from {:?} to {:?}",
                keyspace.name, shard.in_sync, shard.replicas
            ));
        }
    }
    Ok(())
}

/// Reads every key through one node, which answers from its own store if it is a replica.
async fn read_state(world: &World, node: NodeIndex) -> Result<State, String> {
    let unreachable = || format!("{} does not answer", host_name(node));
    let unexpected = |reply: &Reply| format!("{} replies {reply:?}", host_name(node));
    let mut session = auxiliary::connect(world, node).await.ok_or_else(unreachable)?;
    let mut state = State::new();
    for number in keyspace_numbers(world) {
        let setup = [words(&format!("SELECT {number}")), words("CONSISTENCY one")];
        let replies = session.exchange(&setup).await.map_err(|_| unreachable())?;
        if let Some(reply) = replies.iter().find(|reply| reply.is_error()) {
            return Err(unexpected(reply));
        }
        let first = if number == SIBLINGS { VERSIONED.start } else { REGISTERS.start };
        for key in first..EVENTUAL.end {
            let command = words(&format!("VGET key:{key} DETAILS"));
            let replies = session.exchange(&[command]).await.map_err(|_| unreachable())?;
            let (_, siblings) =
                split_siblings(&replies[0]).ok_or_else(|| unexpected(&replies[0]))?;
            state.push(((number, key), siblings.to_vec()));
        }
    }
    Ok(state)
}

/// Checks the final state of a key as if a quorum read had returned it.
fn verify(world: &World, key: Key, siblings: &[Reply]) -> Result<(), String> {
    let values = siblings.iter().map(sibling_value).collect::<Result<Vec<_>, _>>()?;
    let shared = &mut *world.keyspaces.borrow_mut();
    if VERSIONED.contains(&key.1) {
        let checker = &mut shared.multi_master.checker;
        let began = checker.tick();
        return checker.quorum_read(key, began, &values.into_iter().flatten().collect::<Vec<_>>());
    }
    let sent = Sent { time: shared.checker.tick(), position: 0 };
    match values.first() {
        _ if !REGISTERS.contains(&key.1) => Ok(()),
        Some(Some(id)) => shared.checker.read(key, sent, *id),
        _ => shared.checker.miss(key, sent),
    }
}

/// Returns the write that set a sibling, or `None` for a delete.
fn sibling_value(sibling: &Reply) -> Result<Option<WriteId>, String> {
    let value = match sibling {
        Reply::Array(fields) => fields.first(),
        _ => None,
    };
    match value {
        Some(Reply::Null) => Ok(None),
        _ => value.and_then(write_id).map(Some).ok_or(format!("a sibling is {sibling:?}")),
    }
}
