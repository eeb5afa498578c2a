//! After healing, sends the requests of a new keyspace to several nodes, and checks where its leader goes.
//!
//! **Invariant.** Spread and alternating requests move no leader. Steady ones bring it to their node, and each of them
//! is applied once and gets no error.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_node::api::KeyspaceShard;
use evenkeel_runtime::{self as runtime, simulated};
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::probe::{self, Probe};
use super::rebalancer::{Checked, administer_unless, keyspaces};
use super::words;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::scenarios::plan::{NamedWorkload, Setting};
use crate::simulation::{World, host_name, world};
use crate::workloads::auxiliary;
use crate::workloads::clients::Session;

const NAME: &str = "homed";
const NUMBER: u8 = 230;
/// With this delay, a node needs most requests for one second, and for about the last twelve.
const DELAY: Duration = Duration::from_secs(12);
const THINK: Duration = Duration::from_millis(25);
const SPREAD_TIME: Duration = Duration::from_secs(6);
const BURST_TIME: Duration = Duration::from_secs(2);
const MOVE_TIME_MAX: Duration = Duration::from_secs(40);

struct Client<'a> {
    world: &'a World,
    /// One for each node.
    sessions: Vec<Session>,
    count: i64,
}

/// Runs in a third of the seeds that have homes.
pub(super) async fn check(simulation: &Rc<World>) -> Checked {
    let plan = &simulation.plan;
    let mut random = Random::new(plan.seed, NAME);
    let has_members = plan.server_count() < simulation.hosts.len();
    if !plan.knobs.promises_one_redis() || has_members || random.below(3) != 0 {
        return Ok(());
    }

    // A cache stays where it is for a subscriber, and a small pool could evict the counter.
    let may_be_cache = plan.knobs.setting(Setting::MemoryPoolKib).is_none()
        && !plan.knobs.has_workload(NamedWorkload::Notifications)
        && !plan.knobs.has_workload(NamedWorkload::RedisPort);
    let is_cache = may_be_cache && random.coin();
    let mode = if is_cache { "primary-replica" } else { *random.pick(&["paxos", "raft"]) };
    administer(simulation, &format!("REBALANCER SET DELAY-MS {}", DELAY.as_millis())).await?;
    let create = format!("KEYSPACE CREATE {NAME} REPLICATION {mode} NUMBER {NUMBER} SHARDS 1");
    administer(simulation, &create).await?;

    let work = move || async move {
        let world = &*world();
        let result = run(world, is_cache).await;
        result.map_err(|claim| world.fail("rebalancer", claim, Vec::new())).is_ok()
    };
    if !probe::run_within(simulation, 2 * MOVE_TIME_MAX, work).await {
        return Err(format!("the client of `{NAME}` does not finish"));
    }
    administer(simulation, &format!("KEYSPACE DROP {NAME}")).await
}

/// If the reply to a command is lost, its repetition is rejected.
async fn administer(world: &World, command: &str) -> Checked {
    administer_unless(world, command, |kind| kind == ErrorKind::Rejected).await
}

async fn run(world: &World, is_cache: bool) -> Checked {
    let mut client = Client::connect(world).await.ok_or("a node refuses a connection")?;
    let nodes = Vec::from_iter(0..world.hosts.len());

    // An idle keyspace may just be on its way to the master.
    client.send(&nodes, SPREAD_TIME / 2).await?;
    let KeyspaceShard { leader, replicas, .. } = shard(world);
    let mut others = nodes.clone();
    others.retain(|node| Some(host_name(*node)) != leader);
    others.retain(|node| is_cache || replicas.contains(&host_name(*node)));

    client.send(&nodes, SPREAD_TIME / 2).await?;
    for node in others.iter().take(2) {
        client.send(&[*node], BURST_TIME).await?;
    }
    client.send(&nodes, BURST_TIME).await?;
    if shard(world).leader != leader {
        return Err(format!("`{NAME}` has left {leader:?} under spread and alternating requests"));
    }

    let home = *others.last().expect("a cluster with a rebalancer has several nodes");
    let until_ns = simulated::now_ns() + MOVE_TIME_MAX.as_nanos() as u64;
    while shard(world).leader != Some(host_name(home)) {
        if until_ns < simulated::now_ns() {
            let state = shard(world);
            return Err(format!("{} gets all requests of `{NAME}`: {state:?}", host_name(home)));
        }
        client.send(&[home], BURST_TIME / 4).await?;
    }
    client.send(&nodes, BURST_TIME / 4).await
}

impl Client<'_> {
    async fn connect(world: &World) -> Option<Client<'_>> {
        let mut sessions = Vec::new();
        for node in 0..world.hosts.len() {
            Probe::new(world, NUMBER).pinned_to(node).ask("GET count").await;
            let mut session = auxiliary::connect(world, node).await?;
            session.exchange(&[words(&format!("SELECT {NUMBER}"))]).await.ok()?;
            sessions.push(session);
        }
        Some(Client { world, sessions, count: 0 })
    }

    /// Increments the counter through these nodes in turn.
    async fn send(&mut self, nodes: &[NodeIndex], duration: Duration) -> Checked {
        let until_ns = simulated::now_ns() + duration.as_nanos() as u64;
        for &node in nodes.iter().cycle().take_while(|_| simulated::now_ns() < until_ns) {
            // A pipeline keeps the rate up on slow links.
            let commands = vec![words("INCR count"); 8];
            let wanted = Vec::from_iter((self.count + 1..=self.count + 8).map(Reply::Integer));
            let replies = self.sessions[node].exchange(&commands).await.ok();
            if replies.as_ref() != Some(&wanted) {
                let leader = shard(self.world).leader;
                return Err(format!(
                    "{} answers {replies:?} after {} increments of `{NAME}`, which {leader:?} leads",
                    host_name(node),
                    self.count
                ));
            }

            self.count += 8;
            runtime::sleep(THINK).await;
        }
        Ok(())
    }
}

fn shard(world: &World) -> KeyspaceShard {
    let keyspace = keyspaces(world).into_iter().find(|keyspace| keyspace.name == NAME);
    keyspace.and_then(|mut keyspace| keyspace.shards.pop()).unwrap_or_default()
}
