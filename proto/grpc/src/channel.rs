//! One HTTP/2 connection for the generated clients.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::spawn;
use http::header::AUTHORIZATION;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tonic::body::Body;

/// A connection to a node. Its clones share it, and their calls run concurrently. It closes when
/// the last clone is dropped. It does not reconnect, and it never sends a request twice.
#[derive(Debug, Clone)]
pub struct Channel {
    sender: SendRequest<Body>,
    authority: Authority,
    authorization: Option<HeaderValue>,
}

/// Runs the tasks of a connection on the current thread.
#[derive(Clone, Copy)]
struct Executor;

impl Channel {
    /// Starts HTTP/2 on a connected stream. `authority` is the server's `host:port`.
    pub async fn handshake(stream: TcpStream, authority: &str) -> io::Result<Channel> {
        let authority = authority.parse().map_err(|_| invalid("the address is not `host:port`"))?;
        let (sender, connection) =
            handshake(Executor, TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // If the connection fails, its calls report the error.
        spawn(connection);
        Ok(Channel { sender, authority, authorization: None })
    }

    /// Sends an API key or a JWT with every call.
    pub fn with_token(self, token: &str) -> io::Result<Channel> {
        let mut value = HeaderValue::try_from(format!("Bearer {token}"))
            .map_err(|_| invalid("the token contains a control character"))?;
        value.set_sensitive(true);
        Ok(Channel { authorization: Some(value), ..self })
    }

    /// Returns whether the connection has ended, so that every further call would fail.
    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

impl tower_service::Service<Request<Body>> for Channel {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = hyper::Result<Response<Incoming>>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.sender.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let mut parts = std::mem::take(request.uri_mut()).into_parts();
        (parts.scheme, parts.authority) = (Some(Scheme::HTTP), Some(self.authority.clone()));
        parts.path_and_query.get_or_insert_with(|| http::uri::PathAndQuery::from_static("/"));
        *request.uri_mut() = Uri::from_parts(parts).expect("all three parts are set");
        if let Some(value) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, value.clone());
        }
        Box::pin(self.sender.send_request(request))
    }
}

impl<F: Future + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        spawn(future);
    }
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}
