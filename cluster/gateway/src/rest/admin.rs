//! The status of the cluster, and the actions on its nodes and shards.

use axum::response::Response;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::json::json_response;
use super::keyspaces::KeyspacePath;
use super::{Authenticated, JsonBody, PathOf};
use crate::api::admin::{Action, Member, Placement, Shard, SlowRequest, Status};
use crate::api::rebalancer::{Rebalancer, RebalancerSettings};
use crate::api::{Code, Result};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct NodePath {
    /// The name of the node.
    node: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ShardPath {
    /// The name or the number of the keyspace.
    #[param(example = "default")]
    keyspace: String,
    /// The shard's number within its keyspace.
    shard: u16,
}

/// The members and the pending members of the cluster.
#[derive(Serialize, ToSchema)]
struct NodeList {
    nodes: Vec<Member>,
}

/// The shards of a keyspace.
#[derive(Serialize, ToSchema)]
struct ShardList {
    shards: Vec<Shard>,
}

/// The slow log of one node, newest first.
#[derive(Serialize, ToSchema)]
struct SlowRequestList {
    requests: Vec<SlowRequest>,
}

/// A node that may join.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewNode {
    /// The name of the node.
    name: String,
}

/// The options of a rebalance.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rebalance {
    /// The nodes that get no replicas.
    without: Option<Vec<String>>,
}

/// The options of a leader transfer.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Transfer {
    /// The new leader. Without it, the leader chooses another replica.
    to: Option<String>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default()
        .routes(routes!(get_status))
        .routes(routes!(list_nodes, add_node))
        .routes(routes!(remove_node))
        .routes(routes!(drain_node))
        .routes(routes!(rebalance))
        .routes(routes!(get_rebalancer, configure_rebalancer))
        .routes(routes!(list_shards))
        .routes(routes!(transfer_leader))
        .routes(routes!(list_slow_requests))
}

/// Show the state of the cluster
#[utoipa::path(
    get, path = "/v1/status", tag = "cluster",
    responses((status = 200, description = "The state, as the answering node sees it.", body = Status)),
)]
async fn get_status(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.status().await?))
}

/// List the nodes
#[utoipa::path(
    get, path = "/v1/nodes", tag = "cluster",
    responses((status = 200, description = "The nodes.", body = NodeList)),
)]
async fn list_nodes(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&NodeList { nodes: caller.nodes().await? }))
}

/// Let a node join
#[utoipa::path(
    post, path = "/v1/nodes", tag = "cluster", request_body = NewNode,
    responses((status = 200, description = "A node of this name may join.", body = Placement)),
)]
async fn add_node(
    Authenticated(caller): Authenticated,
    JsonBody(NewNode { name }): JsonBody<NewNode>,
) -> Result<Response> {
    Ok(json_response(&caller.act(Action::AddNode(name)).await?))
}

/// Remove a node that has no replicas
#[utoipa::path(
    delete, path = "/v1/nodes/{node}", tag = "cluster", params(NodePath),
    responses((status = 200, description = "The node is removed.", body = Placement)),
)]
async fn remove_node(
    Authenticated(caller): Authenticated,
    PathOf(NodePath { node }): PathOf<NodePath>,
) -> Result<Response> {
    Ok(json_response(&caller.act(Action::RemoveNode(node)).await?))
}

/// Move all replicas and leaderships off a node
#[utoipa::path(
    post, path = "/v1/nodes/{node}/drain", tag = "cluster", params(NodePath),
    responses((status = 200, description = "The moves are recorded.", body = Placement)),
)]
async fn drain_node(
    Authenticated(caller): Authenticated,
    PathOf(NodePath { node }): PathOf<NodePath>,
) -> Result<Response> {
    Ok(json_response(&caller.act(Action::Drain(node)).await?))
}

/// Spread the replicas, or else the leaders, evenly over the nodes
#[utoipa::path(
    post, path = "/v1/rebalance", tag = "cluster", request_body = Option<Rebalance>,
    responses((status = 200, description = "The moves are recorded.", body = Placement)),
)]
async fn rebalance(
    Authenticated(caller): Authenticated,
    JsonBody(Rebalance { without }): JsonBody<Rebalance>,
) -> Result<Response> {
    let action = Action::Rebalance { without: without.unwrap_or_default() };
    Ok(json_response(&caller.act(action).await?))
}

/// Show the rebalancer
#[utoipa::path(
    get, path = "/v1/rebalancer", tag = "cluster",
    responses((status = 200, description = "Its state and settings.", body = Rebalancer)),
)]
async fn get_rebalancer(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.rebalancer().await?))
}

/// Pause, resume or configure the rebalancer
#[utoipa::path(
    patch, path = "/v1/rebalancer", tag = "cluster", request_body = Option<RebalancerSettings>,
    responses((status = 200, description = "Its new state and settings.", body = Rebalancer)),
)]
async fn configure_rebalancer(
    Authenticated(caller): Authenticated,
    JsonBody(settings): JsonBody<RebalancerSettings>,
) -> Result<Response> {
    Ok(json_response(&caller.configure_rebalancer(settings).await?))
}

/// List the shards of a keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/shards", tag = "cluster", params(KeyspacePath),
    responses((status = 200, description = "The shards.", body = ShardList)),
)]
async fn list_shards(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
) -> Result<Response> {
    Ok(json_response(&ShardList { shards: caller.shards(&keyspace).await? }))
}

/// Transfer the leadership of a shard
///
/// Only the keyspace `default` supports this.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/shards/{shard}/transfer", tag = "cluster",
    params(ShardPath), request_body = Option<Transfer>,
    responses((status = 200, description = "The shard has a new leader.", body = Placement)),
)]
async fn transfer_leader(
    Authenticated(caller): Authenticated,
    PathOf(ShardPath { keyspace, shard }): PathOf<ShardPath>,
    JsonBody(Transfer { to }): JsonBody<Transfer>,
) -> Result<Response> {
    if !matches!(keyspace.as_str(), "default" | "0") {
        caller.keyspace(&keyspace).await?;
        let message = "only the shards of the keyspace `default` support a leader transfer";
        return Err(Code::InvalidArgument.error(message));
    }
    Ok(json_response(&caller.act(Action::TransferLeader { shard, to }).await?))
}

/// List the slow requests of the answering node
#[utoipa::path(
    get, path = "/v1/slow-requests", tag = "monitoring",
    responses((status = 200, description = "The slow log.", body = SlowRequestList)),
)]
async fn list_slow_requests(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&SlowRequestList { requests: caller.slow_requests().await? }))
}
