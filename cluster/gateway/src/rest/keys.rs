//! `GET`, `PUT` and `DELETE` of one key.
//!
//! **Invariant.** No response lets a browser run or render a stored value.

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_RANGE, CONTENT_SECURITY_POLICY,
    CONTENT_TYPE, ETAG, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::conditions::{Preconditions, entity_tag};
use super::extract::{RawBody, parse_json, percent_decode};
use super::json::{self, Item, json_response};
use super::openapi::Binary;
use super::{Authenticated, Problem, QueryOf};
use crate::api::keyspaces::choice;
use crate::api::kv::{Lookup, Put};
use crate::api::{ApiError, Code, Result};
use crate::security::audit::quote;

/// The media type of a `PUT` whose body is a `NewItem`. Any other body is the value itself, so that
/// a JSON document can be stored under its own media type.
const ITEM_MEDIA_TYPE: &str = "application/vnd.evenkeel.item+json";
const RAW_MEDIA_TYPE: &str = "application/octet-stream";

/// The path of a key. axum's own extractor refuses bytes that are not UTF-8.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct KeyPath {
    /// The name or the number of the keyspace.
    #[param(example = "default")]
    keyspace: String,
    /// The key, as percent-encoded bytes. A slash needs no encoding.
    #[param(value_type = String, example = "greeting", min_length = 1)]
    key: Vec<u8>,
}

/// Another form of the key in the path.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum KeyEncoding {
    Base64url,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct KeyQuery {
    /// With `base64url`, the key in the path is `~` followed by unpadded URL-safe Base64.
    #[param(inline)]
    key_encoding: Option<KeyEncoding>,
    /// `one`, `quorum` or `all`. Only multi-master keyspaces use it.
    #[param(pattern = "^(one|quorum|all)$")]
    consistency: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
struct ContextQuery {
    /// The causal context of an earlier get, in a multi-master keyspace. The write replaces only
    /// the siblings that this get returned.
    context: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct TtlQuery {
    /// The time to live. Without it, the keyspace's default applies.
    #[param(minimum = 1)]
    pub(super) ttl_ms: Option<u64>,
}

/// A value and its options.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewItem {
    /// The value as text.
    value: Option<String>,
    /// The value in Base64, instead of `value`.
    value_base64: Option<String>,
    /// The time to live. Without it, the keyspace's default applies.
    #[schema(minimum = 1)]
    ttl_ms: Option<u64>,
    /// The causal context of an earlier get, in a multi-master keyspace.
    context: Option<String>,
}

/// The result of a put.
#[derive(Serialize, ToSchema)]
struct Written {
    /// The key's new version. A multi-master keyspace has no versions.
    version: Option<String>,
}

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(get_key, put_key, delete_key))
}

/// Read a key
///
/// The body is the value itself, or JSON with `Accept: application/json`.
/// `HEAD` returns the same headers without the body.
#[utoipa::path(
    get, path = "/v1/keyspaces/{keyspace}/keys/{*key}", tag = "keys",
    params(
        KeyPath, KeyQuery,
        ("If-Match" = Option<String>, Header, description = "Fail unless the key has one of these entity tags."),
        ("If-None-Match" = Option<String>, Header, description = "Answer 304 if the key has one of these entity tags."),
    ),
    responses(
        (
            status = 200, description = "The key exists.",
            content((Binary = "application/octet-stream"), (Item = "application/json")),
            headers(
                ("ETag" = String, description = "The version, in double quotes."),
                ("Evenkeel-Expires-At-Ms" = u64, description = "When the key expires, in Unix milliseconds."),
                ("Evenkeel-Context" = String, description = "The causal context, in a multi-master keyspace."),
                ("Evenkeel-Siblings" = u64, description = "The number of concurrent versions, in a multi-master keyspace."),
            ),
        ),
        (status = 304, description = "The key has an entity tag in `If-None-Match`."),
        (status = 409, description = "`failed_precondition`: the key holds a collection or a stream."),
        (status = 412, description = "The key has no entity tag in `If-Match`."),
    ),
)]
async fn get_key(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<KeyQuery>,
    headers: HeaderMap,
) -> Result<Response> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    let preconditions = Preconditions::parse(&headers)?;
    let caller = caller.with_consistency(choice(query.consistency.as_deref())?);
    let lookup = caller.get(&keyspace, key.clone()).await?;
    let metadata = metadata(&lookup);
    let mut response = match &lookup.item {
        None => {
            let mut problem = Problem::from(&not_found(&key));
            let Item { context, siblings, .. } = Item::of_lookup(key, lookup);
            (problem.context, problem.siblings) = (context, siblings);
            return Ok((metadata, problem).into_response());
        }
        Some(item) if !preconditions.is_modified(item.version)? => {
            StatusCode::NOT_MODIFIED.into_response()
        }
        Some(_) if wants_json(&headers) => json_response(&Item::of_lookup(key, lookup)),
        Some(item) => {
            let headers = [(CONTENT_TYPE, RAW_MEDIA_TYPE), (CONTENT_DISPOSITION, "attachment")];
            (headers, Body::from(item.value.clone())).into_response()
        }
    };
    let headers = response.headers_mut();
    headers.extend(metadata);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    headers
        .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'none'; sandbox"));
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

/// Write a key
///
/// The body is the value itself, whatever its media type, except for
/// `application/vnd.evenkeel.item+json`.
#[utoipa::path(
    put, path = "/v1/keyspaces/{keyspace}/keys/{*key}", tag = "keys",
    params(
        KeyPath, KeyQuery, TtlQuery, ContextQuery,
        ("If-Match" = Option<String>, Header, description = "Write only if the key has one of these entity tags, or with `*` if it exists."),
        ("If-None-Match" = Option<String>, Header, description = "With `*`, write only if the key does not exist."),
    ),
    request_body(content(
        (Binary = "application/octet-stream"),
        (NewItem = "application/vnd.evenkeel.item+json"),
    )),
    responses(
        (
            status = 200, description = "The key is written, and the request accepts JSON.", body = Written,
            headers(("ETag" = String, description = "The new version, in double quotes.")),
        ),
        (
            status = 204, description = "The key is written.",
            headers(("ETag" = String, description = "The new version, in double quotes.")),
        ),
        (status = 412, description = "The key does not meet `If-Match` or `If-None-Match`."),
    ),
)]
async fn put_key(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<KeyQuery>,
    QueryOf(TtlQuery { mut ttl_ms }): QueryOf<TtlQuery>,
    QueryOf(ContextQuery { mut context }): QueryOf<ContextQuery>,
    headers: HeaderMap,
    RawBody(mut value): RawBody,
) -> Result<Response> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    if headers.contains_key(CONTENT_RANGE) {
        return Err(
            Code::InvalidArgument.error("a put replaces the whole value: omit Content-Range")
        );
    }
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if content_type.is_some_and(|it| has_media_type(it, ITEM_MEDIA_TYPE)) {
        let item: NewItem = parse_json(&value)?;
        value = json::decode("value", item.value, item.value_base64)?;
        ttl_ms = one_of("ttl_ms", ttl_ms, item.ttl_ms)?;
        context = one_of("context", context, item.context)?;
    }
    let caller = caller.with_consistency(choice(query.consistency.as_deref())?);
    let put = |condition| {
        caller.put(&keyspace, Put { key: key.clone(), value: value.clone(), ttl_ms, condition })
    };
    let version = Preconditions::parse(&headers)?.write(context, put).await?;
    let mut response = match wants_json(&headers) {
        true => json_response(&Written { version: version.map(|it| it.to_string()) }),
        false => StatusCode::NO_CONTENT.into_response(),
    };
    response.headers_mut().extend(version.map(|version| (ETAG, entity_tag(version))));
    Ok(response)
}

/// Delete a key
#[utoipa::path(
    delete, path = "/v1/keyspaces/{keyspace}/keys/{*key}", tag = "keys",
    params(
        KeyPath, KeyQuery, ContextQuery,
        ("If-Match" = Option<String>, Header, description = "Delete only if the key has one of these entity tags."),
    ),
    responses(
        (status = 204, description = "The key is deleted."),
        (status = 412, description = "The key does not meet `If-Match`."),
    ),
)]
async fn delete_key(
    Authenticated(caller): Authenticated,
    path: KeyPath,
    QueryOf(query): QueryOf<KeyQuery>,
    QueryOf(ContextQuery { context }): QueryOf<ContextQuery>,
    headers: HeaderMap,
) -> Result<StatusCode> {
    let (keyspace, key) = path.decode(query.key_encoding)?;
    let caller = caller.with_consistency(choice(query.consistency.as_deref())?);
    let delete = |condition| caller.delete(&keyspace, key.clone(), condition);
    match Preconditions::parse(&headers)?.write(context, delete).await? {
        true => Ok(StatusCode::NO_CONTENT),
        false => Err(not_found(&key)),
    }
}

impl<S: Sync> FromRequestParts<S> for KeyPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<KeyPath> {
        let rest = parts.uri.path().strip_prefix("/v1/keyspaces/");
        let (keyspace, rest) =
            rest.and_then(|it| it.split_once('/')).expect("the path matched the route");
        let (_resource, key) = rest.split_once('/').expect("the path matched the route");
        let keyspace = String::from_utf8_lossy(&percent_decode(keyspace)?).into_owned();
        Ok(KeyPath { keyspace, key: percent_decode(key)? })
    }
}

impl KeyPath {
    /// Returns the keyspace and the key.
    pub(super) fn decode(self, encoding: Option<KeyEncoding>) -> Result<(String, Bytes)> {
        let key = match encoding {
            None => self.key,
            Some(KeyEncoding::Base64url) => {
                let key =
                    self.key.strip_prefix(b"~").and_then(|it| URL_SAFE_NO_PAD.decode(it).ok());
                key.ok_or_else(|| {
                    Code::InvalidArgument
                        .error("the key must be `~` followed by URL-safe Base64 without padding")
                })?
            }
        };
        Ok((self.keyspace, key.into()))
    }
}

/// Returns the headers that describe a key.
fn metadata(Lookup { item, context, siblings }: &Lookup) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(version) = item.as_ref().and_then(|item| item.version) {
        headers.insert(ETAG, entity_tag(version));
    }
    if let Some(at_ms) = item.as_ref().and_then(|item| item.expires_at_ms) {
        headers.insert("evenkeel-expires-at-ms", at_ms.into());
    }
    if let Some(context) = context.as_ref().and_then(|it| HeaderValue::from_str(it).ok()) {
        headers.insert("evenkeel-context", context);
        headers.insert("evenkeel-siblings", siblings.len().into());
    }
    headers
}

/// Returns whether `Accept` names JSON, and does not prefer the raw value.
fn wants_json(headers: &HeaderMap) -> bool {
    let quality = |media_type: &str| {
        let values = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
        let range = values.flat_map(|it| it.split(',')).find(|it| has_media_type(it, media_type));
        range.map_or(0.0, |range| {
            let weight = range.split(';').find_map(|it| it.trim().strip_prefix("q="));
            weight.and_then(|weight| weight.parse::<f32>().ok()).unwrap_or(1.0)
        })
    };
    let json = quality("application/json");
    0.0 < json && quality(RAW_MEDIA_TYPE) <= json
}

fn has_media_type(value: &str, media_type: &str) -> bool {
    value.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case(media_type))
}

fn one_of<T>(name: &str, in_query: Option<T>, in_body: Option<T>) -> Result<Option<T>> {
    if in_query.is_some() && in_body.is_some() {
        return Err(
            Code::InvalidArgument.error(format!("`{name}` is in the query and in the body"))
        );
    }
    Ok(in_query.or(in_body))
}

pub(super) fn not_found(key: &[u8]) -> ApiError {
    Code::NotFound.error(format!("the key `{}` does not exist", quote(key)))
}
