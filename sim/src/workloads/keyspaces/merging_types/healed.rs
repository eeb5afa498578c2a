//! The checks of the `merging-types` workload after healing.
//!
//! **Invariant.** They read only at `one`, so read repair cannot hide a gap in anti-entropy.

use std::ops::Range;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::{self, network};
use evenkeel_wire::reply::Reply;

use super::{Client, GROUP_NS, KEYS, KEYSPACE, draw_write, read, select, write};
use crate::checkers::merges::Reach;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::text::describe;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};
use crate::workloads::keyspaces::{probe, zones};
use crate::workloads::named::{self, NamedClient};
use crate::workloads::push_session::PushSession;

const PARTITION_COUNT: usize = 3;
const WRITES_PER_PARTITION: usize = 90;
/// The groups of keys that are used in those partitions, and nowhere else.
const GROUPS: Range<u64> = 10_000..10_002;
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// All nodes are cut off from each other.
pub(super) struct Partition<'a>(&'a World);

impl<'a> Partition<'a> {
    pub(super) fn begin(world: &'a World) -> Partition<'a> {
        world.note("all nodes are cut off from each other");
        for (from, to) in Partition::links(world) {
            network::block(world.id(from), world.id(to));
        }
        Partition(world)
    }

    pub(super) fn end(self, random: &mut Random) {
        let Partition(world) = self;
        for (from, to) in Partition::links(world) {
            // Otherwise the messages only arrive late.
            if random.below(4) == 0 {
                network::reset(world.id(from), world.id(to));
            }
            network::unblock(world.id(from), world.id(to));
        }
    }

    fn links(world: &World) -> impl Iterator<Item = (NodeIndex, NodeIndex)> {
        let count = world.hosts.len();
        let pairs = (0..count).flat_map(move |from| (0..count).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to)
    }
}

/// Checks the keys of the clients, which must have stopped.
pub(crate) async fn check_convergence(simulation: &World) {
    let end = simulated::now_ns() / GROUP_NS + 1;
    run(simulation, move || async move { converge(&world(), 0..end).await }).await;
}

/// Cuts all nodes off from each other while each replica takes writes. The model then allows only one result for
/// each counter and member.
pub(crate) async fn check_partitions(simulation: &World) {
    for round in 0..PARTITION_COUNT {
        run(simulation, move || async move {
            let world = &*world();
            if let Err(claim) = write_in_partition(world, round).await {
                Client::fail(world, claim);
            }
            converge(world, GROUPS).await
        })
        .await;
    }
}

pub(super) async fn run<F>(world: &World, work: impl Fn() -> F + Send + Sync + 'static)
where
    F: Future<Output = bool> + 'static,
{
    let limit = 2 * SERVE_TIMEOUT;
    if named::is_enabled(world, Client::WORKLOAD) && !probe::run_within(world, limit, work).await {
        Client::fail(world, format!("the replicas do not converge within {limit:?}"));
    }
}

async fn write_in_partition(world: &World, round: usize) -> Result<(), String> {
    let mut sessions = Vec::new();
    for node in replicas(world).await {
        sessions.push((node, connect(world, node).await));
    }
    let partition = Partition::begin(world);
    let mut random = Random::new(world.plan.seed, &format!("partition {round}"));
    for _ in 0..WRITES_PER_PARTITION {
        let side = random.below(sessions.len() as u64) as usize;
        let (node, session) = &mut sessions[side];
        let verb = draw_write(&mut random);
        let reach = Reach::Isolated(*node);
        let operand = 100 * random.between(GROUPS.start, GROUPS.end - 1) + 10 * random.below(8);
        let reply = write(world, session, reach, verb, operand).await;
        let reply =
            reply.ok_or_else(|| format!("{} does not answer by itself", host_name(*node)))?;
        if reply.error_kind().is_some_and(|kind| !kind.is_out_of_capacity()) {
            return Err(format!("{} replies {} by itself", host_name(*node), describe(&reply)));
        }
    }
    partition.end(&mut random);
    Ok(())
}

/// Waits until all nodes have the same keys, and checks those.
pub(super) async fn converge(world: &World, groups: Range<u64>) -> bool {
    loop {
        let mut states = Vec::new();
        for node in 0..world.hosts.len() {
            states.push(read_all(world, node, groups.clone()).await);
        }
        if states.iter().all(|state| state.is_some() && *state == states[0]) {
            break;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
    // Equal replies do not show that a repeated add has arrived.
    probe::Probe::new(world, 0).ask("EVENKEEL REPAIR merging 0").await;
    // A former replica may still have to hand its writes over.
    let current = replicas(world).await;
    let has_keys = |node: NodeIndex| {
        let keyspaces = world.hosts[node].node.borrow().upgrade().map(|it| it.keyspaces());
        keyspaces.iter().flatten().any(|it| it.number == KEYSPACE && it.status.keys != 0)
    };
    while (0..world.hosts.len()).any(|node| !current.contains(&node) && has_keys(node)) {
        runtime::sleep(POLL_INTERVAL).await;
    }
    world.keyspaces.borrow_mut().merges.converged();
    for node in current {
        while read_all(world, node, groups.clone()).await.is_none() {
            runtime::sleep(POLL_INTERVAL).await;
        }
    }
    true
}

async fn read_all(world: &World, node: NodeIndex, groups: Range<u64>) -> Option<Vec<Reply>> {
    let mut session = connect(world, node).await;
    let mut replies = Vec::new();
    for (group, key) in groups.flat_map(|group| (0..KEYS.len()).map(move |key| (group, key))) {
        replies.push(read(world, &mut session, Reach::One, group, key).await?.into_result().ok()?);
    }
    Some(replies)
}

pub(super) async fn connect(world: &World, node: NodeIndex) -> PushSession {
    loop {
        if let Some(mut session) = PushSession::connect(world, node, &[]).await
            && select(world, &mut session).await.is_some()
        {
            return session;
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the replicas of the keyspace's shard, once all nodes agree that it is not moving.
pub(super) async fn replicas(world: &World) -> Vec<NodeIndex> {
    loop {
        let keyspaces = zones::running(world).flat_map(|node| node.keyspaces());
        let shards =
            Vec::from_iter(keyspaces.filter(|it| it.number == KEYSPACE).flat_map(|it| it.shards));
        if let Some(first) = shards.first()
            && shards.iter().all(|it| it.replicas == first.replicas && it.in_sync == first.replicas)
        {
            return (0..world.hosts.len())
                .filter(|it| first.replicas.contains(&host_name(*it)))
                .collect();
        }
        runtime::sleep(POLL_INTERVAL).await;
    }
}
