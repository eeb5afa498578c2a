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

/// Answers `/livez`. The handler runs on the node's only request thread, so an answer shows that
/// the thread is not blocked.
pub(crate) async fn live() -> &'static str {
    "ok\n"
}

/// Answers `/readyz`. With `scope=node`, shards without a leader do not count.
pub(crate) async fn ready(Extension(caller): Extension<Caller>, uri: Uri) -> (StatusCode, String) {
    let mut pairs = uri.query().unwrap_or_default().split('&');
    let result = match pairs.any(|pair| pair == "scope=node") {
        true => caller.shared().own_readiness(),
        false => readiness(caller.shared()),
    };
    match result {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}
