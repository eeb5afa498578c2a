//! Works on a large collection of which only some pages have been read.
//!
//! Before each use of such a set, the caller asks which pages it needs, reads them, and passes them to `fill`.
//!
//! **Invariant.** The unread pages of a set take more than `PAGE_SIZE_MAX` together. A set that is small enough to be
//! stored or sent in one piece thus has none.

use std::collections::{BTreeMap, BTreeSet};

use super::VersionSet;
use super::elements::{Elements, page_index};
use super::page::{PAGE_SIZE_MAX, Page};
use super::parts::Delta;
use super::typed::{Current, Edit, Kind};

impl VersionSet {
    /// Turns a root with an index into a set whose pages are unread. Returns whether it had an index.
    pub fn open_index(&mut self) -> bool {
        let Elements::Index(headings) = &mut self.elements else { return false };
        self.elements = Elements::Pages(std::mem::take(headings));
        true
    }

    pub fn has_unread_pages(&self) -> bool {
        self.unread().next().is_some()
    }

    /// Returns the ids of all unread pages.
    pub fn unread_pages(&self) -> Vec<u64> {
        self.unread().map(Page::id).collect()
    }

    /// Returns the unread pages that `read` needs for these elements.
    pub fn pages_to_read<'a>(&self, kind: Kind, names: impl Iterator<Item = &'a [u8]>) -> Vec<u64> {
        let names = names.filter(|_| kind != Kind::String).map(|name| kind.cell_name(name));
        self.unread_at(names.map(|name| page_index(self.pages(), &name)))
    }

    /// Returns the unread pages that `length` needs.
    pub fn pages_to_count(&self, current: &Current) -> Vec<u64> {
        if current.since_ms == 0 { Vec::new() } else { self.unread_pages() }
    }

    /// Returns the unread pages that `edit` needs.
    pub fn pages_to_edit(&self, edit: &Edit, now_ms: u64) -> Vec<u64> {
        if self.may_remove_hidden(&self.remainder(edit, now_ms)) {
            return self.unread_pages();
        }
        let changes = edit.changes.iter().filter(|_| edit.kind != Kind::String);
        self.pages_to_change(changes.map(|(name, _)| edit.kind.cell_name(name)))
    }

    /// Returns the unread pages that `merge_delta` needs.
    pub fn pages_to_merge(&self, delta: &Delta) -> Vec<u64> {
        self.pages_to_change(delta.cells.keys())
    }

    /// Takes the items of those pages that are unread in this set.
    pub fn fill(&mut self, read: &[Page]) {
        let Elements::Pages(pages) = &mut self.elements else { return };
        let read: BTreeMap<u64, &Page> = read.iter().map(|page| (page.id(), page)).collect();
        for page in pages {
            if let Some(read) = read.get(&page.id()) {
                page.fill(read);
            }
        }
    }

    fn unread(&self) -> impl Iterator<Item = &Page> {
        self.pages().iter().filter(|page| !page.is_read())
    }

    /// A changed page may be joined with the next, if that is small.
    fn pages_to_change(&self, cell_names: impl Iterator<Item = impl AsRef<[u8]>>) -> Vec<u64> {
        let pages = self.pages();
        let is_small = |index: &usize| {
            pages.get(*index).is_some_and(|page| page.summary.size < PAGE_SIZE_MAX as u64 / 3)
        };
        let changed = cell_names.map(|name| page_index(pages, name.as_ref()));
        let with_next = |index: usize| [index].into_iter().chain(Some(index + 1).filter(is_small));
        self.unread_at(changed.flat_map(with_next))
    }

    fn unread_at(&self, indexes: impl Iterator<Item = usize>) -> Vec<u64> {
        let wanted = indexes.filter_map(|index| self.pages().get(index));
        let ids: BTreeSet<u64> = wanted.filter(|page| !page.is_read()).map(Page::id).collect();

        let others = self.unread().filter(|page| !ids.contains(&page.id()));
        let others_size: u64 = others.map(|page| page.summary.size).sum();
        if others_size <= PAGE_SIZE_MAX as u64 {
            return self.unread_pages();
        }
        ids.into_iter().collect()
    }
}
