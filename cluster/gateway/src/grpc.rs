//! The gRPC services. This module checks a request and passes it to tonic's generated server.
//!
//! **Invariant.** A request to `Kv` or `Admin` is decoded only after its caller has logged in, and
//! only if its decoded size is bounded. Every error of those services has both trailers.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use evenkeel_grpc::v1::admin_server::AdminServer;
use evenkeel_grpc::v1::kv_server::KvServer;
use evenkeel_grpc::v1::leases_server::{self, LeasesServer};
use evenkeel_grpc::v1::settings_server::{self, SettingsServer};
use evenkeel_grpc::v1::topology_server::{self, TopologyServer};
use evenkeel_grpc::v1::transactions_server::{self, TransactionsServer};
use http::request::Parts;
use http::{Extensions, HeaderMap, Request, Response};
use send_wrapper::SendWrapper;
use tonic_health::pb::health_server::HealthServer;
use tower_service::Service;

use crate::api::{ApiError, Caller, Code, Result};
use crate::security::audit::quote;

mod admin;
mod health;
mod kv;
mod leases;
pub(crate) mod reflection;
mod settings;
mod status;
mod topology;

/// Maximum size of a request to any service but `Kv`, `Leases` and `Transactions`, in bytes.
const SMALL_MESSAGE_SIZE_MAX: usize = 16 * 1024;
/// The size of the compression flag and the length that precede a message, in bytes.
const PREFIX_SIZE: usize = 5;
/// Interval at which an idle stream checks the node's state.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The result of a method.
type Answer<T> = std::result::Result<tonic::Response<T>, tonic::Status>;

/// Returns the response for a request that is refused before it is decoded.
pub(crate) fn error_response(error: &ApiError) -> Response<Body> {
    match error.code {
        // gRPC libraries report an oversized message with this code.
        Code::TooLarge => status::with_code(tonic::Code::ResourceExhausted, error).into_http(),
        _ => tonic::Status::from(error.clone()).into_http(),
    }
}

/// Serves a call to any service but reflection.
pub(crate) async fn dispatch(head: Parts, body: Bytes) -> Response<Body> {
    let path = head.uri.path();
    let service = path.strip_prefix('/').and_then(|it| it.split_once('/')).map(|(name, _)| name);
    let result = match service.unwrap_or_default() {
        evenkeel_grpc::v1::kv_server::SERVICE_NAME
        | leases_server::SERVICE_NAME
        | transactions_server::SERVICE_NAME => call_kv(head, body).await,
        evenkeel_grpc::v1::admin_server::SERVICE_NAME
        | settings_server::SERVICE_NAME
        | topology_server::SERVICE_NAME => call_admin(head, body).await,
        tonic_health::pb::health_server::SERVICE_NAME => call_health(head, body).await,

        _ => return status::unknown_method(path).into_http(),
    };
    result.unwrap_or_else(|error| error_response(&error))
}

async fn call_kv(mut head: Parts, body: Bytes) -> Result<Response<Body>> {
    caller_of(&head.extensions).check_login()?;
    // The HTTP listener has applied the size limit.
    admit(&mut head, &body, usize::MAX)?;
    if let Err(error) = kv::check_count(head.uri.path(), body.slice(PREFIX_SIZE..)) {
        return Ok(tonic::Status::from(error).into_http());
    } else if head.uri.path()[1..].starts_with(transactions_server::SERVICE_NAME) {
        let server = TransactionsServer::new(kv::KvService).max_decoding_message_size(usize::MAX);
        return Ok(call(server, head, body).await);
    } else if head.uri.path()[1..].starts_with(leases_server::SERVICE_NAME) {
        let server = LeasesServer::new(leases::LeasesService).max_decoding_message_size(usize::MAX);
        return Ok(call(server, head, body).await);
    }
    Ok(call(KvServer::new(kv::KvService).max_decoding_message_size(usize::MAX), head, body).await)
}

async fn call_admin(mut head: Parts, body: Bytes) -> Result<Response<Body>> {
    caller_of(&head.extensions).check_login()?;
    admit(&mut head, &body, SMALL_MESSAGE_SIZE_MAX)?;
    if head.uri.path()[1..].starts_with(topology_server::SERVICE_NAME) {
        return Ok(call(TopologyServer::new(topology::TopologyService), head, body).await);
    } else if head.uri.path()[1..].starts_with(settings_server::SERVICE_NAME) {
        return Ok(call(SettingsServer::new(settings::SettingsService), head, body).await);
    }
    Ok(call(AdminServer::new(admin::AdminService), head, body).await)
}

async fn call_health(mut head: Parts, body: Bytes) -> Result<Response<Body>> {
    admit(&mut head, &body, SMALL_MESSAGE_SIZE_MAX)?;
    Ok(call(HealthServer::new(health::HealthService), head, body).await)
}

/// Gives the caller its deadline, and checks that the body is exactly one message.
fn admit(head: &mut Parts, body: &[u8], size_max: usize) -> Result<()> {
    if let Some(timeout) = timeout_of(&head.headers)? {
        let caller = caller_of(&head.extensions).clone().with_timeout(timeout);
        head.extensions.insert(caller);
    }
    let Some((&[_, ref length @ ..], message)) = body.split_first_chunk::<PREFIX_SIZE>() else {
        return Err(Code::InvalidArgument.error("the request has no gRPC message"));
    };
    #[expect(clippy::big_endian_bytes, reason = "gRPC defines the byte order")]
    let size = u32::from_be_bytes(*length) as usize;
    if size != message.len() {
        return Err(Code::InvalidArgument.error(format!(
            "the request must be one gRPC message, but its length prefix is {size} and {} bytes \
             follow",
            message.len()
        )));
    }
    if size_max < size {
        let message = format!("the message is {size} bytes, but the limit is {size_max}");
        return Err(Code::TooLarge.error(message));
    }
    Ok(())
}

/// Calls a generated server, and adds the trailers to the errors that tonic itself returns.
async fn call<S>(mut server: S, head: Parts, body: Bytes) -> Response<Body>
where
    S: Service<Request<Body>, Response = Response<tonic::body::Body>, Error = !>,
{
    let uri = head.uri.clone();
    let Ok(response) = server.call(Request::from_parts(head, Body::from(body))).await;
    match status::of_undecoded_request(response.headers(), uri.path()) {
        Some(status) => status.into_http(),
        None => response.map(Body::new),
    }
}

fn caller_of(extensions: &Extensions) -> &Caller {
    extensions.get().expect("the HTTP listener adds the caller")
}

/// Splits a decoded request into its caller and its message.
fn split<T>(request: tonic::Request<T>) -> (Caller, T) {
    let (_, mut extensions, message) = request.into_parts();
    (extensions.remove().expect("the HTTP listener adds the caller"), message)
}

/// Waits for one `POLL_INTERVAL`. The simulator's timers are not `Send`.
fn pause() -> impl Future<Output = ()> + Send {
    SendWrapper::new(evenkeel_runtime::sleep(POLL_INTERVAL))
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
fn timeout_of(headers: &HeaderMap) -> Result<Option<Duration>> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let parse = |value: &[u8]| {
        let (unit, digits) = value.split_last()?;
        if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        let count = digits.iter().fold(0, |count, digit| 10 * count + u32::from(digit - b'0'));
        let unit = match unit {
            b'H' => Duration::from_secs(3600),
            b'M' => Duration::from_secs(60),
            b'S' => Duration::from_secs(1),
            b'm' => Duration::from_millis(1),
            b'u' => Duration::from_micros(1),
            b'n' => Duration::from_nanos(1),
            _ => return None,
        };
        Some(unit * count)
    };
    parse(value.as_bytes()).map(Some).ok_or_else(|| {
        Code::InvalidArgument.error(format!(
            "`grpc-timeout` is `{}`, but must be up to 8 digits and one of H, M, S, m, u and n",
            quote(value.as_bytes())
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeout(text: &'static str) -> Option<Duration> {
        let header = ("grpc-timeout".try_into().unwrap(), http::HeaderValue::from_static(text));
        timeout_of(&HeaderMap::from_iter([header])).ok().flatten()
    }

    #[test]
    fn a_timeout_is_up_to_eight_digits_and_a_unit() {
        assert_eq!(timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(timeout("2M"), Some(Duration::from_secs(120)));
        assert_eq!(timeout("0n"), Some(Duration::ZERO));
        assert_eq!(timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for text in ["", "S", "5", "5s", "+5S", "1.5S", "123456789S"] {
            assert_eq!(timeout(text), None, "{text}");
        }
    }
}
