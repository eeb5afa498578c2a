//! The workloads of the command model. Clients send generated commands on small groups of keys, most of
//! which they share, and each group's history is checked against the model. A workload's name only
//! selects a `Mix`. See docs/internals/command-checking.md.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `mix` | what each workload sends |
//! | `groups` | which groups are in use, and the next pipeline on one of them |
//! | `client` | sends a pipeline and records it |
//! | `detours` | changes the connection's state within a pipeline |
//! | `keyspace` | the keyspace of each mode, and what it may lose |
//!
//! **Invariant.** The check depends only on the commands and their replies, not on the generator, so any
//! subset of a decision log is a valid run.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_model::history::{self, History, Verdict};
use evenkeel_model::{Command, Reply, text};
use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use self::client::Client;
pub(crate) use self::client::{clock_error_ms, convert};
use self::groups::Groups;
use self::keyspace::Keyspace;
use self::mix::Mix;
use super::keyspaces::probe::{self, RETRY_PAUSE};
use super::{named, replay};
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::reports::text::seconds;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};

mod client;
mod detours;
mod groups;
mod keyspace;
mod mix;

/// The prefix of all keys of these workloads. A group adds a client's number and its own.
pub(crate) const PREFIX: &str = "model:";
const ORACLE: &str = "commands";
/// One pipeline in this many is followed by a change of node.
const PIPELINES_PER_CONNECTION: u64 = 50;
/// The effort after which a history counts as undecided, in evaluations of the model.
const STEP_COUNT_MAX: usize = 5_000;
/// The last reads of the healed cluster take this many keys at a time.
const READ_COUNT: usize = 16;

/// The state that the clients share with the simulation.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// The part of the decision log of all named workloads.
    decisions: Vec<DecisionRecord>,
    /// The history of each group, by its prefix, with the number of its workload's first client.
    histories: BTreeMap<Vec<u8>, (u32, History)>,
    /// The groups of each workload, by that number.
    groups: BTreeMap<u32, Groups>,
    /// A log was too full to record an expiry, so an expired key may reappear.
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
    for workload in NamedWorkload::all().filter(|it| it.oracle() == ORACLE) {
        named::start_hosts(world, workload, move |number| run(workload, number));
    }
}

async fn run(workload: NamedWorkload, number: u32) {
    let world = &*world();
    let mut client = Client::new(world, workload, number);
    if world.script.is_none() {
        return run_random(world, &mut client).await;
    }
    let is_own = |it: &DecisionRecord| it.client == number;
    let connector = client.clone();
    let connect = async |node| connector.connect(world, node).await;
    let send = async |session, record: &DecisionRecord| {
        let Some(commands) = text::parse(&record.steps) else {
            world.fail("capsule", format!("`{}` is not a command", record.steps), Vec::new());
            return None;
        };
        client.send(world, session, &commands).await.map(|(session, _)| session)
    };
    replay::replay(world, is_own, connect, send).await;
}

async fn run_random(world: &World, client: &mut Client) {
    let workload = client.workload;
    let number = client.number;
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", workload.name()));
    let mix = Mix::of(world, workload);
    let think_us = if client.only_reads() { mix.think_us.min(30_000) } else { mix.think_us };
    let think_us = think_us * u64::from(workload.clients_times(&world.plan.knobs));
    let mut node = 0;
    let mut session = None;
    loop {
        let rest = Duration::from_micros(1 + random.below(world.bursts.think_us(think_us)));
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
        let Some(open) = session.take().filter(|_| random.below(PIPELINES_PER_CONNECTION) != 0)
        else {
            let any = random.below(world.hosts.len() as u64) as NodeIndex;
            node = client.moved.take().unwrap_or(any);
            decide(node, &[]);
            session = client.connect(world, node).await;
            continue;
        };
        let commands = groups::draw(world, client, &mix, &mut random);
        decide(node, &commands);
        session = client.send(world, open, &commands).await.map(|(session, _)| session);
    }
}

/// Reads every key of every group, including those that no client has touched since before a fault. Call
/// after the cluster has converged.
pub(crate) async fn read_back(simulation: &World) {
    let work = async || {
        let world = &*world();
        let prefixes = Vec::from_iter(world.commands.borrow().histories.keys().cloned());
        for prefix in prefixes {
            read_group(world, &prefix).await;
        }
        true
    };
    if !probe::run_within(simulation, 4 * SERVE_TIMEOUT, work).await {
        let claim = format!("the healed cluster does not serve the keys of {PREFIX}");
        simulation.fail("service", claim, Vec::new());
    }
}

async fn read_group(world: &World, prefix: &[u8]) {
    let (first, keys) = {
        let (first, history) = &world.commands.borrow().histories[prefix];
        (*first, Vec::from_iter(history.keys().map(Vec::from)))
    };
    // The number of a group's only client, so that its earlier commands still count as alone.
    let owner = str::from_utf8(prefix).ok().and_then(|it| it.split(':').nth(1)?.parse().ok());
    let workload = NamedWorkload::of_client(first).expect("a workload has started the group");
    let mut client = Client::new(world, workload, owner.unwrap_or(first));
    for keys in keys.chunks(if world.plan.knobs.redirect { 1 } else { READ_COUNT }) {
        let on_each =
            |name: &str| Vec::from_iter(keys.iter().map(|key| vec![name.into(), key.clone()]));
        let types = until_answered(world, &mut client, &on_each("TYPE")).await;
        let mut reads = Vec::new();
        for (key, kind) in keys.iter().zip(&types) {
            let expiry = || vec![b"PEXPIRETIME".to_vec(), key.clone()];
            reads.extend(history::read_all(key, kind).into_iter().flat_map(|it| [it, expiry()]));
        }
        until_answered(world, &mut client, &reads).await;
    }
}

async fn until_answered(world: &World, client: &mut Client, commands: &[Command]) -> Vec<Reply> {
    let mut node = (simulated::now_ns() % world.hosts.len() as u64) as NodeIndex;
    while !commands.is_empty() {
        if let Some(session) = client.connect(world, node).await
            && let Some((_, Some(replies))) = client.send(world, session, commands).await
        {
            return replies;
        }
        match client.moved.take() {
            Some(leader) => node = leader,
            None => runtime::sleep(RETRY_PAUSE).await,
        }
    }
    Vec::new()
}

/// Checks the history of each group so far.
pub(crate) fn verify(world: &World) {
    let mut checked_count = 0;
    let mut undecided_count = 0;
    let mut violations = Vec::new();
    let histories = &world.commands.borrow().histories;
    for (first, history) in histories.values() {
        let workload = NamedWorkload::of_client(*first).expect("a workload has started the group");
        let keyspace = Keyspace::of(world, workload);
        match history.check(keyspace.tolerance(world, history), STEP_COUNT_MAX) {
            Verdict::Explained(count) => checked_count += count,
            Verdict::Undecided => undecided_count += 1,
            Verdict::Violated(violation) => violations.push((keyspace.number, violation)),
        }
    }
    if let Some((keyspace, violation)) = violations.into_iter().min_by_key(|(_, it)| it.ended_ns) {
        let claim =
            format!("in the pipeline of {}, {}", seconds(violation.sent_ns), violation.claim);
        world.known.set(Some(Duration::from_nanos(violation.ended_ns)));
        world.fail_keyspace(ORACLE, claim, (keyspace, Some(&violation.key)), Vec::new());
    } else if !histories.is_empty() {
        let count = histories.len();
        world.note(&format!(
            "the model explains {checked_count} operations; {undecided_count} of {count} groups are undecided"
        ));
        if 10 < count && count < 2 * undecided_count {
            world.fail("work", "most groups of keys are undecided".to_owned(), Vec::new());
        }
    }
}
