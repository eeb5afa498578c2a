//! The REST API.

use axum::Router;
use axum::body::Body;
use http::Response;

use crate::api::ApiError;

mod auth;
mod logs;
mod stats;

/// Returns the routes of the REST API.
pub(crate) fn router() -> Router {
    utoipa_axum::router::OpenApiRouter::new()
        .merge(auth::routes())
        .merge(logs::routes())
        .merge(stats::routes())
        .into()
}

/// Returns the response for an error.
pub(crate) fn error_response(error: &ApiError) -> Response<Body> {
    Response::new(Body::from(error.message.clone()))
}
