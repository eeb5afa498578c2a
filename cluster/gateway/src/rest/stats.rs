//! The load of all nodes.

use axum::response::Response;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Authenticated;
use super::json::json_response;
use crate::api::Result;
use crate::telemetry::stats::NodeStats;

/// The load of the answering node, and of every other member that has reported to it.
#[derive(Serialize, ToSchema)]
struct Stats {
    nodes: Vec<NodeStats>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(get_stats))
}

/// Show the load of every node
#[utoipa::path(
    get, path = "/v1/stats", tag = "cluster",
    responses((status = 200, description = "The figures that the nodes report once a second.", body = Stats)),
)]
async fn get_stats(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&Stats { nodes: caller.stats().await? }))
}
