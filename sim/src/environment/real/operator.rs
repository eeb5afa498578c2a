//! Admin commands and status queries sent to real nodes.

use std::time::Duration;

use evenkeel_client::{Client, Options};
use evenkeel_runtime as runtime;
use evenkeel_wire::reply::{Protocol, Reply};

use super::{RealRun, machine};
use crate::environment::fault::NodeIndex;

const TIMEOUT: Duration = Duration::from_secs(1);
/// Polling interval.
const INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of attempts for a command that must succeed.
const ATTEMPT_COUNT_MAX: u32 = 25;

/// Waits until every node responds, every shard has one leader, and no replica lags.
pub(super) async fn wait_until_healthy(world: &RealRun) {
    loop {
        let mut led = 0;
        let mut is_ok = true;
        for node in 0..world.plan.node_count {
            match info(node).await {
                Some(info) => {
                    led += number(&info, "shards_led");
                    is_ok &= number(&info, "lag_max") == 0;
                }
                None => is_ok = false,
            }
        }
        if is_ok && led == u64::from(world.plan.knobs.shard_count) {
            return;
        }
        runtime::sleep(INTERVAL).await;
    }
}

/// Returns the node that leads the most shards. Returns `None` if no node reports leading any, or
/// if the fault phase has ended meanwhile.
pub(super) async fn leader(world: &RealRun) -> Option<NodeIndex> {
    let mut leader = (0, 0);
    for node in 0..world.plan.node_count {
        let led = info(node).await.map_or(0, |info| number(&info, "shards_led"));
        if led > leader.0 {
            leader = (led, node);
        }
    }
    let (led, node) = leader;
    (led > 0 && !world.healed.get()).then_some(node)
}

/// Sends a command to each node in turn until one executes it.
pub(super) async fn ask(world: &RealRun, line: &str) {
    is_done(world, line).await;
}

/// Like `ask`, with retries. Fails the run if the command never succeeds.
pub(super) async fn retry_until_done(world: &RealRun, line: &str) {
    for _ in 0..ATTEMPT_COUNT_MAX {
        if is_done(world, line).await {
            return;
        }
        runtime::sleep(4 * INTERVAL).await;
    }
    world.fail("operator", format!("no node executed {line}"), Vec::new());
}

async fn is_done(world: &RealRun, line: &str) -> bool {
    for node in 0..world.plan.node_count {
        match send_command(node, line).await {
            Some(Reply::Error(error)) => world.note(&format!("{line}: {error}")),
            Some(_) => {
                world.note(&format!("{line}: done"));
                return true;
            }
            None => (),
        }
    }
    world.note(&format!("the outcome of {line} is unknown"));
    false
}

/// Returns true if the node responds.
pub(super) async fn answers(node: NodeIndex) -> bool {
    info(node).await.is_some()
}

async fn send_command(node: NodeIndex, line: &str) -> Option<Reply> {
    let options =
        Options { connect_timeout: TIMEOUT, reply_timeout: TIMEOUT, protocol: Protocol::Resp2 };
    let mut client = Client::connect_with(machine::client_address(node), options).await.ok()?;
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    client.command(&words).await.ok()
}

async fn info(node: NodeIndex) -> Option<String> {
    match send_command(node, "INFO").await? {
        Reply::Bulk(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}

/// Returns a numeric INFO field, or 0 if it is missing.
fn number(info: &str, name: &str) -> u64 {
    let mut named = info.lines().filter_map(|line| line.split_once(':'));
    let value = named.find(|(key, _)| *key == name).map(|(_, value)| value.trim());
    value.and_then(|value| value.parse().ok()).unwrap_or(0)
}
