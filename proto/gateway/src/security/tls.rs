//! TLS on the client listeners.

use std::io;

use evenkeel_runtime::net::TcpStream;

use crate::protocol::Listener;

/// The TLS settings of the client listeners.
#[derive(Default)]
#[non_exhaustive]
pub struct TlsOptions {}

/// Performs the handshakes of the client listeners.
pub(crate) struct Acceptors {}

impl Acceptors {
    pub(super) fn new(_options: TlsOptions) -> Acceptors {
        Acceptors {}
    }

    pub(crate) fn is_enabled(&self, _listener: Listener) -> bool {
        false
    }

    /// Performs the handshake if the listener has TLS, and otherwise returns the stream unchanged.
    pub(crate) async fn accept(
        &self,
        _listener: Listener,
        stream: TcpStream,
    ) -> io::Result<TcpStream> {
        Ok(stream)
    }

    /// Returns the name and the expiry time, in Unix seconds, of each certificate that the node uses.
    pub(crate) fn certificate_expiries(&self) -> Vec<(&'static str, i64)> {
        Vec::new()
    }
}
