//! The value of an entry in the stream of a multi-master keyspace: the key's siblings, oldest first.
//!
//! Each sibling is encoded as an entry with an empty key; see `entries`. A delete is a sibling
//! without a value that expired at `DELETED_AT_MS`.

use alloc::vec::Vec;

use super::entries::{Entry, read_entry, write_entry};

/// The expiry time that marks a delete, in Unix milliseconds.
const DELETED_AT_MS: u64 = 1;

/// One of the concurrent versions of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    /// The value.
    pub value: Vec<u8>,
    /// Expiry time in Unix milliseconds, or 0 for no expiry.
    pub expires_at_ms: u64,
}

impl Sibling {
    /// The sibling that a delete leaves.
    pub const DELETED: Sibling = Sibling { value: Vec::new(), expires_at_ms: DELETED_AT_MS };

    /// Returns whether the sibling is neither a delete nor expired.
    pub fn is_live(&self, now_ms: u64) -> bool {
        self.expires_at_ms == 0 || now_ms < self.expires_at_ms
    }

    /// Encodes the siblings of a key.
    pub fn encode_all(siblings: &[Sibling]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for Sibling { value, expires_at_ms } in siblings {
            write_entry(&Entry { key: &[], value, expires_at_ms: *expires_at_ms }, &mut bytes);
        }
        bytes
    }

    /// Decodes the siblings of a key. Returns `None` if `bytes` is malformed.
    pub fn decode_all(mut bytes: &[u8]) -> Option<Vec<Sibling>> {
        let mut siblings = Vec::new();
        while !bytes.is_empty() {
            let (entry, rest) = read_entry(bytes).filter(|(entry, _)| entry.key.is_empty())?;
            siblings
                .push(Sibling { value: entry.value.to_vec(), expires_at_ms: entry.expires_at_ms });
            bytes = rest;
        }
        Some(siblings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn siblings_round_trip_and_a_truncated_list_is_malformed() {
        let siblings = [Sibling { value: b"a".to_vec(), expires_at_ms: 0 }, Sibling::DELETED];
        let bytes = Sibling::encode_all(&siblings);
        assert_eq!(Sibling::decode_all(&bytes), Some(siblings.to_vec()));
        assert_eq!(Sibling::decode_all(&bytes[..bytes.len() - 1]), None);
    }
}
