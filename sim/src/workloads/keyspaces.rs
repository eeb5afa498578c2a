//! The `primary-replica` workload. Several clients read and write the same keys, in `shared` and in
//! a small keyspace that another client keeps creating, altering and dropping.
//!
//! A step in the decision log is a keyspace number and a pipeline, such as `2 SET 7;MGET 7 9`, or
//! an admin command. Values are chosen when a step runs, so any subset of a log is a valid run.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use self::client::Client;
use super::{auxiliary, replay};
use crate::checkers::stale_reads::StaleReadChecker;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, world};

mod client;
pub(crate) mod failover;

const WORKLOAD: NamedWorkload = NamedWorkload::PrimaryReplica;
/// The number of the keyspace `shared`.
const SHARED: u8 = 2;
/// The small keyspaces are numbered from here on. No number is used twice.
const FIRST_SMALL: u8 = 100;
const SHARED_KEY_COUNT: u64 = 48;
/// The values of these keys take more than a small keyspace's budget.
const SMALL_KEY_COUNT: u64 = 20;
/// Maximum pause between two pipelines, and between two admin commands.
const THINK_US: u64 = 20_000;
const ADMIN_THINK_US: u64 = 2_000_000;
/// One pipeline in this many is followed by a change of node.
const PIPELINES_PER_CONNECTION: u64 = 30;

/// The state that the clients share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    checker: StaleReadChecker,
    /// Number of small keyspaces whose creation was requested.
    created_count: u8,
    /// Whether the last of them is meant to exist.
    has_small: bool,
    /// The result of the latest stage of the failover check.
    has_passed: bool,
}

/// Starts the clients if the plan enables the workload or the replayed log has entries for it.
pub(crate) fn start_all(world: &World) {
    let mut recorded = world.script.iter().flatten().map(NamedWorkload::of);
    if world.plan.knobs.has_workload(WORKLOAD) || recorded.any(|it| it == Some(WORKLOAD)) {
        for number in WORKLOAD.clients() {
            let address = IpAddr::from([10, 2, (number >> 8) as u8, number as u8]);
            simulated::create_node(&format!("client-{number}"), address, move || run(number));
        }
    }
}

async fn run(number: u32) {
    let world = &*world();
    let mut client = Client::default();
    if world.script.is_some() {
        let is_own = |record: &DecisionRecord| record.client == number;
        let connect = async |node| Some((auxiliary::connect(world, node).await?, 0));
        let send =
            async |open, record: &DecisionRecord| client.send(world, open, &record.steps).await;
        replay::replay(world, is_own, connect, send).await;
    } else {
        run_random(world, &mut client, number).await;
    }
    world.note(&format!("client {number} had {} hits and {} misses", client.hits, client.misses));
}

async fn run_random(world: &World, client: &mut Client, number: u32) {
    let is_admin = number == WORKLOAD.clients().start;
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", WORKLOAD.name()));
    let (mut node, mut connection) = (0, None);
    loop {
        let think_us = if is_admin && connection.is_some() { ADMIN_THINK_US } else { THINK_US };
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
            connection = auxiliary::connect(world, node).await.map(|session| (session, 0));
            continue;
        };
        let steps = match is_admin {
            true => draw_admin_command(world, &mut random),
            false => draw_pipeline(&world.primary_replica.borrow(), &mut random),
        };
        decide(node, &steps);
        connection = client.send(world, open, &steps).await;
    }
}

fn draw_pipeline(shared: &Shared, random: &mut Random) -> String {
    let (keyspace, key_count) = match shared.has_small && random.below(3) == 0 {
        true => (FIRST_SMALL + shared.created_count - 1, SMALL_KEY_COUNT),
        false => (SHARED, SHARED_KEY_COUNT),
    };
    let (key, length) = (random.below(key_count), *random.pick(&[1, 1, 1, 2, 4]));
    let command = |_| {
        let [second, third] = [1, 2].map(|step| (key + step * 7) % key_count);
        match random.below(400) {
            0 => "FLUSHDB".to_owned(),
            1..70 => format!("SET {key}"),
            70..80 => format!("SETNX {key}"),
            80..90 => format!("SETXX {key}"),
            90..100 => format!("GETSET {key}"),
            100..110 => format!("PSETEX {key}"),
            110..120 => format!("MSET {key} {second}"),
            120..135 => format!("DEL {key}"),
            135..140 => format!("GETDEL {key}"),
            140..220 => format!("MGET {key} {second} {third}"),
            _ => format!("GET {key}"),
        }
    };
    format!("{keyspace} {}", (0..length).map(command).collect::<Vec<_>>().join(";"))
}

fn draw_admin_command(world: &World, random: &mut Random) -> String {
    let shared = &mut *world.primary_replica.borrow_mut();
    let replicas = 1 + random.below(world.hosts.len().min(3) as u64);
    let command = if !shared.has_small && shared.created_count < u8::MAX - FIRST_SMALL {
        let number = FIRST_SMALL + shared.created_count;
        (shared.created_count, shared.has_small) = (shared.created_count + 1, true);
        format!(
            "CREATE small-{number} REPLICATION primary-replica NUMBER {number} REPLICAS {replicas} \
             SHARDS {} MEMORY-MAX 65536 EVICTION {}",
            random.pick(&[1, 3, 8]),
            random.pick(&["fifo", "lru", "lfu", "s3-fifo", "auto", "none"]),
        )
    } else {
        let number = FIRST_SMALL + shared.created_count - 1;
        shared.has_small &= random.below(3) != 0;
        match shared.has_small {
            true => format!("ALTER small-{number} REPLICAS {replicas}"),
            false => format!("DROP small-{number}"),
        }
    };
    format!("EVENKEEL KEYSPACE {command}")
}

fn fail(world: &World, claim: String) {
    world.fail(WORKLOAD.oracle(), claim, Vec::new());
}

fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}
