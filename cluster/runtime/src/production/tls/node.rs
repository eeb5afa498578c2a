//! Mutual TLS between nodes.
//!
//! A node is identified by the URI in its certificate and not by its address, which may change.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::{
    Acceptor, CertificateInfo, ClientAuth, Connector, Identity, Roots, VERSIONS_SUPPORTED,
    client_verifier, errors, provider,
};
use crate::net::TcpStream;
use crate::tls::{Accepted, TlsError};

/// A node's certificate and the CAs that it trusts, for connections in both directions.
#[derive(Debug, Clone)]
pub struct NodeTls {
    acceptor: Acceptor,
    connector: Connector,
    roots: Arc<RootCertStore>,
}

/// Verifies a server's chain, but not its host name. `NodeTls::connect` checks the node name.
#[derive(Debug)]
struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeTls {
    /// Creates the settings of a node.
    ///
    /// # Errors
    /// A node with the same `roots` would reject `identity` as a server or as a client.
    pub fn new(identity: &Identity, roots: &Roots) -> Result<NodeTls, TlsError> {
        let algorithms = provider().signature_verification_algorithms;
        let verifier = ChainVerifier { roots: roots.store(), algorithms };
        let (leaf, intermediates) = identity.leaf_and_intermediates();
        let now = UnixTime::now();
        let as_client = client_verifier(ClientAuth::Required(roots));
        verifier
            .verify_chain(leaf, intermediates, now)
            .and_then(|()| as_client.verify_client_cert(leaf, intermediates, now))
            .map_err(|error| TlsError::Certificate(errors::describe(&error)))?;
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect(VERSIONS_SUPPORTED)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(identity.resolver());
        config.resumption = Resumption::disabled();
        Ok(NodeTls {
            acceptor: Acceptor::new(identity, ClientAuth::Required(roots), &[]),
            connector: Connector { config: Arc::new(config) },
            roots: roots.store(),
        })
    }

    /// Performs the handshake with the node that has this name, or with any node if it is empty.
    ///
    /// # Errors
    /// The handshake fails, the connection ends, or the certificate is not that node's.
    pub async fn connect(&self, name: &str, stream: TcpStream) -> io::Result<TcpStream> {
        let address = ServerName::from(stream.peer_addr().ip());
        let stream = self.connector.handshake(address, stream).await?;
        let message = match &*self.node_names(&stream) {
            names if names.iter().any(|found| found == name || name.is_empty()) => {
                return Ok(stream);
            }
            [] => "the certificate is not a node certificate".to_owned(),
            [other, ..] => format!("the certificate is for the node `{other}`"),
        };
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    /// Performs the handshake if the other side starts one. Any certificate from a trusted CA
    /// passes, so the caller must check `node_names`.
    ///
    /// # Errors
    /// The handshake fails or the connection ends.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Accepted> {
        self.acceptor.accept(stream).await
    }

    /// Returns the node names in the verified certificate of the other side.
    pub fn node_names(&self, stream: &TcpStream) -> Vec<String> {
        let info = stream.tls().and_then(|tls| CertificateInfo::from_der(tls.peer_leaf()?));
        info.map(|info| info.node_names).unwrap_or_default()
    }

    /// Returns whether this trusts every CA that `other` trusts.
    pub fn trusts_all_roots_of(&self, other: &NodeTls) -> bool {
        other.roots.roots.iter().all(|root| self.roots.roots.contains(root))
    }
}

impl Connector {
    /// Accepts every certificate from these CAs, whichever names it has.
    #[must_use]
    pub fn for_any_name(mut self, roots: &Roots) -> Connector {
        let verifier = ChainVerifier {
            roots: roots.store(),
            algorithms: provider().signature_verification_algorithms,
        };
        Arc::make_mut(&mut self.config).dangerous().set_certificate_verifier(Arc::new(verifier));
        self
    }
}

impl ChainVerifier {
    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &leaf,
            &self.roots,
            intermediates,
            now,
            algorithms,
        )
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_chain(leaf, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
