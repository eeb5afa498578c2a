//! Members that have left a sorted set, but are still in its tree by name.
//!
//! A range of scores is scattered over that tree, so a large removal changes only the tree by score.
//! The sweeper removes the *stale* members later.
//!
//! **Invariant.** A member exists if and only if the tree by score has it with the score of its name.

use evenkeel_core::planted::PlantedBug;

use super::elements::{ELEMENT_OVERHEAD, Element, name_key, remove, score_key};
use super::leaf::LEAF_SIZE_MAX;
use super::{Collection, Kind, Result, each};
use crate::diagnostics::buggify::batch_limit;
use crate::diagnostics::thresholds;

/// A removal leaves stale members if it could otherwise process more bytes than this.
const REMOVAL_SIZE_MAX: usize = 2 * 1024 * 1024;
/// One purge examines about this many members, or bytes.
const PURGE_COUNT: usize = 1024;
const PURGE_SIZE: usize = 128 * 1024;

impl Collection<'_, '_> {
    pub(crate) fn has_stale_members(&self) -> bool {
        self.kind == Kind::SortedSet && self.len() < self.members.len()
    }

    /// Removes some stale members from a scan cursor on. Returns the next cursor, or 0.
    pub(crate) fn purge(&mut self, mut cursor: u64) -> Result<u64> {
        let count_max = batch_limit(PURGE_COUNT, "member-purge");
        let count = (PURGE_SIZE / (self.element_size_max + 1)).clamp(1, count_max);
        let mut members = Vec::new();
        let mut size = 0;
        while members.len() < count_max && size < PURGE_SIZE {
            let page;
            (page, cursor) = self.scan_stored(cursor, count)?;
            size += page.iter().map(|member| member.name.len()).sum::<usize>();
            members.extend(page);
            if cursor == 0 {
                break;
            }
        }
        let before = self.members.len();
        self.remove_stale(members.iter().map(|member| &member.name[..]))?;
        self.is_changed |= self.members.len() < before;
        Ok(cursor)
    }

    pub(super) fn may_leave_stale(&self, count: usize) -> bool {
        let size = self.element_size_max + ELEMENT_OVERHEAD;
        let processed = (count * (LEAF_SIZE_MAX + size)).min(self.members.len() * size);
        self.chunks.may_leave_garbage()
            && thresholds::MEMBER_REMOVAL.or(REMOVAL_SIZE_MAX) < processed
    }

    /// Removes those of the names that are stale. That alone is no reason to save the collection.
    pub(super) fn remove_stale<'e>(&mut self, names: impl Iterator<Item = &'e [u8]>) -> Result<()> {
        if !self.has_stale_members() {
            return Ok(());
        }
        let stale = each(names, |name| Ok(self.is_stale(name)?.then(|| name_key(name, 0))))?;
        remove(&mut self.members, &mut self.chunks, stale.into_iter().flatten())
    }

    pub(super) fn without_stale(&mut self, members: Vec<Element>) -> Result<Vec<Element>> {
        if !self.has_stale_members() || PlantedBug::StaleMemberScanned.is_planted() {
            return Ok(members);
        }
        let kept = each(members, |member| Ok((!self.is_stale(&member.name)?).then_some(member)))?;
        Ok(kept.into_iter().flatten().collect())
    }

    pub(super) fn is_stale(&mut self, name: &[u8]) -> Result<bool> {
        let Some((_, score)) = self.get_stored(name)? else { return Ok(false) };
        Ok(self.ordered.find(&mut self.chunks, score_key(score, name, 0))?.1.is_none())
    }
}
