//! API keys and their hashes.
//!
//! A key is `ek_<id>_<secret>`: 8 and 32 random bytes as hexadecimal digits. The secret cannot be
//! guessed, so a fast hash without a salt protects it.

use std::fmt;

use aws_lc_rs::{constant_time, digest, rand};
use serde::{Deserialize, Serialize};

const PREFIX: &str = "ek_";
/// The prefix of a hash in its text form.
const HASH_PREFIX: &str = "sha256:";
/// Size of a key's id, in bytes.
const ID_SIZE: usize = 8;
/// Size of a key's secret, in bytes.
const SECRET_SIZE: usize = 32;
/// Minimum length of an admin key, in characters.
const ADMIN_KEY_LENGTH_MIN: usize = 32;
/// Maximum length of an admin key, in characters.
const ADMIN_KEY_LENGTH_MAX: usize = 512;

/// The SHA-256 hash of a key. Its text form is `sha256:` and 64 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct KeyHash([u8; digest::SHA256_OUTPUT_LEN]);

/// Returns a new random API key.
pub fn generate_key() -> String {
    let mut bytes = [0; ID_SIZE + SECRET_SIZE];
    rand::fill(&mut bytes).expect("the library aborts if it has no entropy");
    format!("{PREFIX}{}_{}", hex::encode(&bytes[..ID_SIZE]), hex::encode(&bytes[ID_SIZE..]))
}

/// Returns the id of an API key, which is not secret, or `None` if `key` does not start like one.
pub fn key_id(key: &[u8]) -> Option<&str> {
    let (id, rest) = key.strip_prefix(PREFIX.as_bytes())?.split_at_checked(2 * ID_SIZE)?;
    std::str::from_utf8(id).ok().filter(|id| is_id(id) && rest.starts_with(b"_"))
}

/// Cuts off a client's text before the secret of the first API key in it.
pub(crate) fn without_secret(text: &[u8]) -> &[u8] {
    let start = (0..text.len()).find(|start| key_id(&text[*start..]).is_some());
    start.map_or(text, |start| &text[..=start + PREFIX.len() + 2 * ID_SIZE])
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == 2 * ID_SIZE && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl KeyHash {
    /// Reads the contents of an admin key file: one line with a key or with its hash.
    ///
    /// # Errors
    /// Returns the problem, without any part of the contents.
    pub fn from_admin_key_file(contents: &[u8]) -> Result<KeyHash, String> {
        let line = contents.trim_ascii();
        if line.starts_with(HASH_PREFIX.as_bytes()) {
            return Ok(KeyHash::try_from(String::from_utf8_lossy(line).into_owned())?);
        }
        if !line.iter().all(|byte| byte.is_ascii_graphic() || *byte == b' ') {
            return Err("it must have one line of printable ASCII characters".to_owned());
        }
        if !(ADMIN_KEY_LENGTH_MIN..=ADMIN_KEY_LENGTH_MAX).contains(&line.len()) {
            return Err(format!(
                "the key has {} characters, must have {ADMIN_KEY_LENGTH_MIN} to \
                 {ADMIN_KEY_LENGTH_MAX}",
                line.len()
            ));
        }
        Ok(KeyHash::of(line))
    }

    pub(crate) fn of(key: &[u8]) -> KeyHash {
        let hash = digest::digest(&digest::SHA256, key);
        KeyHash(hash.as_ref().try_into().expect("the length is that of SHA-256"))
    }

    /// Compares two hashes in constant time.
    pub(super) fn matches(&self, other: &KeyHash) -> bool {
        constant_time::verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl TryFrom<String> for KeyHash {
    type Error = &'static str;

    fn try_from(text: String) -> Result<KeyHash, &'static str> {
        let digits = text.strip_prefix(HASH_PREFIX).unwrap_or_default();
        let hash = hex::FromHex::from_hex(digits).ok();
        hash.map(KeyHash).ok_or("a hash must be `sha256:` followed by 64 hexadecimal digits")
    }
}

impl From<KeyHash> for String {
    fn from(hash: KeyHash) -> String {
        format!("{HASH_PREFIX}{}", hex::encode(hash.0))
    }
}

/// An admin key that a person chose might be guessed from its hash.
impl fmt::Debug for KeyHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KeyHash(..)")
    }
}
