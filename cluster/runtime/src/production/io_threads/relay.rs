//! Copies bytes between sockets and their pipes, on an I/O thread.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::pipe::{BUFFER_SIZE_MAX, Demand, Pipe};
use crate::net::{TcpStream, poll_write_rest};
use crate::timeout;

/// A dropped connection gets this long to send what it has reported as flushed, as the kernel would.
const LINGER_TIME_MAX: Duration = Duration::from_secs(60);
/// The connection limit no longer counts the file descriptors of such connections.
const LINGERING_COUNT_MAX: usize = 16;

/// What the connections of a thread share.
pub(super) struct Relay {
    read_buffer: RefCell<Vec<u8>>,
    lingering_count: Cell<usize>,
}

struct Connection<'a> {
    stream: TcpStream,
    pipe: &'a Pipe,
    chunk: Vec<u8>,
    written_size: usize,
    is_shut_down: bool,
}

impl Relay {
    pub(super) fn new() -> Relay {
        Relay { read_buffer: vec![0; BUFFER_SIZE_MAX].into(), lingering_count: Cell::new(0) }
    }

    /// Returns when the node has dropped the connection.
    pub(super) async fn run(&self, stream: TcpStream, pipe: &Pipe) {
        let mut connection =
            Connection { stream, pipe, chunk: Vec::new(), written_size: 0, is_shut_down: false };
        let last =
            poll_fn(|context| connection.poll(context, &mut self.read_buffer.borrow_mut())).await;
        if last.is_flushed
            && !connection.is_shut_down
            && self.lingering_count.get() < LINGERING_COUNT_MAX
        {
            self.lingering_count.update(|count| count + 1);
            let sent = poll_fn(|context| {
                connection.write(context);
                if connection.is_shut_down { Poll::Ready(()) } else { Poll::Pending }
            });
            let _elapsed = timeout(LINGER_TIME_MAX, sent).await;
            self.lingering_count.update(|count| count - 1);
        }
        if last.is_flushed && !connection.is_shut_down {
            tracing::debug!(peer = %connection.stream.peer_addr(), "a closed connection did not take its last bytes");
        }
    }
}

impl Connection<'_> {
    fn poll(&mut self, context: &mut Context<'_>, buffer: &mut [u8]) -> Poll<Demand> {
        loop {
            let demand = self.write(context);
            let buffer = &mut ReadBuf::new(&mut buffer[..demand.read_size]);
            if demand.is_dropped {
                return Poll::Ready(demand);
            } else if demand.read_size == 0 {
                return Poll::Pending;
            }
            match std::task::ready!(Pin::new(&mut self.stream).poll_read(context, buffer)) {
                Ok(()) if !buffer.filled().is_empty() => self.pipe.add_input(buffer.filled()),
                end => self.pipe.end_input(end),
            }
        }
    }

    /// Writes until there is no output or the socket is full.
    fn write(&mut self, context: &mut Context<'_>) -> Demand {
        loop {
            let demand = self.pipe.exchange(context, &mut self.chunk);
            if self.chunk.is_empty() {
                if demand.is_output_complete && !self.is_shut_down {
                    self.is_shut_down =
                        Pin::new(&mut self.stream).poll_shutdown(context).is_ready();
                }
                return demand;
            }
            match poll_write_rest(&mut self.stream, context, &self.chunk, &mut self.written_size) {
                Poll::Pending => return demand,
                Poll::Ready(Err(error)) => self.pipe.end_output(error.kind()),
                Poll::Ready(Ok(())) => (),
            }
            self.chunk.clear();
            self.written_size = 0;
        }
    }
}
