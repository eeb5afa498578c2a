//! Connections within one process, for a server that runs several members on threads of their own. Only bytes and
//! sockets cross between the threads, so the simulator's TCP also describes these connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncWrite, DuplexStream, duplex};
use tokio::sync::mpsc;

pub use self::shared_port::SharedPort;
use super::net::{TcpListener, TcpStream};

mod shared_port;

/// A writer waits while this many of its bytes are unread.
const QUEUE_SIZE_MAX: usize = 128 * 1024;
/// The number of connections that may wait for one `accept`.
const WAITING_COUNT_MAX: usize = 64;

/// The address of both ends of a connection without a socket.
pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Connects the threads of a process to each other by name. Clones share the listeners.
#[derive(Debug, Clone, Default)]
pub struct Directory(Arc<Mutex<BTreeMap<String, mpsc::Sender<Incoming>>>>);

/// A connection that another thread passes to a listener.
#[derive(Debug)]
pub(super) enum Incoming {
    Socket(std::net::TcpStream, SocketAddr),
    Queues(QueueStream),
}

/// One end of a connection. Each direction has its own queue, which ends when either of its ends is dropped.
#[derive(Debug)]
pub(super) struct QueueStream {
    pub(super) reader: DuplexStream,
    pub(super) writer: QueueWriter,
}

#[derive(Debug)]
pub(super) struct QueueWriter {
    queue: DuplexStream,
    /// That of the task which has written last.
    waker: Waker,
}

impl Directory {
    /// Returns the listener for the connections to this name. It replaces an earlier one.
    pub fn listen(&self, name: &str) -> TcpListener {
        let (sender, receiver) = mpsc::channel(WAITING_COUNT_MAX);
        lock(&self.0).insert(name.to_owned(), sender);
        TcpListener::from_queue(receiver, ADDRESS)
    }

    /// Connects to the listener with this name.
    ///
    /// # Errors
    /// `ConnectionRefused` if there is none, or if too many connections wait for it.
    pub fn connect(&self, name: &str) -> io::Result<TcpStream> {
        let (own_writer, their_reader) = duplex(QUEUE_SIZE_MAX);
        let (their_writer, own_reader) = duplex(QUEUE_SIZE_MAX);
        let theirs = Incoming::Queues(QueueStream::new(their_reader, their_writer));

        let is_queued = lock(&self.0).get(name).is_some_and(|to| to.try_send(theirs).is_ok());
        if !is_queued {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(TcpStream::from_queues(QueueStream::new(own_reader, own_writer)))
    }
}

impl QueueStream {
    fn new(reader: DuplexStream, queue: DuplexStream) -> QueueStream {
        QueueStream { reader, writer: QueueWriter { queue, waker: Waker::noop().clone() } }
    }
}

impl QueueWriter {
    /// See `TcpWriter::write_now`.
    pub(super) fn write_now(&mut self, bytes: &[u8], written: &mut usize) -> io::Result<()> {
        // A full queue keeps only the latest waker, which must remain that of the waiting task.
        let context = &mut Context::from_waker(&self.waker);
        match super::net::poll_write_rest(&mut self.queue, context, bytes, written) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl AsyncWrite for QueueWriter {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.waker.clone_from(context.waker());
        Pin::new(&mut self.queue).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.queue).poll_shutdown(context)
    }
}

/// No code panics while it holds one of these locks.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
