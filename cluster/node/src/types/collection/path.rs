//! Reads and changes one leaf of a stored tree without decoding the branches above it. Most commands need no more.

use std::ops::Range;

use smallvec::SmallVec;

use super::branch::{self, Child};
use super::chunks::{Chunks, NodeChange};
use super::node_index::EncodedNode;
use super::splice::Splice;
use super::tree_node::{Stored, Subtree};
use super::{Result, damaged};

/// The top of a tree that is as it was stored.
#[derive(Clone, Copy)]
pub(super) struct StoredTree<'v> {
    pub(super) top: Stored<'v>,
    pub(super) len: usize,
    pub(super) height: u8,
}

/// The leaf at which a search has ended.
#[derive(Clone, Copy, Default)]
pub(super) struct FoundLeaf<'v> {
    pub(super) node: EncodedNode<'v>,
    pub(super) len: usize,
    /// The number of items before it in its tree.
    pub(super) first_rank: usize,
}

/// The nodes from the top of a tree to a leaf.
#[derive(Default)]
pub(super) struct Path<'v> {
    steps: SmallVec<Step<'v>, 3>,
    pub(super) leaf: FoundLeaf<'v>,
}

/// A branch, and the child through which a path continues.
struct Step<'v> {
    branch: EncodedNode<'v>,
    child: Child<'v>,
}

/// A change to a leaf after which it is neither split nor merged.
#[derive(Default)]
pub(super) struct LeafChange<'v> {
    pub(super) path: Path<'v>,
    pub(super) splice: Splice,
    /// The leaf's new number of items.
    pub(super) len: usize,
}

impl<'v> StoredTree<'v> {
    /// Finds the last leaf for which `is_reached` holds, or else the first one. That gets the number of items before
    /// a subtree, and its encoding.
    #[inline(always)]
    pub(super) fn find_leaf(
        self,
        chunks: &Chunks<'v, '_>,
        is_reached: impl Fn(usize, &[u8]) -> bool,
    ) -> Result<FoundLeaf<'v>> {
        self.descend(chunks, is_reached, |_| ())
    }

    /// Like `find_leaf`, for a change.
    #[inline(always)]
    pub(super) fn find_path(
        self,
        chunks: &Chunks<'v, '_>,
        path: &mut Path<'v>,
        is_reached: impl Fn(usize, &[u8]) -> bool,
    ) -> Result<()> {
        path.leaf = self.descend(chunks, is_reached, |step| path.steps.push(step))?;
        Ok(())
    }

    #[inline(always)]
    fn descend(
        self,
        chunks: &Chunks<'v, '_>,
        is_reached: impl Fn(usize, &[u8]) -> bool,
        mut on_step: impl FnMut(Step<'v>),
    ) -> Result<FoundLeaf<'v>> {
        let StoredTree { top: mut stored, mut len, .. } = self;
        let mut first_rank = 0;
        for height in (1..self.height + 1).rev() {
            let branch = chunks.read_node(stored, height)?;
            let found = branch::find_child(
                branch,
                #[inline(always)]
                |rank, it| is_reached(first_rank + rank, it),
            );
            let (before, child) = found.ok_or_else(damaged)?;
            if child.len == 0 || len < before + child.len {
                return Err(damaged());
            }
            first_rank += before;
            len = child.len;
            stored = child.stored;
            on_step(Step { branch, child });
        }

        let node = chunks.read_node(stored, 0)?;
        if node.entries.len() / 2 < len {
            return Err(damaged());
        }
        Ok(FoundLeaf { node, len, first_rank })
    }
}

impl FoundLeaf<'_> {
    /// Converts ranks in the tree to ranks in this leaf, if it has all of them.
    pub(super) fn own_ranks(&self, ranks: &Range<usize>) -> Option<Range<usize>> {
        let start = ranks.start.checked_sub(self.first_rank)?;
        Some(start..start + ranks.len()).filter(|own| own.end <= self.len)
    }
}

impl Path<'_> {
    /// Returns the encoding of the subtree that follows the leaf, unless that is the last one.
    pub(super) fn next_subtree(&self) -> Option<&[u8]> {
        let mut rests = self.steps.iter().rev().map(|it| &it.branch.entries[it.child.span.end..]);
        rests.find(|rest| !rest.is_empty())
    }

    /// Returns the number of items below the leaf's parent, if the leaf is its first or last child.
    pub(super) fn len_of_parent_at_end(&self, tree_len: usize) -> Option<usize> {
        let (Step { branch, child }, above) = self.steps.split_last()?;
        let is_at_end = child.span.start == 0 || child.span.end == branch.entries.len();
        is_at_end.then(|| above.last().map_or(tree_len, |step| step.child.len))
    }
}

impl<'v> LeafChange<'v> {
    /// Stores the leaf, and the branches below the top whose entries change with it. Returns the change to the top
    /// node, if there is one. The space after the end of `buffer` is used meanwhile.
    pub(super) fn store(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        buffer: &mut Vec<u8>,
    ) -> Result<Option<NodeChange<'v>>> {
        let Path { steps, leaf } = &self.path;
        let mut change = NodeChange::new(leaf.node, std::mem::take(&mut self.splice));
        for (Step { branch, child }, height) in steps.iter().rev().zip(0..) {
            let len = child.len - leaf.len + self.len;
            let mut subtree = Subtree::stored(child.separator, len, child.stored);
            chunks.release(&mut subtree);

            let start = buffer.len();
            chunks.store_change(&subtree, change, height, false, buffer)?;
            if buffer[start..] == branch.entries[child.span.clone()] {
                buffer.truncate(start);
                return Ok(None);
            }

            let mut entry = Vec::with_capacity(buffer.len() - start + branch.index_size());
            entry.extend_from_slice(&buffer[start..]);
            buffer.truncate(start);
            let splice = Splice { span: child.span.clone(), bytes: entry };
            change = NodeChange::new(*branch, splice);
        }
        Ok(Some(change))
    }
}
