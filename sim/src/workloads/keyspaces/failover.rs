//! Checks that the healed cluster is useful as a cache, since one that always misses would satisfy
//! the checker: `shared` gets its second copy back, and keeps every key when a node is isolated.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::reply::Reply;

use super::{SHARED, WORKLOAD, fail, words};
use crate::checkers::history::Outcome;
use crate::environment::fault::NodeIndex;
use crate::environment::injector;
use crate::simulation::check_phase::{CONNECT_TIMEOUT, converge, is_done_within};
use crate::simulation::{World, host_name, world};
use crate::workloads::auxiliary;
use crate::workloads::clients::{Session, moved_to};

/// Enough keys that every node is the primary of some.
const KEY_COUNT: u32 = 32;
/// The healed network may still reset a connection, and a failover during the refill loses keys.
const ATTEMPT_COUNT: u8 = 3;
/// Time that a stage, or the recovery after the isolation, may take.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
enum Stage {
    /// Writes the keys and waits until they have two copies.
    Write,
    /// Reads them.
    Read,
}

pub(crate) async fn check(world: &Rc<World>) {
    if !world.plan.knobs.has_workload(WORKLOAD) || world.plan.node_count < 3 {
        return;
    }
    let away = host_name(world.plan.victim);
    // Longer than a failover, which includes the election of a leader for the placement map.
    let isolation = Duration::from_micros(60 * world.plan.knobs.heartbeat_us);
    for attempt in 0..ATTEMPT_COUNT {
        if !run_stage(world, Stage::Write, 2 * attempt).await {
            return fail(world, format!("`shared` has no second copy after {TIMEOUT:?}"));
        }
        world.note(&format!("{away} is isolated, to check that `shared` keeps its keys"));
        injector::isolate(world, world.plan.victim, isolation).await;
        let has_all_keys = run_stage(world, Stage::Read, 2 * attempt + 1).await;
        simulated::sleep_true(CONNECT_TIMEOUT).await;
        if has_all_keys {
            is_done_within(TIMEOUT, converge(world)).await;
            return;
        }
    }
    fail(
        world,
        format!("`shared` lost keys each of {ATTEMPT_COUNT} times that {away} was isolated"),
    );
}

/// Runs a stage on a new client host, and returns whether it succeeded in time.
async fn run_stage(world: &World, stage: Stage, number: u8) -> bool {
    world.primary_replica.borrow_mut().has_passed = false;
    let (name, address) = (format!("cache-probe-{number}"), IpAddr::from([10, 4, 0, number + 1]));
    let client = simulated::create_node(&name, address, move || run_client(stage, number / 2));
    while simulated::is_running(client) {
        simulated::sleep_true(Duration::from_millis(5)).await;
    }
    world.primary_replica.borrow().has_passed
}

async fn run_client(stage: Stage, attempt: u8) {
    let world = &*world();
    let mut probe = Probe { world, node: 0, session: None };
    let work = async {
        for key in 0..KEY_COUNT {
            match stage {
                Stage::Write => _ = probe.ask(&format!("SET probe:{key} {attempt}")).await,
                Stage::Read => {
                    let reply = probe.ask(&format!("GET probe:{key}")).await;
                    if reply != Reply::bulk(attempt.to_string()) {
                        return false;
                    }
                }
            }
        }
        while probe.ask("WAIT 1 0").await != Reply::Integer(1) {
            runtime::sleep(RETRY_PAUSE).await;
        }
        true
    };
    let has_passed = runtime::timeout(TIMEOUT, work).await == Ok(true);
    world.primary_replica.borrow_mut().has_passed = has_passed;
}

/// A client that follows redirections and retries until it gets a reply that is not an error.
struct Probe<'a> {
    world: &'a World,
    node: NodeIndex,
    session: Option<Session>,
}

impl Probe<'_> {
    async fn ask(&mut self, command: &str) -> Reply {
        loop {
            let moved = match self.try_once(command).await {
                Some(Reply::Error(text)) => moved_to(self.world, &Outcome::Refused(text)),
                Some(reply) => return reply,
                None => None,
            };
            self.session = None;
            self.node = moved.unwrap_or((self.node + 1) % self.world.hosts.len());
            runtime::sleep(RETRY_PAUSE).await;
        }
    }

    async fn try_once(&mut self, command: &str) -> Option<Reply> {
        if self.session.is_none() {
            self.session = auxiliary::connect(self.world, self.node).await;
        }
        let commands = [words(&format!("SELECT {SHARED}")), words(command)];
        let mut replies = self.session.as_mut()?.exchange(&commands).await.ok()?;
        // After a failed `SELECT`, the command has run in another keyspace.
        replies.pop().filter(|_| replies.first().is_some_and(|select| !select.is_error()))
    }
}
