//! Lists, creates, alters and drops keyspaces.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::LOCATION;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{IntoParams, PartialSchema, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::parse_json;
use super::json::json_response;
use super::{Authenticated, JsonBody, PathOf};
use crate::api::keyspaces::{Keyspace, KeyspaceSettings};
use crate::api::{Code, Result};

mod ranges;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyspacePath {
    /// The name or the number of the keyspace.
    #[param(example = "default")]
    pub(super) keyspace: String,
}

/// The keyspaces in which the caller has a permission.
#[derive(Serialize, ToSchema)]
struct KeyspaceList {
    keyspaces: Vec<Keyspace>,
}

/// A name and `KeyspaceSettings` in one object. With `serde(flatten)`, a misspelled setting would be
/// ignored.
#[derive(Deserialize)]
struct NewKeyspace(Map<String, Value>);

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default()
        .routes(routes!(list_keyspaces, create_keyspace))
        .routes(routes!(get_keyspace, alter_keyspace, drop_keyspace))
        .merge(ranges::routes())
}

/// List the keyspaces
#[utoipa::path(
    get, path = "/v1/keyspaces", tag = "keyspaces",
    responses((status = 200, description = "The keyspaces.", body = KeyspaceList)),
)]
async fn list_keyspaces(Authenticated(caller): Authenticated) -> Result<Response> {
    Ok(json_response(&KeyspaceList { keyspaces: caller.keyspaces().await? }))
}

/// Create a keyspace
#[utoipa::path(
    post, path = "/v1/keyspaces", tag = "keyspaces", request_body = NewKeyspace,
    responses((
        status = 201, description = "The keyspace is created.", body = Keyspace,
        headers(("Location" = String, description = "The path of the keyspace.")),
    )),
)]
async fn create_keyspace(
    Authenticated(caller): Authenticated,
    JsonBody(NewKeyspace(mut fields)): JsonBody<NewKeyspace>,
) -> Result<Response> {
    let Some(Value::String(name)) = fields.remove("name") else {
        return Err(Code::InvalidArgument.error("`name` is required, and must be a string"));
    };
    let settings = parse_json(Value::Object(fields).to_string().as_bytes())?;
    let keyspace = caller.create_keyspace(&name, settings).await?;
    let location = [(LOCATION, format!("/v1/keyspaces/{}", keyspace.name))];
    Ok((StatusCode::CREATED, location, json_response(&keyspace)).into_response())
}

/// Show a keyspace
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces", params(KeyspacePath),
    responses((status = 200, description = "The keyspace.", body = Keyspace)),
)]
async fn get_keyspace(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
) -> Result<Response> {
    Ok(json_response(&caller.keyspace(&keyspace).await?))
}

/// Change the settings of a keyspace
#[utoipa::path(
    patch, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces",
    params(KeyspacePath), request_body = Option<KeyspaceSettings>,
    responses((status = 200, description = "The keyspace with its new settings.", body = Keyspace)),
)]
async fn alter_keyspace(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
    JsonBody(settings): JsonBody<KeyspaceSettings>,
) -> Result<Response> {
    Ok(json_response(&caller.alter_keyspace(&keyspace, settings).await?))
}

/// Drop a keyspace with all of its keys
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}", tag = "keyspaces", params(KeyspacePath),
    responses((status = 204, description = "The keyspace is dropped.")),
)]
async fn drop_keyspace(
    Authenticated(caller): Authenticated,
    PathOf(KeyspacePath { keyspace }): PathOf<KeyspacePath>,
) -> Result<StatusCode> {
    caller.drop_keyspace(&keyspace).await?;
    Ok(StatusCode::NO_CONTENT)
}

impl PartialSchema for NewKeyspace {
    fn schema() -> RefOr<Schema> {
        let RefOr::T(Schema::Object(settings)) = KeyspaceSettings::schema() else {
            unreachable!("the schema of a struct is an object")
        };
        let name = ObjectBuilder::new().schema_type(Type::String).description(Some("The name."));
        ObjectBuilder::from(settings)
            .description(Some("The name and the settings of a new keyspace."))
            .property("name", name)
            .required("name")
            .required("replication")
            .into()
    }
}

impl ToSchema for NewKeyspace {}
