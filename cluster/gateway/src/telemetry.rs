//! The metrics and the probes.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `table`, `figure`, `samples` | declare every figure of `INFO` and `/metrics` |
//! | `exposition` | writes the metrics in the Prometheus text format |
//! | `requests`, `resp` | count and time requests |
//! | `stats` | the summary of each node's load |
//! | `probes` | liveness and readiness |

use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use http::header::CONTENT_TYPE;

use self::requests::Class;
use crate::api::{Caller, Operation};
use crate::rest;
use crate::security::{Access, Permission};

mod exposition;
pub(crate) mod figure;
pub(crate) mod probes;
pub(crate) mod requests;
pub(crate) mod resp;
mod samples;
pub(crate) mod stats;
pub(crate) mod table;

/// Returns the routes `/metrics`, `/livez` and `/readyz`.
pub(crate) fn router() -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/livez", get(probes::live))
        .route("/readyz", get(probes::ready))
}

async fn metrics(Extension(caller): Extension<Caller>) -> Response {
    let text = caller.call(Operation { name: "info", class: Class::Monitor }, async |call| {
        call.authorize(Access::Cluster(Permission::Monitor))?;
        Ok(exposition::render(call.shared()))
    });
    match text.await {
        Ok(text) => ([(CONTENT_TYPE, exposition::MEDIA_TYPE)], text).into_response(),
        Err(error) => rest::error_response(&error),
    }
}
