//! TLS on the client listeners.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_runtime::io_threads::IoThreads;
use evenkeel_runtime::net::TcpStream;
use evenkeel_runtime::timeout;
use evenkeel_runtime::tls::{Accepted, Acceptor};

use crate::protocol::Listener;

/// The answers to a client that does not use TLS. A Thrift answer would need the request's header.
const RESP_NEEDS_TLS: &[u8] = b"-ERR this port requires TLS\r\n";
const HTTP_NEEDS_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: application/problem+json\r\nconnection: close\r\n\r\n\
    {\"title\":\"Bad Request\",\"status\":400,\"code\":\"invalid_argument\",\
    \"outcome\":\"not_applied\",\"detail\":\"this port requires TLS: use https\"}";
/// Time that such a client has to read the answer.
const LINGER_MAX: Duration = Duration::from_secs(1);

/// The TLS settings of the client listeners. The default is plain text.
///
/// Clones share the settings, so the caller can keep a clone and replace the certificates while the
/// gateway runs.
#[derive(Debug, Clone, Default)]
pub struct TlsOptions(Rc<RefCell<ListenerTls>>);

/// The acceptor of each client listener. A listener without one uses plain text.
#[derive(Debug, Clone, Default)]
pub struct ListenerTls {
    /// The RESP listener.
    pub resp: Option<Acceptor>,
    /// The HTTP listener. It must offer `HTTP_PROTOCOLS`.
    pub http: Option<Acceptor>,
    /// The Thrift listener.
    pub thrift: Option<Acceptor>,
    /// The name and the expiry time, in Unix seconds, of each certificate, for the metrics.
    pub expiries: Vec<(&'static str, i64)>,
    /// The host names and IP addresses for which the node's certificate is valid.
    pub hosts: Vec<String>,
}

impl ListenerTls {
    /// The ALPN protocols of the HTTP listener.
    pub const HTTP_PROTOCOLS: [&str; 2] = ["h2", "http/1.1"];
}

impl TlsOptions {
    /// Replaces the settings. Open connections are not affected.
    pub fn set(&self, listeners: ListenerTls) {
        self.0.replace(listeners);
    }
}

/// Performs the handshakes of the client listeners.
pub(crate) struct Acceptors(TlsOptions);

impl Acceptors {
    pub(super) fn new(options: TlsOptions) -> Acceptors {
        Acceptors(options)
    }

    pub(crate) fn is_enabled(&self, listener: Listener) -> bool {
        self.acceptor(listener).is_some()
    }

    /// Performs the handshake if the listener has TLS, and otherwise returns the stream unchanged.
    pub(crate) async fn accept(
        &self,
        listener: Listener,
        stream: TcpStream,
        threads: &IoThreads,
    ) -> io::Result<TcpStream> {
        let Some(acceptor) = self.acceptor(listener) else { return Ok(stream) };
        match threads.accept(acceptor, stream).await? {
            Accepted::Tls(stream) => Ok(stream),
            Accepted::Plain(stream, buffer) => {
                let _ignored = timeout(LINGER_MAX, refuse(listener, stream, buffer)).await;
                Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
            }
        }
    }

    /// Returns the name and the expiry time, in Unix seconds, of each certificate that the node uses.
    pub(crate) fn certificate_expiries(&self) -> Vec<(&'static str, i64)> {
        self.0.0.borrow().expiries.clone()
    }

    /// Returns whether a RESP client that dials this address would refuse the certificate.
    pub(crate) fn needs_host_name(&self, ip: std::net::IpAddr) -> bool {
        let ListenerTls { resp, hosts, .. } = &*self.0.0.borrow();
        resp.is_some()
            && !hosts.is_empty()
            && !hosts.iter().any(|it| it.parse() == Ok(ip.to_canonical()))
    }

    fn acceptor(&self, listener: Listener) -> Option<Acceptor> {
        let listeners = self.0.0.borrow();
        match listener {
            Listener::Resp => listeners.resp.clone(),
            Listener::Http => listeners.http.clone(),
            Listener::Thrift => listeners.thrift.clone(),
        }
    }
}

/// Tells a client in plain text that it must use TLS.
async fn refuse(listener: Listener, stream: TcpStream, mut buffer: BytesMut) -> io::Result<()> {
    let answer = match listener {
        Listener::Resp => RESP_NEEDS_TLS,
        Listener::Http => HTTP_NEEDS_TLS,
        Listener::Thrift => return Ok(()),
    };
    let (mut reader, mut writer) = stream.into_split();
    writer.write_all(answer).await?;
    writer.shutdown().await?;
    // Closing with unread input would reset the connection, and the client might lose the answer.
    loop {
        buffer.clear();
        if reader.read(&mut buffer).await? == 0 {
            return Ok(());
        }
    }
}
