//! The recent events and the log level of the node that answers.

use axum::response::Response;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::json::json_response;
use super::{Authenticated, JsonBody};
use crate::api::Result;
use crate::logs::Event;

/// Recent cluster events, newest first.
#[derive(Serialize, ToSchema)]
struct EventList {
    events: Vec<Event>,
}

/// The log level of a node.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct LogLevel {
    /// As in `log.level`: `off`, `error`, `warn`, `info`, `debug` or `trace`, optionally per module.
    #[schema(example = "info,evenkeel_node=debug")]
    level: String,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default()
        .routes(routes!(list_events))
        .routes(routes!(get_log_level, set_log_level))
}

/// List this node's recent cluster events
#[utoipa::path(
    get, path = "/v1/events", tag = "logs",
    responses((status = 200, description = "The events since the node started.", body = EventList)),
)]
async fn list_events(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&EventList { events: caller.events().await? }))
}

/// Show this node's log level
#[utoipa::path(
    get, path = "/v1/log-level", tag = "logs",
    responses((status = 200, description = "The level.", body = LogLevel)),
)]
async fn get_log_level(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&LogLevel { level: caller.log_level().await? }))
}

/// Change this node's log level until it restarts
#[utoipa::path(
    put, path = "/v1/log-level", tag = "logs", request_body = LogLevel,
    responses((status = 200, description = "The new level.", body = LogLevel)),
)]
async fn set_log_level(
    Authenticated(caller): Authenticated,
    JsonBody(LogLevel { level }): JsonBody<LogLevel>,
) -> Result<Response> {
    Ok(json_response(&LogLevel { level: caller.set_log_level(level).await? }))
}
