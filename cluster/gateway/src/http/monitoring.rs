//! The routes of the metrics and the probes.

use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use http::header::CONTENT_TYPE;

use crate::api::{Caller, Operation};
use crate::metrics::requests::Class;
use crate::rest;
use crate::security::{Access, Permission};
use crate::telemetry::{exposition, members, probes};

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
        let own = exposition::render(call.shared());
        Ok(match call.shared().siblings() {
            Some(siblings) => members::merge(&own, &siblings.collect_metrics().await),
            None => own,
        })
    });
    match text.await {
        Ok(text) => ([(CONTENT_TYPE, exposition::MEDIA_TYPE)], text).into_response(),
        Err(error) => rest::error_response(&error),
    }
}
