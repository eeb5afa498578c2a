//! Parts of a version set, with which a large collection need not be sent or stored whole.
//!
//! | Part | Contents |
//! | --- | --- |
//! | Abridged set | Everything but the elements, of which it has a summary |
//! | Root | An abridged set with the ids of its pages, or with an index of them |
//! | Delta | An abridged set with the cells that a write has changed |
//! | Increments | The totals and resets that a read has seen |
//!
//! ```text
//! delta       1 format, required vector, v size, abridged set, items to the end
//! increments  v size, the counter's cell, items to the end
//! ```

use bytes::{Buf, Bytes};

use super::cell::Cell;
use super::codec::{FORMAT_DELTA, put_sized, take_sized};
use super::elements::{Cells, Elements};
use super::page::{Item, Page, Summary};
use super::typed::Kind;
use super::{Sibling, VersionSet, VersionVector};

/// A root has no index if the names in it would take more bytes than this.
const INDEX_NAMES_SIZE_MAX: usize = 256 * 1024;

/// The difference between two states of one replica. For a copy that has seen the earlier state, merging it is the
/// same as merging the later one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta {
    /// The siblings of the earlier state. Every write in its history is one of them or precedes one.
    required: VersionVector,
    later: VersionSet,
    pub(super) cells: Cells,
}

/// What a write needs besides a causal context in order to remove exactly the increments that it has seen.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Increments {
    pub(super) counter: Cell,
    pub(super) cells: Cells,
}

impl VersionSet {
    pub fn is_abridged(&self) -> bool {
        !matches!(self.elements, Elements::Pages(_))
    }

    /// Leaves out the elements, if there are any.
    #[must_use]
    pub fn abridged(&self) -> VersionSet {
        self.with_page_ids(Vec::new())
    }

    #[must_use]
    pub fn root(&self) -> VersionSet {
        self.with_page_ids(self.page_ids())
    }

    /// Returns a root that shows which page holds an element. The set must have pages.
    #[must_use]
    pub fn indexed_root(&self) -> VersionSet {
        let names_size: usize = self.pages().iter().map(|page| page.start.len()).sum();
        if INDEX_NAMES_SIZE_MAX < names_size {
            return self.root();
        }
        let elements = Elements::Index(self.pages().iter().map(Page::heading).collect());
        VersionSet { elements, ..self.abridged() }
    }

    /// Panics if the set is abridged.
    pub fn pages(&self) -> &[Page] {
        self.elements.pages()
    }

    pub fn page_ids(&self) -> Vec<u64> {
        match &self.elements {
            Elements::Pages(pages) | Elements::Index(pages) => pages.iter().map(Page::id).collect(),
            Elements::Omitted { page_ids, .. } => page_ids.clone(),
        }
    }

    /// Completes a root. Returns `None` unless these are its pages.
    pub fn with_pages(self, mut pages: Vec<Page>) -> Option<VersionSet> {
        let is_complete = pages.iter().map(Page::id).eq(self.page_ids());
        if let Elements::Index(headings) = &self.elements {
            for (page, heading) in pages.iter_mut().zip(headings) {
                page.start = heading.start.clone();
            }
        }
        let elements = Elements::Pages(pages);
        (is_complete && elements == self.elements).then_some(VersionSet { elements, ..self })
    }

    /// Returns whether `increments` lacks those of some elements.
    pub fn omits_increments(&self) -> bool {
        self.is_abridged() && self.elements.summary().has_increments()
    }

    pub fn increments(&self) -> Increments {
        let mut cells = Cells::new();
        if !self.is_abridged() {
            for (name, cell) in self.elements.cells(Summary::has_increments) {
                cells.extend(cell.has_increments().then(|| (name, cell.increments())));
            }
        }
        Increments { counter: self.counter.clone(), cells }
    }

    pub fn delta_since(&self, earlier: &VersionSet) -> Delta {
        let cells = self.elements.difference(&earlier.elements);
        Delta { required: earlier.sibling_dots(), later: self.abridged(), cells }
    }

    /// Returns whether `merge_delta` has the effect of merging the whole later state.
    pub fn accepts(&self, delta: &Delta) -> bool {
        // The sender has purged such a sibling, and the delta does not remove its elements.
        let is_purged = |&Sibling { dot, expires_at_ms, .. }: &Sibling| {
            // An expired sibling stays beside a later one of its actor, so the vector does not show who has it.
            let sender_had = match expires_at_ms {
                0 => delta.required.contains(dot),
                _ => delta.required.dots().any(|required| required == dot),
            };
            delta.later.context.contains(dot) && delta.later.find(dot).is_err() && !sender_had
        };
        self.context.covers(&delta.required) && !self.siblings.iter().any(is_purged)
    }

    pub fn merge_delta(&mut self, delta: &Delta) {
        self.elements.merge(&self.context, &delta.cells, &delta.later.context);
        self.merge_without_elements(&delta.later);
    }

    /// If a side is abridged and the two have concurrent writes, the result counts the elements of both.
    pub(super) fn merge_elements(&mut self, other: &VersionSet) {
        if self.elements.is_empty() && other.elements.is_empty() {
            return;
        }
        if !self.is_abridged() && !other.is_abridged() {
            let cells = other.elements.difference(&self.elements);
            return self.elements.merge(&self.context, &cells, &other.context);
        }
        let is_current = self.context.covers(&other.sibling_dots());
        let is_outdated = !is_current && other.context.covers(&self.sibling_dots());
        let mut summary = if is_outdated { Summary::default() } else { self.elements.summary() };
        if !is_current {
            summary.add(&other.elements.summary());
        }
        self.elements = Elements::omitted(summary, Vec::new());
    }

    fn sibling_dots(&self) -> VersionVector {
        self.siblings.iter().map(|sibling| sibling.dot).collect()
    }

    fn with_page_ids(&self, page_ids: Vec<u64>) -> VersionSet {
        VersionSet {
            context: self.context.clone(),
            siblings: self.siblings.clone(),
            renewals: self.renewals.clone(),
            edits: self.edits.clone(),
            counter: self.counter.clone(),
            elements: match self.elements.is_empty() {
                true => Elements::default(),
                false => Elements::omitted(self.elements.summary(), page_ids),
            },
        }
    }
}

impl Delta {
    /// Returns the delta that only a copy which has seen `state` accepts.
    pub fn unchanged(state: VersionSet) -> Delta {
        Delta { required: state.sibling_dots(), later: state, cells: Cells::new() }
    }

    /// Returns the later state, abridged.
    pub fn later(&self) -> &VersionSet {
        &self.later
    }

    /// Encodes the delta. `VersionSet::decode` rejects the result.
    pub fn encode(&self) -> Vec<u8> {
        let mut target = vec![FORMAT_DELTA];
        self.required.encode(&mut target);
        put_sized(&self.later.encode(&VersionVector::default()), &mut target);
        put_cells(&self.cells, &mut target);
        target
    }

    /// Returns `None` if `source` is malformed.
    pub fn decode(mut source: Bytes) -> Option<Delta> {
        source.try_get_u8().ok().filter(|format| *format == FORMAT_DELTA)?;
        let required = VersionVector::decode(&mut source)?;
        let later = VersionSet::decode(take_sized(&mut source)?, &VersionVector::default())?;
        Some(Delta { required, later, cells: take_cells(&source)? })
    }
}

impl Increments {
    /// Returns whether the read has seen none.
    pub fn is_empty(&self) -> bool {
        self.counter.is_empty() && self.cells.is_empty()
    }

    /// Appends nothing if there are none.
    pub fn encode(&self, target: &mut Vec<u8>) {
        if !self.is_empty() {
            put_sized(&self.counter.encode(), target);
            put_cells(&self.cells, target);
        }
    }

    /// Returns `None` if `source` is malformed.
    pub fn decode(mut source: Bytes) -> Option<Increments> {
        if source.is_empty() {
            return Some(Increments::default());
        }
        let counter = Cell::decode(take_sized(&mut source)?)?;
        Some(Increments { counter, cells: take_cells(&source)? })
    }
}

fn put_cells(cells: &Cells, target: &mut Vec<u8>) {
    for (name, cell) in cells {
        Item { name, cell: &cell.encode() }.put(target);
    }
}

fn take_cells(source: &Bytes) -> Option<Cells> {
    let mut rest = &source[..];
    let mut cells = Cells::new();
    while !rest.is_empty() {
        let item = Item::take(&mut rest).filter(|item| Kind::of_name(item.name).is_some())?;
        cells.insert(source.slice_ref(item.name), Cell::decode(source.slice_ref(item.cell))?);
    }
    Some(cells)
}
