//! The gRPC services.

use axum::Router;
use axum::body::Body;
use http::Response;

use crate::api::ApiError;

/// Returns the routes of all services.
pub(crate) fn router() -> Router {
    Router::new()
}

/// Returns the response for an error.
pub(crate) fn error_response(error: &ApiError) -> Response<Body> {
    tonic::Status::internal(&error.message).into_http()
}
