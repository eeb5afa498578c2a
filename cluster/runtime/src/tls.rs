//! TLS 1.2 and 1.3, only with AEAD cipher suites and forward secrecy.
//!
//! A handshake turns a [`TcpStream`] into another `TcpStream`, which encrypts. The simulator, and
//! a build without the feature `tls`, have [`Acceptor`], [`Connector`] and [`NodeTls`], but no values
//! of them.
//!
//! **Invariant.** No error and no `Debug` output contains a private key or a part of its file.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use bytes::BytesMut;

#[cfg(any(madsim, not(feature = "tls")))]
pub use self::absent::*;
use crate::net::TcpStream;
#[cfg(all(not(madsim), feature = "tls"))]
pub use crate::production::tls::*;

#[cfg(any(madsim, not(feature = "tls")))]
mod absent;

/// A certificate is a node's if it has a subject alternative name of the type URI that consists of
/// this prefix and the percent-encoded node name.
pub const NODE_URI_PREFIX: &str = "urn:evenkeel:node:";

/// A host name that the certificates of all nodes can share. A client knows the other members of a
/// cluster only by their IP addresses, and accepts this name there.
pub const NODE_HOST_NAME: &str = "evenkeel-node";

/// A connection that was accepted on a port that expects TLS.
#[derive(Debug)]
pub enum Accepted {
    /// The handshake succeeded.
    Tls(TcpStream),
    /// The other side does not use TLS. The bytes have already been read from the stream.
    Plain(TcpStream, BytesMut),
}

/// The reason why certificates or a private key cannot be used. The text is about the PEM data,
/// which it calls "it", so that the caller can name the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TlsError {
    /// The certificate chain is missing or invalid.
    Certificate(String),
    /// The private key is missing, invalid or encrypted.
    Key(String),
    /// The private key belongs to none of the certificates.
    KeyMismatch,
    /// The CA certificates are missing or invalid.
    Roots(String),
}

impl fmt::Display for TlsError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::Certificate(reason) | TlsError::Key(reason) | TlsError::Roots(reason) => {
                formatter.write_str(reason)
            }
            TlsError::KeyMismatch => {
                formatter.write_str("the private key does not match the certificate")
            }
        }
    }
}

impl std::error::Error for TlsError {}

/// Returns the URI that identifies a node in its certificate.
pub fn node_uri(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    format!("{NODE_URI_PREFIX}{}", utf8_percent_encode(name, RESERVED))
}

/// Returns the node name in a URI, or `None` if the URI is not a node's.
pub fn node_name(uri: &str) -> Option<String> {
    let name = percent_decode_str(uri.strip_prefix(NODE_URI_PREFIX)?).decode_utf8().ok()?;
    (!name.is_empty()).then(|| name.into_owned())
}

/// Returns whether `bytes` start with the header of a TLS handshake record.
pub fn is_handshake(bytes: &[u8]) -> bool {
    matches!(bytes, [0x16, 3, 0..=4, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_node_name_survives_its_uri() {
        assert_eq!(node_uri("db-0.eu"), "urn:evenkeel:node:db-0.eu");
        assert_eq!(node_uri("a/ü%"), "urn:evenkeel:node:a%2F%C3%BC%25");
        for name in ["n1", "a b", "%41", "节点", "a\0b", "a:b?c#d"] {
            assert_eq!(node_name(&node_uri(name)).as_deref(), Some(name));
        }
    }

    #[test]
    fn other_uris_have_no_node_name() {
        for rest in ["", "%ff"] {
            assert_eq!(node_name(&format!("{NODE_URI_PREFIX}{rest}")), None, "{rest}");
        }
        assert_eq!(node_name("urn:evenkeel:client:n1"), None);
    }
}
