//! Checks the multi-master keyspaces after healing: all moves complete, all nodes return the same
//! siblings, all tombstones are purged, and the final state has every write that must survive.
//!
//! **Invariant.** The check reads only at `one`, so read repair cannot hide a gap in anti-entropy.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::client::split_siblings;
use super::plain::{Start, check_read};
use super::{
    EVENTUAL, KEYSPACES, REGISTERS, SIBLINGS, TIMED, VERSIONED, WORKLOAD, may_be_full,
    may_lose_data,
};
use crate::checkers::stale_reads::{Key, WriteId};
use crate::environment::fault::NodeIndex;
use crate::reports::text::{describe, describe_all};
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};
use crate::workloads::auxiliary;
use crate::workloads::keyspaces::client::write_id;
use crate::workloads::keyspaces::{fail, probe, words};

/// The replicas have this many times `SERVE_TIMEOUT` to converge.
const PROBE_COUNT: u32 = 2;
const COMPARISON_PAUSE: Duration = Duration::from_secs(1);
/// Number of keys that are read at one time.
const PIPELINE_LENGTH: usize = 4;
/// A fault-free run with fewer acknowledged writes has tested nothing.
const ACKNOWLEDGED_COUNT_MIN: u64 = 10;

/// The siblings of each key, as `VGET key DETAILS` returns them.
type State = Vec<(Key, Vec<Reply>)>;

/// Why the replicas have not converged, and the key that shows it.
#[derive(Debug, Default)]
pub(super) struct Divergence(String, Option<Key>);

impl From<String> for Divergence {
    fn from(reason: String) -> Divergence {
        Divergence(reason, None)
    }
}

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
    let Divergence(reason, key) =
        std::mem::take(&mut world.keyspaces.borrow_mut().multi_master.divergence);
    let limit = PROBE_COUNT * SERVE_TIMEOUT;
    let claim = format!("the multi-master keyspaces do not converge within {limit:?}: {reason}");
    match key {
        Some(key) => fail(world, WORKLOAD, claim, key),
        None => world.fail_keyspace(WORKLOAD.oracle(), claim, (SIBLINGS, None), Vec::new()),
    }
}

fn check_work(world: &World) {
    if !world.plan.knobs.has_workload(WORKLOAD) {
        return;
    }
    let shared = &world.keyspaces.borrow().multi_master;
    let writes = shared.acknowledged_count;
    let conflicts = shared.conflict_count;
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
    let (start, state) = loop {
        let start = Start::now(world);
        match converged_state(world).await {
            Ok(state) => break (start, state),
            Err(divergence) => world.keyspaces.borrow_mut().multi_master.divergence = divergence,
        }
        runtime::sleep(COMPARISON_PAUSE).await;
    };
    world.note("the multi-master keyspaces have converged");
    if !may_lose_data(&world.plan) {
        world.keyspaces.borrow_mut().multi_master.checker.stabilize_acknowledged();
    }
    for (key, siblings) in &state {
        if let Err(claim) = verify(world, *key, start, siblings) {
            fail(world, WORKLOAD, format!("after convergence, {claim}"), *key);
        }
    }
    true
}

/// Returns the state that all nodes agree on, or why they have not converged.
async fn converged_state(world: &World) -> Result<State, Divergence> {
    (0..world.hosts.len()).try_for_each(|node| check_moves(world, node))?;
    for node in 0..world.hosts.len() {
        check_tombstones(world, node).await?;
    }
    let first = read_state(world, 0).await?;
    for node in 1..world.hosts.len() {
        let other = read_state(world, node).await?;
        if let Some((((keyspace, key), left), (_, right))) =
            first.iter().zip(&other).find(|((key, left), (_, right))| !agree(*key, left, right))
        {
            let reason = format!(
                "key {key} in keyspace {keyspace} has the siblings {} on {} and {} on {}",
                describe_all(left),
                host_name(0),
                describe_all(right),
                host_name(node)
            );
            return Err(Divergence(reason, Some((*keyspace, *key))));
        }
    }
    Ok(first)
}

/// Whether a value has expired depends on the node's clock, so of a timed key only the times count.
fn agree(key: Key, left: &[Reply], right: &[Reply]) -> bool {
    let skipped = usize::from(TIMED.contains(&key.1));
    let compared = |sibling| fields(sibling).get(skipped..);
    left.iter().map(compared).eq(right.iter().map(compared))
}

/// Asks the node, because only its own clock decides which keys have expired.
async fn check_tombstones(world: &World, index: NodeIndex) -> Result<(), String> {
    let count = async {
        let mut session = auxiliary::connect(world, index).await?;
        let reply = session.exchange(&[words("INFO all")]).await.ok()?.pop()?;
        let (Reply::Bulk(info) | Reply::Verbatim { text: info, .. }) = reply else { return None };
        let mut lines = std::str::from_utf8(&info).ok()?.lines();
        lines.find_map(|line| line.strip_prefix("multi_master_tombstones:")?.parse::<u64>().ok())
    };
    match count.await {
        Some(0) => Ok(()),
        Some(count) => Err(format!("{} still has {count} tombstones", host_name(index))),
        None => Err(format!("{} does not report its tombstones", host_name(index))),
    }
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
async fn read_state(world: &World, node: NodeIndex) -> Result<State, Divergence> {
    let unreachable = || format!("{} does not answer", host_name(node));
    let unexpected = |reply: &Reply| format!("{} replies {}", host_name(node), describe(reply));
    let mut session = auxiliary::connect(world, node).await.ok_or_else(unreachable)?;
    let mut state = State::new();
    for number in keyspace_numbers(world) {
        let setup = [words(&format!("SELECT {number}")), words("CONSISTENCY one")];
        let replies = session.exchange(&setup).await.map_err(|_| unreachable())?;
        if let Some(reply) = replies.iter().find(|reply| reply.is_error()) {
            return Err(unexpected(reply).into());
        }
        let first = if number == SIBLINGS { VERSIONED.start } else { REGISTERS.start };
        for keys in Vec::from_iter(first..TIMED.end).chunks(PIPELINE_LENGTH) {
            let both = |key| [format!("VGET key:{key} DETAILS"), format!("GET key:{key}")];
            let commands = Vec::from_iter(keys.iter().flat_map(both).map(|it| words(&it)));
            let replies = session.exchange(&commands).await.map_err(|_| unreachable())?;
            for (&key, [all, winner]) in keys.iter().zip(replies.as_chunks().0) {
                let (_, siblings) = split_siblings(all).ok_or_else(|| unexpected(all))?;
                if latest(siblings).unwrap_or(&Reply::Null) != winner {
                    let reason = format!(
                        "{} to GET, but has the siblings {}",
                        unexpected(winner),
                        describe_all(siblings)
                    );
                    return Err(Divergence(reason, Some((number, key))));
                }
                state.push(((number, key), siblings.to_vec()));
            }
        }
    }
    Ok(state)
}

/// Returns the value of the first sibling with the latest timestamp.
fn latest(siblings: &[Reply]) -> Option<&Reply> {
    let timestamp =
        |fields: &&[Reply]| if let [_, Reply::Integer(ms), _] = fields { *ms } else { 0 };
    siblings.iter().rev().map(fields).max_by_key(timestamp)?.first()
}

/// Returns a sibling's value, timestamp and expiry time.
fn fields(sibling: &Reply) -> &[Reply] {
    if let Reply::Array(fields) = sibling { fields } else { &[] }
}

/// Checks the final state of a key as if a quorum read had returned it.
fn verify(world: &World, key: Key, start: Start, siblings: &[Reply]) -> Result<(), String> {
    let values = siblings.iter().map(sibling_value).collect::<Result<Vec<_>, _>>()?;
    if VERSIONED.contains(&key.1) {
        let checker = &mut world.keyspaces.borrow_mut().multi_master.checker;
        let began = checker.tick();
        return checker.quorum_read(key, began, &values.into_iter().flatten().collect::<Vec<_>>());
    }
    // A full replica purges a delete before it has met every earlier write at `one`.
    if EVENTUAL.contains(&key.1) && (may_lose_data(&world.plan) || may_be_full(&world.plan)) {
        return Ok(());
    }
    check_read(world, key, start, values.first().copied().flatten())
}

/// Returns the write that set a sibling, or `None` for a delete.
fn sibling_value(sibling: &Reply) -> Result<Option<WriteId>, String> {
    let value = fields(sibling).first();
    match value {
        Some(Reply::Null) => Ok(None),
        _ => {
            value.and_then(write_id).map(Some).ok_or(format!("a sibling is {}", describe(sibling)))
        }
    }
}
