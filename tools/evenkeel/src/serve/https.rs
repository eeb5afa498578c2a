//! The TLS settings of the node's own HTTPS requests: to a JWKS URL and to an OTLP receiver.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

use crate::certs::read_pem;

/// Returns settings that trust the CAs in a PEM file, or else those of the operating system.
pub(super) fn tls_config(ca_file: Option<&Path>) -> io::Result<TlsConfig> {
    let mut roots = Vec::new();
    if let Some(path) = ca_file {
        for item in parse_pem(read_pem(path)?.as_bytes()) {
            if let PemItem::Certificate(certificate) = item.map_err(io::Error::other)? {
                roots.push(certificate);
            }
        }
    } else {
        let system = rustls_native_certs::load_native_certs().certs;
        roots.extend(system.iter().map(|der| Certificate::from_der(der).to_owned()));
    }
    if roots.is_empty() {
        let problem = if ca_file.is_some() {
            "it has no PEM certificate"
        } else {
            "this system has no CA certificates"
        };
        return Err(io::Error::other(problem));
    }
    Ok(TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .root_certs(RootCerts::new_with_certs(&roots))
        .build())
}
