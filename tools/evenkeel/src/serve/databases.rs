//! Creates databases 1 to 15 of `listen.redis` when a node starts.

use std::time::Duration;

use evenkeel_node::api::redis_port::{
    DATABASE_COUNT, DATABASE_KEYSPACE_MIN, database_name, database_number,
};
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, sleep};
use tracing::{info, warn};

use crate::config::Config;

/// A node waits this long for each member that is listed before it, so that few plan the same change.
const TURN: Duration = Duration::from_millis(500);
/// Failures are normal for this many microseconds, while the peers start.
const QUIET_US: u64 = 10_000_000;

/// Returns once all databases have been seen to exist.
pub(super) async fn create(node: &Node, config: &Config) {
    let first = &config.listen.resp_keyspace;
    let started_us = clock::monotonic_us();
    let is_missing = |database| node.keyspace_number(&database_name(first, database)).is_none();
    let mut reported = None;
    loop {
        sleep(TURN * node.topology().me as u32).await;
        if config.listen.redis.is_none() || !(1..DATABASE_COUNT).any(is_missing) {
            return;
        }
        let Err(reason) = try_create(node, config).await else { return };
        if started_us + QUIET_US < clock::monotonic_us() && reported.as_ref() != Some(&reason) {
            warn!("cannot create the databases of `listen.redis`, and will retry: {reason}");
            reported = Some(reason);
        }
        sleep(TURN).await;
    }
}

/// Like `create`, but leaves it to that if a declared keyspace must come first.
pub(super) async fn create_at_once(node: &Node, config: &Config) {
    let first = node.keyspace_number(&config.listen.resp_keyspace);
    if config.listen.redis.is_some() && first.is_some() {
        let _or_later = try_create(node, config).await;
    }
}

async fn try_create(node: &Node, config: &Config) -> Result<(), String> {
    let name = &config.listen.resp_keyspace;
    let missing = |name: &str| format!("the keyspace `{name}` does not exist yet");
    // A declared keyspace comes first if a database could take its name or its number.
    for (declared, settings) in &config.keyspaces.declared.0 {
        let collides = database_number(name, declared).is_some()
            || Some(DATABASE_KEYSPACE_MIN) <= settings.number;
        if collides && node.keyspace_number(declared).is_none() {
            return Err(missing(declared));
        }
    }
    let first = node.keyspaces().into_iter().find(|keyspace| keyspace.name == *name);
    let first = first.ok_or_else(|| missing(name))?;
    node.create_databases(&first).await.map_err(|error| error.to_string())?;
    info!("databases 1 to 15 are the keyspaces `{name}-1` to `{name}-15`");
    Ok(())
}
