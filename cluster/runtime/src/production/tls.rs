//! The handshakes of servers, clients and nodes, with rustls and aws-lc-rs.
//!
//! A handshake has no time limit of its own, so wrap it in `timeout`. It fails with `InvalidData` if
//! either side rejects the other, and with another kind if the connection breaks.

use std::sync::{Arc, LazyLock};
use std::{fmt, io};

use bytes::BytesMut;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::AsyncReadExt;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub use self::certificate::{CertificateInfo, Identity, Roots};
pub use self::node::NodeTls;
use self::stream::{Socket, TlsStream};
use crate::net::TcpStream;
use crate::tls::{Accepted, TlsError, is_handshake};

mod certificate;
mod errors;
mod node;
mod pem;
pub(super) mod stream;

/// Maximum number of bytes that are read to find out whether a client uses TLS.
const FIRST_READ_SIZE: usize = 4096;

const VERSIONS_SUPPORTED: &str = "aws-lc-rs has cipher suites for TLS 1.2 and 1.3";

/// Whether a server asks its clients for certificates.
#[derive(Debug, Clone, Copy)]
pub enum ClientAuth<'a> {
    /// It does not ask.
    Off,
    /// A client may present a certificate, which must then be valid.
    Optional(&'a Roots),
    /// A client must present a valid certificate.
    Required(&'a Roots),
}

/// The server side of TLS.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
}

impl Acceptor {
    /// Creates an acceptor that offers the ALPN `protocols` in this order of preference.
    pub fn new(identity: &Identity, clients: ClientAuth<'_>, protocols: &[&str]) -> Acceptor {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect(VERSIONS_SUPPORTED)
            .with_client_cert_verifier(client_verifier(clients))
            .with_cert_resolver(identity.resolver());
        config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        if !matches!(clients, ClientAuth::Off) {
            // A resumed session would outlive the client's certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Acceptor { config: Arc::new(config) }
    }

    /// Performs the handshake if the client starts one.
    ///
    /// # Errors
    /// The handshake fails or the connection ends.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        let (mut socket, peer) = stream.into_plain()?;
        let mut first = BytesMut::with_capacity(FIRST_READ_SIZE);
        while matches!(*first, [] | [0x16] | [0x16, 3]) {
            if socket.read_buf(&mut first).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        if !is_handshake(&first) {
            return Ok(Accepted::Plain(TcpStream::from_plain(socket, peer), first));
        }
        let acceptor = TlsAcceptor::from(Arc::clone(&self.config));
        let stream = acceptor.accept(Socket::new(socket, first)).await.map_err(errors::explain)?;
        Ok(Accepted::Tls(TcpStream::from_tls(TlsStream::new(stream.into()), peer)))
    }
}

/// The client side of TLS.
#[derive(Clone)]
pub struct Connector {
    config: Arc<ClientConfig>,
}

impl Connector {
    /// Creates a connector that trusts `roots`, and presents `identity` if a server asks for it.
    pub fn new(roots: &Roots, identity: Option<&Identity>) -> Connector {
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect(VERSIONS_SUPPORTED)
            .with_root_certificates(roots.store());
        let config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
            None => builder.with_no_client_auth(),
        };
        Connector { config: Arc::new(config) }
    }

    /// Like `new`, from PEM data. Without `roots`, it trusts the CAs of the operating system.
    /// `identity` is a certificate chain and its private key.
    ///
    /// # Errors
    /// The variant says which argument is invalid.
    pub fn from_pem(
        roots: Option<&[u8]>,
        identity: Option<(&[u8], &[u8])>,
    ) -> Result<Connector, TlsError> {
        let roots = roots.map_or_else(Roots::system, Roots::from_pem)?;
        let identity = identity.map(|(chain, key)| Identity::from_pem(chain, key)).transpose()?;
        Ok(Connector::new(&roots, identity.as_ref()))
    }

    /// Performs the handshake. The server's certificate must be valid for `server_name`, which is a
    /// host name or an IP address.
    ///
    /// With TLS 1.3, a server that rejects the client's certificate fails the first read instead.
    ///
    /// # Errors
    /// The name is invalid, the handshake fails or the connection ends.
    pub async fn connect(&self, server_name: &str, stream: TcpStream) -> io::Result<TcpStream> {
        let host = server_name.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            let message = format!("`{server_name}` is neither a host name nor an IP address");
            io::Error::new(io::ErrorKind::InvalidInput, message)
        })?;
        self.handshake(name, stream).await
    }

    /// Returns the settings for a client that uses rustls directly.
    pub fn client_config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    async fn handshake(
        &self,
        name: ServerName<'static>,
        stream: TcpStream,
    ) -> io::Result<TcpStream> {
        let (socket, peer) = stream.into_plain()?;
        let connector = TlsConnector::from(self.client_config());
        // Boxed, so that the futures of callers stay small when they do not use TLS.
        let handshake = Box::pin(connector.connect(name, Socket::new(socket, BytesMut::new())));
        let stream = handshake.await.map_err(errors::explain)?;
        Ok(TcpStream::from_tls(TlsStream::new(stream.into()), peer))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Acceptor").finish_non_exhaustive()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Connector").finish_non_exhaustive()
    }
}

fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

fn client_verifier(clients: ClientAuth<'_>) -> Arc<dyn ClientCertVerifier> {
    let builder =
        |roots: &Roots| WebPkiClientVerifier::builder_with_provider(roots.store(), provider());
    let builder = match clients {
        ClientAuth::Off => return WebPkiClientVerifier::no_client_auth(),
        ClientAuth::Optional(roots) => builder(roots).allow_unauthenticated(),
        ClientAuth::Required(roots) => builder(roots),
    };
    builder.build().expect("`Roots` has at least one certificate")
}
