//! The ordered index: a store's keys in byte order, for range queries, at about ten bytes per key.
//!
//! ```text
//! floor ─► page      keys from this floor up to, but excluding, the next
//! floor ─► page
//! ```
//!
//! The hash index (`crate::index`) has no key order. This secondary index holds only keys; callers
//! look up everything else in the hash index. It is unaffected when an item moves, so only
//! insertions and removals update it, and each touches one page.
//!
//! Invariant: every key in a page is at least the page's floor and below the next floor. The first
//! floor is empty, so every key has a page.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::{Bound, ControlFlow};

use self::page::Page;
use crate::bugs::{Bug, planted};

mod page;

/// A page larger than this many bytes is split. A search scans half a page on average.
const PAGE_SIZE_MAX: usize = 1024;
/// A page smaller than this is merged with a neighbour if the result is at most `JOINED_SIZE_MAX`.
const PAGE_SIZE_MIN: usize = PAGE_SIZE_MAX / 4;
/// Leaves slack, so that the next insertions do not split a merged page again.
const JOINED_SIZE_MAX: usize = PAGE_SIZE_MAX / 4 * 3;
/// Memory per page beyond its keys and floor, in bytes: an entry in a half-full B-tree and two
/// allocations.
const PAGE_OVERHEAD: u64 = 96;

/// The lower and upper bound of a key range.
pub type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// A sorted set of keys.
pub(super) struct OrderedIndex {
    pages: BTreeMap<Box<[u8]>, Page>,
    bytes: u64,
}

impl Default for OrderedIndex {
    fn default() -> OrderedIndex {
        OrderedIndex { pages: BTreeMap::from([(Box::default(), Page::default())]), bytes: 0 }
    }
}

impl OrderedIndex {
    /// Returns the memory used, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the maximum amount that one insertion adds to `bytes`.
    pub(super) fn entry_size_max(key_size: usize) -> u64 {
        // The insertion may split a page, which adds a floor and spare capacity in two pages.
        2 * key_size as u64 + PAGE_OVERHEAD + 2 * page::SPARE_SIZE as u64
    }

    /// Adds a key.
    ///
    /// # Panics
    /// If the key is already present.
    pub(super) fn insert(&mut self, key: &[u8]) {
        let page = self.page_of(key);
        let before = page.bytes();
        let is_last = page.insert(key);
        let upper = if PAGE_SIZE_MAX < page.size() { page.split(is_last) } else { None };
        let after = page.bytes();
        self.bytes = self.bytes + after - before;
        if let Some((floor, upper)) = upper
            && !planted(Bug::OrderedIndexMissesSplit)
        {
            self.bytes += upper.bytes() + floor.len() as u64 + PAGE_OVERHEAD;
            self.pages.insert(floor, upper);
        }
    }

    /// Removes a key.
    ///
    /// # Panics
    /// If the key is absent.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let page = self.page_of(key);
        let before = page.bytes();
        page.remove(key);
        let size = page.size();
        let after = page.bytes();
        self.bytes = self.bytes + after - before;
        if size < PAGE_SIZE_MIN {
            self.join(key);
        }
    }

    /// Calls `visit` for each key in `range`, in ascending order or descending if `is_reverse`,
    /// until it breaks. Pages outside the range are not scanned, except the first.
    pub(super) fn walk(
        &self,
        range: KeyRange<'_>,
        is_reverse: bool,
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) {
        let (low, high) = range;
        let mut filter = |key: &[u8]| match (is_from(low, key), is_up_to(high, key)) {
            (true, true) => visit(key),
            // Skip keys before the range in the first page, and stop at the first key after the
            // range.
            (true, false) if is_reverse => ControlFlow::Continue(()),
            (false, true) if !is_reverse => ControlFlow::Continue(()),
            _ => ControlFlow::Break(()),
        };
        let _end = if is_reverse {
            let mut pages = self.pages.range::<[u8], _>((Unbounded, high)).rev();
            pages.try_for_each(|(_, page)| page.walk_back(&mut filter))
        } else {
            let first = match low {
                Included(key) | Excluded(key) => self.floor_of(key),
                Unbounded => &[],
            };
            let mut pages = self.pages.range::<[u8], _>((Included(first), Unbounded));
            pages.try_for_each(|(_, page)| page.walk(&mut filter))
        };
    }

    fn floor_of(&self, key: &[u8]) -> &[u8] {
        let mut floors = self.pages.range::<[u8], _>((Unbounded, Included(key)));
        floors.next_back().expect("the first floor is empty").0
    }

    fn page_of(&mut self, key: &[u8]) -> &mut Page {
        let mut pages = self.pages.range_mut::<[u8], _>((Unbounded, Included(key)));
        pages.next_back().expect("the first floor is empty").1
    }

    /// Merges the page of `key` with a neighbour if the result is small enough. An empty page is
    /// always merged.
    fn join(&mut self, key: &[u8]) {
        let mut floors = self.pages.range::<[u8], _>((Unbounded, Included(key))).rev();
        let lower: Vec<Box<[u8]>> =
            floors.by_ref().take(2).map(|(floor, _)| floor.clone()).collect();
        let _joined = lower.iter().any(|floor| self.merge_next(floor));
    }

    /// Merges the next page into the page with this floor. Returns `false` if it does not.
    fn merge_next(&mut self, floor: &[u8]) -> bool {
        let mut pages = self.pages.range_mut::<[u8], _>((Included(floor), Unbounded));
        let (Some((_, page)), Some((next, upper))) = (pages.next(), pages.next()) else {
            return false;
        };
        let sizes = [page.size(), upper.size()];
        if !sizes.contains(&0) && JOINED_SIZE_MAX < sizes[0] + sizes[1] {
            return false;
        }
        let before = page.bytes() + upper.bytes() + next.len() as u64 + PAGE_OVERHEAD;
        page.append(upper);
        self.bytes = self.bytes + page.bytes() - before;
        let next = next.clone();
        self.pages.remove(&next);
        true
    }
}

/// Returns whether a key satisfies a lower bound.
fn is_from(low: Bound<&[u8]>, key: &[u8]) -> bool {
    match low {
        Included(low) => low <= key,
        Excluded(low) => low < key,
        Unbounded => true,
    }
}

/// Returns whether a key satisfies an upper bound.
fn is_up_to(high: Bound<&[u8]>, key: &[u8]) -> bool {
    match high {
        Included(high) => key <= high,
        Excluded(high) => key < high,
        Unbounded => true,
    }
}

#[cfg(test)]
mod tests;
