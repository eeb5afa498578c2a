//! The Thrift service of `proto/thrift/evenkeel.thrift`.
//!
//! A connection runs one call at a time, and reads its next frame only after the response is sent.
//!
//! **Invariant.** A connection's buffers grow with the bytes that have arrived, never with a size
//! that the client has only announced.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_node::node::Node;
use evenkeel_runtime::net::{TcpReader, TcpStream, TcpWriter};
use evenkeel_runtime::{Either, clock, either, timeout, yield_now};
use evenkeel_wire::limits::COMMAND_SIZE_MAX;

use self::frame::{Framing, PREFIX_SIZE};
use self::request::{Failure, Header, Method, Request};
use self::response::Response;
use crate::api::memory::{Reservation, Use};
use crate::api::{self, Caller};
use crate::clients::{Client, CloseReason};
use crate::http::InFlight;
use crate::limits::{
    LINGER_MAX, READ_SIZE_MAX, READ_SIZE_MIN, RETAINED_BUFFER_SIZE, WRITE_SIZE_MAX,
};
use crate::protocol::FrontEnd;
use crate::security::Subject;
use crate::shared::Shared;

mod frame;
pub mod fuzzing;
mod request;
mod response;

/// How long the refusal of a frame waits for the message header, whose sequence number it repeats.
const HEADER_WAIT_MAX: Duration = Duration::from_millis(200);

struct Connection {
    shared: Rc<Shared<Node>>,
    client: Rc<Client>,
    reader: TcpReader,
    writer: TcpWriter,
    /// The received bytes, from the start of the next frame.
    input: BytesMut,
}

/// The reason why a connection ends.
enum End {
    /// The socket is closed or broken, or the gateway is stopping.
    Closed,
    /// The input cannot be read any further. The client gets these bytes.
    Refused(Vec<u8>),
}

/// Serves a client until either side closes the connection.
pub(crate) async fn serve(shared: Rc<Shared<Node>>, client: Rc<Client>, stream: TcpStream) {
    let (reader, writer) = stream.into_split();
    let input = BytesMut::new();
    let connection = Connection { shared, client: Rc::clone(&client), reader, writer, input };
    let mut running = pin!(connection.run());
    poll_fn(|context| {
        client.register(context);
        match client.close_reason() {
            Some(CloseReason::Killed) => Poll::Ready(()),
            Some(CloseReason::Stopping) | None => running.as_mut().poll(context),
        }
    })
    .await;
}

impl Connection {
    async fn run(mut self) {
        while self.client.close_reason().is_none() {
            match self.serve_frame().await {
                Ok(()) if self.input.is_empty() => (),
                // The next frame may need no I/O, and the node's other tasks share this thread.
                Ok(()) => yield_now().await,
                Err(End::Closed) => return,
                Err(End::Refused(bytes)) => return self.refuse(bytes).await,
            }
        }
    }

    async fn serve_frame(&mut self) -> Result<(), End> {
        let mut reservation = Reservation::new(&self.shared, &self.client, Use::Input);
        let size = self.receive(&mut reservation).await?;
        let (header, request) = request::decode(&self.input[PREFIX_SIZE..size]);
        self.input.advance(size);
        if RETAINED_BUFFER_SIZE < size {
            self.input = BytesMut::from(&self.input[..]); // Frees the large allocation.
        }
        let in_flight = InFlight::new(&self.shared, &self.client);
        let result = match request {
            // Boxed, so that an idle connection does not hold the state of a call.
            Ok(request) => Box::pin(self.execute(request)).await.map_err(Failure::Request),
            Err(failure) => Err(failure),
        };
        let bytes = response::encode(&header, &result);
        if matches!(result, Err(Failure::NotACall)) {
            // The client expects no response, and would take this one for that of its next call.
            return Err(End::Refused(bytes));
        }
        drop((result, reservation, in_flight));
        self.send(bytes).await
    }

    async fn execute(&self, request: Request) -> api::Result<Response> {
        let Request { method, keyspace, consistency } = request;
        let security = &self.shared.security;
        let keyspace = keyspace.as_str();
        let caller = Caller::of_connection(&self.shared, &self.client, FrontEnd::Thrift)
            .with_consistency(consistency);
        Ok(match method {
            Method::Authenticate(credential) => {
                self.client.last_command.set("auth");
                let subject = Subject {
                    client: &self.client.identity,
                    front_end: FrontEnd::Thrift,
                    login: None,
                };
                security.admit(subject, "auth")?;
                if security.authenticator.is_enabled() {
                    security.log_in(&self.client.identity, FrontEnd::Thrift, None, &credential)?;
                }
                Response::Void
            }
            Method::Get(key) => Response::Get(caller.get(keyspace, key).await?),
            Method::Put(put) => Response::Put { version: caller.put(keyspace, put).await? },
            Method::Remove(key, condition) => {
                Response::Remove { existed: caller.delete(keyspace, key, condition).await? }
            }
            Method::Batch(operations) => Response::Batch(caller.batch(keyspace, operations).await?),
            Method::Txn(checks, operations) => Response::Batch(
                caller.txn(keyspace, checks, operations).await?.into_iter().map(Ok).collect(),
            ),
            Method::Scan(scan) => Response::Scan(caller.scan(keyspace, scan).await?),
        })
    }

    /// Reads until `input` starts with a whole frame, and returns its size with the prefix.
    async fn receive(&mut self, reservation: &mut Reservation) -> Result<usize, End> {
        let mut reserved = 0;
        loop {
            let limits = self.shared.limits_of(&self.client);
            let size_max = limits.query_size_max.min(COMMAND_SIZE_MAX);
            let received = self.input.len();

            let missing = match frame::inspect(&self.input, size_max) {
                Framing::Complete { size } => {
                    reservation.add(size.saturating_sub(reserved));
                    return Ok(size);
                }
                Framing::Partial { missing } => missing,
                Framing::TooLarge => return Err(self.too_large(size_max).await),
                Framing::Foreign(foreign) => return Err(End::Refused(foreign.answer(&self.input))),
            };

            if received == 0 {
                self.read(READ_SIZE_MIN).await?;
                continue;
            }

            // A full buffer doubles, but not past the frame's end, so that it is all counted.
            let capacity = match self.input.capacity() {
                capacity if received < capacity => capacity,
                _ => (received + missing.min(received)).max(READ_SIZE_MIN),
            };
            let growth = capacity.saturating_sub(reserved);
            if let Err(error) = reservation.grow(growth).await {
                return Err(self.refusal(Failure::Request(error)).await);
            }
            reserved += growth;
            if self.input.capacity() < capacity {
                let full = std::mem::replace(&mut self.input, BytesMut::with_capacity(capacity));
                self.input.extend_from_slice(&full);
            }

            if RETAINED_BUFFER_SIZE <= reserved {
                self.client.input_stalled_us.set(clock::monotonic_us().max(1));
            }
            let read = timeout(limits.output_stall_max, self.read(1)).await;
            self.client.input_stalled_us.set(0);
            let Ok(read) = read else {
                let reason = "the rest of the frame did not arrive in time".to_owned();
                return Err(self.refusal(Failure::Malformed(reason)).await);
            };
            read?;
        }
    }

    async fn too_large(&mut self, size_max: usize) -> End {
        let remedy = match self.shared.security.must_log_in(&self.client.identity) {
            true => "call `authenticate` first",
            false => "see `limits.query_max`",
        };
        let reason = format!("the frame is larger than {size_max} bytes: {remedy}");
        self.refusal(Failure::Malformed(reason)).await
    }

    /// Returns the answer to a frame of which only the start has arrived.
    async fn refusal(&mut self, failure: Failure) -> End {
        let message = |input: &[u8]| Header::read(input.get(PREFIX_SIZE..).unwrap_or_default());
        let _elapsed = timeout(HEADER_WAIT_MAX, async {
            while message(&self.input).is_err()
                && self.input.len() < READ_SIZE_MIN
                && self.read(READ_SIZE_MIN).await.is_ok()
            {}
        })
        .await;
        let (Ok(header) | Err(header)) = message(&self.input);
        End::Refused(response::encode(&header, &Err(failure)))
    }

    /// Sends a last answer, and then discards input for a while. Closing at once would reset the
    /// connection, and a client that is still sending would lose the answer.
    async fn refuse(mut self, bytes: Vec<u8>) {
        self.input = BytesMut::new();
        let _elapsed = timeout(LINGER_MAX, async {
            if self.send(bytes).await.is_ok() && self.writer.shutdown().await.is_ok() {
                while self.read(READ_SIZE_MAX).await.is_ok() {
                    self.input.clear();
                }
            }
        })
        .await;
    }

    /// Waits for more input, with room for at least `size` bytes.
    async fn read(&mut self, size: usize) -> Result<(), End> {
        self.input.reserve(size);
        match either(self.client.closed(), self.reader.read(&mut self.input)).await {
            Either::Left(_) | Either::Right(Ok(0) | Err(_)) => Err(End::Closed),
            Either::Right(Ok(size)) => {
                self.shared.metrics.network_in_bytes.add(size as u64);
                self.client.in_bytes.set(self.client.in_bytes.get() + size as u64);
                self.client.active_us.set(clock::monotonic_us());
                Ok(())
            }
        }
    }

    async fn send(&mut self, bytes: Vec<u8>) -> Result<(), End> {
        let mut reservation = Reservation::new(&self.shared, &self.client, Use::Output);
        reservation.add(bytes.len());
        for chunk in bytes.chunks(WRITE_SIZE_MAX) {
            self.writer.write_all(chunk).await.map_err(|_| End::Closed)?;
            let size = chunk.len() as u64;
            let now_us = clock::monotonic_us().max(1);
            self.shared.metrics.network_out_bytes.add(size);
            self.client.out_bytes.set(self.client.out_bytes.get() + size);
            self.client.stalled_us.set(now_us);
            self.client.active_us.set(now_us);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
