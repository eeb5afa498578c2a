//! Finds the certificates and the private key in PEM data.
//!
//! Text outside the blocks and white space inside them are ignored. An error never quotes the data.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const KEY_LABELS: [&str; 3] = ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];

struct Block<'a> {
    label: &'a str,
    /// `None` if the `END` line is missing.
    body: Option<&'a str>,
}

/// Returns all certificates, and at least one.
pub(super) fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = String::from_utf8_lossy(pem);
    let found = blocks(&text).filter(|block| block.label == "CERTIFICATE");
    let found = found.map(|block| block.decode()).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() {
        return Err("it has no certificate in PEM format (`BEGIN CERTIFICATE`)".to_owned());
    }
    Ok(found)
}

/// Returns the first private key, which may be in PKCS#8, PKCS#1 or SEC1 format.
pub(super) fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = String::from_utf8_lossy(pem);
    let Some(block) = blocks(&text).find(|block| block.label.ends_with("PRIVATE KEY")) else {
        return Err("it has no private key in PEM format (`BEGIN PRIVATE KEY`)".to_owned());
    };
    if block.label.starts_with("ENCRYPTED") || block.body.is_some_and(|it| it.contains("DEK-Info:"))
    {
        return Err("the private key is encrypted; decrypt it with `openssl pkey`".to_owned());
    }
    if !KEY_LABELS.contains(&block.label) {
        return Err("the private key is not in PKCS#8, PKCS#1 or SEC1 format".to_owned());
    }
    block.decode()
}

fn blocks(text: &str) -> impl Iterator<Item = Block<'_>> {
    text.split("-----BEGIN ").skip(1).filter_map(|part| {
        let (label, rest) = part.split_once("-----")?;
        Some(Block { label, body: rest.split_once("-----END ").map(|(body, _)| body) })
    })
}

impl Block<'_> {
    /// Decodes a block whose label is a known one.
    fn decode<T: PemObject>(&self) -> Result<T, String> {
        let label = self.label;
        let body = self.body.ok_or_else(|| format!("a `{label}` block has no `END` line"))?;
        let body: String = body.split_whitespace().collect();
        let block = format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
        T::from_pem_slice(block.as_bytes())
            .map_err(|_| format!("a `{label}` block is not valid base64"))
    }
}
