//! The load of all nodes, and their hottest keys.

use axum::response::Response;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::json::{self, Base64, Text, json_response};
use super::{Authenticated, QueryOf};
use crate::api::Result;
use crate::telemetry::stats::NodeStats;

/// The load of the answering node, and of every other member that has reported to it.
#[derive(Serialize, ToSchema)]
struct Stats {
    nodes: Vec<NodeStats>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct HotKeyQuery {
    /// Only keys of the keyspace with this name or number are listed.
    keyspace: Option<String>,
    /// Maximum number of keys. 0 selects the default, which is 10.
    #[param(maximum = 100)]
    limit: Option<usize>,
}

/// The keys that were used most in the last minute, in descending order.
#[derive(Serialize, ToSchema)]
struct HotKeyList {
    keys: Vec<HotKey>,
    /// The members that have not answered. Their clients' requests are not counted.
    missing_nodes: Vec<String>,
}

/// A key with the estimated numbers of its uses.
#[derive(Serialize, ToSchema)]
struct HotKey {
    keyspace: String,
    /// The first 512 bytes of the key, if they are text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    key: Option<Text>,
    /// Those bytes in Base64, if they are not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    key_base64: Option<Base64>,
    reads: u64,
    writes: u64,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(get_stats)).routes(routes!(list_hot_keys))
}

/// Show the load of every node
#[utoipa::path(
    get, path = "/v1/stats", tag = "cluster",
    responses((status = 200, description = "The figures that the nodes report once a second.", body = Stats)),
)]
async fn get_stats(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&Stats { nodes: caller.stats().await? }))
}

/// List the hottest keys of the cluster
///
/// The list has only the keys that the caller may scan.
#[utoipa::path(
    get, path = "/v1/hot-keys", tag = "cluster", params(HotKeyQuery),
    responses(
        (status = 200, description = "The keys.", body = HotKeyList),
        (status = 404, description = "`keyspace_not_found`."),
    ),
)]
async fn list_hot_keys(
    Authenticated(caller): Authenticated,
    QueryOf(HotKeyQuery { keyspace, limit }): QueryOf<HotKeyQuery>,
) -> Result<Response> {
    let report = caller.hot_keys(keyspace, limit.unwrap_or(0)).await?;
    let keys = report.keys.into_iter().map(|(keyspace, hot)| {
        let (key, key_base64) = json::encode(Some(hot.key.into()));
        HotKey { keyspace, key, key_base64, reads: hot.reads, writes: hot.writes }
    });
    Ok(json_response(&HotKeyList { keys: keys.collect(), missing_nodes: report.missing_nodes }))
}
