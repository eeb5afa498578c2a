//! The REST resources for auth.

use utoipa_axum::router::OpenApiRouter;

pub(super) fn routes() -> OpenApiRouter {
    OpenApiRouter::new()
}
