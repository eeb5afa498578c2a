//! Checks `listen.sentinel` in a healed cluster that has the `redis-port` workload.
//!
//! **Invariant.** All nodes come to name one master and list the others, and `ROLE` confirms that. After a failover
//! through any node they name another one, and each tells its subscribers.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime as runtime;
use evenkeel_wire::reply::Reply;

use super::keyspaces::probe;
use super::named::NamedClient as _;
use super::push_session::PushSession;
use super::redis_port;
use crate::environment::fault::{NodeIndex, node_name};
use crate::reports::text::describe;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};

const PORT: u16 = 26_379;
/// The time that a change has to reach all nodes and their subscribers.
const SETTLING_TIME: Duration = Duration::from_secs(1);

pub(crate) fn address(node: NodeIndex) -> SocketAddr {
    SocketAddr::new(World::client_address(node).ip(), PORT)
}

pub(crate) async fn check(simulation: &World) {
    let work = async || {
        let world = &*world();
        while let Err(reason) = fail_over(world).await {
            world.note(&format!("a trial of the sentinels has failed: {reason}"));
            runtime::sleep(SETTLING_TIME).await;
        }
        true
    };
    let is_enabled = simulation.plan.knobs.has_workload(redis_port::Client::WORKLOAD);
    if is_enabled && !probe::run(simulation, work).await {
        let claim = "the sentinels of the healed cluster do not agree, or do not fail over";
        redis_port::Client::fail(simulation, claim.to_owned());
    }
}

/// Fails with the step that went wrong.
async fn fail_over(world: &World) -> Result<(), String> {
    let greeting = ["SUBSCRIBE +switch-master".to_owned()];
    let mut sentinels = Vec::new();
    for node in 0..world.hosts.len() {
        let session = PushSession::connect_to(world, (node, address(node)), &greeting).await;
        sentinels.push(session.ok_or_else(|| silent(node))?);
    }
    let old = agreed_master(world, &mut sentinels).await?;

    runtime::sleep(SETTLING_TIME).await;
    let asked = world.plan.seed as usize % sentinels.len();
    let sentinel = sentinels[asked].with_timeout(SERVE_TIMEOUT);
    let reply = sentinel.ask("SENTINEL FAILOVER jobs", 1).await.ok_or_else(|| silent(asked))?;
    if reply != Reply::OK {
        return Err(format!("{} answers the failover with {}", node_name(asked), describe(&reply)));
    }

    runtime::sleep(SETTLING_TIME).await;
    let new = agreed_master(world, &mut sentinels).await?;
    if new == old {
        return Err(format!("{} is still the master after the failover", old[0]));
    }

    let message = Reply::bulk(format!("jobs {} {}", old.join(" "), new.join(" ")));
    let was_told = |it: &PushSession| it.pushes.iter().any(|parts| parts.last() == Some(&message));
    match sentinels.iter().find(|sentinel| !was_told(sentinel)) {
        Some(sentinel) => Err(format!("{} sends no `+switch-master`", node_name(sentinel.node()))),
        None => Ok(()),
    }
}

/// Returns the master's host and port. The host is a name if the nodes are configured by name.
async fn agreed_master(
    world: &World,
    sentinels: &mut [PushSession],
) -> Result<[String; 2], String> {
    let mut masters = Vec::new();
    for node in 0..sentinels.len() {
        let role = role_of(world, node).await.ok_or_else(|| silent(node))?;
        masters.extend((role == Reply::bulk("master")).then_some(node));
    }
    let [master] = masters[..] else {
        return Err(format!("{} nodes have the role `master`", masters.len()));
    };

    let address = redis_port::address(master);
    let host = if world.plan.knobs.names { node_name(master) } else { address.ip().to_string() };
    let words = [host, address.port().to_string()];
    let expected = Reply::Array(words.clone().map(Reply::bulk).into());
    let other_count = sentinels.len() - 1;

    for sentinel in sentinels {
        let name = node_name(sentinel.node());
        let lines = "SENTINEL GET-MASTER-ADDR-BY-NAME jobs\nSENTINEL REPLICAS jobs\nSENTINEL SENTINELS jobs";
        let replies = sentinel.ask_each(lines).await.ok_or_else(|| silent(sentinel.node()))?;
        if replies[0] != expected {
            let named = describe(&replies[0]);
            return Err(format!("{name} names {named}, but the master is {}", node_name(master)));
        }
        for (kind, reply) in ["replicas", "sentinels"].iter().zip(&replies[1..]) {
            if !matches!(reply, Reply::Array(rows) if rows.len() == other_count) {
                return Err(format!(
                    "{name} does not list {other_count} {kind}: {}",
                    describe(reply)
                ));
            }
        }
    }
    Ok(words)
}

async fn role_of(world: &World, node: NodeIndex) -> Option<Reply> {
    let mut session =
        PushSession::connect_to(world, (node, redis_port::address(node)), &[]).await?;
    let Reply::Array(parts) = session.ask("ROLE", 1).await? else { return None };
    parts.into_iter().next()
}

fn silent(node: NodeIndex) -> String {
    format!("{} does not answer", node_name(node))
}
