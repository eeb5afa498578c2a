//! Extractors whose failures are problems.

use std::error::Error;

use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use bytes::Bytes;
use http::request::Parts;
use http::{Extensions, Uri};
use http_body_util::BodyExt;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::TIMEOUT_PARAMETER;
use crate::api::{ApiError, Caller, Code, Result};

/// Maximum size of a `JsonBody`, in bytes. Its parsed form can be many times larger than its text.
const JSON_SIZE_MAX: usize = 256 * 1024;
/// Maximum length of a parser's message, which may quote the input, in characters.
const MESSAGE_LENGTH_MAX: usize = 400;

/// The sender of a request, who has logged in unless authentication is off.
pub(crate) struct Authenticated(pub(crate) Caller);

/// A small JSON object in the body, whatever its `Content-Type`. No body or `null` counts as `{}`.
pub(crate) struct JsonBody<T>(pub(crate) T);

/// The body as it was sent.
pub(super) struct RawBody(pub(super) Bytes);

/// The parameters in the path.
pub(crate) struct PathOf<T>(pub(crate) T);

/// The parameters in the query. The operation's `params` must list them.
pub(crate) struct QueryOf<T>(pub(crate) T);

impl<S: Sync> FromRequestParts<S> for Authenticated {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let caller = caller(&parts.extensions);
        caller.check_login()?;
        Ok(Authenticated(caller.clone()))
    }
}

impl<S: Sync> FromRequest<S> for RawBody {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let body = request.into_body().collect().await;
        Ok(RawBody(body.map_err(|error| invalid("the body", &error))?.to_bytes()))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self> {
        let RawBody(bytes) = RawBody::from_request(request, state).await?;
        if JSON_SIZE_MAX < bytes.len() {
            let message = format!("the body is larger than {JSON_SIZE_MAX} bytes");
            return Err(Code::TooLarge.error(message));
        }
        parse_json(&bytes).map(JsonBody)
    }
}

impl<T: DeserializeOwned + Send, S: Send + Sync> FromRequestParts<S> for PathOf<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let path = Path::from_request_parts(parts, state).await;
        path.map(|Path(value)| PathOf(value)).map_err(|error| invalid("the path", &error))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for QueryOf<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let query = parts.uri.query().unwrap_or_default();
        let parsed = if query.contains(TIMEOUT_PARAMETER) {
            let others = query_pairs(query).filter(|(name, _)| *name != TIMEOUT_PARAMETER);
            let others: Vec<_> = others.map(|(name, value)| format!("{name}={value}")).collect();
            let uri = Uri::try_from(format!("/?{}", others.join("&")));
            Query::try_from_uri(&uri.map_err(|error| invalid("the query", &error))?)
        } else {
            Query::try_from_uri(&parts.uri)
        };
        parsed.map(|Query(value)| QueryOf(value)).map_err(|error| invalid("the query", &error))
    }
}

/// Returns the sender of a request.
pub(super) fn caller(extensions: &Extensions) -> &Caller {
    extensions.get().expect("the listener adds the caller to every request")
}

/// Parses a JSON object. The memory that `T` takes must be proportional to the text.
pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let text: &[u8] = match bytes.trim_ascii() {
        b"" | b"null" => b"{}",
        [b'{', ..] => bytes,
        _ => return Err(Code::InvalidArgument.error("the body must be a JSON object")),
    };
    axum::Json::from_bytes(text).map(|json| json.0).map_err(|error| invalid("the body", &error))
}

/// Returns the names and the values in a query, without decoding them.
pub(super) fn query_pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes a part of a URL to bytes.
pub(super) fn percent_decode(text: &str) -> Result<Vec<u8>> {
    let is_escape = |rest: &str| {
        rest.as_bytes().get(..2).is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit))
    };
    if !text.split('%').skip(1).all(is_escape) {
        let message = "the URL has a `%` without two hexadecimal digits: write `%` itself as `%25`";
        return Err(Code::InvalidArgument.error(message));
    }
    Ok(percent_decode_str(text).collect())
}

fn invalid(part: &str, error: &dyn Error) -> ApiError {
    // The message of an axum rejection is a general sentence before that of its source.
    let mut cause = error.source().unwrap_or(error).to_string();
    if let Some((end, _)) = cause.char_indices().nth(MESSAGE_LENGTH_MAX) {
        cause.replace_range(end.., "...");
    }
    Code::InvalidArgument.error(format!("{part} is not valid: {cause}"))
}
