//! The socket of an HTTP connection, which records its traffic and its progress.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_node::node::Node;
use evenkeel_runtime::clock;
use evenkeel_runtime::net::TcpStream;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::clients::Client;
use crate::shared::Shared;

/// A write of this many bytes shows that the client is reading. HTTP/2 control frames are smaller.
const PROGRESS_SIZE_MIN: usize = 512;
const PREFACE_START: &[u8] = b"PRI * HTTP/2.0";

pub(super) struct Socket {
    shared: Rc<Shared<Node>>,
    client: Rc<Client>,
    stream: TcpStream,
    /// Bytes that `is_http2` has read, and that the next read returns.
    peeked: Vec<u8>,
}

impl Socket {
    pub(super) fn new(shared: &Rc<Shared<Node>>, client: &Rc<Client>, stream: TcpStream) -> Socket {
        Socket { shared: Rc::clone(shared), client: Rc::clone(client), stream, peeked: Vec::new() }
    }

    /// Returns whether the input starts as the HTTP/2 preface does. It consumes nothing.
    pub(super) async fn is_http2(&mut self) -> io::Result<bool> {
        let mut start = [0; PREFACE_START.len()];
        let mut size = 0;
        while size < start.len() && PREFACE_START.starts_with(&start[..size]) {
            match self.read(&mut start[size..]).await? {
                0 => break,
                count => size += count,
            }
        }
        self.peeked = start[..size].to_vec();
        Ok(self.peeked == PREFACE_START)
    }

    fn record_write(&self, size: usize) -> usize {
        self.shared.metrics.network_out_bytes.add(size as u64);
        self.client.out_bytes.set(self.client.out_bytes.get() + size as u64);
        if PROGRESS_SIZE_MIN <= size && self.client.stalled_us.get() != 0 {
            let now_us = clock::monotonic_us().max(1);
            self.client.stalled_us.set(now_us);
            self.client.active_us.set(now_us);
        }
        size
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.peeked.is_empty() {
            let size = self.peeked.len().min(buffer.remaining());
            buffer.put_slice(self.peeked.drain(..size).as_slice());
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let size = (buffer.filled().len() - before) as u64;
        self.shared.metrics.network_in_bytes.add(size);
        self.client.in_bytes.set(self.client.in_bytes.get() + size);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes).map_ok(|size| self.record_write(size))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream)
            .poll_write_vectored(context, slices)
            .map_ok(|size| self.record_write(size))
    }

    /// hyper then keeps a response's chunks until they are sent, instead of copying them into a
    /// buffer that no limit counts.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
