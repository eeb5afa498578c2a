//! The liveness and readiness probes. They need no login.

use axum::Extension;
use evenkeel_node::node::Node;
use http::StatusCode;

use crate::api::Caller;
use crate::shared::Shared;

/// Returns the reason why the node should get no requests now, if there is one. Sends nothing to
/// other nodes.
pub(crate) fn readiness(shared: &Shared<Node>) -> Result<(), String> {
    shared.service.readiness()
}

/// Answers `/livez`. The handler runs on the node's only request thread, so an answer shows that
/// the thread is not blocked.
pub(super) async fn live() -> &'static str {
    "ok\n"
}

/// Answers `/readyz`.
pub(super) async fn ready(Extension(caller): Extension<Caller>) -> (StatusCode, String) {
    match readiness(caller.shared()) {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}
