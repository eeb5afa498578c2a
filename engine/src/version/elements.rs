//! The cells of a key's fields and members, by name. A change rebuilds only the pages that it touches.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::VersionVector;
use super::cell::Cell;
use super::page::{Item, PAGE_SIZE_MAX, Page, Summary};

/// Cells by name. An empty cell stands for a name that is absent.
pub(super) type Cells = BTreeMap<Bytes, Cell>;

#[derive(Debug, Clone)]
pub(super) enum Elements {
    /// In the order of their names.
    Pages(Vec<Page>),
    /// The cells were left out. Only a stored root has the ids of their pages.
    Omitted { summary: Box<Summary>, page_ids: Vec<u64> },
    /// A stored root with the headings of its pages.
    Index(Vec<Page>),
}

impl Default for Elements {
    fn default() -> Elements {
        Elements::Pages(Vec::new())
    }
}

impl PartialEq for Elements {
    fn eq(&self, other: &Elements) -> bool {
        self.summary() == other.summary()
    }
}

impl Eq for Elements {}

impl Elements {
    pub(super) fn omitted(summary: Summary, page_ids: Vec<u64>) -> Elements {
        Elements::Omitted { summary: Box::new(summary), page_ids }
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Elements::Pages(pages) if pages.is_empty())
    }

    pub(super) fn summary(&self) -> Summary {
        match self {
            Elements::Omitted { summary, .. } => **summary,
            Elements::Pages(pages) | Elements::Index(pages) => {
                let mut summary = Summary::default();
                pages.iter().for_each(|page| summary.add(&page.summary));
                summary
            }
        }
    }

    pub(super) fn pages(&self) -> &[Page] {
        let Elements::Pages(pages) = self else { panic!("an abridged set has no elements") };
        pages
    }

    pub(super) fn get(&self, name: &[u8]) -> Cell {
        let Some(page) = self.pages().get(page_index(self.pages(), name)) else {
            return Cell::default();
        };
        let item = page.items().find(|item| item.name == name);
        item.map(|item| page.cell_of(item)).unwrap_or_default()
    }

    /// Returns the cells of the pages with a matching summary.
    pub(super) fn cells(
        &self,
        is_wanted: fn(&Summary) -> bool,
    ) -> impl Iterator<Item = (Bytes, Cell)> {
        self.pages().iter().filter(move |page| is_wanted(&page.summary)).flat_map(Page::cells)
    }

    /// Applies `change` to the result of `cells`.
    pub(super) fn change_all(
        &mut self,
        is_wanted: fn(&Summary) -> bool,
        change: impl Fn(&[u8], &mut Cell),
    ) {
        let mut changed = Cells::new();
        for (name, old) in self.cells(is_wanted) {
            let mut new = old.clone();
            change(&name, &mut new);
            changed.extend((new != old).then_some((name, new)));
        }
        self.replace(changed);
    }

    pub(super) fn replace(&mut self, mut cells: Cells) {
        let Elements::Pages(pages) = self else { panic!("an abridged set cannot be changed") };
        while let Some((last_name, _)) = cells.last_key_value() {
            let index = page_index(pages, last_name);
            let of_page = match index {
                0 => std::mem::take(&mut cells),
                _ => cells.split_off(&pages[index].start),
            };
            let mut items = replace_items(pages.get(index), &of_page);
            let mut replaced = index..pages.len().min(index + 1);
            // Removals would otherwise leave many small pages.
            if let Some(next) = pages.get(index + 1)
                && next.is_read()
                && items.len() + next.encoded_items().len() <= PAGE_SIZE_MAX / 2
            {
                items.extend_from_slice(next.encoded_items());
                replaced.end += 1;
            }
            let mut new = Page::split(&items.into()).expect("the items are valid");
            if let Some(first) = new.first_mut().filter(|_| index != 0) {
                first.start = pages[index].start.clone();
            }
            pages.splice(replaced, new);
        }
    }

    /// Returns this side's cell for each name at which the two differ.
    pub(super) fn difference(&self, other: &Elements) -> Cells {
        let mut theirs = other.items_outside(self).map(|(_, item)| item).peekable();
        let absent = |item: Item<'_>| (Bytes::copy_from_slice(item.name), Cell::default());
        let mut cells = Cells::new();
        for (page, item) in self.items_outside(other) {
            while let Some(missing) = theirs.next_if(|next| next.name < item.name) {
                cells.extend([absent(missing)]);
            }
            if theirs.next_if(|next| next.name == item.name) != Some(item) {
                cells.insert(page.encoded_items().slice_ref(item.name), page.cell_of(item));
            }
        }
        cells.extend(theirs.map(absent));
        cells
    }

    /// Merges some cells of another copy. The vectors are the contexts of the two copies.
    pub(super) fn merge(&mut self, own: &VersionVector, cells: &Cells, theirs: &VersionVector) {
        let mut changed = Cells::new();
        for (name, other) in cells {
            let old = self.get(name);
            let mut new = old.clone();
            new.merge(own, other, theirs);
            changed.extend((new != old).then(|| (name.clone(), new)));
        }
        self.replace(changed);
    }

    /// Returns the items of the pages that `other` does not have.
    fn items_outside(&self, other: &Elements) -> impl Iterator<Item = (&Page, Item<'_>)> {
        let shared: BTreeSet<u64> = other.pages().iter().map(Page::id).collect();
        let own = self.pages().iter().filter(move |page| !shared.contains(&page.id()));
        own.flat_map(|page| page.items().map(move |item| (page, item)))
    }
}

pub(super) fn page_index(pages: &[Page], name: &[u8]) -> usize {
    pages.partition_point(|page| page.start <= name).saturating_sub(1)
}

fn replace_items(page: Option<&Page>, cells: &Cells) -> Vec<u8> {
    let mut old = page.into_iter().flat_map(Page::items).peekable();
    let mut items = Vec::with_capacity(page.map_or(0, |page| page.encoded_items().len()));
    for (name, cell) in cells {
        while let Some(item) = old.next_if(|item| item.name <= &name[..]) {
            if item.name != name {
                item.put(&mut items);
            }
        }
        if !cell.is_empty() {
            Item { name, cell: &cell.encode() }.put(&mut items);
        }
    }
    old.for_each(|item| item.put(&mut items));
    items
}
