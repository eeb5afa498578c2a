//! The main loop of a named workload's client. A step in its decision log is a verb and a number.

use std::net::IpAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;

use super::push_session::PushSession;
use super::replay;
use crate::environment::fault::NodeIndex;
use crate::random::Random;
use crate::reports::repro::DecisionRecord;
use crate::scenarios::plan::NamedWorkload;
use crate::simulation::{World, world};

pub(crate) mod keyspaces;

/// The prefix of all keys of these clients.
pub(crate) const PREFIX: &str = "named:";

pub(crate) trait NamedClient: 'static {
    const WORKLOAD: NamedWorkload;
    /// Maximum pause between two steps.
    const THINK_US: u64;

    /// Creates the client with this index among those of its workload.
    fn new(world: &World, index: u32) -> Self;
    /// Returns the commands with which each connection starts.
    fn greeting(&self) -> Vec<String>;
    fn draw(&self, world: &World, random: &mut Random) -> (&'static str, u64);
    /// Executes a step and checks the replies. `None` ends the connection.
    async fn act(
        &mut self,
        world: &World,
        session: &mut PushSession,
        step: (&str, u64),
    ) -> Option<()>;
    /// Returns the number of results that were checked.
    fn checked_count(&self) -> u64;

    fn fail(world: &World, claim: String) {
        world.fail(Self::WORKLOAD.oracle(), claim, Vec::new());
    }
}

pub(crate) fn start<C: NamedClient>(world: &World) {
    start_hosts(world, C::WORKLOAD, run::<C>);
}

/// Returns whether the plan enables a workload, or the replayed log has entries for it.
pub(crate) fn is_enabled(world: &World, workload: NamedWorkload) -> bool {
    let mut recorded = world.script.iter().flatten().map(NamedWorkload::of);
    world.plan.knobs.has_workload(workload) || recorded.any(|it| it == Some(workload))
}

/// Starts a workload's clients, if it is enabled.
pub(super) fn start_hosts<F: Future<Output = ()> + 'static>(
    world: &World,
    workload: NamedWorkload,
    run: impl Fn(u32) -> F + Copy + Send + Sync + 'static,
) {
    if is_enabled(world, workload) {
        for number in workload.clients_in(&world.plan.knobs) {
            let address = IpAddr::from([10, 2, (number >> 8) as u8, number as u8]);
            simulated::create_node(&format!("client-{number}"), address, move || run(number));
        }
    }
}

async fn run<C: NamedClient>(number: u32) {
    let world = &*world();
    let mut client =
        C::new(world, NamedWorkload::usual_client(number) - C::WORKLOAD.clients().start);
    if world.script.is_some() {
        let greeting = client.greeting();
        let connect = async |node| PushSession::connect(world, node, &greeting).await;
        let send = async |mut session, record: &DecisionRecord| {
            let (verb, operand) = record.steps.split_once(' ')?;
            client.act(world, &mut session, (verb, operand.parse().ok()?)).await.map(|()| session)
        };
        replay::replay(world, |record| record.client == number, connect, send).await;
    } else {
        run_random(world, &mut client, number).await;
    }
    let name = C::WORKLOAD.name();
    let count = client.checked_count();
    world.note(&format!("client {number} of {name} checked {count} results"));
}

async fn run_random<C: NamedClient>(world: &World, client: &mut C, number: u32) {
    let mut random = Random::new(world.plan.seed, &format!("{} {number}", C::WORKLOAD.name()));
    let mut node = 0;
    let mut session = None;
    let think_us = C::THINK_US * u64::from(C::WORKLOAD.clients_times(&world.plan.knobs));
    loop {
        let rest = Duration::from_micros(1 + random.below(world.bursts.think_us(think_us)));
        let due_ns = simulated::now_ns() + rest.as_nanos() as u64;
        let decide = |node, steps| {
            let record = DecisionRecord { steps, ..DecisionRecord::connect(due_ns, number, node) };
            world.commands.borrow_mut().record(record);
        };
        runtime::sleep(rest).await;
        if !world.asks.get() {
            return decide(node, String::new()); // Records only when the client stopped.
        }
        session = if let Some(mut open) = session {
            let (verb, operand) = client.draw(world, &mut random);
            decide(node, format!("{verb} {operand}"));
            client.act(world, &mut open, (verb, operand)).await.map(|()| open)
        } else {
            node = random.below(world.hosts.len() as u64) as NodeIndex;
            decide(node, String::new());
            PushSession::connect(world, node, &client.greeting()).await
        };
    }
}
