//! The metrics and the probes.

use axum::Router;
use axum::routing::get;

pub(crate) mod probes;
pub(crate) mod requests;

/// Returns the routes `/metrics`, `/livez` and `/readyz`.
pub(crate) fn router() -> Router {
    Router::new().route("/livez", get(probes::live)).route("/readyz", get(probes::ready))
}
