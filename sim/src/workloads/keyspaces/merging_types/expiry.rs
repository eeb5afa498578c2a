//! Checks keys whose TTL ends while the replicas are cut off from each other.
//!
//! One replica extends the TTLs of one group of keys in time, and the others write to them after the old expiry time.
//! The model then has every write to those keys. For a second group, nobody extends the TTLs, and the model has the
//! expiry as a remove that has seen all earlier writes.

use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_runtime::simulated;
use evenkeel_wire::error::ErrorKind;
use evenkeel_wire::reply::Reply;

use super::healed::{Partition, connect, converge, replicas, run};
use super::{Client, KEYS, write};
use crate::checkers::merges::{Effect, Reach};
use crate::random::Random;
use crate::reports::text::describe;
use crate::simulation::{World, world};
use crate::workloads::commands::clock_error_ms;
use crate::workloads::named::{NamedClient, PREFIX};
use crate::workloads::push_session::PushSession;

const FIRST_GROUP: u64 = 20_000;
const ADDING_VERBS: [&str; 5] = ["incrby", "hincrby", "hset", "sadd", "zincrby"];
/// The time within which the TTLs are set and extended.
const SETUP_MS: u64 = 1_500;
/// With clocks that are further off, the run would have to wait too long.
const CLOCK_ERROR_MS_MAX: u64 = 2_000;
const EXTENDED_TTL_MS: u64 = 3_000_000_000_000;

/// Why an attempt has ended before its check.
enum Interruption {
    /// A request was slow or has failed.
    Transient,
    /// The keyspace is full.
    Lasting,
}

pub(crate) async fn check(simulation: &World) {
    if CLOCK_ERROR_MS_MAX < clock_error_ms(&simulation.plan) {
        return;
    }
    run(simulation, || async {
        let world = &*world();
        for renewed_group in (FIRST_GROUP..).step_by(2) {
            match expire_in_partition(world, renewed_group).await {
                Ok(()) => return converge(world, renewed_group..renewed_group + 2).await,
                Err(Interruption::Transient) => {
                    runtime::sleep(Duration::from_millis(SETUP_MS)).await
                }
                Err(Interruption::Lasting) => break,
            }
        }
        true
    })
    .await;
}

async fn expire_in_partition(world: &World, renewed_group: u64) -> Result<(), Interruption> {
    let groups = [renewed_group, renewed_group + 1];
    let mut random = Random::new(world.plan.seed, &format!("expiry {renewed_group}"));
    let mut sessions = Vec::new();
    for node in replicas(world).await {
        sessions.push((Reach::Isolated(node), connect(world, node).await));
    }

    for group in groups {
        add_to_all(world, &mut sessions[0].1, Reach::Quorum, group, &mut random).await?;
    }
    converge(world, renewed_group..renewed_group + 2).await;

    let margin_ms = 2 * clock_error_ms(&world.plan) + 10;
    let ttl_ms = SETUP_MS + margin_ms;
    let setup_end_ns = simulated::now_ns() + SETUP_MS * 1_000_000;
    for key in groups.into_iter().flat_map(keys_of) {
        let lines = format!("CONSISTENCY all\nPEXPIRE {key} {ttl_ms} NX");
        accept(sessions[0].1.ask(&lines, 2).await)?;
    }

    let partition = Partition::begin(world);
    let result = async {
        let renewer = random.below(sessions.len() as u64) as usize;
        extend_ttls(world, &mut sessions[renewer].1, renewed_group, setup_end_ns).await?;

        runtime::sleep(Duration::from_millis(ttl_ms + margin_ms)).await;
        record_expiry(world, renewed_group + 1);
        for (reach, session) in &mut sessions {
            for group in groups {
                add_to_all(world, session, *reach, group, &mut random).await?;
            }
        }
        Ok(())
    }
    .await;
    partition.end(&mut random);
    result
}

async fn add_to_all(
    world: &World,
    session: &mut PushSession,
    reach: Reach,
    group: u64,
    random: &mut Random,
) -> Result<(), Interruption> {
    for verb in ADDING_VERBS {
        let operand = 100 * group + 10 * random.below(8);
        accept(write(world, session, reach, verb, operand).await)?;
    }
    Ok(())
}

async fn extend_ttls(
    world: &World,
    session: &mut PushSession,
    group: u64,
    end_ns: u64,
) -> Result<(), Interruption> {
    accept(session.ask("CONSISTENCY one", 1).await)?;
    for key in keys_of(group) {
        let lines = format!("MULTI\nPEXPIRE {key} 1 GT\nPEXPIRE {key} {EXTENDED_TTL_MS} GT\nEXEC");
        let reply = accept(session.ask(&lines, 4).await)?;
        if end_ns < simulated::now_ns() {
            return Err(Interruption::Transient);
        }
        if reply != Reply::Array(vec![Reply::Integer(0), Reply::Integer(1)]) {
            Client::fail(world, format!("the extension of {key} gets {}", describe(&reply)));
        }
    }
    Ok(())
}

fn record_expiry(world: &World, group: u64) {
    let checker = &mut world.keyspaces.borrow_mut().merges;
    let expiry = checker.begin(Reach::Quorum);
    for (key, (.., names)) in keys_of(group).zip(KEYS) {
        for name in names.concat() {
            checker.write(expiry, format!("{key} {name}"), Effect::Remove);
        }
    }
    checker.end(expiry, false);
    checker.expired();
}

fn keys_of(group: u64) -> impl Iterator<Item = String> {
    KEYS.iter().map(move |(kind, ..)| format!("{PREFIX}{kind}{group}"))
}

fn accept(reply: Option<Reply>) -> Result<Reply, Interruption> {
    let reply = reply.ok_or(Interruption::Transient)?;
    match reply.error_kind() {
        None => Ok(reply),
        Some(kind) if kind.is_out_of_capacity() || kind == ErrorKind::FailedPrecondition => {
            Err(Interruption::Lasting)
        }
        Some(_) => Err(Interruption::Transient),
    }
}
