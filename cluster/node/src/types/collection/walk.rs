//! Operations on a tree that decode the nodes which they visit. They split and merge nodes, and may span many leaves.

use std::borrow::Cow;
use std::ops::Range;

use super::branch::Branch;
use super::chunks::Chunks;
use super::leaf::{self, Editor, ITEMS_SIZE_MAX, Key, LEAF_SIZE_MAX};
use super::node_index::EncodedNode;
use super::splice::Splice;
use super::tree_node::{Subtree, TreeNode};
use super::{Result, damaged};
use crate::evaluation::EvalError;

/// A node that is less full is merged with a neighbour, if both fit into `MERGED_PERCENT_MAX`.
const FILL_PERCENT_MIN: usize = 25;
const MERGED_PERCENT_MAX: usize = 80;
/// A queue's first and last node are often small, so they are merged only in a branch this short.
const MERGED_ENDS_LEN_MAX: usize = 256;

/// Gets encoded items and their number.
pub(super) type Visitor<'f> = dyn FnMut(&[u8], usize) -> Result<()> + 'f;

/// The new subtrees that follow one that was split.
pub(super) type Siblings<'v> = Vec<Subtree<'v>>;

/// One operation on a tree. It goes on if a node is on disk, so that all those are read together.
pub(super) struct Walk<'c, 'v, 'a> {
    chunks: &'c mut Chunks<'v, 'a>,
    missing: Vec<Cow<'static, [u8]>>,
}

/// Where a subtree is in its tree.
#[derive(Clone, Copy)]
pub(super) struct Place {
    pub(super) height: u8,
    is_first: bool,
    is_last: bool,
}

impl Place {
    pub(super) fn of_top(height: u8) -> Place {
        Place { height, is_first: true, is_last: true }
    }

    fn of_child(self, index: usize, branch: &Branch<'_>) -> Place {
        let is_last = self.is_last && index + 1 == branch.children.len();
        Place { height: self.height - 1, is_first: self.is_first && index == 0, is_last }
    }
}

impl<'c, 'v, 'a> Walk<'c, 'v, 'a> {
    pub(super) fn new(chunks: &'c mut Chunks<'v, 'a>) -> Self {
        Walk { chunks, missing: Vec::new() }
    }

    /// An error may come from what is missing.
    pub(super) fn finish(self, result: Result<()>) -> Result<()> {
        if self.missing.is_empty() { result } else { Err(EvalError::NeedValues(self.missing)) }
    }

    /// Returns `None` if the node is on disk.
    #[inline]
    fn load<'n>(
        &mut self,
        subtree: &'n mut Subtree<'v>,
        height: u8,
    ) -> Result<Option<&'n mut TreeNode<'v>>> {
        match self.chunks.load(subtree, height) {
            Err(EvalError::NeedValues(keys)) => self.missing.extend(keys),
            loaded => return loaded.map(Some),
        }
        Ok(None)
    }

    pub(super) fn visit(
        &mut self,
        subtree: &mut Subtree<'v>,
        height: u8,
        ranks: Range<usize>,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        let len = subtree.len;
        let ranks = ranks.start..ranks.end.min(subtree.len);
        if ranks.is_empty() {
            return Ok(());
        }
        match self.load(subtree, height)? {
            Some(TreeNode::Branch(branch)) => {
                for_ranks(branch, ranks, |child, own| self.visit(child, height - 1, own, visitor))
            }
            Some(leaf) if self.missing.is_empty() => {
                let leaf = leaf.loaded_leaf();
                visitor(&leaf.entries[leaf::span_of(leaf, len, &ranks)?], ranks.len())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn detach(&mut self, subtree: &mut Subtree<'v>, height: u8) -> Result<()> {
        let ranks = 0..subtree.len;
        match self.load(subtree, height)? {
            Some(TreeNode::Branch(branch)) => {
                for_ranks(branch, ranks, |child, _| self.detach(child, height - 1))?
            }
            Some(_) => (),
            None => return Ok(()),
        }
        subtree.stored = None;
        Ok(())
    }

    pub(super) fn edit<'k, const N: usize>(
        &mut self,
        subtree: &mut Subtree<'v>,
        place: Place,
        mut keys: &[Key<'k, N>],
        editor: &mut Editor<'_, 'k, N>,
    ) -> Result<Siblings<'v>> {
        let len = subtree.len;
        let branch = match self.load(subtree, place.height)? {
            // Only separators that are out of order lead to a branch that has been emptied.
            Some(TreeNode::Branch(_)) if len == 0 => return Err(damaged()),
            Some(TreeNode::Branch(branch)) => branch,
            Some(leaf) => {
                let edited = leaf::edit(leaf.loaded_leaf(), len, keys, editor)?;
                return edited.map_or(Ok(Vec::new()), |new| self.replace_leaf(subtree, place, new));
            }
            None => return Ok(Vec::new()),
        };

        let mut has_grown = false;
        let mut has_shrunk = false;
        let mut is_changed = false;
        while let [first, others @ ..] = keys {
            let index = branch.child_with(first)?;
            let count = branch.children.get(index + 1).map_or(others.len(), |next| {
                others.partition_point(|key| key.compare(&next.separator).is_lt())
            });

            let own;
            (own, keys) = keys.split_at(1 + count);
            let place = place.of_child(index, branch);
            let child = &mut branch.children[index];
            let len = child.len;
            let siblings = self.edit(child, place, own, editor)?;
            is_changed |= child.stored.is_none();
            has_shrunk |= child.len < len && siblings.is_empty();
            if !siblings.is_empty() {
                has_grown = true;
                branch.children.splice(index + 1..index + 1, siblings);
            }
        }

        if has_shrunk {
            self.merge_small(branch, place.height - 1)?;
        }
        if is_changed || has_grown {
            self.update_branch(subtree, has_grown)
        } else {
            Ok(Vec::new())
        }
    }

    /// Changes the leaf with this rank, or else the last one. `change` gets the leaf, its length and the rank in it, and
    /// returns the new length too.
    pub(super) fn change_leaf(
        &mut self,
        subtree: &mut Subtree<'v>,
        place: Place,
        rank: usize,
        change: impl FnOnce(EncodedNode<'_>, usize, usize) -> Result<(Splice, usize)>,
    ) -> Result<Siblings<'v>> {
        let len = subtree.len;
        let branch = match self.load(subtree, place.height)? {
            Some(TreeNode::Branch(branch)) => branch,
            Some(leaf) => {
                let changed = change(leaf.loaded_leaf(), len, rank)?;
                return self.replace_leaf(subtree, place, changed);
            }
            None => return Ok(Vec::new()),
        };

        let (index, first) = branch.child_at(rank)?;
        let child_place = place.of_child(index, branch);
        let child = &mut branch.children[index];
        let child_len = child.len;
        let siblings = self.change_leaf(child, child_place, rank.saturating_sub(first), change)?;

        let has_grown = !siblings.is_empty();
        if has_grown {
            branch.children.splice(index + 1..index + 1, siblings);
        } else if child.len < child_len {
            self.merge_small(branch, child_place.height)?;
        }
        self.update_branch(subtree, has_grown)
    }

    /// The caller drops the subtree if it is empty afterwards.
    pub(super) fn remove(
        &mut self,
        subtree: &mut Subtree<'v>,
        height: u8,
        ranks: Range<usize>,
    ) -> Result<()> {
        let len = subtree.len;
        let ranks = ranks.start..ranks.end.min(subtree.len);
        subtree.len = match ranks.len() {
            0 => return Ok(()),
            count if height == 0 && count == len => 0,
            count if count == len && self.chunks.skips_subtrees(self.missing.len()) => {
                self.chunks.leave_garbage();
                0
            }
            count => match self.load(subtree, height)? {
                Some(TreeNode::Branch(branch)) => {
                    for_ranks(branch, ranks, |child, own| self.remove(child, height - 1, own))?;
                    self.merge_small(branch, height - 1).map(|()| branch.len())?
                }
                Some(leaf) => {
                    let span = leaf::span_of(leaf.loaded_leaf(), len, &ranks)?;
                    leaf.splice(Splice { span, bytes: Vec::new() });
                    len - count
                }
                None => return Ok(()),
            },
        };
        self.chunks.release(subtree);
        Ok(())
    }

    /// A leaf at an end of the tree, or one large item, gets neighbours without being written again.
    fn replace_leaf(
        &mut self,
        subtree: &mut Subtree<'v>,
        place: Place,
        (splice, len): (Splice, usize),
    ) -> Result<Siblings<'v>> {
        let node = subtree.node.as_mut().expect("it was loaded");
        let old = node.loaded_leaf().entries;
        if splice.size_after(old) < ITEMS_SIZE_MAX || len <= 1 {
            node.splice(splice);
            subtree.len = len;
            self.chunks.release(subtree);
            return Ok(Vec::new());
        }

        let new = splice.apply(old);
        let may_stay =
            |is_end| subtree.len == 1 || is_end && (1..ITEMS_SIZE_MAX).contains(&old.len());
        let stays_first = may_stay(place.is_last) && new.starts_with(old);

        // Only an offset at which an item starts can be a boundary.
        let start = leaf::offset_of(
            EncodedNode::without_index(&new),
            len,
            len.saturating_sub(subtree.len),
        )?;
        let stays_last = may_stay(place.is_first) && new[start..] == *old;
        let boundary = if stays_first { old.len() } else { usize::from(stays_last) * start };

        let mut leaves: Siblings<'v> = leaf::split(&new, boundary)?;
        if leaves.iter().map(|leaf| leaf.len).sum::<usize>() != len {
            return Err(damaged());
        } else if stays_first || stays_last {
            let index = if stays_first { 0 } else { leaves.len() - 1 };
            leaves[index].stored = subtree.stored.take();
        }

        self.chunks.release(subtree);
        *subtree =
            Subtree { separator: std::mem::take(&mut subtree.separator), ..leaves.remove(0) };
        Ok(leaves)
    }

    /// Records that children of a branch have changed.
    fn update_branch(
        &mut self,
        subtree: &mut Subtree<'v>,
        has_grown: bool,
    ) -> Result<Siblings<'v>> {
        let Some(TreeNode::Branch(branch)) = &mut subtree.node else {
            unreachable!("it was loaded")
        };
        let siblings =
            if has_grown { branch.decode_all().map(|()| branch.split())? } else { vec![] };
        subtree.len = branch.len();
        self.chunks.release(subtree);
        Ok(siblings)
    }

    /// Drops the empty children, and merges changed ones that are small with their neighbours.
    fn merge_small(&mut self, branch: &mut Branch<'v>, height: u8) -> Result<()> {
        let is_small = |child: &Subtree<'_>| {
            let percent = child.node.as_ref().and_then(TreeNode::fill_percent);
            child.stored.is_none() && percent.is_some_and(|percent| percent < FILL_PERCENT_MIN)
        };
        let count = branch.children.len();
        let ends = usize::from(MERGED_ENDS_LEN_MAX < branch.len());
        branch.children.retain(|child| child.len != 0);
        if count == branch.children.len()
            && !branch.children[..count - ends].iter().skip(ends).any(is_small)
        {
            return Ok(());
        }
        branch.decode_all()?;
        let children = &mut branch.children;
        children.iter_mut().take(1).for_each(|first| first.separator = Cow::default());
        for upper in (1..children.len()).rev() {
            let pair = &mut children[upper - 1..=upper];
            if !pair.iter().any(is_small) || LEAF_SIZE_MAX < pair[1].separator.len() {
                continue;
            }
            if self.fill_percent(&mut pair[0], height)? + self.fill_percent(&mut pair[1], height)?
                <= MERGED_PERCENT_MAX
            {
                pair.iter_mut().for_each(|child| self.chunks.release(child));
                let next = children.remove(upper);
                children[upper - 1].len += next.len;
                self.chunks.load(&mut children[upper - 1], height)?.append(next);
            }
        }
        Ok(())
    }

    /// A node on disk counts as full.
    fn fill_percent(&mut self, subtree: &mut Subtree<'v>, height: u8) -> Result<usize> {
        if let Some(TreeNode::Branch(branch)) = self.load(subtree, height)? {
            branch.decode_all()?;
        }
        Ok(subtree.node.as_ref().and_then(TreeNode::fill_percent).unwrap_or(100))
    }
}

/// Returns whether a leaf that has shrunk to this size should be merged. If it is at an end of its parent, the length
/// of that is given.
pub(super) fn is_merged(size: usize, parent_len: Option<usize>) -> bool {
    leaf::fill_percent(size) < FILL_PERCENT_MIN
        && parent_len.is_none_or(|len| len <= MERGED_ENDS_LEN_MAX)
}

/// Calls `run` for each child that has some of these ranks, with its own ranks.
fn for_ranks<'v>(
    branch: &mut Branch<'v>,
    ranks: Range<usize>,
    mut run: impl FnMut(&mut Subtree<'v>, Range<usize>) -> Result<()>,
) -> Result<()> {
    let (mut index, mut first) = branch.child_at(ranks.start)?;
    while first < ranks.end
        && let Some(child) = branch.child(index)?
    {
        let own = ranks.start.saturating_sub(first)..ranks.end - first;
        (index, first) = (index + 1, first + child.len);
        run(child, own)?;
    }
    Ok(())
}
