//! The workloads for keyspaces that are created at run time. In each, one client keeps creating,
//! altering and dropping keyspaces of one replication mode, while several others use the same keys.
//!
//! A step in the decision log is a keyspace number and a pipeline, such as `2 SET 7;MGET 7 9`, or
//! an admin command. Values are chosen when a step runs, so any subset of a log is a valid run.
//! A pipeline that starts with `MULTI` is a transaction.
//! No keyspace number is used twice, because a node with an old map may still serve a dropped
//! keyspace.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use self::client::Client;
use self::session::{Session, is_typed};
use super::tables::{Settings, TYPED_CALLS};
use super::{bursts, named, replay};
use crate::checkers::merges::MergeChecker;
use crate::checkers::stale_reads::{Key, StaleReadChecker};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::{World, world};

pub(crate) mod capacity;
mod client;
pub(crate) mod eviction;
pub(crate) mod failover;
mod homes;
pub(crate) mod instants;
pub(crate) mod losses;
pub(crate) mod merging_types;
pub(crate) mod multi_master;
pub(crate) mod paxos;
mod primary_replica;
pub(crate) mod probe;
pub(crate) mod rebalancer;
pub(crate) mod refills;
pub(crate) mod regions;
pub(crate) mod resharding;
pub(crate) mod sequences;
mod session;
pub(crate) mod splits;
pub(crate) mod transfers;
pub(crate) mod warm_restart;
pub(crate) mod zones;

/// No keyspace has more keys.
const KEY_COUNT_MAX: u64 = 48;
/// Maximum pause between two pipelines, and between two admin commands.
const THINK_US: u64 = 20_000;
const ADMIN_THINK_US: u64 = 2_000_000;
/// One pipeline in this many is followed by a change of node.
const PIPELINES_PER_CONNECTION: u64 = 30;
/// The commands of a pipeline, with their usual weights.
const VERBS: &[(&str, usize)] = &[
    ("FLUSHDB", 1),
    ("SET", 69),
    ("SETNX", 10),
    ("SETXX", 10),
    ("GETSET", 10),
    ("PSETEX", 10),
    ("MSET", 10),
    ("DEL", 15),
    ("GETDEL", 5),
    ("MGET", 80),
    ("GET", 180),
];

/// The state that the clients share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    checker: StaleReadChecker,
    losses: losses::Losses,
    primary_replica: primary_replica::Keyspaces,
    paxos: paxos::Keyspaces,
    multi_master: multi_master::Shared,
    merges: MergeChecker,
    /// The result of the latest probe.
    has_passed: bool,
}

/// Starts the clients of each workload that the plan enables or the replayed log has entries for.
pub(crate) fn start_all(world: &World) {
    rebalancer::start(world);
    resharding::start(world);
    for workload in
        [NamedWorkload::PrimaryReplica, NamedWorkload::PaxosKeyspaces, NamedWorkload::MultiMaster]
    {
        named::start_hosts(world, workload, move |number| run(workload, number));
    }
}

async fn run(workload: NamedWorkload, number: u32) {
    let world = &*world();
    let mut client = Client::new(workload);
    if world.script.is_some() {
        let is_own = |record: &DecisionRecord| record.client == number;
        let connect = async |node| Session::connect(world, (workload, number), node).await;
        let send =
            async |open, record: &DecisionRecord| client.send(world, open, &record.steps).await;
        replay::replay(world, is_own, connect, send).await;
    } else {
        run_random(world, &mut client, number).await;
    }
    if workload != NamedWorkload::MultiMaster {
        world.note(&format!(
            "client {number} had {} hits and {} misses",
            client.hits, client.misses
        ));
    }
}

async fn run_random(world: &World, client: &mut Client, number: u32) {
    let workload = client.workload;
    let is_admin = number == workload.clients().start;
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", workload.name()));
    let mut node = 0;
    let mut connection = None;
    let usual_us = THINK_US * u64::from(workload.clients_times(&world.plan.knobs));
    loop {
        let is_creating = || {
            workload == NamedWorkload::MultiMaster
                && multi_master::missing_keyspace(world).is_some()
        };
        let waits_long = is_admin && connection.is_some() && !is_creating();
        let think_us = match waits_long {
            true if workload == NamedWorkload::PaxosKeyspaces && splits::is_enabled(world) => {
                ADMIN_THINK_US / 6
            }
            true => ADMIN_THINK_US,
            false if is_stalled(world, workload) => usual_us / bursts::SPEEDUP,
            false => world.bursts.think_us(usual_us),
        };
        let rest = Duration::from_micros(1 + random.below(think_us));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide = |node, steps: &str| {
            let connect = DecisionRecord::connect(due_ns, number, node);
            world
                .commands
                .borrow_mut()
                .record(DecisionRecord { steps: steps.to_owned(), ..connect });
        };
        runtime::sleep(rest).await;
        if !world.asks.get() {
            return decide(node, ""); // Records only when the client stopped.
        }
        let Some(open) = connection.take().filter(|_| random.below(PIPELINES_PER_CONNECTION) != 0)
        else {
            node = random.below(world.hosts.len() as u64) as NodeIndex;
            decide(node, "");
            connection = Session::connect(world, (workload, number), node).await;
            continue;
        };
        let steps = draw_step(world, workload, number, &mut random);
        decide(node, &steps);
        connection = client.send(world, open, &steps).await;
    }
}

fn draw_step(world: &World, workload: NamedWorkload, number: u32, random: &mut Random) -> String {
    let shared = &mut *world.keyspaces.borrow_mut();
    let admin = |command: String| format!("EVENKEEL KEYSPACE {command}");
    let draw_pipeline = |(keyspace, key_count), random: &mut Random| {
        // The three keys of a pipeline must differ.
        let keys = (keyspace, world.bursts.key_count(key_count).max(3));
        match is_typed(world, workload, number) {
            true => draw_batch(keys, random),
            false => draw_pipeline(keys, is_stalled(world, workload), random),
        }
    };
    match (workload, number == workload.clients().start) {
        (NamedWorkload::MultiMaster, true) => admin(multi_master::draw_change(world, random)),
        (NamedWorkload::MultiMaster, false) => {
            let role = NamedWorkload::usual_client(number);
            multi_master::draw_step(role, is_typed(world, workload, number), random)
        }
        (NamedWorkload::PaxosKeyspaces, true) => admin(shared.paxos.draw_change(world, random)),
        (NamedWorkload::PaxosKeyspaces, false) => {
            let keyspace = shared.paxos.draw_keyspace(random);
            let scans = splits::is_enabled(world) && !is_typed(world, workload, number);
            match scans && random.below(4) == 0 {
                true => format!("{} {}", keyspace.0, random.pick(&splits::SCANS).0),
                false => draw_pipeline(keyspace, random),
            }
        }
        (_, true) => admin(shared.primary_replica.draw_change(world, random)),
        (_, false) => draw_pipeline(shared.primary_replica.draw_keyspace(random), random),
    }
}

fn is_stalled(world: &World, workload: NamedWorkload) -> bool {
    world.bursts.is_stalled(if workload == NamedWorkload::PaxosKeyspaces {
        "split"
    } else {
        workload.name()
    })
}

fn draw_pipeline(
    (keyspace, key_count): (u8, u64),
    is_uniform: bool,
    random: &mut Random,
) -> String {
    let key = random.below(key_count);
    let length = *random.pick(&[1, 1, 1, 2, 4]);
    if random.below(16) == 0 {
        let [second, third] = [1, 2].map(|step| (key + step * 7) % key_count);
        return format!("{keyspace} MULTI;GETSET {key};MSET {second} {third};MGET {third} {key}");
    }
    let command = |_| {
        let [second, third] = [1, 2].map(|step| (key + step * 7) % key_count);
        let weighted = |it: &'static (&str, usize)| {
            std::iter::repeat_n(it.0, if is_uniform { 1 } else { it.1 })
        };
        let mut verbs = VERBS.iter().flat_map(weighted);
        let position = random.below(verbs.clone().count() as u64) as usize;
        match verbs.nth(position).expect("the position is below the count") {
            "FLUSHDB" => "FLUSHDB".to_owned(),
            "MSET" => format!("MSET {key} {second}"),
            "MGET" => format!("MGET {key} {second} {third}"),
            verb => format!("{verb} {key}"),
        }
    };
    format!("{keyspace} {}", (0..length).map(command).collect::<Vec<_>>().join(";"))
}

/// Draws a pipeline of the commands that the typed API has.
fn draw_batch((keyspace, key_count): (u8, u64), random: &mut Random) -> String {
    let all = Vec::from_iter(TYPED_CALLS.iter().flat_map(|(_, verbs)| *verbs).copied());
    let key = random.below(key_count);
    let length = *random.pick(&[1, 1, 1, 2, 4]);
    let mut verbs = Vec::from_iter((0..length).map(|_| *random.pick(&all)));
    if verbs.contains(&"SCAN") {
        verbs = vec!["SCAN"]; // A batch cannot contain a scan.
    }
    let commands = verbs.iter().map(|verb| format!("{verb} {key}"));
    format!("{keyspace} {}", commands.collect::<Vec<_>>().join(";"))
}

pub(crate) fn draw_settings(world: &World, mode: Replication, random: &mut Random) -> Settings {
    let settings = Settings::draw(
        mode,
        world.plan.server_count(),
        multi_master::may_lose_data(&world.plan),
        random,
    );
    match mode == Replication::Paxos && world.plan.knobs.has_workload(NamedWorkload::Raft) {
        true => settings.with("REPLICATION", "raft"),
        false => settings,
    }
}

/// Like `draw_settings`, with the rarer settings too.
fn draw_all_settings(world: &World, mode: Replication, random: &mut Random) -> Settings {
    let settings = draw_settings(world, mode, random);
    let mut own = Random::new(world.plan.seed, &settings.create("newest", 0));
    settings.with_newest(mode, &mut own)
}

/// Records a violation, with the operations on its key.
fn fail(world: &World, workload: NamedWorkload, claim: String, (keyspace, key): Key) {
    let key = format!("key:{key}");
    world.fail_keyspace(workload.oracle(), claim, (keyspace, Some(key.as_bytes())), Vec::new());
}

pub(crate) fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}
