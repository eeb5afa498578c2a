//! The `commands` workloads and `many-keys`. Each client sends generated commands on its own keys,
//! and checks every reply against the reference model. See docs/internals/command-checking.md.
//!
//! **Invariant.** The checker depends only on the commands and their replies, not on the generator,
//! so any subset of a decision log is a valid run.

use std::time::Duration;

use evenkeel_model::{Command, Generator, GeneratorOptions, text};
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Protocol;

use self::client::Client;
pub(crate) use self::client::clock_error_ms;
use self::keyspace::Keyspace;
use super::clients::Session;
use super::{named, replay};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::{NamedWorkload, Replication};
use crate::simulation::{World, world};

mod client;
mod keyspace;

/// The prefix of all keys of these workloads.
pub(crate) const PREFIX: &str = "model:";
/// Maximum pause between two command sequences.
const THINK_US: u64 = 40_000;
/// One sequence in this many is followed by a change of node.
const SEQUENCES_PER_CONNECTION: u64 = 50;
/// The keys of `many-keys`. Together they take about twice the 256 KiB of index pages above which a
/// checkpoint writes a bucket in slices.
const MANY_KEYS_COUNT: usize = 1_000;
const MANY_KEYS_PADDING: usize = 500;
/// Memory budget in bytes that holds the collections of all clients, including replaced ones.
const COLLECTIONS_BYTES_MIN: u64 = 16 << 20;

/// The state that the clients share with the simulation.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The part of the decision log of all named workloads.
    decisions: Vec<DecisionRecord>,
    /// A log was too full to record an expiry, so an expired key may reappear from now on.
    pub(crate) has_unlogged_expiry: bool,
}

impl Shared {
    pub(crate) fn record(&mut self, decision: DecisionRecord) {
        self.decisions.push(decision);
    }

    /// Adds the clients' entries to the rest of the decision log.
    pub(crate) fn merge_into(&self, mut log: Vec<DecisionRecord>) -> Vec<DecisionRecord> {
        if !self.decisions.is_empty() {
            log.extend_from_slice(&self.decisions);
            log.sort_by_key(|record| record.at_ns);
        }
        log
    }
}

/// Starts the workloads that the plan enables or the replayed decision log has entries for.
pub(crate) fn start_all(world: &World) {
    let of_modes = Replication::ALL.iter().map(|(_, mode)| mode.commands());
    for workload in [NamedWorkload::Commands, NamedWorkload::ManyKeys].into_iter().chain(of_modes) {
        named::start_hosts(world, workload, move |number| run(workload, number));
    }
}

async fn run(workload: NamedWorkload, number: u32) {
    let world = &*world();
    let prefix = format!("{PREFIX}{number}:");
    // One client of `commands` sends its commands one by one, and the others send pipelines.
    let mut client = Client::new(world, number, &prefix, number % 10 != 1);
    match world.script {
        None => run_random(world, &mut client, workload, prefix).await,
        Some(_) => run_recorded(world, &mut client).await,
    }
    let count = client.checker.checked_count();
    world.note(&format!("client {number} checked {count} replies against the model"));
}

/// One client of `commands` reads from replicas, if those reads are linearizable.
async fn connect(world: &World, number: u32, node: NodeIndex) -> Option<Session> {
    // The model has the replies of RESP2.
    let session = Session::connect_with(
        World::client_address(node),
        world.plan.knobs.client_timeout,
        Protocol::Resp2,
    )
    .await?;
    if let Some(keyspace) = Keyspace::of(number) {
        return keyspace.select(world, session).await;
    }
    if number % 10 == 2 && world.plan.knobs.replica_staleness.is_zero() {
        return session.reading_replicas(Duration::ZERO).await;
    }
    Some(session)
}

fn generator_options(world: &World, workload: NamedWorkload, prefix: String) -> GeneratorOptions {
    let (tag_count, keys_per_tag, key_padding) = match workload {
        NamedWorkload::ManyKeys => (1, MANY_KEYS_COUNT, MANY_KEYS_PADDING),
        // In redirect mode, all keys of a command must be in one shard.
        _ if world.plan.knobs.redirect => (1, 6, 0),
        // Each key that may be forgotten doubles the states of the model.
        NamedWorkload::PrimaryReplicaCommands => (2, 2, 0),
        _ => (4, 3, 0),
    };
    let database = Keyspace::of(workload.clients().start).map_or(0, |keyspace| keyspace.number);
    GeneratorOptions { prefix, tag_count, keys_per_tag, key_padding, database }
}

async fn run_random(world: &World, client: &mut Client, workload: NamedWorkload, prefix: String) {
    let number = client.number;
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", workload.name()));
    let mut generator =
        Generator::new(random.next_u64(), generator_options(world, workload, prefix));
    if !matches!(workload, NamedWorkload::ManyKeys | NamedWorkload::MultiMasterCommands)
        && COLLECTIONS_BYTES_MIN <= world.plan.knobs.memory_bytes
    {
        generator.enable_collections();
        generator.enable_streams();
        // The extra keys are too many for a model in which each may be forgotten.
        if world.plan.seed.is_multiple_of(3) && workload != NamedWorkload::PrimaryReplicaCommands {
            generator.enable_extras();
        }
    }
    let (mut node, mut session) = (0, None);
    loop {
        let rest = Duration::from_micros(1 + random.below(THINK_US));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide = |node, commands: &[Command]| {
            let connect = DecisionRecord::connect(due_ns, number, node);
            let record = DecisionRecord { steps: text::print(commands), ..connect };
            world.commands.borrow_mut().record(record);
        };
        runtime::sleep(rest).await;
        if !world.asks.get() {
            return decide(node, &[]); // Records only when the client stopped.
        }
        if random.below(SEQUENCES_PER_CONNECTION) == 0 {
            session = None;
        }
        let Some(open) = session.take() else {
            let any = random.below(world.hosts.len() as u64) as NodeIndex;
            node = client.moved.take().unwrap_or(any);
            decide(node, &[]);
            session = connect(world, number, node).await;
            continue;
        };
        // While one shard is down, the deletion fails, and the other shards must still get commands.
        let deletion = generator.retire_unknown_keys(&client.checker).filter(|_| random.coin());
        let commands = match &deletion {
            Some(deletion) => vec![deletion.clone()],
            None if workload == NamedWorkload::ManyKeys && random.coin() => {
                vec![generator.draw_bulk()]
            }
            None => draw(world, number, &mut generator),
        };
        decide(node, &commands);
        let failure_count = client.failure_count;
        session = client.send(world, open, &commands).await;
        if let Some(deletion) = deletion.filter(|_| failure_count == client.failure_count) {
            generator.confirm_deletion(&deletion);
        }
    }
}

fn draw(world: &World, client: u32, generator: &mut Generator) -> Vec<Command> {
    loop {
        let commands = generator.draw();
        if can_check(world, client, &commands) {
            return commands;
        }
    }
}

/// Returns whether the model describes these commands in this run.
fn can_check(world: &World, client: u32, commands: &[Command]) -> bool {
    let Some(first) = commands.first() else { return false };
    match &first[0].to_ascii_uppercase()[..] {
        _ if Keyspace::of(client)
            .is_some_and(|it| !commands.iter().all(|command| it.can_check(command))) =>
        {
            false
        }
        // They would delete the keys of the other clients.
        b"FLUSHDB" | b"FLUSHALL" => false,
        b"KEYRANGE" => world.plan.knobs.ranges,
        // In redirect mode, such a command covers only the shards that the node leads.
        _ => !(world.plan.knobs.redirect && evenkeel_model::covers_keyspace(first)),
    }
}

async fn run_recorded(world: &World, client: &mut Client) {
    let number = client.number;
    let is_own = |record: &DecisionRecord| record.client == number;
    let connect = async |node| connect(world, number, node).await;
    let send = async |session, record: &DecisionRecord| match text::parse(&record.steps) {
        Some(commands) if can_check(world, number, &commands) => {
            client.send(world, session, &commands).await
        }
        Some(_) => Some(session),
        None => {
            world.fail("capsule", format!("`{}` is not a command", record.steps), Vec::new());
            None
        }
    };
    replay::replay(world, is_own, connect, send).await;
}
