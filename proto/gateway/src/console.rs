//! Serves the files of the web console.

use axum::Router;

/// Returns the routes of the console.
pub(crate) fn router() -> Router {
    Router::new()
}
