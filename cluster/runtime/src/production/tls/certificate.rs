//! Certificates with their private key, trusted CAs, and the fields of a certificate.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Error, RootCertStore};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

use super::{errors, pem, provider};
use crate::tls::{TlsError, node_name};

const NOT_X509: &str = "a `CERTIFICATE` block is not a valid X.509 certificate";

/// The fields of a certificate that an operator needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The distinguished name of the subject.
    pub subject: String,
    /// The distinguished name of the issuer.
    pub issuer: String,
    /// The serial number, as hexadecimal bytes with colons.
    pub serial: String,
    /// The start of the validity, in Unix seconds.
    pub not_before: i64,
    /// The end of the validity, in Unix seconds.
    pub not_after: i64,
    /// The DNS names and IP addresses among the subject alternative names.
    pub hosts: Vec<String>,
    /// The node names among the subject alternative names.
    pub node_names: Vec<String>,
    /// Whether the certificate is a CA's.
    pub is_ca: bool,
    /// Whether the extended key usage allows a server to use it.
    pub allows_server: bool,
    /// Whether the extended key usage allows a client to use it.
    pub allows_client: bool,
    is_version_3: bool,
}

impl CertificateInfo {
    /// Describes each certificate in PEM data. There is at least one.
    ///
    /// # Errors
    /// The data has no certificate, or an invalid one.
    pub fn from_pem(pem: &[u8]) -> Result<Vec<CertificateInfo>, TlsError> {
        pem::certificates(pem).and_then(|all| describe(&all)).map_err(TlsError::Certificate)
    }

    pub(super) fn from_der(der: &[u8]) -> Option<CertificateInfo> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let usage = certificate.extended_key_usage().ok()?.map(|usage| usage.value);
        let mut hosts = Vec::new();
        let mut node_names = Vec::new();
        let names = certificate.subject_alternative_name().ok()?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(host) => hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => hosts.extend(address(bytes)),
                GeneralName::URI(uri) => node_names.extend(node_name(uri)),
                _ => (),
            }
        }
        Some(CertificateInfo {
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            serial: certificate.raw_serial_as_string(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
            hosts,
            node_names,
            is_ca: certificate.is_ca(),
            allows_server: usage.is_none_or(|usage| usage.server_auth),
            allows_client: usage.is_none_or(|usage| usage.client_auth),
            is_version_3: certificate.version() == X509Version::V3,
        })
    }
}

/// A certificate chain and the private key of its first certificate.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    chain: Vec<CertificateInfo>,
}

impl Identity {
    /// Reads a certificate chain and a private key. Both may be in the same data.
    ///
    /// # Errors
    /// One of them is missing or invalid, or they do not match.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Identity, TlsError> {
        let mut certificates = pem::certificates(chain).map_err(TlsError::Certificate)?;
        let mut chain = describe(&certificates).map_err(TlsError::Certificate)?;
        let key = Identity::key_from_pem(key)?;
        let key = provider().key_provider.load_private_key(key).map_err(|_| {
            let supported = "ECDSA P-256, P-384 or P-521, Ed25519, or RSA with 2048 to 8192 bits";
            TlsError::Key(format!("the private key is corrupt, or it is not {supported}"))
        })?;
        // Some tools write the CA's certificate first.
        let mut error = TlsError::KeyMismatch;
        for index in 0..certificates.len() {
            let candidate = CertifiedKey::new(vec![certificates[index].clone()], Arc::clone(&key));
            match candidate.keys_match() {
                Ok(()) => {
                    certificates[..=index].rotate_right(1);
                    chain[..=index].rotate_right(1);
                    return Ok(Identity {
                        key: Arc::new(CertifiedKey::new(certificates, key)),
                        chain,
                    });
                }
                Err(Error::InconsistentKeys(_)) => (),
                Err(_) if 0 < index => (),
                Err(_) if !chain[index].is_version_3 => {
                    let reason = "the certificate is not X.509 version 3; issue it with a subject \
                                  alternative name";
                    error = TlsError::Certificate(reason.to_owned());
                }
                Err(cause) => error = TlsError::Certificate(errors::describe(&cause)),
            }
        }
        Err(error)
    }

    /// Returns the private key that `from_pem` uses, for a CA that signs with it.
    ///
    /// # Errors
    /// The key is missing, encrypted or not valid PEM.
    pub fn key_from_pem(key: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
        pem::private_key(key).map_err(TlsError::Key)
    }

    /// Returns the certificate that belongs to the private key.
    pub fn certificate(&self) -> &CertificateInfo {
        &self.chain[0]
    }

    /// Returns the encoding of that certificate.
    pub fn certificate_der(&self) -> &CertificateDer<'static> {
        &self.key.cert[0]
    }

    /// Returns that certificate and the ones that are sent with it.
    pub fn chain(&self) -> &[CertificateInfo] {
        &self.chain
    }

    pub(super) fn leaf_and_intermediates(&self) -> (&CertificateDer<'_>, &[CertificateDer<'_>]) {
        (&self.key.cert[0], &self.key.cert[1..])
    }

    pub(super) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.key).into())
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Identity").field("chain", &self.chain).finish_non_exhaustive()
    }
}

/// The certificates of the trusted CAs. There is at least one.
#[derive(Debug, Clone)]
pub struct Roots {
    store: Arc<RootCertStore>,
    certificates: Vec<CertificateInfo>,
}

impl Roots {
    /// Reads one or more CA certificates.
    ///
    /// # Errors
    /// The data has no certificate, or an invalid one.
    pub fn from_pem(pem: &[u8]) -> Result<Roots, TlsError> {
        let all = pem::certificates(pem).map_err(TlsError::Roots)?;
        let certificates = describe(&all).map_err(TlsError::Roots)?;
        let mut store = RootCertStore::empty();
        for certificate in all {
            store.add(certificate).map_err(|error| TlsError::Roots(errors::describe(&error)))?;
        }
        Ok(Roots { store: Arc::new(store), certificates })
    }

    /// Reads the CA certificates of the operating system. It blocks while it reads their files.
    ///
    /// # Errors
    /// The operating system has none.
    pub fn system() -> Result<Roots, TlsError> {
        let all = rustls_native_certs::load_native_certs().certs;
        let certificates = all.iter().filter_map(|der| CertificateInfo::from_der(der)).collect();
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(all);
        if store.is_empty() {
            return Err(TlsError::Roots("the operating system has no CA certificates".to_owned()));
        }
        Ok(Roots { store: Arc::new(store), certificates })
    }

    /// Describes the certificates.
    pub fn certificates(&self) -> &[CertificateInfo] {
        &self.certificates
    }

    pub(super) fn store(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.store)
    }
}

fn describe(certificates: &[CertificateDer<'_>]) -> Result<Vec<CertificateInfo>, String> {
    let all: Option<_> = certificates.iter().map(|der| CertificateInfo::from_der(der)).collect();
    all.ok_or_else(|| NOT_X509.to_owned())
}

fn address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
}
