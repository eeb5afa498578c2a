//! An established TLS connection, with the semantics of a plain one.
//!
//! An end without `close_notify` is an ordinary end of the stream. That is safe because every
//! protocol of a node delimits its own messages.

use std::future::{Future, poll_fn};
use std::net::Shutdown;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::{Buf, BytesMut};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::errors::explain;
use crate::production::net::poll_write_rest;

/// The size of a read during a bulk transfer, in bytes. rustls itself reads 4 KiB at a time.
const READ_AHEAD_SIZE: usize = 32 * 1024;

/// The socket under a TLS connection. It has a buffer only while data keeps arriving.
pub(super) struct Socket {
    stream: TcpStream,
    ahead: BytesMut,
    /// The previous read filled the caller's buffer, so more data is likely to be ready.
    expects_more: bool,
}

impl Socket {
    /// `ahead` has the bytes that were already read from `stream`.
    pub(super) fn new(stream: TcpStream, ahead: BytesMut) -> Socket {
        Socket { stream, ahead, expects_more: false }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Socket { stream, ahead, expects_more } = self.get_mut();
        if ahead.is_empty() && std::mem::take(expects_more) {
            let mut fresh = BytesMut::with_capacity(READ_AHEAD_SIZE);
            ready!(pin!(stream.read_buf(&mut fresh)).poll(context))?;
            *ahead = fresh;
        }
        if ahead.is_empty() {
            ready!(Pin::new(stream).poll_read(context, buffer))?;
        } else {
            let size = ahead.len().min(buffer.remaining());
            buffer.put_slice(&ahead[..size]);
            ahead.advance(size);
            if ahead.is_empty() {
                *ahead = BytesMut::new();
            }
        }
        *expects_more = buffer.remaining() == 0;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices {
            // `send` is cheaper than `writev`.
            [record] => self.poll_write(context, record),
            _ => Pin::new(&mut self.stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// A TLS connection. Dropping it sends `close_notify`.
pub(crate) struct TlsStream(tokio_rustls::TlsStream<Socket>);

impl TlsStream {
    pub(super) fn new(stream: tokio_rustls::TlsStream<Socket>) -> TlsStream {
        TlsStream(stream)
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        &self.0.get_ref().0.stream
    }

    /// Returns the verified certificate of the other side, if it presented one.
    pub(super) fn peer_leaf(&self) -> Option<&[u8]> {
        Some(self.0.get_ref().1.peer_certificates()?.first()?)
    }

    pub(crate) fn into_split(self) -> (TlsReader, TlsWriter) {
        let shared = Arc::new(Mutex::new(self));
        (TlsReader(Arc::clone(&shared)), TlsWriter(shared))
    }

    /// Shuts down the sending direction. It omits `close_notify` if the send buffer is full, so that
    /// a peer that does not read cannot delay it.
    fn close_write(&mut self) -> io::Result<()> {
        self.0.get_mut().1.send_close_notify();
        let _best_effort = match &mut self.0 {
            tokio_rustls::TlsStream::Client(stream) => {
                let (socket, session) = stream.get_mut();
                session.write_tls(&mut &*SockRef::from(&socket.stream))
            }
            tokio_rustls::TlsStream::Server(stream) => {
                let (socket, session) = stream.get_mut();
                session.write_tls(&mut &*SockRef::from(&socket.stream))
            }
        };
        SockRef::from(self.socket()).shutdown(Shutdown::Write)
    }
}

impl Drop for TlsStream {
    fn drop(&mut self) {
        let _already_closed = self.close_write();
    }
}

impl fmt::Debug for TlsStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("TlsStream").field(self.socket()).finish()
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Ready(match ready!(Pin::new(&mut self.0).poll_read(context, buffer)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            result => result.map_err(explain),
        })
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(context))?;
        Poll::Ready(self.close_write())
    }
}

/// The read half of a TLS connection. Both halves use one session, which they lock for each poll.
#[derive(Debug)]
pub(crate) struct TlsReader(Arc<Mutex<TlsStream>>);

impl TlsReader {
    pub(crate) fn read(&self, buffer: &mut BytesMut) -> impl Future<Output = io::Result<usize>> {
        poll_fn(move |context| {
            let mut stream = lock(&self.0);
            pin!(stream.read_buf(buffer)).poll(context)
        })
    }
}

/// The write half of a TLS connection. Dropping it shuts down the stream in this direction.
#[derive(Debug)]
pub(crate) struct TlsWriter(Arc<Mutex<TlsStream>>);

impl TlsWriter {
    /// Completes when all records are in the kernel's send buffer.
    pub(crate) fn poll_write_rest(
        &self,
        context: &mut Context<'_>,
        bytes: &[u8],
        written: &mut usize,
    ) -> Poll<io::Result<()>> {
        poll_write_rest(&mut *lock(&self.0), context, bytes, written)
    }

    /// Works only on the side that has connected.
    pub(crate) fn write_now(&self, bytes: &[u8], written: &mut usize) -> io::Result<()> {
        let tokio_rustls::TlsStream::Client(stream) = &mut lock(&self.0).0 else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let (socket, session) = stream.get_mut();
        loop {
            *written += io::Write::write(&mut session.writer(), &bytes[*written..])?;
            if !session.wants_write() {
                return Ok(());
            }
            session.write_tls(&mut &*SockRef::from(&socket.stream))?;
        }
    }

    pub(crate) fn shutdown(&self) -> io::Result<()> {
        lock(&self.0).close_write()
    }
}

impl Drop for TlsWriter {
    fn drop(&mut self) {
        let _already_closed = self.shutdown();
    }
}

fn lock(stream: &Mutex<TlsStream>) -> MutexGuard<'_, TlsStream> {
    stream.lock().unwrap_or_else(PoisonError::into_inner)
}
