//! Reads the keys that verify tokens: a JSON Web Key Set (JWKS), PEM public keys, or a secret.
//!
//! **Invariant.** A key's type fixes its algorithm, and a public key is never taken for a secret.
//! Anyone could sign with it otherwise.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;

use super::KeyHash;

/// Maximum number of keys. A token without a `kid` is checked against all of its algorithm.
const KEY_COUNT_MAX: usize = 64;
/// Minimum size of an HS256 secret, in bytes.
const SECRET_SIZE_MIN: usize = 32;
/// Size of a 2048-bit RSA modulus, the smallest that is accepted, in bytes.
const MODULUS_SIZE_MIN: usize = 256;
/// Size of an Ed25519 public key, and of a coordinate of a P-256 public key, in bytes.
const COORDINATE_SIZE: usize = 32;
const PEM_BEGIN: &str = "-----BEGIN ";

/// The keys that verify tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenKeys(pub(super) Vec<TokenKey>);

#[derive(Clone)]
pub(super) struct TokenKey {
    /// The `kid`. A key without one is tried for every token.
    pub(super) id: Option<String>,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
    /// The hash of the text that the key was read from.
    pub(super) fingerprint: KeyHash,
}

impl TokenKeys {
    /// Reads a file that has a JWKS, PEM public keys, or one HS256 secret.
    ///
    /// # Errors
    /// Returns the problem, without any part of the contents.
    pub fn from_file(contents: &[u8]) -> Result<TokenKeys, String> {
        let text = std::str::from_utf8(contents).map_err(|_| "it is not UTF-8 text")?;
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.starts_with(['{', '[']) {
            TokenKeys::new(read_jwks(text.as_bytes())?)
        } else if text.contains(PEM_BEGIN) {
            TokenKeys::new(text.split(PEM_BEGIN).skip(1).map(read_pem).collect::<Result<_, _>>()?)
        } else {
            TokenKeys::new(vec![read_secret(text)?])
        }
    }

    /// Reads a JWKS that a server has published. Its symmetric keys are not secret, and are skipped.
    ///
    /// # Errors
    /// Returns the problem.
    pub fn from_published_jwks(contents: &[u8]) -> Result<TokenKeys, String> {
        let mut keys = read_jwks(contents)?;
        keys.retain(|key| key.algorithm != Algorithm::HS256);
        TokenKeys::new(keys)
    }

    /// Returns the number of usable keys.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    fn new(keys: Vec<TokenKey>) -> Result<TokenKeys, String> {
        if KEY_COUNT_MAX < keys.len() {
            return Err(format!("it has {} keys, but the maximum is {KEY_COUNT_MAX}", keys.len()));
        }
        Ok(TokenKeys(keys))
    }
}

impl PartialEq for TokenKey {
    fn eq(&self, other: &TokenKey) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Eq for TokenKey {}

impl fmt::Debug for TokenKeys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TokenKeys({} keys)", self.count())
    }
}

/// Returns the algorithm with this name, if it is supported.
pub(super) fn algorithm_named(name: &str) -> Option<Algorithm> {
    match name {
        "HS256" => Some(Algorithm::HS256),
        "RS256" => Some(Algorithm::RS256),
        "ES256" => Some(Algorithm::ES256),
        "EdDSA" => Some(Algorithm::EdDSA),
        _ => None,
    }
}

/// Skips the keys that cannot be used, because a JWKS may also serve other purposes (RFC 7517, 5).
fn read_jwks(contents: &[u8]) -> Result<Vec<TokenKey>, String> {
    let set: Value = serde_json::from_slice(contents).map_err(|error| {
        format!("it is not valid JSON at line {}, column {}", error.line(), error.column())
    })?;
    let keys = set["keys"].as_array().ok_or("it is not a JWKS: it has no list `keys`")?;
    Ok(keys.iter().filter_map(read_jwk).collect())
}

fn read_jwk(jwk: &Value) -> Option<TokenKey> {
    let text = |name: &str| jwk[name].as_str();
    let bytes = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
    let coordinate = |name: &str| bytes(name).filter(|it| it.len() == COORDINATE_SIZE);

    let (algorithm, key) = match (text("kty")?, text("crv")) {
        ("oct", _) => {
            let secret = bytes("k").filter(|it| SECRET_SIZE_MIN <= it.len())?;
            (Algorithm::HS256, DecodingKey::from_secret(&secret).ok()?)
        }
        ("RSA", _) => {
            let modulus = bytes("n")?;
            let exponent = bytes("e")?;
            // Some issuers encode the modulus as a signed integer.
            let modulus = modulus.strip_prefix(&[0]).unwrap_or(&modulus);
            let key = DecodingKey::from_rsa_raw_components(modulus, &exponent);
            (MODULUS_SIZE_MIN <= modulus.len()).then_some((Algorithm::RS256, key))?
        }
        ("EC", Some("P-256")) => {
            let uncompressed_point = [vec![4], coordinate("x")?, coordinate("y")?].concat();
            (Algorithm::ES256, DecodingKey::from_ec_der(&uncompressed_point))
        }
        ("OKP", Some("Ed25519")) => (Algorithm::EdDSA, DecodingKey::from_ed_der(&coordinate("x")?)),
        _ => return None,
    };

    let is_for_signatures = text("use").is_none_or(|it| it == "sig")
        && jwk["key_ops"].as_array().is_none_or(|all| all.iter().any(|it| it == "verify"));
    let is_for_algorithm = text("alg").is_none_or(|name| algorithm_named(name) == Some(algorithm));
    (is_for_signatures && is_for_algorithm).then(|| TokenKey {
        id: text("kid").map(str::to_owned),
        algorithm,
        key,
        fingerprint: KeyHash::of(jwk.to_string().as_bytes()),
    })
}

/// Reads a PEM block from the text that follows its `PEM_BEGIN`.
fn read_pem(block: &str) -> Result<TokenKey, String> {
    if !block.starts_with("PUBLIC KEY-") && !block.starts_with("RSA PUBLIC KEY-") {
        return Err("it has a PEM block that is not a public key; `openssl pkey -pubout` and \
                    `openssl x509 -pubkey -noout` extract one"
            .to_owned());
    }
    let pem = format!("{PEM_BEGIN}{}", block.trim_end()).into_bytes();
    let candidates = [
        (Algorithm::RS256, DecodingKey::from_rsa_pem(&pem), MODULUS_SIZE_MIN..=usize::MAX),
        (Algorithm::ES256, DecodingKey::from_ec_pem(&pem), 65..=65),
        (Algorithm::EdDSA, DecodingKey::from_ed_pem(&pem), COORDINATE_SIZE..=COORDINATE_SIZE),
    ];
    let found = candidates.into_iter().find_map(|(algorithm, key, sizes)| {
        let key =
            key.ok().filter(|it| it.try_get_as_bytes().is_ok_and(|it| sizes.contains(&it.len())));
        Some(TokenKey { id: None, algorithm, key: key?, fingerprint: KeyHash::of(&pem) })
    });
    found.ok_or_else(|| {
        "it has a public key that is not RSA with at least 2048 bits, P-256 or Ed25519".to_owned()
    })
}

fn read_secret(text: &str) -> Result<TokenKey, String> {
    if text.chars().any(char::is_control) || resembles_public_key(text) {
        return Err("it is neither a JWKS, nor a PEM public key, nor one line with a secret".into());
    }
    let key = DecodingKey::from_secret(text.as_bytes()).ok();
    let key = key.filter(|_| SECRET_SIZE_MIN <= text.len()).ok_or_else(|| {
        format!("an HS256 secret needs at least {SECRET_SIZE_MIN} bytes, not {}", text.len())
    })?;
    let fingerprint = KeyHash::of(text.as_bytes());
    Ok(TokenKey { id: None, algorithm: Algorithm::HS256, key, fingerprint })
}

/// Recognizes an OpenSSH public key, a URL, and DER, PEM or a JWKS in base64.
fn resembles_public_key(text: &str) -> bool {
    let decoded = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).unwrap_or_default();
    let is_der = match decoded[..] {
        [0x30, 0x82, high, low, 0x30 | 0x02, ..] => {
            usize::from(high) * 256 + usize::from(low) + 4 == decoded.len()
        }
        [0x30, length, 0x30, ..] => usize::from(length) + 2 == decoded.len(),
        _ => false,
    };
    is_der
        || decoded.starts_with(PEM_BEGIN.as_bytes())
        || serde_json::from_slice::<Value>(&decoded).is_ok_and(|json| json.is_object())
        || ["ssh-", "ecdsa-", "http://", "https://"].iter().any(|start| text.starts_with(start))
}
