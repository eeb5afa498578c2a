//! Serves the streams of an HTTP/2 connection, each in its own task.
//!
//! This uses `h2` directly, because hyper's server cannot answer `Expect: 100-continue`.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use evenkeel_runtime::spawn;
use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, EXPECT};
use http::{Method, Request, Response, StatusCode};
use http_body::{Body as _, Frame, SizeHint};

use super::socket::Socket;
use super::{HEAD_SIZE_MAX, Server, StopSignal};
use crate::clients::Client;

/// Maximum number of concurrent requests on a connection.
const STREAM_COUNT_MAX: u32 = 256;
/// The flow-control window of a connection and of each stream, in bytes.
const WINDOW_SIZE: u32 = 1024 * 1024;

/// A request body. It returns flow-control credit as it is read.
struct RequestBody {
    stream: RecvStream,
    /// The unread part of `Content-Length`, or 0 without that header.
    size_left: u64,
}

/// Serves requests until the client closes the connection or the node stops.
pub(super) async fn serve(
    server: &Rc<Server>,
    client: &Rc<Client>,
    socket: Socket,
) -> Result<(), h2::Error> {
    let mut connection = Builder::new()
        .max_header_list_size(HEAD_SIZE_MAX as u32)
        .max_concurrent_streams(STREAM_COUNT_MAX)
        // While the node is busy, the deadlines of all calls and of their retries can pass.
        .max_pending_accept_reset_streams(4 * STREAM_COUNT_MAX as usize)
        .initial_connection_window_size(WINDOW_SIZE)
        .initial_window_size(WINDOW_SIZE)
        .handshake(socket)
        .await?;
    let mut stop = StopSignal::default();
    poll_fn(|context| {
        if stop.take(client) {
            connection.graceful_shutdown();
        }
        while let Some((request, responder)) = ready!(connection.poll_accept(context)?) {
            let server = Rc::clone(server);
            let client = Rc::clone(client);
            spawn(async move {
                if let Err(error) = answer(&server, &client, request, responder).await {
                    tracing::debug!(id = client.id, %error, "an HTTP/2 stream failed");
                }
            });
        }
        Poll::Ready(Ok(()))
    })
    .await
}

/// Answers one request. A reset by the client cancels the handler.
async fn answer(
    server: &Server,
    client: &Rc<Client>,
    request: Request<RecvStream>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let is_head = request.method() == Method::HEAD;
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    let mut awaits_continue =
        header(EXPECT).is_some_and(|it| it.eq_ignore_ascii_case("100-continue"));
    let size_left = header(CONTENT_LENGTH).and_then(|it| it.parse().ok()).unwrap_or(0);
    let request = request.map(|stream| Body::new(RequestBody { stream, size_left }));
    let mut handler = pin!(server.respond(client, request));
    let response = poll_fn(|context| {
        if let Poll::Ready(response) = handler.as_mut().poll(context) {
            return Poll::Ready(Ok(response));
        }
        // A request that is refused by its headers has been answered in the first poll.
        if std::mem::take(&mut awaits_continue) {
            let mut interim = Response::new(());
            *interim.status_mut() = StatusCode::CONTINUE;
            responder.send_informational(interim)?;
        }
        responder.poll_reset(context).map(|reason| Err(h2::Error::from(reason?)))
    });
    let (mut head, body) = response.await?.into_parts();
    let has_content = !is_head && !body.is_end_stream();
    if has_content && let Some(size) = body.size_hint().exact() {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| size.into());
    }
    let stream = responder.send_response(Response::from_parts(head, ()), !has_content)?;
    if has_content { send_body(body, stream).await } else { Ok(()) }
}

async fn send_body(mut body: Body, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let next = poll_fn(|context| match Pin::new(&mut body).poll_frame(context) {
            Poll::Ready(frame) => Poll::Ready(Ok(frame)),
            Poll::Pending => stream.poll_reset(context).map(|it| Err(h2::Error::from(it?))),
        });
        let chunk = match next.await?.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(chunk))) => chunk,
            Some(Ok(Err(last))) => {
                return stream.send_trailers(last.into_trailers().unwrap_or_default());
            }
            None => return stream.send_data(Bytes::new(), true),
            // The client must not take a truncated body for a complete one.
            Some(Err(_)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
        };
        if !chunk.is_empty() {
            wait_for_window(&mut stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(chunk, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Waits until the client accepts more than the queued chunks, which bounds the queue.
async fn wait_for_window(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Some(chunk) = ready!(self.stream.poll_data(context)?) else {
            return Poll::Ready(None);
        };
        self.size_left = self.size_left.saturating_sub(chunk.len() as u64);
        self.stream.flow_control().release_capacity(chunk.len())?;
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        hint.set_lower(self.size_left);
        hint
    }
}
