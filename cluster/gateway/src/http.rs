//! The HTTP listener. It serves HTTP/1.1 and HTTP/2, and passes each request to gRPC, the metrics,
//! the console or REST.
//!
//! A handler finds the request's `Caller` in its extensions. Its body is already in memory and
//! within the limits, except for gRPC reflection, which is a stream.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, UNIX_EPOCH};

use axum::Router;
use axum::body::Body;
use evenkeel_node::node::Node;
use evenkeel_runtime::clock;
use evenkeel_runtime::net::TcpStream;
use http::header::{AUTHORIZATION, CONTENT_TYPE, DATE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tower_service::Service;

use self::socket::Socket;
use crate::api::memory::{Reservation, Use};
use crate::api::{ApiError, Caller};
use crate::clients::{Client, CloseReason};
use crate::protocol::FrontEnd;
use crate::shared::Shared;
use crate::{console, grpc, rest};

mod body;
mod http2;
pub(crate) mod monitoring;
pub(crate) mod origin;
mod socket;

/// Maximum size of a request's line and headers, in bytes. It holds the longest key in a URL.
const HEAD_SIZE_MAX: usize = 48 * 1024;
const HTTP2_PREFACE_SIZE: u64 = 24;
/// The last second of the year 9999, where HTTP dates end.
const DATE_S_MAX: u64 = 253_402_300_799;

/// The settings of the HTTP listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpOptions {
    /// The host names under which clients may reach the listener, besides IP addresses and
    /// `localhost`. `*.example.org` covers all names below it, and `*` all names.
    pub hosts: Vec<String>,
}

/// The handlers of an HTTP listener.
pub(crate) struct Server {
    shared: Rc<Shared<Node>>,
    options: HttpOptions,
    web: Router,
    /// The latest `Date` header, with its time in Unix seconds.
    date: RefCell<Option<(u64, HeaderValue)>>,
}

/// Tells a connection once that the node is stopping.
#[derive(Default)]
struct StopSignal {
    is_taken: bool,
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct InFlight(Rc<Shared<Node>>, Rc<Client>);

impl Server {
    pub(crate) fn new(shared: &Rc<Shared<Node>>, options: HttpOptions) -> Rc<Server> {
        let web = rest::router().merge(monitoring::router()).merge(console::router());
        let web = rest::with_fallbacks(web);
        Rc::new(Server { shared: Rc::clone(shared), options, web, date: RefCell::default() })
    }

    /// Serves a client until either side closes the connection.
    pub(crate) async fn serve(self: Rc<Self>, client: Rc<Client>, stream: TcpStream) {
        let mut connection = pin!(self.serve_either_version(&client, stream));
        let result = poll_fn(|context| {
            client.register(context);
            match client.close_reason() {
                Some(CloseReason::Killed) => Poll::Ready(Ok(())),
                Some(CloseReason::Stopping) if !has_begun(&client) => Poll::Ready(Ok(())),
                _ => connection.as_mut().poll(context),
            }
        });
        if let Err(error) = result.await {
            tracing::debug!(id = client.id, %error, "an HTTP connection failed");
        }
    }

    async fn serve_either_version(
        self: &Rc<Self>,
        client: &Rc<Client>,
        stream: TcpStream,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let mut socket = Socket::new(&self.shared, client, stream);
        if socket.is_http2().await? {
            return Ok(http2::serve(self, client, socket).await?);
        }
        let service = service_fn(|request: Request<Incoming>| async {
            Ok::<_, !>(self.respond(client, request.map(Body::new)).await)
        });
        let mut builder = Builder::new();
        // The library's `Date` would come from a clock that the simulator does not control.
        builder.max_buf_size(HEAD_SIZE_MAX).max_header_size(HEAD_SIZE_MAX).auto_date_header(false);
        let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service));
        let mut stop = StopSignal::default();
        poll_fn(|context| {
            if stop.take(client) {
                connection.as_mut().graceful_shutdown();
            }
            connection.as_mut().poll(context).map_err(Into::into)
        })
        .await
    }

    async fn respond(&self, client: &Rc<Client>, request: Request<Body>) -> Response<Body> {
        let mut response = self.handle(client, request).await;
        response.headers_mut().insert(DATE, self.date());
        response
    }

    fn date(&self) -> HeaderValue {
        let now_s = (clock::wall_ms() / 1000).min(DATE_S_MAX);
        let mut cached = self.date.borrow_mut();
        cached.take_if(|(time_s, _)| *time_s != now_s);
        let format = || {
            let text = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(now_s));
            (now_s, HeaderValue::try_from(text).expect("a date is ASCII"))
        };
        cached.get_or_insert_with(format).1.clone()
    }

    async fn handle(&self, client: &Rc<Client>, request: Request<Body>) -> Response<Body> {
        let _in_flight = InFlight::new(&self.shared, client);
        let (mut head, incoming) = request.into_parts();
        let front_end = if is_grpc(&head) { FrontEnd::Grpc } else { FrontEnd::Rest };
        let refuse = |error: &ApiError| match front_end {
            FrontEnd::Grpc => grpc::error_response(error),
            _ => rest::error_response(error),
        };

        let has_authentication = self.shared.security.authenticator.is_enabled();
        if front_end == FrontEnd::Rest
            && let Err(error) = origin::check(&head, &self.options.hosts, has_authentication)
        {
            body::discard(incoming);
            return refuse(&error);
        }

        let caller =
            Caller::with_credential(&self.shared, client, front_end, bearer(&head.headers));
        // A health check may share its connection with calls that have a login.
        match caller.is_authenticated() || client.identity.login().is_some() {
            true => client.identity.clear_deadline(),
            false => client.identity.restart_deadline(),
        }

        let mut input = Reservation::new(&self.shared, client, Use::Input);
        let counted = |body| body::count_output(body, &self.shared, client);
        if front_end == FrontEnd::Grpc && head.uri.path().starts_with("/grpc.reflection.") {
            head.extensions.insert(caller);
            let response = Box::pin(grpc::reflection::call(Request::from_parts(head, incoming)));
            return response.await.map(counted);
        }

        let body = match body::read(incoming, &caller, client, &mut input).await {
            Ok(bytes) => bytes,
            Err(error) => return refuse(&error),
        };
        head.extensions.insert(caller);

        if front_end == FrontEnd::Grpc {
            return Box::pin(grpc::dispatch(head, body)).await.map(counted);
        }
        let Ok(response) = self.web.clone().call(Request::from_parts(head, Body::from(body))).await;
        response.map(counted)
    }
}

impl StopSignal {
    fn take(&mut self, client: &Client) -> bool {
        matches!(client.close_reason(), Some(CloseReason::Stopping))
            && !std::mem::replace(&mut self.is_taken, true)
    }
}

impl InFlight {
    pub(crate) fn new(shared: &Rc<Shared<Node>>, client: &Rc<Client>) -> InFlight {
        client.active_us.set(clock::monotonic_us());
        client.pending_count.set(client.pending_count.get() + 1);
        shared.metrics.commands_pending.add(1);
        InFlight(Rc::clone(shared), Rc::clone(client))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let InFlight(shared, client) = self;
        client.pending_count.set(client.pending_count.get() - 1);
        shared.metrics.commands_pending.subtract(1);
    }
}

/// Returns whether a connection has got far enough to need a graceful shutdown.
fn has_begun(client: &Client) -> bool {
    HTTP2_PREFACE_SIZE <= client.in_bytes.get() || client.pending_count.get() != 0
}

/// gRPC clients send no `Origin`. A browser does with every POST, so its requests always pass the
/// checks of REST.
fn is_grpc(Parts { method, headers, .. }: &Parts) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    content_type.is_some_and(|it| it == b"application/grpc" || it.starts_with(b"application/grpc+"))
        && method == Method::POST
        && !headers.contains_key(http::header::ORIGIN)
}

/// Returns the credential of `Authorization: Bearer`. Another scheme counts as a wrong credential.
fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(AUTHORIZATION)?.as_bytes();
    match value.split_at_checked(7) {
        Some((scheme, secret)) if scheme.eq_ignore_ascii_case(b"bearer ") => {
            Some(secret.trim_ascii())
        }
        _ => Some(value),
    }
}
