//! Reads request bodies and sends response bodies within the memory limits.

use std::rc::Rc;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use evenkeel_node::node::Node;
use evenkeel_runtime::{clock, timeout};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use send_wrapper::SendWrapper;

use crate::api::memory::{Reservation, Use};
use crate::api::{Caller, Code, Result};
use crate::clients::Client;
use crate::limits::{LINGER_MAX, RETAINED_BUFFER_SIZE, UNAUTHENTICATED_SIZE_MAX};
use crate::shared::Shared;

/// A response body whose chunks are counted until they are sent.
struct CountedBody {
    body: Body,
    owner: SendWrapper<(Rc<Shared<Node>>, Rc<Client>)>,
}

/// A chunk of a response, and its share of the memory limit.
struct CountedChunk {
    bytes: Bytes,
    _reservation: SendWrapper<Reservation>,
}

/// Marks a client that holds input memory as stalled, until its next frame arrives or its request is
/// cancelled.
struct InputWait<'a>(&'a Client);

/// Reads a whole request body, and counts it in `reservation`.
pub(super) async fn read(
    mut incoming: Body,
    caller: &Caller,
    client: &Client,
    reservation: &mut Reservation,
) -> Result<Bytes> {
    let result = collect(&mut incoming, caller, client, reservation).await;
    if result.is_err() {
        discard(incoming);
    }
    result
}

/// Reads the rest of a refused request in the background. Closing the connection at once would
/// reset it, and the client could lose the error.
pub(super) fn discard(mut incoming: Body) {
    evenkeel_runtime::spawn(timeout(LINGER_MAX, async move {
        // Reading before the error is sent would answer `Expect: 100-continue`.
        evenkeel_runtime::sleep(std::time::Duration::from_millis(1)).await;
        while let Some(Ok(_discarded)) = incoming.frame().await {}
    }));
}

/// Counts the chunks of a response as unsent output.
pub(super) fn count_output(body: Body, shared: &Rc<Shared<Node>>, client: &Rc<Client>) -> Body {
    Body::new(CountedBody { body, owner: SendWrapper::new((Rc::clone(shared), Rc::clone(client))) })
}

async fn collect(
    incoming: &mut Body,
    caller: &Caller,
    client: &Client,
    reservation: &mut Reservation,
) -> Result<Bytes> {
    let limits = caller.shared().limits();
    let check_size = |size: u64| {
        if UNAUTHENTICATED_SIZE_MAX as u64 <= size {
            caller.check_login()?;
        }
        let max = limits.query_size_max;
        match max as u64 >= size {
            true => Ok(()),
            false => Err(Code::TooLarge.error(format!("the request is larger than {max} bytes"))),
        }
    };
    check_size(incoming.size_hint().lower())?;
    let mut bytes = BytesMut::new();
    while !incoming.is_end_stream() {
        let waiting = InputWait::new(client);
        let frame = match timeout(limits.output_stall_max, incoming.frame()).await {
            Ok(None) => break,
            Ok(Some(Ok(frame))) => frame,
            Ok(Some(Err(_))) | Err(_) => {
                return Err(Code::InvalidArgument.error("the request's body is incomplete"));
            }
        };
        drop(waiting);
        if let Ok(chunk) = frame.into_data() {
            check_size((bytes.len() + chunk.len()) as u64)?;
            reservation.grow(chunk.len()).await?;
            bytes.extend_from_slice(&chunk);
        }
    }
    Ok(bytes.freeze())
}

impl InputWait<'_> {
    fn new(client: &Client) -> InputWait<'_> {
        if RETAINED_BUFFER_SIZE <= client.query_bytes.get() {
            client.input_stalled_us.set(clock::monotonic_us().max(1));
        }
        InputWait(client)
    }
}

impl Drop for InputWait<'_> {
    fn drop(&mut self) {
        self.0.input_stalled_us.set(0);
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::result::Result<Frame<Bytes>, axum::Error>>> {
        let polled = std::pin::Pin::new(&mut self.body).poll_frame(context);
        polled.map_ok(|frame| {
            frame.map_data(|bytes| {
                let (shared, client) = &*self.owner;
                let mut reservation = Reservation::new(shared, client, Use::Output);
                reservation.add(bytes.len());
                Bytes::from_owner(CountedChunk {
                    bytes,
                    _reservation: SendWrapper::new(reservation),
                })
            })
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsRef<[u8]> for CountedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
