//! The metrics and the probes.

use axum::Router;

pub(crate) mod requests;

/// Returns the routes `/metrics`, `/livez` and `/readyz`.
pub(crate) fn router() -> Router {
    Router::new()
}
