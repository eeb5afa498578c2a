//! After healing, moves the zones far apart, and then cuts one off while the rebalancer runs.
//!
//! **Invariant.** Every node answers each request at `one` sooner than a message reaches another zone. Until the
//! outage no leader or primary changes, and afterwards every increment has counted once.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated::{self, network};
use evenkeel_wire::reply::Reply;

use super::probe::{self, Probe};
use super::zones::{ZONE_COUNT, running};
use crate::environment::active_faults::LinkFaultGuard;
use crate::environment::fault::PartitionKind;
use crate::environment::injector;
use crate::reports::text::describe;
use crate::scenarios::plan::Setting;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, host_name, world};
use crate::workloads::push_session::PushSession;

const ORACLE: &str = "regions";
const KEYSPACE: u8 = 202;
const KEY_COUNT: usize = 4;
/// The links of a zone stall for this long, as after a few lost packets. It exceeds the default failure timeout.
const STALL: Duration = Duration::from_millis(600);
const PAUSE: Duration = Duration::from_secs(1);

type Checked = Result<(), String>;

/// One client on each node.
struct Clients {
    sessions: Vec<PushSession>,
    latency_ns: u64,
    /// The number of increments of each key.
    count: usize,
}

pub(crate) async fn check(simulation: &Rc<World>) {
    let knobs = &simulation.plan.knobs;
    let Some(latency_ms) = knobs.setting(Setting::ZoneLatencyMs) else { return };
    let outage = Duration::from_secs(knobs.setting(Setting::ZoneOutageS).unwrap_or(0));
    let links =
        (0..ZONE_COUNT).flat_map(|zone| injector::blocked(simulation, &cut(simulation, zone)));
    let _slow = Vec::from_iter(links.map(|link| {
        LinkFaultGuard::begin(simulation, Some(link), move |it| it.latency_us = latency_ms * 1_000)
    }));
    let work = move || async move {
        let world = &*world();
        if let Err(claim) = run(world, latency_ms, outage).await {
            world.fail(ORACLE, claim, Vec::new());
        }
        true
    };
    if !probe::run_within(simulation, outage + 3 * SERVE_TIMEOUT, work).await {
        simulation.fail(ORACLE, "the zones do not reach the right sums".to_owned(), Vec::new());
    }
}

async fn run(world: &World, latency_ms: u64, outage: Duration) -> Checked {
    let mut operator = Probe::new(world, 0);
    let definition = "REPLICATION multi-master CONSISTENCY one SHARDS 4";
    operator.ask(&format!("EVENKEEL KEYSPACE CREATE regions NUMBER {KEYSPACE} {definition}")).await;
    runtime::sleep(3 * PAUSE).await;
    let mut clients =
        Clients { sessions: Vec::new(), latency_ns: latency_ms * 1_000_000, count: 0 };
    for node in 0..world.hosts.len() {
        let session = PushSession::connect(world, node, &[format!("SELECT {KEYSPACE}")]).await;
        clients
            .sessions
            .push(session.ok_or_else(|| format!("{} does not answer", host_name(node)))?);
    }
    let leaders = || {
        (world.invariants.borrow().leaderships(), running(world).map(|node| node.map_epoch()).max())
    };
    let leaders_before = leaders();
    let replicas_before = replicas(world);
    for zone in 0..ZONE_COUNT {
        clients.run_while_cut_off(world, zone, STALL).await?;
        clients.run_for(2 * PAUSE).await?;
    }
    if leaders() != leaders_before {
        return Err(format!(
            "the leaders and the epoch were {leaders_before:?}, and are {:?}",
            leaders()
        ));
    }
    operator.ask("EVENKEEL REBALANCER SET DELAY-MS 1000 MOVES-MAX 64 PAUSED no").await;
    clients.run_while_cut_off(world, world.plan.victim % ZONE_COUNT, outage).await?;
    if replicas(world) != replicas_before {
        return Err(format!(
            "the replicas have moved from {replicas_before:?} to {:?}",
            replicas(world)
        ));
    }
    for (node, key) in
        (0..world.hosts.len()).flat_map(|node| (0..KEY_COUNT).map(move |key| (node, key)))
    {
        let mut probe = Probe::new(world, KEYSPACE).pinned_to(node);
        while probe.ask(&format!("GET visits{key}")).await != Reply::bulk(clients.count.to_string())
        {
            runtime::sleep(PAUSE).await;
        }
    }
    world.note(&format!("all zones have counted {} increments of each key", clients.count));
    Ok(())
}

impl Clients {
    async fn run_while_cut_off(
        &mut self,
        world: &World,
        zone: usize,
        duration: Duration,
    ) -> Checked {
        world.note(&format!("zone-{zone} is cut off for {duration:?}"));
        let links = injector::blocked(world, &cut(world, zone));
        links.iter().for_each(|&(from, to)| network::block(from, to));
        let result = self.run_for(duration).await;
        links.iter().for_each(|&(from, to)| network::unblock(from, to));
        result
    }

    async fn run_for(&mut self, duration: Duration) -> Checked {
        let end_ns = simulated::now_ns() + duration.as_nanos() as u64;
        while simulated::now_ns() < end_ns {
            for (node, session) in self.sessions.iter_mut().enumerate() {
                for key in 0..KEY_COUNT {
                    let began_ns = simulated::now_ns();
                    let reply =
                        session.ask(&format!("INCR visits{key}"), 1).await.unwrap_or(Reply::Null);
                    let took_ns = simulated::now_ns() - began_ns;
                    if !matches!(reply, Reply::Integer(_)) || self.latency_ns <= took_ns {
                        let name = host_name(node);
                        let reply = describe(&reply);
                        return Err(format!(
                            "{name} replies {reply} after {} ms",
                            took_ns / 1_000_000
                        ));
                    }
                }
                self.count += 1;
            }
            let left = Duration::from_nanos(end_ns.saturating_sub(simulated::now_ns()));
            simulated::sleep_true(PAUSE.min(left)).await;
        }
        Ok(())
    }
}

fn cut(world: &World, zone: usize) -> PartitionKind {
    PartitionKind::Halves((zone..world.hosts.len()).step_by(ZONE_COUNT).collect())
}

fn replicas(world: &World) -> Vec<Vec<String>> {
    let newest = running(world).max_by_key(|node| node.map_epoch());
    let keyspace =
        newest.into_iter().flat_map(|node| node.keyspaces()).filter(|it| it.number == KEYSPACE);
    keyspace.flat_map(|it| it.shards).map(|shard| shard.replicas).collect()
}
