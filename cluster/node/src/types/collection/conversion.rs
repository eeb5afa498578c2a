//! Converts a collection between the compact encoding and trees.
//!
//! It becomes a tree when it exceeds a limit of that encoding, or when a command needs one. It becomes compact again
//! when it is saved and its trees have one leaf each. That is well below the limits, so a collection near them is not
//! converted back and forth.

use evenkeel_core::planted::PlantedBug;
use evenkeel_engine::ValueType;

use super::compact::{self, Compact};
use super::{Collection, Kind, Result};
use crate::evaluation::{Evaluation, Seen, View};

/// A keyspace without chunks and without keys.
struct NoKeys;

impl View for NoKeys {
    fn get(&self, _key: &[u8]) -> Seen<'_> {
        Seen::Absent
    }
}

impl<'v> Collection<'v, '_> {
    /// Moves compact elements into the trees. That alone is no reason to save the collection.
    pub(super) fn expand(&mut self) -> Result<()> {
        let Some(compact) = self.compact.take() else { return Ok(()) };
        let mut elements = compact.read(0..compact.len())?;
        let is_changed = self.is_changed;
        self.may_shrink = !compact.is_too_large();
        if PlantedBug::ExpansionLosesElement.is_planted() && 3 < elements.len() {
            elements.remove(0);
        }
        if !elements.is_empty() {
            self.extend(&elements)?;
        }
        self.is_changed = is_changed;
        Ok(())
    }

    /// Returns the compact encoding if the collection is to be stored in it. Otherwise the elements are in the trees.
    pub(super) fn take_compact(&mut self) -> Result<Option<Compact<'v>>> {
        let is_allowed = self.chunks.allows_compact() && self.kind != Kind::Stream;
        if let Some(compact) = &self.compact {
            if is_allowed && !compact.is_too_large() {
                return Ok(self.compact.take());
            }
            return self.expand().map(|()| None);
        }
        let is_small = self.ordered.is_small_leaf() && self.members.is_small_leaf()
            || self.may_shrink && self.element_size_max < compact::SIZE_MAX;
        if !is_allowed || !is_small || compact::LEN_MAX < self.len() || self.earliest_ms != 0 {
            return Ok(None);
        }
        Ok(Compact::of(self.kind, &self.all()?))
    }
}

/// Returns a compact value as trees, which every release with collections reads. Returns `None` for a value of
/// another type, and for a damaged one.
pub(crate) fn without_compact(value: &[u8], value_type: ValueType) -> Option<(Vec<u8>, ValueType)> {
    let kind = Kind::of(value_type).filter(|_| super::is_compact(value_type))?;
    let mut collection = Evaluation::new(&NoKeys, 0).empty(&[], kind);
    collection.decode(value, value_type)?;
    collection.encode(false).ok()
}
