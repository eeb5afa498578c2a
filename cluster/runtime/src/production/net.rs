//! TCP sockets. Every stream has `TCP_NODELAY` set. A stream that a handshake of `tls` returns has
//! the same API and semantics as a plain one.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, BytesMut};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;

use super::io_threads::{PipeReader, PipeWriter};
#[cfg(not(feature = "tls"))]
use super::no_tls::{TlsReader, TlsStream, TlsWriter};
use super::siblings::{self, Incoming, QueueStream, QueueWriter, lock};
#[cfg(feature = "tls")]
use super::tls::stream::{TlsReader, TlsStream, TlsWriter};
use crate::KEEPALIVE;

/// The listen backlog: the number of established connections that may wait for `accept`.
const BACKLOG_COUNT: i32 = 1024;

/// The number of bytes that `TcpReader::read` reserves in a full buffer.
const READ_SIZE_MIN: usize = 4096;

/// Resolves a host name with `getaddrinfo` on another thread.
///
/// This can take as long as the resolver's timeout. Dropping the future does not stop the thread,
/// so do not start another lookup while one is pending.
///
/// # Errors
/// The name does not exist or no name server responds.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect())
}

/// A listening socket. Dropping it resets the connections that were not yet accepted.
#[derive(Debug)]
pub struct TcpListener {
    source: Source,
}

#[derive(Debug)]
enum Source {
    Socket(tokio::net::TcpListener),
    /// Another thread passes on the connections to this address.
    Queue(Mutex<mpsc::Receiver<Incoming>>, SocketAddr),
}

impl TcpListener {
    /// Listens on `address`. With port 0 the kernel picks a port; see `local_addr`. `SO_REUSEADDR`
    /// is set, so a restarted process can bind while old connections linger.
    ///
    /// # Errors
    /// The address is in use, not local or not permitted.
    pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
        let listener = tokio::net::TcpListener::from_std(bind_socket(address)?.into())?;
        Ok(TcpListener { source: Source::Socket(listener) })
    }

    /// Makes a write to an accepted connection wait while the kernel holds this many unsent bytes. Otherwise it
    /// takes several MiB from a client that does not read.
    ///
    /// # Errors
    /// Any error from the kernel. None is expected.
    pub fn limit_unsent(&self, size: u32) -> io::Result<()> {
        match &self.source {
            Source::Socket(listener) => SockRef::from(listener).set_tcp_notsent_lowat(size),
            Source::Queue(..) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Waits for the next connection and returns it with the peer's address.
    ///
    /// # Errors
    /// Any error from the kernel, such as running out of file descriptors. The listener remains
    /// usable, but retrying without a delay would busy-loop.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = match &self.source {
            Source::Socket(listener) => listener.accept().await?,
            Source::Queue(queue, _) => {
                match poll_fn(|context| lock(queue).poll_recv(context)).await {
                    Some(Incoming::Socket(socket, peer)) => {
                        (tokio::net::TcpStream::from_std(socket)?, peer)
                    }
                    Some(Incoming::Queues(queues)) => {
                        return Ok((TcpStream::from_queues(queues), siblings::ADDRESS));
                    }
                    None => std::future::pending().await,
                }
            }
        };
        Ok((TcpStream::new(stream, peer)?, peer))
    }

    /// Returns the bound address, including the port that the kernel picked.
    ///
    /// # Errors
    /// Any error from the kernel. None is expected.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.source {
            Source::Socket(listener) => listener.local_addr(),
            Source::Queue(_, address) => Ok(*address),
        }
    }

    pub(super) fn from_queue(queue: mpsc::Receiver<Incoming>, address: SocketAddr) -> TcpListener {
        TcpListener { source: Source::Queue(Mutex::new(queue), address) }
    }
}

pub(super) fn bind_socket(address: SocketAddr) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit keepalive, which closes connections to hosts that have
    // disappeared.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE / 4);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG_COUNT)?;
    Ok(socket)
}

/// A connection, or a half of one, without or with TLS.
#[derive(Debug)]
enum Transport<P, T, H, Q> {
    Plain(P),
    #[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "no handshake makes one"))]
    Tls(T),
    /// An I/O thread has the socket.
    Piped(H),
    /// The other end is a thread of this process.
    Queued(Q),
}

/// The address is the local one.
type PipedStream = (PipeReader, PipeWriter, SocketAddr);

/// A TCP connection. With TLS, a write through `AsyncWrite` may be buffered until it is flushed.
#[derive(Debug)]
pub struct TcpStream {
    stream: Transport<tokio::net::TcpStream, Box<TlsStream>, Box<PipedStream>, Box<QueueStream>>,
    peer: SocketAddr,
}

impl TcpStream {
    /// Connects to `address`. This can take minutes if the host does not respond, so wrap it in
    /// `timeout`.
    ///
    /// # Errors
    /// `ConnectionRefused` if the host is up and the port is closed, or any other error from the
    /// kernel.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::new(tokio::net::TcpStream::connect(address).await?, address)
    }

    /// Returns the peer's address.
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the local address. For an accepted connection, this is the address that the peer
    /// connected to.
    ///
    /// # Errors
    /// Any error from the kernel. None is expected.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.stream {
            Transport::Plain(stream) => stream.local_addr(),
            Transport::Tls(stream) => stream.socket().local_addr(),
            Transport::Piped(stream) => Ok(stream.2),
            Transport::Queued(_) => Ok(siblings::ADDRESS),
        }
    }

    /// Splits the stream into a read half and a write half, which different tasks can own.
    pub fn into_split(self) -> (TcpReader, TcpWriter) {
        let (reader, writer) = match self.stream {
            Transport::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                (Transport::Plain(reader), Transport::Plain(writer))
            }
            Transport::Tls(stream) => {
                let (reader, writer) = stream.into_split();
                (Transport::Tls(reader), Transport::Tls(writer))
            }
            Transport::Piped(stream) => (Transport::Piped(stream.0), Transport::Piped(stream.1)),
            Transport::Queued(stream) => {
                (Transport::Queued(stream.reader), Transport::Queued(stream.writer))
            }
        };
        (TcpReader { reader }, TcpWriter { writer })
    }

    fn new(stream: tokio::net::TcpStream, peer: SocketAddr) -> io::Result<TcpStream> {
        stream.set_nodelay(true)?;
        Ok(TcpStream::from_plain(stream, peer))
    }

    pub(super) fn from_plain(stream: tokio::net::TcpStream, peer: SocketAddr) -> TcpStream {
        TcpStream { stream: Transport::Plain(stream), peer }
    }

    #[cfg(feature = "tls")]
    pub(super) fn from_tls(stream: TlsStream, peer: SocketAddr) -> TcpStream {
        TcpStream { stream: Transport::Tls(Box::new(stream)), peer }
    }

    pub(super) fn from_pipe(stream: PipedStream, peer: SocketAddr) -> TcpStream {
        TcpStream { stream: Transport::Piped(Box::new(stream)), peer }
    }

    pub(super) fn from_queues(queues: QueueStream) -> TcpStream {
        TcpStream { stream: Transport::Queued(Box::new(queues)), peer: siblings::ADDRESS }
    }

    pub(super) fn into_plain(self) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
        match self.stream {
            Transport::Plain(stream) => Ok((stream, self.peer)),
            Transport::Tls(_) => Err(io::Error::other("the connection already uses TLS")),
            Transport::Piped(_) => Err(io::Error::other("the connection is on an I/O thread")),
            Transport::Queued(_) => Err(io::Error::other("the connection has no socket")),
        }
    }

    #[cfg(feature = "tls")]
    pub(super) fn tls(&self) -> Option<&TlsStream> {
        match &self.stream {
            Transport::Plain(_) | Transport::Piped(_) | Transport::Queued(_) => None,
            Transport::Tls(stream) => Some(stream),
        }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Transport::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Transport::Tls(stream) => Pin::new(stream).poll_read(context, buffer),
            Transport::Piped(stream) => stream.0.poll_read(context, buffer).map_ok(drop),
            Transport::Queued(stream) => Pin::new(&mut stream.reader).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Transport::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Transport::Tls(stream) => Pin::new(stream).poll_write(context, bytes),
            Transport::Piped(stream) => stream.1.poll_write(context, &[io::IoSlice::new(bytes)]),
            Transport::Queued(stream) => Pin::new(&mut stream.writer).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Transport::Plain(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Transport::Tls(stream) => Pin::new(stream).poll_write_vectored(context, slices),
            Transport::Piped(stream) => stream.1.poll_write(context, slices),
            Transport::Queued(stream) => {
                Pin::new(&mut stream.writer).poll_write_vectored(context, slices)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Transport::Plain(stream) => Pin::new(stream).poll_flush(context),
            Transport::Tls(stream) => Pin::new(stream).poll_flush(context),
            Transport::Piped(stream) => stream.1.poll_flush(context),
            Transport::Queued(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Transport::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Transport::Tls(stream) => Pin::new(stream).poll_shutdown(context),
            Transport::Piped(stream) => {
                stream.1.poll_flush(context).map_ok(|()| stream.1.shutdown())
            }
            Transport::Queued(stream) => Pin::new(&mut stream.writer).poll_shutdown(context),
        }
    }
}

/// The read half of a connection.
#[derive(Debug)]
pub struct TcpReader {
    reader: Transport<OwnedReadHalf, TlsReader, PipeReader, DuplexStream>,
}

impl TcpReader {
    /// Waits for data and appends it to `buffer`. Returns the number of bytes read, or 0 at the end
    /// of the stream.
    ///
    /// It reads at most the buffer's spare capacity, so reserve space first. A full buffer grows by
    /// 4 KiB. Without TLS it makes one system call, because tokio treats a short read as a drained
    /// socket. It is cancel safe.
    ///
    /// # Errors
    /// Any error from the kernel, usually `ConnectionReset`, or `InvalidData` from TLS. The stream
    /// is then unusable.
    pub async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        if buffer.len() == buffer.capacity() {
            buffer.reserve(READ_SIZE_MIN);
        }
        match &mut self.reader {
            Transport::Plain(reader) => reader.read_buf(buffer).await,
            Transport::Tls(reader) => reader.read(buffer).await,
            Transport::Piped(reader) => {
                let spare = buffer.capacity() - buffer.len();
                poll_fn(|context| reader.poll_read(context, (&mut *buffer).limit(spare))).await
            }
            Transport::Queued(reader) => reader.read_buf(buffer).await,
        }
    }
}

/// The write half of a connection. Dropping it shuts down the stream in this direction.
#[derive(Debug)]
pub struct TcpWriter {
    writer: Transport<OwnedWriteHalf, TlsWriter, PipeWriter, QueueWriter>,
}

impl TcpWriter {
    /// Like `write_all` for `bytes[*written..]`, but cancel safe: it advances `written`.
    pub fn poll_write_rest(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
        written: &mut usize,
    ) -> Poll<io::Result<()>> {
        match &mut self.writer {
            Transport::Plain(writer) => poll_write_rest(writer, context, bytes, written),
            Transport::Tls(writer) => writer.poll_write_rest(context, bytes, written),
            Transport::Piped(writer) => {
                while *written < bytes.len() {
                    *written += ready!(
                        writer.poll_write(context, &[io::IoSlice::new(&bytes[*written..])])
                    )?;
                }
                writer.poll_flush(context)
            }
            Transport::Queued(writer) => poll_write_rest(writer, context, bytes, written),
        }
    }

    /// Like `poll_write_rest`, but it works on any thread and fails with `WouldBlock` instead of waiting.
    pub fn write_now(&mut self, bytes: &[u8], written: &mut usize) -> io::Result<()> {
        match &mut self.writer {
            Transport::Plain(writer) => {
                while *written < bytes.len() {
                    *written += SockRef::from(writer.as_ref()).send(&bytes[*written..])?;
                }
                Ok(())
            }
            Transport::Tls(writer) => writer.write_now(bytes, written),
            Transport::Piped(_) => Err(io::ErrorKind::Unsupported.into()),
            Transport::Queued(writer) => writer.write_now(bytes, written),
        }
    }

    /// Writes all of `bytes` to the kernel's send buffer, waiting while it is full. Success does
    /// not mean that the peer received them. It is not cancel safe: an unknown prefix may have been
    /// written. With an I/O thread, the last 16 KiB may still be on their way there.
    ///
    /// # Errors
    /// Any error from the kernel. The stream is then unusable.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut written = 0;
        poll_fn(|context| self.poll_write_rest(context, bytes, &mut written)).await
    }

    /// Shuts down the write half. The peer reads the remaining data and then the end of the stream.
    ///
    /// # Errors
    /// The connection is already closed.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        match &mut self.writer {
            Transport::Plain(writer) => writer.shutdown().await,
            Transport::Tls(writer) => writer.shutdown(),
            Transport::Piped(writer) => {
                writer.shutdown();
                Ok(())
            }
            Transport::Queued(writer) => writer.shutdown().await,
        }
    }
}

pub(super) fn poll_write_rest(
    writer: &mut (impl AsyncWrite + Unpin),
    context: &mut Context<'_>,
    bytes: &[u8],
    written: &mut usize,
) -> Poll<io::Result<()>> {
    while *written < bytes.len() {
        match ready!(Pin::new(&mut *writer).poll_write(context, &bytes[*written..]))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            size => *written += size,
        }
    }
    Pin::new(writer).poll_flush(context)
}
