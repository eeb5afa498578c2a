//! A counted B+tree. It finds an item by its key or by its rank in O(log n), and loads only the nodes that
//! it needs. In a list, all keys are empty.
//!
//! After an error, a tree may be used to find further missing chunks, but must not be stored.

use std::borrow::Cow;
use std::ops::Range;

use super::branch::{self, Branch};
use super::chunks::Chunks;
use super::leaf::{self, Edit, Editor, Key, LEAF_SIZE_MAX, size_of_items, take_item};
use super::splice::Splice;
use super::tree_node::{Stored, Subtree, TreeNode};
use super::{Result, damaged};
use crate::evaluation::EvalError;

/// This bounds the recursion. It suffices for 2^32 items.
const HEIGHT_MAX: u8 = 40;
/// A node that is less full is merged with a neighbour, if both fit into `MERGED_PERCENT_MAX`.
const FILL_PERCENT_MIN: usize = 25;
const MERGED_PERCENT_MAX: usize = 80;
/// A queue's first and last node are often small, so they are merged only in a branch this short.
const MERGED_ENDS_LEN_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Tree<'v> {
    /// The number of levels above the leaves.
    height: u8,
    top: Subtree<'v>,
}

/// Gets encoded items and their number.
type Visitor<'f> = dyn FnMut(&[u8], usize) -> Result<()> + 'f;

/// The new subtrees that follow one that was split.
type Siblings<'v> = Vec<Subtree<'v>>;

/// One operation on a tree. It goes on if a node is on disk, so that all those are read together.
struct Walk<'c, 'v, 'a> {
    chunks: &'c mut Chunks<'v, 'a>,
    missing: Vec<Cow<'static, [u8]>>,
}

/// Where a subtree is in its tree.
#[derive(Clone, Copy)]
struct Place {
    height: u8,
    is_first: bool,
    is_last: bool,
}

impl<'v> Tree<'v> {
    pub(super) fn decode(bytes: &mut &'v [u8]) -> Option<Tree<'v>> {
        let height = *bytes.split_off_first().filter(|it| **it <= HEIGHT_MAX)?;
        Some(Tree { height, top: Subtree::decode(bytes)? })
    }

    /// Returns whether the tree is more than one node in `target`.
    pub(super) fn store(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        target: &mut Vec<u8>,
    ) -> Result<bool> {
        target.push(self.height);
        Ok(chunks.store(&mut self.top, true, target)? || self.height != 0)
    }

    pub(super) fn has_branches(&self) -> bool {
        self.height != 0
    }

    /// Returns whether the tree is one leaf of the usual size that is in no chunk.
    pub(super) fn is_small_leaf(&self) -> bool {
        let size = match (self.top.stored, &self.top.node) {
            (Some(Stored::Inline(bytes)), _) => bytes.len(),
            (None, Some(TreeNode::Leaf(bytes))) => bytes.len(),
            (None, Some(TreeNode::SplicedLeaf(old, splice))) => splice.size_after(old),
            _ => return false,
        };
        self.height == 0 && size < LEAF_SIZE_MAX
    }

    pub(super) fn len(&self) -> usize {
        self.top.len
    }

    /// Returns the number of smaller keys, and the key's value.
    pub(super) fn find<const N: usize>(
        &mut self,
        chunks: &Chunks<'v, '_>,
        key: Key<'_, N>,
    ) -> Result<(usize, Option<&[u8]>)> {
        if let (Some(stored), None) = (self.top.stored, &self.top.node)
            && chunks.allows_direct_search()
        {
            return find_stored(chunks, (stored, self.top.len), self.height, &key);
        }
        let (mut subtree, mut height, mut rank) = (&mut self.top, self.height, 0);
        loop {
            let len = subtree.len;
            match chunks.load(subtree, height)? {
                TreeNode::Branch(branch) => {
                    let index = branch.child_with(&key)?;
                    rank += branch.children[..index].iter().map(|child| child.len).sum::<usize>();
                    (subtree, height) = (&mut branch.children[index], height - 1);
                }
                TreeNode::Leaf(bytes) => return find_in_leaf((bytes, len), rank, &key),
                TreeNode::SplicedLeaf(..) => unreachable!("it was loaded"),
            }
        }
    }

    /// Passes the items with these ranks to `visitor`, in order, one leaf at a time.
    pub(super) fn visit(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        ranks: Range<usize>,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        let mut walk = Walk::new(chunks);
        let result = walk.visit(&mut self.top, self.height, ranks, visitor);
        walk.finish(result)
    }

    /// Reads, sets or removes the items with these keys, in one pass. The keys must be sorted.
    pub(super) fn edit<'k, const N: usize>(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        keys: &[Key<'k, N>],
        editor: &mut Editor<'_, 'k, N>,
    ) -> Result<()> {
        self.change(chunks, |walk, top, place| walk.edit(top, place, keys, editor))
    }

    pub(super) fn put(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<()> {
        self.edit(chunks, &[Key::whole(key)], &mut |_, _, new| {
            new.extend_from_slice(value);
            Ok(Edit::Put(()))
        })
    }

    /// Inserts encoded items, given with their number, before the one with this rank.
    pub(super) fn insert(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        rank: usize,
        items: (&[u8], usize),
    ) -> Result<()> {
        self.change(chunks, |walk, top, place| walk.insert(top, place, rank, items))
    }

    pub(super) fn remove(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        ranks: Range<usize>,
    ) -> Result<()> {
        self.change(chunks, |walk, top, place| {
            walk.remove(top, place.height, ranks).map(|()| vec![])
        })
    }

    /// Loads every node and forgets its chunk, so that the tree can be stored under another id.
    pub(super) fn detach(&mut self, chunks: &mut Chunks<'v, '_>) -> Result<()> {
        let mut walk = Walk::new(chunks);
        let result = walk.detach(&mut self.top, self.height);
        walk.finish(result)
    }

    /// Changes the top subtree, and then adapts the height.
    fn change(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        run: impl FnOnce(&mut Walk<'_, 'v, '_>, &mut Subtree<'v>, Place) -> Result<Siblings<'v>>,
    ) -> Result<()> {
        let mut walk = Walk::new(chunks);
        let place = Place { height: self.height, is_first: true, is_last: true };
        let result = run(&mut walk, &mut self.top, place).map(|mut siblings| {
            while !siblings.is_empty() {
                siblings.insert(0, std::mem::take(&mut self.top));
                let mut branch = Branch::of(siblings);
                siblings = branch.split();
                *self = Tree { height: self.height + 1, top: branch.into_subtree() };
            }
        });
        if self.top.len == 0 || result.is_err() {
            *self = Tree::default();
        }
        while let (None, Some(TreeNode::Branch(branch))) = (self.top.stored, &mut self.top.node)
            && branch.children.len() == 1
            && branch.fill_percent().is_some()
        {
            let top = Subtree { separator: Cow::default(), ..branch.children.remove(0) };
            *self = Tree { height: self.height - 1, top };
        }
        walk.finish(result)
    }
}

impl Place {
    fn of_child(self, index: usize, branch: &Branch<'_>) -> Place {
        let is_last = self.is_last && index + 1 == branch.children.len();
        Place { height: self.height - 1, is_first: self.is_first && index == 0, is_last }
    }
}

impl<'c, 'v, 'a> Walk<'c, 'v, 'a> {
    fn new(chunks: &'c mut Chunks<'v, 'a>) -> Self {
        Walk { chunks, missing: Vec::new() }
    }

    /// An error may come from what is missing.
    fn finish(self, result: Result<()>) -> Result<()> {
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

    fn visit(
        &mut self,
        subtree: &mut Subtree<'v>,
        height: u8,
        ranks: Range<usize>,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        let (len, ranks) = (subtree.len, ranks.start..ranks.end.min(subtree.len));
        if ranks.is_empty() {
            return Ok(());
        }
        match self.load(subtree, height)? {
            Some(TreeNode::Leaf(bytes)) if self.missing.is_empty() => {
                visitor(&bytes[span(bytes, len, &ranks)?], ranks.len())
            }
            Some(TreeNode::Branch(branch)) => {
                for_ranks(branch, ranks, |child, own| self.visit(child, height - 1, own, visitor))
            }
            _ => Ok(()),
        }
    }

    fn detach(&mut self, subtree: &mut Subtree<'v>, height: u8) -> Result<()> {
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

    fn edit<'k, const N: usize>(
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
            Some(TreeNode::Leaf(bytes)) => {
                let edited = leaf::edit(bytes, len, keys, editor)?;
                return edited.map_or(Ok(Vec::new()), |new| self.replace_leaf(subtree, place, new));
            }
            _ => return Ok(Vec::new()),
        };
        let (mut has_grown, mut has_shrunk, mut is_changed) = (false, false, false);
        while let [first, others @ ..] = keys {
            let index = branch.child_with(first)?;
            let count = branch.children.get(index + 1).map_or(others.len(), |next| {
                others.partition_point(|key| key.compare(&next.separator).is_lt())
            });
            let own;
            (own, keys) = keys.split_at(1 + count);
            let (place, child) = (place.of_child(index, branch), &mut branch.children[index]);
            let (len, siblings) = (child.len, self.edit(child, place, own, editor)?);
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

    fn insert(
        &mut self,
        subtree: &mut Subtree<'v>,
        place: Place,
        rank: usize,
        items: (&[u8], usize),
    ) -> Result<Siblings<'v>> {
        let len = subtree.len;
        match self.load(subtree, place.height)? {
            Some(TreeNode::Branch(branch)) => {
                let (index, first) = branch.child_at(rank)?;
                let (place, child) = (place.of_child(index, branch), &mut branch.children[index]);
                let siblings = self.insert(child, place, rank - first, items)?;
                let has_grown = !siblings.is_empty();
                branch.children.splice(index + 1..index + 1, siblings);
                self.update_branch(subtree, has_grown)
            }
            Some(TreeNode::Leaf(bytes)) => {
                let offset = size_of_items(bytes, len, rank)?;
                let splice = Splice { span: offset..offset, bytes: items.0.to_vec() };
                self.replace_leaf(subtree, place, (splice, len + items.1))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// The caller drops the subtree if it is empty afterwards.
    fn remove(&mut self, subtree: &mut Subtree<'v>, height: u8, ranks: Range<usize>) -> Result<()> {
        let (len, ranks) = (subtree.len, ranks.start..ranks.end.min(subtree.len));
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
                    let TreeNode::Leaf(bytes) = leaf else { unreachable!("it was loaded") };
                    let span = span(bytes, len, &ranks)?;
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
        let TreeNode::Leaf(old) = node else { unreachable!("it was loaded") };
        if splice.size_after(old) < LEAF_SIZE_MAX || len <= 1 {
            node.splice(splice);
            subtree.len = len;
            self.chunks.release(subtree);
            return Ok(Vec::new());
        }
        let new = splice.apply(old);
        let may_stay =
            |is_end| subtree.len == 1 || is_end && (1..LEAF_SIZE_MAX).contains(&old.len());
        let stays_first = may_stay(place.is_last) && new.starts_with(old);
        // Only an offset at which an item starts can be a boundary.
        let start = size_of_items(&new, len, len.saturating_sub(subtree.len))?;
        let stays_last = may_stay(place.is_first) && new[start..] == **old;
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
        let (count, ends) =
            (branch.children.len(), usize::from(MERGED_ENDS_LEN_MAX < branch.len()));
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

/// Like `Tree::find`, for a stored subtree with its length. It decodes and keeps no node.
fn find_stored<'v, const N: usize>(
    chunks: &Chunks<'v, '_>,
    (mut stored, mut len): (Stored<'v>, usize),
    height: u8,
    key: &Key<'_, N>,
) -> Result<(usize, Option<&'v [u8]>)> {
    let (total, mut rank) = (len, 0);
    for level in (1..=height).rev() {
        let before;
        (before, len, stored) =
            branch::find_child(chunks.read_node(stored, level)?, key).ok_or_else(damaged)?;
        rank += before;
    }
    if total < rank + len {
        return Err(damaged());
    }
    find_in_leaf((chunks.read_node(stored, 0)?, len), rank, key)
}

/// Like `Tree::find`, for a leaf with its length, whose first item has this rank.
fn find_in_leaf<'l, const N: usize>(
    (mut items, len): (&'l [u8], usize),
    rank: usize,
    key: &Key<'_, N>,
) -> Result<(usize, Option<&'l [u8]>)> {
    match leaf::seek(&mut items, key)? {
        (count, true) if count < len => Ok((rank + count, Some(take_item(&mut items)?.1))),
        (count, false) if count <= len => Ok((rank + count, None)),
        _ => Err(damaged()),
    }
}

/// Returns where the items with these ranks are in a leaf of `len` items.
fn span(bytes: &[u8], len: usize, ranks: &Range<usize>) -> Result<Range<usize>> {
    let start = size_of_items(bytes, len, ranks.start)?;
    Ok(start..start + size_of_items(&bytes[start..], len - ranks.start, ranks.len())?)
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
