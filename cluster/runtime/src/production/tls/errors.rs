//! Describes the errors of rustls in terms that an operator can act on.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// Replaces the text of an error that rustls caused. The kind stays the same.
pub(super) fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(cause) => io::Error::new(error.kind(), describe(cause)),
        None => error,
    }
}

pub(super) fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return describe_certificate(error),
        Error::NoCertificatesPresented => "the client presented no certificate",
        Error::NoApplicationProtocol => "the client offers no protocol of this port (ALPN)",
        Error::InvalidMessage(_) => "the other side sent data that is not TLS",
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the server requires a client certificate"
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "the other side does not trust the CA of the certificate that it was sent"
        }
        Error::AlertReceived(
            alert @ (Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate),
        ) => {
            return format!("the other side rejected the certificate that it was sent ({alert:?})");
        }
        Error::PeerIncompatible(reason) => {
            return format!(
                "the two sides have no TLS version or algorithm in common ({reason:?})"
            );
        }
        error => return error.to_string(),
    };
    text.to_owned()
}

fn describe_certificate(error: &CertificateError) -> String {
    let problem = match error {
        // The signature is bad if another CA has the same name as a trusted one.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA"
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet"
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            return format!("the certificate is not valid for `{}`", expected.to_str());
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            return format!("the extended key usage of the certificate does not allow {required}");
        }
        CertificateError::Other(cause) if cause.to_string().contains("CaUsedAsEndEntity") => {
            "is marked as a CA's (CA:TRUE), as OpenSSL does with a self-signed one: create it with \
             `-addext basicConstraints=critical,CA:FALSE`, or with `evenkeel certs`"
        }
        CertificateError::Other(cause) => return format!("the certificate is invalid ({cause})"),
        error => return format!("the certificate is invalid ({error})"),
    };
    format!("the certificate {problem}")
}
