//! The REST API. `docs/api/rest.md` describes it, and `/openapi.json` is generated from the
//! handlers.
//!
//! **Invariant.** A request under `/v1` has its login checked before any of its input, and has only
//! query parameters that the OpenAPI document lists for its operation.

#![allow(unused_qualifications, reason = "`utoipa::path` expands to qualified names")]

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Method, StatusCode, Uri};
use utoipa_axum::router::OpenApiRouter;

pub(crate) use self::extract::{Authenticated, JsonBody, PathOf, QueryOf};
use self::openapi::QueryNames;
pub(crate) use self::problem::Problem;
use crate::api::{ApiError, Code, Result};
use crate::security::audit::quote;

mod admin;
mod auth;
mod backup;
mod batch;
mod commands;
mod conditions;
mod elements;
mod extract;
mod json;
mod keys;
mod keyspaces;
mod leases;
mod list;
mod logs;
mod openapi;
mod problem;
mod stats;

/// The query parameter that every operation accepts.
const TIMEOUT_PARAMETER: &str = "timeout_ms";
/// Maximum value of that parameter: an hour.
const TIMEOUT_MS_MAX: u64 = 3_600_000;

/// Returns the routes of the REST API.
pub(crate) fn router() -> Router {
    let (router, description) = OpenApiRouter::default()
        .merge(keys::routes())
        .merge(leases::routes())
        .merge(list::routes())
        .merge(elements::routes())
        .merge(batch::routes())
        .merge(commands::routes())
        .merge(keyspaces::routes())
        .merge(admin::routes())
        .merge(backup::routes())
        .merge(auth::routes())
        .merge(logs::routes())
        .merge(stats::routes())
        .split_for_parts();
    router
        .route_layer(from_fn_with_state(Arc::new(QueryNames::of(&description)), admit))
        .merge(openapi::router(description))
}

/// Answers the requests that none of the routes takes. axum adds `Allow` to a 405.
pub(crate) fn with_fallbacks(router: Router) -> Router {
    let unknown_path = async |uri: Uri| {
        let path = quote(uri.path().as_bytes());
        Code::NotFound.error(format!("there is no resource `{path}`: see /openapi.json"))
    };
    let unknown_method = async |method: Method| {
        let method = quote(method.as_str().as_bytes());
        let error = Code::InvalidArgument.error(format!("the resource does not support {method}"));
        Problem::with_status(&error, StatusCode::METHOD_NOT_ALLOWED)
    };
    router.fallback(unknown_path).method_not_allowed_fallback(unknown_method)
}

/// Returns the response for an error.
pub(crate) fn error_response(error: &ApiError) -> Response {
    Problem::from(error).into_response()
}

/// Applies what all operations have in common.
async fn admit(State(names): State<Arc<QueryNames>>, mut request: Request, next: Next) -> Response {
    if let Err(error) = prepare(&names, &mut request) {
        return error.into_response();
    }
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Checks the login and the names of the query parameters, and starts the request's timeout.
fn prepare(names: &QueryNames, request: &mut Request) -> Result<()> {
    let caller = extract::caller(request.extensions());
    caller.check_login()?;
    let Some(query) = request.uri().query() else { return Ok(()) };
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str);
    // Without an operation, the answer is 405.
    let Some(known) = names.get(route, request.method()) else { return Ok(()) };
    let is_known = |name: &str| known.iter().any(|it| it == name);
    if let Some((name, _)) = extract::query_pairs(query).find(|(name, _)| !is_known(name)) {
        return Err(Code::InvalidArgument.error(format!(
            "unknown query parameter `{}`: this operation accepts {}",
            quote(name.as_bytes()),
            known.join(", ")
        )));
    }
    let mut timeouts = extract::query_pairs(query).filter(|(name, _)| *name == TIMEOUT_PARAMETER);
    let Some((_, text)) = timeouts.next() else { return Ok(()) };
    let (Ok(ms @ 1..=TIMEOUT_MS_MAX), None) = (text.parse(), timeouts.next()) else {
        let message =
            format!("`{TIMEOUT_PARAMETER}` must be one number from 1 to {TIMEOUT_MS_MAX}");
        return Err(Code::InvalidArgument.error(message));
    };
    drop(timeouts);
    let caller = caller.clone().with_timeout(Duration::from_millis(ms));
    request.extensions_mut().insert(caller);
    Ok(())
}
