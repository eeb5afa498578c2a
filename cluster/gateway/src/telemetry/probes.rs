//! The liveness and readiness probes. They need no login.

use axum::Extension;
use evenkeel_node::node::Node;
use http::{StatusCode, Uri};

use crate::api::Caller;
use crate::shared::Shared;

/// Returns the reason why the node should get no requests now, if there is one. Sends nothing to
/// other nodes.
pub(crate) fn readiness(shared: &Shared<Node>) -> Result<(), String> {
    shared.own_readiness()?;
    shared.service.readiness()
}

fn leadership(shared: &Shared<Node>) -> Result<(), String> {
    shared.own_readiness()?;
    let keyspace = shared.first_database().ok_or("the keyspace of database 0 does not exist")?;
    shared.service.check_leadership(keyspace)
}

/// Answers `/livez`. The handler runs on the node's only request thread, so an answer shows that
/// the thread is not blocked.
pub(crate) async fn live() -> &'static str {
    "ok\n"
}

/// Answers `/readyz`. With `scope=node`, shards without a leader do not count. With `scope=leader`, the node must also
/// lead database 0.
pub(crate) async fn ready(Extension(caller): Extension<Caller>, uri: Uri) -> (StatusCode, String) {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let result = match pairs.find_map(|pair| pair.strip_prefix("scope=")) {
        Some("node") => caller.shared().own_readiness(),
        Some("leader") => leadership(caller.shared()),
        _ => readiness(caller.shared()),
    };
    match result {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}
