//! The streams of `tls::stream` without the feature `tls`. They have no values.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

#[derive(Debug)]
pub(crate) struct TlsStream(!);

#[derive(Debug)]
pub(crate) struct TlsReader(!);

#[derive(Debug)]
pub(crate) struct TlsWriter(!);

impl TlsStream {
    pub(crate) fn socket(&self) -> &tokio::net::TcpStream {
        match self.0 {}
    }

    pub(crate) fn into_split(self) -> (TlsReader, TlsWriter) {
        match self.0 {}
    }
}

impl TlsReader {
    pub(crate) async fn read(&self, _: &mut BytesMut) -> io::Result<usize> {
        match self.0 {}
    }
}

impl TlsWriter {
    pub(crate) fn poll_write_rest(
        &self,
        _: &mut Context<'_>,
        _: &[u8],
        _: &mut usize,
    ) -> Poll<io::Result<()>> {
        match self.0 {}
    }

    pub(crate) fn write_now(&self, _: &[u8], _: &mut usize) -> io::Result<()> {
        match self.0 {}
    }

    pub(crate) fn shutdown(&self) -> io::Result<()> {
        match self.0 {}
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.0 {}
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        match self.0 {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.0 {}
    }
}
