//! The simulated network as a node sees it. `production::net` documents the contract of each item,
//! and `simulated::network` implements the faults.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::simulated::network::{End, Request};
use crate::simulated::nodes::Node;
use crate::simulated::timers::sleep_true;
use crate::simulated::world::{try_world, world};
use crate::simulated::{NodeId, dns};

/// The number of bytes that `TcpReader::read` reserves in a full buffer.
const READ_SIZE_MIN: usize = 4096;

/// The initial SYN retransmission timeout, which doubles with each retry. Linux uses one second, as
/// in RFC 6298.
const CONNECT_RETRY: Duration = Duration::from_secs(1);

/// The default `tcp_syn_retries` of Linux. With doubling, a connect times out after 127 s.
const CONNECT_RETRY_COUNT_MAX: u32 = 6;

/// Resolves a node name through this node's simulated name server; see `dns`.
///
/// # Errors
/// `NotFound`, or `TimedOut` after ten seconds.
pub async fn resolve(host: &str) -> io::Result<Vec<IpAddr>> {
    dns::look_up(host).await.map(|address| vec![address])
}

/// A listening socket. Dropping it resets the connections that were not yet accepted.
#[derive(Debug)]
pub struct TcpListener {
    node: NodeId,
    incarnation: u64,
    address: SocketAddr,
}

impl TcpListener {
    /// Listens on `address`. With port 0 the simulator picks a port; see `local_addr`.
    ///
    /// # Errors
    /// `AddrInUse`, or `AddrNotAvailable` if the address does not belong to this node.
    pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
        let world = world();
        let node = world.this_node();
        let port = world.network.borrow_mut().listen(node, address)?;
        let address = SocketAddr::new(address.ip(), port);
        world.record("listen", node.id, &address);
        Ok(TcpListener { node: node.id, incarnation: node.incarnation.get(), address })
    }

    /// Has no effect, because a simulated connection has a fixed window.
    ///
    /// # Errors
    /// Never.
    pub fn limit_unsent(&self, _size: u32) -> io::Result<()> {
        Ok(())
    }

    /// Waits for the next connection and returns it with the peer's address.
    ///
    /// # Errors
    /// Never fails in simulation.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let key = (self.node, self.address.port());
        let (end, peer) =
            poll_fn(|context| world().network.borrow_mut().poll_accept(key, context)).await;
        Ok((TcpStream::new(end, self.address, peer), peer))
    }

    /// Returns the bound address, including the port that was picked.
    ///
    /// # Errors
    /// Never fails in simulation.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        if let Some(world) = try_world() {
            let key = (self.node, self.address.port());
            world.network.borrow_mut().unlisten(world, key, self.incarnation);
        }
    }
}

/// A TCP connection.
#[derive(Debug)]
pub struct TcpStream {
    reader: TcpReader,
    writer: TcpWriter,
    local: SocketAddr,
    peer: SocketAddr,
}

impl TcpStream {
    /// Connects to `address`. This can take minutes if the host does not respond, so wrap it in
    /// `timeout`.
    ///
    /// # Errors
    /// `ConnectionRefused` if the host is up and the port is closed, `TimedOut` after 127 s without
    /// a response, or `ConnectionReset` if the connection breaks during the handshake.
    pub async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        let node = world().this_node();
        let port = world().network.borrow_mut().local_port(node.id);
        world().record("connect", node.id, &address);
        let local = SocketAddr::new(node.address.get(), port);
        let mut retry = CONNECT_RETRY;
        for _ in 0..=CONNECT_RETRY_COUNT_MAX {
            match request(node, port, address).await {
                Request::Lost => sleep_true(retry).await,
                Request::Refused { answer_ns } => {
                    sleep_true(Duration::from_nanos(answer_ns)).await;
                    world().record("refused", node.id, &address);
                    return Err(io::ErrorKind::ConnectionRefused.into());
                }
                Request::Accepted(end) => {
                    // Create the stream before the handshake completes, so that cancelling the
                    // connect closes it.
                    let stream = TcpStream::new(end, local, address);
                    poll_fn(|context| world().network.borrow_mut().poll_established(end, context))
                        .await?;
                    return Ok(stream);
                }
            }
            retry *= 2;
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Returns the peer's address.
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the local address. For an accepted connection, this is the address that the peer
    /// connected to.
    ///
    /// # Errors
    /// Never fails in simulation.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }

    /// Splits the stream into a read half and a write half, which different tasks can own.
    pub fn into_split(self) -> (TcpReader, TcpWriter) {
        (self.reader, self.writer)
    }

    fn new(end: End, local: SocketAddr, peer: SocketAddr) -> TcpStream {
        TcpStream { reader: TcpReader { end }, writer: TcpWriter { end }, local, peer }
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let world = world();
        let mut received = BytesMut::with_capacity(buffer.remaining());
        let read =
            world.network.borrow_mut().poll_read(world, self.reader.end, &mut received, context);
        read.map_ok(|_| buffer.put_slice(&received))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let world = world();
        world.network.borrow_mut().poll_write(world, self.writer.end, bytes, context)
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let world = world();
        world.network.borrow_mut().finish(world, self.writer.end);
        Poll::Ready(Ok(()))
    }
}

/// Sends one SYN and returns the outcome at the destination.
async fn request(node: &Node, port: u16, address: SocketAddr) -> Request {
    let latency_ns = {
        let world = world();
        world.network.borrow_mut().request_ns(world, node, address)
    };
    let Some(latency_ns) = latency_ns else { return Request::Lost };
    sleep_true(Duration::from_nanos(latency_ns)).await;
    let world = world();
    world.network.borrow_mut().request(world, node, port, address)
}

/// The read half of a connection.
#[derive(Debug)]
pub struct TcpReader {
    end: End,
}

impl TcpReader {
    /// Waits for data and appends it to `buffer`. Returns the number of bytes read, or 0 at the end
    /// of the stream. It reads at most the buffer's spare capacity, and a full buffer grows by 4
    /// KiB. It is cancel safe.
    ///
    /// # Errors
    /// `ConnectionReset`, or `TimedOut` if written data went unacknowledged for 15 minutes.
    pub async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        if buffer.len() == buffer.capacity() {
            buffer.reserve(READ_SIZE_MIN);
        }
        poll_fn(|context| {
            let world = world();
            world.network.borrow_mut().poll_read(world, self.end, buffer, context)
        })
        .await
    }
}

impl Drop for TcpReader {
    fn drop(&mut self) {
        if let Some(world) = try_world() {
            world.network.borrow_mut().drop_reader(world, self.end);
        }
    }
}

/// The write half of a connection. Dropping it shuts down the stream in this direction.
#[derive(Debug)]
pub struct TcpWriter {
    end: End,
}

impl TcpWriter {
    /// Like `write_all` for `bytes[*written..]`, but cancel safe: it advances `written`.
    pub fn poll_write_rest(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
        written: &mut usize,
    ) -> Poll<io::Result<()>> {
        let world = world();
        let mut network = world.network.borrow_mut();
        while *written < bytes.len() {
            *written += std::task::ready!(network.poll_write(
                world,
                self.end,
                &bytes[*written..],
                context
            ))?;
        }
        network.written(world, self.end, bytes);
        Poll::Ready(Ok(()))
    }

    /// Like `poll_write_rest`, but it works on any thread and fails with `WouldBlock` instead of waiting.
    pub fn write_now(&mut self, bytes: &[u8], written: &mut usize) -> io::Result<()> {
        match self.poll_write_rest(
            &mut Context::from_waker(std::task::Waker::noop()),
            bytes,
            written,
        ) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Writes all of `bytes`, waiting while the connection's window is full. It is not cancel safe:
    /// an unknown prefix may have been written.
    ///
    /// # Errors
    /// `ConnectionReset`, `TimedOut`, or `BrokenPipe` after `shutdown`.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut written = 0;
        poll_fn(|context| self.poll_write_rest(context, bytes, &mut written)).await
    }

    /// Shuts down the write half. The peer reads the remaining data and then the end of the stream.
    ///
    /// # Errors
    /// Never fails in simulation, even if the connection is already closed.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        let world = world();
        world.network.borrow_mut().finish(world, self.end);
        Ok(())
    }
}

impl Drop for TcpWriter {
    fn drop(&mut self) {
        if let Some(world) = try_world() {
            world.network.borrow_mut().drop_writer(world, self.end);
        }
    }
}
