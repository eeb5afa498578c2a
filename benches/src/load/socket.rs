//! The socket of a RESP connection, with optional TLS. It blocks until `set_nonblocking`.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mio::net::TcpStream;
use rustls::ClientConnection;

use crate::security::Security;
use crate::talk;

/// Time limit of each step while the socket blocks.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct Socket<S = TcpStream> {
    pub stream: S,
    tls: Option<Box<ClientConnection>>,
}

impl Socket<std::net::TcpStream> {
    pub(super) fn connect(address: SocketAddr, security: &Security) -> io::Result<Self> {
        let mut stream = talk::connect(address, SETUP_TIMEOUT)?;
        let Some(config) = &security.tls else { return Ok(Socket { stream, tls: None }) };
        let tls = ClientConnection::new(Arc::clone(config), security.server_name(address)?);
        let mut tls = tls.map_err(io::Error::other)?;
        while tls.is_handshaking() {
            tls.complete_io(&mut stream)?;
        }
        Ok(Socket { stream, tls: Some(Box::new(tls)) })
    }

    pub(super) fn set_nonblocking(self) -> io::Result<Socket> {
        self.stream.set_nonblocking(true)?;
        Ok(Socket { stream: TcpStream::from_std(self.stream), tls: self.tls })
    }
}

impl<S> Socket<S> {
    /// Returns whether a read that does not fill its buffer leaves the socket empty.
    pub(super) fn is_short_read_final(&self) -> bool {
        self.tls.is_none()
    }
}

impl<S: Read> Read for Socket<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.stream.read(buffer) };
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => (),
                result => return result,
            }
            tls.read_tls(&mut self.stream)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl<S: Write> Write for Socket<S> {
    /// With TLS, the bytes may stay in a buffer until `flush`.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}
