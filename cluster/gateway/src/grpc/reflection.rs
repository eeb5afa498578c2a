//! Server reflection, in its versions `v1` and `v1alpha`. It needs no login.
//!
//! tonic-reflection spawns tasks on tokio itself, so simulated clients must not call it.

use std::sync::LazyLock;

use axum::Router;
use axum::body::Body;
use futures_util::StreamExt;
use http::{Request, Response, Uri};
use tonic_reflection::server::Builder;
use tower_service::Service;

use super::{SMALL_MESSAGE_SIZE_MAX, caller_of, pause, status};

/// Built at the first request, because that parses all descriptors.
static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    const VALID: &str = "the descriptors are generated from valid .proto files";
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(evenkeel_grpc::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let v1 = builder().build_v1().expect(VALID);
    let v1alpha = builder().build_v1alpha().expect(VALID);
    Router::new()
        .route_service(
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            v1.max_decoding_message_size(SMALL_MESSAGE_SIZE_MAX),
        )
        .route_service(
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
            v1alpha.max_decoding_message_size(SMALL_MESSAGE_SIZE_MAX),
        )
        .fallback(async |uri: Uri| status::unknown_method(uri.path()).into_http::<Body>())
});

/// Serves a stream of requests until the client ends it or the node shuts down.
pub(crate) async fn call(request: Request<Body>) -> Response<Body> {
    let caller = caller_of(request.extensions()).clone();
    let closing = async move {
        while !caller.is_closing() {
            pause().await;
        }
    };
    let request = request.map(|it| Body::from_stream(it.into_data_stream().take_until(closing)));
    let Ok(response) = ROUTER.clone().call(request).await;
    response
}
