//! Lists and splits the ranges of a keyspace with the range partitioner.

use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::KeyspacePath;
use crate::api::Result;
use crate::rest::json::{self, Base64, Text, json_response};
use crate::rest::{Authenticated, JsonBody, PathOf};

/// The ranges in key order. Each ends where the next begins.
#[derive(Serialize, ToSchema)]
struct RangeList {
    ranges: Vec<KeyRange>,
}

/// A range of keys.
#[derive(Serialize, ToSchema)]
struct KeyRange {
    /// The number of its shard.
    shard: u16,
    /// The lowest key that it can have, if that is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    start: Option<Text>,
    /// That key in Base64, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    start_base64: Option<Base64>,
    /// Whether a split is still moving keys into it.
    filling: bool,
    /// The number of its keys, if its leader has answered.
    keys: Option<u64>,
    /// Their uncompressed size, with their values.
    bytes: Option<u64>,
}

/// The key at which a new range begins.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Split {
    /// The key as text.
    key: Option<String>,
    /// The key in Base64, instead of `key`.
    key_base64: Option<String>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(list_ranges)).routes(routes!(split_range))
}

/// List the ranges of a keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/ranges", tag = "keyspaces", params(KeyspacePath),
    responses((status = 200, description = "The ranges.", body = RangeList)),
)]
async fn list_ranges(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
) -> Result<Response> {
    let ranges = caller.ranges(&keyspace).await?.into_iter().map(|it| {
        let (start, start_base64) = json::encode(Some(it.start));
        KeyRange {
            shard: it.shard,
            start,
            start_base64,
            filling: it.is_filling,
            keys: it.keys,
            bytes: it.bytes,
        }
    });
    Ok(json_response(&RangeList { ranges: ranges.collect() }))
}

/// Split a range
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/split", tag = "keyspaces",
    params(KeyspacePath), request_body = Split,
    responses((status = 202, description = "The new range exists. Its keys move in the background.")),
)]
async fn split_range(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    JsonBody(Split { key, key_base64 }): JsonBody<Split>,
) -> Result<StatusCode> {
    caller.split_range(&keyspace, json::decode("key", key, key_base64)?).await?;
    Ok(StatusCode::ACCEPTED)
}
