//! Versions for multi-master replication: dotted version vector sets (Almeida et al., 2014) and
//! hybrid logical clocks (Kulkarni et al., 2014). The module is pure.
//!
//! A [`VersionSet`] holds the concurrent versions of one key. Its encoding is an ordinary value, so
//! the log stores, compacts and encrypts it like any other. See `examples/siblings.rs`.

use std::collections::BTreeMap;

use bytes::Bytes;

use self::cell::Cell;
pub use self::clock::{HybridClock, Timestamp};
use self::elements::Elements;
pub use self::vector::{Dot, VersionVector};

mod cell;
mod clock;
mod codec;
mod elements;
mod expiry;
mod page;
mod parts;
#[cfg(test)]
mod tests;
pub mod typed;
mod unread;
mod vector;

/// An expired value of up to this many bytes is not worth a write to discard it.
const KEPT_SIZE_MAX: usize = 32;

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sibling {
    /// Identifies the write.
    pub dot: Dot,
    /// Orders it among concurrent writes.
    pub timestamp: Timestamp,
    /// The value, or `None` for a delete and for an expired value that has been discarded.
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
    /// When the expiry time of a sibling was last changed. The latest change wins a merge.
    renewals: BTreeMap<Dot, Timestamp>,
    /// The siblings that stand for changes of `counter` and `elements`, each with the time at which the key was
    /// created as far as it knows, in Unix milliseconds. See `typed`.
    edits: BTreeMap<Dot, u64>,
    counter: Cell,
    elements: Elements,
}

impl Sibling {
    /// Returns the value unless this is a delete or has expired.
    pub fn value_at(&self, now_ms: u64) -> Option<&Bytes> {
        self.value.as_ref().filter(|_| self.expires_at_ms == 0 || now_ms < self.expires_at_ms)
    }

    /// Returns whether this is a delete. Unlike an expired value, no renewal can apply to it.
    pub fn is_delete(&self) -> bool {
        self.value.is_none() && self.expires_at_ms == 0
    }

    fn discard_at_ms(&self) -> Option<u64> {
        let is_large = self.value.as_ref().is_some_and(|value| KEPT_SIZE_MAX < value.len());
        Some(self.expires_at_ms).filter(|ms| *ms != 0 && is_large)
    }
}

impl VersionSet {
    /// Returns the set in which every version in `context` has been replaced.
    pub fn empty(context: VersionVector) -> VersionSet {
        VersionSet { context, ..VersionSet::default() }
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
        self.renewals.retain(|dot, _| !replaced.contains(*dot));
        if !self.is_plain() {
            self.remove_entries(replaced, sibling.dot);
        }
        self.context.join(replaced);
        self.add_sibling(sibling);
    }

    /// Changes the expiry time of the siblings that have a value at `now_ms`. They keep their dots and
    /// timestamps, so a concurrent write that replaces them still does.
    ///
    /// The change is ordered at `timestamp`, or after the last change that this copy has seen.
    pub fn renew(&mut self, now_ms: u64, expires_at_ms: u64, timestamp: Timestamp) {
        for sibling in self.siblings.iter_mut().filter(|it| it.value_at(now_ms).is_some()) {
            let renewed = self.renewals.entry(sibling.dot).or_default();
            *renewed = timestamp.max(Timestamp(renewed.0.saturating_add(1)));
            sibling.expires_at_ms = expires_at_ms;
        }
    }

    /// Returns when a sibling's expiry time was last changed, if it ever was.
    pub fn renewed_at(&self, dot: Dot) -> Option<Timestamp> {
        self.renewals.get(&dot).copied()
    }

    /// Discards expired values, except very small ones. Their siblings stay.
    pub fn discard_expired(&mut self, now_ms: u64) {
        let is_due = |it: &&mut Sibling| it.discard_at_ms().is_some_and(|ms| ms <= now_ms);
        self.siblings.iter_mut().filter(is_due).for_each(|sibling| sibling.value = None);
    }

    /// Returns the earliest time at which `discard_expired` changes the set.
    pub fn next_discard_ms(&self) -> Option<u64> {
        self.siblings.iter().filter_map(Sibling::discard_at_ms).min()
    }

    /// Merges another replica's copy. This is commutative, associative and idempotent.
    ///
    /// A discarded value returns from a copy that still has it, because the replica that discarded
    /// it may have missed a renewal or had a wrong clock.
    pub fn merge(&mut self, other: &VersionSet) {
        self.merge_elements(other);
        self.merge_without_elements(other);
    }

    /// Replaces each value with an empty one, for a listing of keys.
    #[must_use]
    pub fn without_values(mut self) -> VersionSet {
        self.siblings.iter_mut().filter_map(|it| it.value.as_mut()).for_each(Bytes::clear);
        if self.elements.is_empty() { self } else { self.abridged() }
    }

    fn merge_without_elements(&mut self, other: &VersionSet) {
        self.siblings.retain(|it| !other.context.contains(it.dot) || other.find(it.dot).is_ok());
        self.renewals.retain(|dot, _| !other.context.contains(*dot) || other.find(*dot).is_ok());
        for theirs in &other.siblings {
            match self.find(theirs.dot) {
                Ok(index) if self.rank(&self.siblings[index]) < other.rank(theirs) => {
                    self.siblings[index] = theirs.clone();
                }
                Err(index) if !self.context.contains(theirs.dot) => {
                    self.siblings.insert(index, theirs.clone());
                }
                _ => continue,
            }
            self.renewals.extend(other.renewals.get_key_value(&theirs.dot));
        }
        if !self.is_plain() || !other.is_plain() {
            self.edits.extend(&other.edits);
            self.edits.retain(|dot, _| self.siblings.iter().any(|sibling| sibling.dot == *dot));
            self.counter.merge(&self.context, &other.counter, &other.context);
        }
        self.context.join(&other.context);
    }

    fn add_sibling(&mut self, sibling: Sibling) {
        self.context.insert(sibling.dot);
        self.siblings.push(sibling);
        self.siblings.sort_by_key(|sibling| sibling.dot);
    }

    fn find(&self, dot: Dot) -> Result<usize, usize> {
        self.siblings.binary_search_by_key(&dot, |sibling| sibling.dot)
    }

    /// Orders the copies of one sibling.
    fn rank(&self, sibling: &Sibling) -> (Option<Timestamp>, u64, bool) {
        (self.renewed_at(sibling.dot), sibling.expires_at_ms, sibling.value.is_some())
    }
}
