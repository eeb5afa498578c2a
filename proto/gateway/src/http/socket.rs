//! The socket of an HTTP connection, which records its traffic and its progress.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use evenkeel_node::node::Node;
use evenkeel_runtime::clock;
use evenkeel_runtime::net::TcpStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::clients::Client;
use crate::shared::Shared;

/// A write of this many bytes shows that the client is reading. HTTP/2 control frames are smaller.
const PROGRESS_SIZE_MIN: usize = 512;

pub(super) struct Socket {
    shared: Rc<Shared<Node>>,
    client: Rc<Client>,
    stream: TcpStream,
}

impl Socket {
    pub(super) fn new(shared: &Rc<Shared<Node>>, client: &Rc<Client>, stream: TcpStream) -> Socket {
        Socket { shared: Rc::clone(shared), client: Rc::clone(client), stream }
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
