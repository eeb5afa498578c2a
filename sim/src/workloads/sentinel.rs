//! Checks `listen.sentinel` in a healed cluster that has the `redis-port` workload.
//!
//! **Invariant.** All nodes come to name one master and list the others, and `ROLE` confirms that. After a failover
//! through any node they name another one, and each tells its subscribers.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_runtime::{self as runtime, simulated};
use evenkeel_wire::reply::Reply;

use super::keyspaces::probe;
use super::named::{NamedClient as _, PREFIX};
use super::push_session::PushSession;
use super::redis_port;
use crate::environment::fault::{NodeIndex, node_name};
use crate::reports::text::describe;
use crate::simulation::check_phase::SERVE_TIMEOUT;
use crate::simulation::{World, world};

const PORT: u16 = 26_379;
/// The time that a change has to reach all nodes and their subscribers.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// The manual says about a second. The failure timeout may be almost twice the default.
const SWITCH_TIME_MAX: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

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

/// Asks a node for the master during the faults. While that node can write, it must soon stop naming one that is down.
pub(super) async fn check_master(world: &World, node: NodeIndex) -> Option<()> {
    let mut sentinel = PushSession::connect_to(world, (node, address(node)), &[]).await?;
    let mut writer = PushSession::connect(world, node, &[]).await?;
    let mut named_down = None;
    loop {
        let Reply::Array(words) = sentinel.ask("SENTINEL GET-MASTER-ADDR-BY-NAME jobs", 1).await?
        else {
            return None;
        };
        let master =
            (0..world.hosts.len()).find(|it| words[0] == Reply::bulk(host_of(world, *it)))?;
        if world.hosts[master].node.borrow().upgrade().is_some() {
            return Some(());
        }

        let now_ns = simulated::now_ns();
        let (_, since_ns) =
            *named_down.filter(|(known, _)| *known == master).get_or_insert((master, now_ns));
        named_down = Some((master, since_ns));
        if SWITCH_TIME_MAX < Duration::from_nanos(now_ns - since_ns) {
            let [asked, master] = [node, master].map(node_name);
            let claim = format!(
                "{asked} still names {master}, which has been down for {SWITCH_TIME_MAX:?}"
            );
            redis_port::Client::fail(world, claim);
            return None;
        }

        // A write that is late or fails shows that the node has lacked a quorum.
        writer
            .with_timeout(POLL_INTERVAL)
            .ask(&format!("INCR {PREFIX}sentinel"), 1)
            .await?
            .into_result()
            .ok()?;
        runtime::sleep(POLL_INTERVAL / 2).await;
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

    let words = [host_of(world, master), redis_port::address(master).port().to_string()];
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

fn host_of(world: &World, node: NodeIndex) -> String {
    if world.plan.knobs.names { node_name(node) } else { address(node).ip().to_string() }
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
