//! Leases to fill the keys of a cache.

use axum::response::Response;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::RawBody;
use super::json::{self, Base64, Text, json_response};
use super::keys::{KeyEncoding, KeyPath, TtlQuery};
use super::openapi::Binary;
use super::{Authenticated, QueryOf};
use crate::api::kv::Put;
use crate::api::leases::Leased;
use crate::api::{Code, Result};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct LeaseQuery {
    /// With `base64url`, the key in the path is `~` followed by unpadded URL-safe Base64.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// How long the caller may take to fill the key. The default is 10,000.
    #[param(minimum = 1, maximum = 3_600_000)]
    lease_ms: Option<u64>,
    /// A key whose TTL is at most this is filled again.
    refresh_ms: Option<u64>,
    /// How long to wait for another client's fill.
    #[param(maximum = 3_600_000)]
    block_ms: Option<u64>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct TokenQuery {
    /// With `base64url`, the key in the path is `~` followed by unpadded URL-safe Base64.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// The token of the lease.
    token: String,
}

/// A value, a lease, both or neither.
#[derive(Serialize, ToSchema)]
struct Lease {
    /// `hit`, `fill`, `stale` or `wait`.
    state: String,
    /// The value, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value: Option<Text>,
    /// Any other value, in Base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    value_base64: Option<Base64>,
    /// Set if the caller must fill the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(get_lease, fill_key, release_lease))
}

/// Read a key, or get the lease to fill it
///
/// The keyspace must not be multi-master.
#[utoipa::path(
    post, path = "/v1/keyspaces/{keyspace}/leases/{*key}", tag = "keys",
    params(KeyPath, LeaseQuery),
    responses((status = 200, description = "The state of the key.", body = Lease)),
)]
async fn get_lease(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<LeaseQuery>,
) -> Result<Response> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    let times = [query.refresh_ms, query.block_ms].map(Option::unwrap_or_default);
    let Leased { state, value, token } =
        caller.get_lease(&keyspace, key, query.lease_ms, times).await?;
    let (value, value_base64) = json::encode(value);
    Ok(json_response(&Lease { state, value, value_base64, token }))
}

/// Fill a key under a lease
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/leases/{*key}", tag = "keys",
    params(KeyPath, TokenQuery, TtlQuery),
    request_body(content((Binary = "application/octet-stream"))),
    responses(
        (status = 204, description = "The value is stored."),
        (status = 412, description = "The lease has ended."),
    ),
)]
async fn fill_key(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<TokenQuery>,
    QueryOf(TtlQuery { ttl_ms }): QueryOf<TtlQuery>,
    RawBody(value): RawBody,
) -> Result<StatusCode> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    status(caller.fill(&keyspace, query.token, Put { key, value, ttl_ms, ..Put::default() }).await?)
}

/// Give up a lease
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}/leases/{*key}", tag = "keys",
    params(KeyPath, TokenQuery),
    responses(
        (status = 204, description = "Another client can get the lease."),
        (status = 412, description = "The lease had ended."),
    ),
)]
async fn release_lease(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<TokenQuery>,
) -> Result<StatusCode> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    status(caller.release(&keyspace, key, query.token).await?)
}

fn status(has_held: bool) -> Result<StatusCode> {
    has_held
        .then_some(StatusCode::NO_CONTENT)
        .ok_or_else(|| Code::ConditionFailed.error("the lease has ended; nothing was changed"))
}
