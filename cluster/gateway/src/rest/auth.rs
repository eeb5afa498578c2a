//! Manages users, roles and API keys.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::{Deserialize, Deserializer};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::json::json_response;
use super::{Authenticated, JsonBody, PathOf};
use crate::api::Result;
use crate::api::auth::{
    ApiKeyList, CreatedApiKey, NewApiKey, Role, RoleList, User, UserList, WhoAmI,
};
use crate::security::roles::Grant;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct NamePath {
    /// 1 to 64 letters, digits, `-`, `_`, `.`, `@`, `:` or `/`, starting with a letter or a digit.
    #[param(example = "shop")]
    name: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ApiKeyPath {
    /// The key's id: the 16 hexadecimal digits after `ek_`.
    id: String,
}

/// The settings of a user.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct UserSettings {
    /// The names of up to 16 existing roles.
    roles: Vec<String>,
    /// The name of the keyspace in which the user's RESP connections start. Null or an empty string
    /// removes it. Without this field, the user keeps its keyspace.
    #[serde(default, deserialize_with = "null_as_empty")]
    keyspace: Option<String>,
}

fn null_as_empty<'de, D: Deserializer<'de>>(
    value: D,
) -> std::result::Result<Option<String>, D::Error> {
    Ok(Some(Option::deserialize(value)?.unwrap_or_default()))
}

/// The settings of a role.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RoleSettings {
    /// Up to 64 grants.
    grants: Vec<Grant>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default()
        .routes(routes!(whoami))
        .routes(routes!(list_users))
        .routes(routes!(set_user, delete_user))
        .routes(routes!(list_roles))
        .routes(routes!(set_role, delete_role))
        .routes(routes!(list_api_keys, create_api_key))
        .routes(routes!(revoke_api_key))
}

/// Show the caller's user, roles and grants
#[utoipa::path(
    get, path = "/v1/auth/whoami", tag = "auth",
    responses((status = 200, description = "The caller.", body = WhoAmI)),
)]
async fn whoami(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.whoami().await?))
}

/// List the users
#[utoipa::path(
    get, path = "/v1/auth/users", tag = "auth",
    responses((status = 200, description = "The users.", body = UserList)),
)]
async fn list_users(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.users().await?))
}

/// Create a user, or replace its roles
#[utoipa::path(
    put, path = "/v1/auth/users/{name}", tag = "auth",
    params(NamePath), request_body = UserSettings,
    responses((status = 200, description = "The user.", body = User)),
)]
async fn set_user(
    Authenticated(caller): Authenticated,
    PathOf(NamePath { name }): PathOf<NamePath>,
    JsonBody(UserSettings { roles, keyspace }): JsonBody<UserSettings>,
) -> Result<Response> {
    Ok(json_response(&caller.set_user(name, roles, keyspace).await?))
}

/// Delete a user and revoke its API keys
#[utoipa::path(
    delete, path = "/v1/auth/users/{name}", tag = "auth", params(NamePath),
    responses((status = 204, description = "The user is deleted.")),
)]
async fn delete_user(
    Authenticated(caller): Authenticated,
    PathOf(NamePath { name }): PathOf<NamePath>,
) -> Result<StatusCode> {
    caller.delete_user(name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// List the roles
#[utoipa::path(
    get, path = "/v1/auth/roles", tag = "auth",
    responses((status = 200, description = "The roles.", body = RoleList)),
)]
async fn list_roles(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.roles().await?))
}

/// Create a role, or replace its grants
#[utoipa::path(
    put, path = "/v1/auth/roles/{name}", tag = "auth",
    params(NamePath), request_body = RoleSettings,
    responses((status = 200, description = "The role.", body = Role)),
)]
async fn set_role(
    Authenticated(caller): Authenticated,
    PathOf(NamePath { name }): PathOf<NamePath>,
    JsonBody(RoleSettings { grants }): JsonBody<RoleSettings>,
) -> Result<Response> {
    Ok(json_response(&caller.set_role(name, grants).await?))
}

/// Delete a role that no user has
#[utoipa::path(
    delete, path = "/v1/auth/roles/{name}", tag = "auth", params(NamePath),
    responses((status = 204, description = "The role is deleted.")),
)]
async fn delete_role(
    Authenticated(caller): Authenticated,
    PathOf(NamePath { name }): PathOf<NamePath>,
) -> Result<StatusCode> {
    caller.delete_role(name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// List the API keys
#[utoipa::path(
    get, path = "/v1/auth/keys", tag = "auth",
    responses((status = 200, description = "The keys, without their secrets.", body = ApiKeyList)),
)]
async fn list_api_keys(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&caller.api_keys().await?))
}

/// Create an API key
#[utoipa::path(
    post, path = "/v1/auth/keys", tag = "auth", request_body = NewApiKey,
    responses((status = 201, description = "The key with its secret.", body = CreatedApiKey)),
)]
async fn create_api_key(
    Authenticated(caller): Authenticated,
    JsonBody(request): JsonBody<NewApiKey>,
) -> Result<Response> {
    let key = caller.create_api_key(request).await?;
    Ok((StatusCode::CREATED, json_response(&key)).into_response())
}

/// Revoke an API key
#[utoipa::path(
    delete, path = "/v1/auth/keys/{id}", tag = "auth", params(ApiKeyPath),
    responses((status = 204, description = "The key is revoked.")),
)]
async fn revoke_api_key(
    Authenticated(caller): Authenticated,
    PathOf(ApiKeyPath { id }): PathOf<ApiKeyPath>,
) -> Result<StatusCode> {
    caller.revoke_api_key(id).await?;
    Ok(StatusCode::NO_CONTENT)
}
