//! The value of an entry in the stream of a multi-master keyspace: the key's siblings, oldest first.
//!
//! Each sibling is encoded as an entry with an empty key; see `entries`. A delete is a sibling
//! without a value that expired at `DELETED_AT_MS`.

use alloc::vec::Vec;

use super::BODY_SIZE_MAX;
use super::entries::{ENTRY_OVERHEAD, Entry, PartBuilder, read_entry, write_entry};

/// Maximum size of a key with its encoded siblings, in bytes. The margin is for the part's fields.
pub const SIBLINGS_SIZE_MAX: usize = BODY_SIZE_MAX - 2 * ENTRY_OVERHEAD;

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

    /// Returns the siblings that determine the replies to `GET` and `VGET`: the live ones, followed
    /// by a delete if the latest sibling is not live. Returns none if no sibling is live.
    pub fn visible(mut siblings: Vec<Sibling>, now_ms: u64) -> Vec<Sibling> {
        let is_hidden = siblings.last().is_some_and(|latest| !latest.is_live(now_ms));
        siblings.retain(|sibling| sibling.is_live(now_ms));
        if is_hidden && !siblings.is_empty() {
            siblings.push(Sibling::DELETED);
        }
        siblings
    }

    /// Appends a key to the last part, or to a new one of shard 0 if that is full. The entry expires
    /// with the last of its siblings, and a key without any is left out. Returns false if the key
    /// with its siblings exceeds `SIBLINGS_SIZE_MAX`.
    #[must_use]
    pub fn append_key(parts: &mut Vec<PartBuilder>, key: &[u8], siblings: &[Sibling]) -> bool {
        let expiries = siblings.iter().map(|sibling| sibling.expires_at_ms);
        let Some(expires_at_ms) = expiries.max_by_key(|&at_ms| (at_ms == 0, at_ms)) else {
            return true;
        };
        let value = Sibling::encode_all(siblings);
        if SIBLINGS_SIZE_MAX < key.len() + value.len() {
            return false;
        }
        let last = parts.pop_if(|part| part.has_space(key.len(), value.len()));
        let mut part = last.unwrap_or_else(|| PartBuilder::new(0));
        part.push(&Entry { key, value: &value, expires_at_ms });
        parts.push(part);
        true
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
