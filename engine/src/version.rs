//! Versions for multi-master replication: dotted version vector sets (Almeida et al., 2014) and
//! hybrid logical clocks (Kulkarni et al., 2014). The module is pure.
//!
//! A [`VersionSet`] holds the concurrent versions of one key. Its encoding is an ordinary value, so
//! the log stores, compacts and encrypts it like any other. See `examples/siblings.rs`.

use bytes::Bytes;

pub use self::clock::{HybridClock, Timestamp};
pub use self::vector::{Dot, VersionVector};

mod clock;
mod codec;
#[cfg(test)]
mod tests;
mod vector;

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    /// Identifies the write.
    pub dot: Dot,
    /// Orders it among concurrent writes.
    pub timestamp: Timestamp,
    /// The value, or `None` for a delete.
    pub value: Option<Bytes>,
    /// Expiry time in Unix milliseconds, or 0 for no expiry.
    pub expires_at_ms: u64,
}

/// The versions of a key that no other has replaced, and the causal history of the key.
///
/// **Invariant.** The context contains the dot of every sibling. Any other dot in it was replaced.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VersionSet {
    context: VersionVector,
    /// Sorted by dot.
    siblings: Vec<Sibling>,
}

impl Sibling {
    /// Returns the value unless this is a delete or has expired.
    pub fn value_at(&self, now_ms: u64) -> Option<&Bytes> {
        self.value.as_ref().filter(|_| self.expires_at_ms == 0 || now_ms < self.expires_at_ms)
    }
}

impl VersionSet {
    /// Returns the set in which every version in `context` has been replaced.
    pub fn empty(context: VersionVector) -> VersionSet {
        VersionSet { context, siblings: Vec::new() }
    }

    /// Returns the dots of all versions that this set has seen.
    pub fn context(&self) -> &VersionVector {
        &self.context
    }

    /// Returns the concurrent versions, sorted by dot.
    pub fn siblings(&self) -> &[Sibling] {
        &self.siblings
    }

    /// Returns the sibling with the latest timestamp. Dots break ties, so all replicas agree.
    pub fn latest(&self) -> Option<&Sibling> {
        self.siblings.iter().max_by_key(|sibling| (sibling.timestamp, sibling.dot))
    }

    /// Adds a version that replaces those in `replaced`.
    ///
    /// The set must be the actor's own copy, which has seen all of its earlier writes of this key,
    /// and the dot must be later than theirs.
    pub fn write(&mut self, replaced: &VersionVector, sibling: Sibling) {
        self.siblings.retain(|old| !replaced.contains(old.dot));
        self.context.join(replaced);
        self.context.insert(sibling.dot);
        self.siblings.push(sibling);
        self.siblings.sort_by_key(|sibling| sibling.dot);
    }

    /// Merges another replica's copy. This is commutative, associative and idempotent.
    pub fn merge(&mut self, other: &VersionSet) {
        let is_kept = |dot| other.siblings.binary_search_by_key(&dot, |it| it.dot).is_ok();
        self.siblings.retain(|own| !other.context.contains(own.dot) || is_kept(own.dot));
        let unseen = other.siblings.iter().filter(|it| !self.context.contains(it.dot));
        self.siblings.extend(unseen.cloned());
        self.siblings.sort_by_key(|sibling| sibling.dot);
        self.context.join(&other.context);
    }

    /// Replaces each value with an empty one, for a listing of keys.
    #[must_use]
    pub fn without_values(mut self) -> VersionSet {
        self.siblings.iter_mut().filter_map(|it| it.value.as_mut()).for_each(Bytes::clear);
        self
    }
}
