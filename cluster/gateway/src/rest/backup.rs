//! Downloads a backup.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::TryStreamExt;
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Authenticated;
use super::openapi::Binary;
use crate::api::Result;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::default().routes(routes!(get_backup))
}

/// Download a backup of the cluster
///
/// The body is a file for `evenkeel snapshot restore`. It is not encrypted, so use TLS.
/// If the backup fails halfway, the node aborts the response.
#[utoipa::path(
    get, path = "/v1/backup", tag = "cluster",
    responses((
        status = 200, description = "The backup file, as a stream.",
        body = Binary, content_type = "application/octet-stream",
    )),
)]
async fn get_backup(Authenticated(caller): Authenticated) -> Result<Response> {
    let chunks = caller.backup().await?.map_err(|error| error.message);
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment; filename=\"evenkeel.backup\""),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}
