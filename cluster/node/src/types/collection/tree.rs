//! A counted B+tree. It finds an item by its key or by its rank in O(log n), and loads only the nodes that
//! it needs. In a list, all keys are empty.
//!
//! A command's first change to a tree usually stays within one leaf, and is kept as a `LeafChange`. Any other
//! operation decodes the nodes that it visits; see `walk`.
//!
//! After an error, a tree may be used to find further missing chunks, but must not be stored.

use std::borrow::Cow;
use std::ops::Range;

use super::branch::Branch;
use super::chunks::Chunks;
use super::leaf::{self, Edit, Editor, ITEMS_SIZE_MAX, Key, LEAF_SIZE_MAX};
use super::node_index::EncodedNode;
use super::path::{LeafChange, Path, StoredTree};
use super::splice::Splice;
use super::tree_node::{Stored, Subtree, TreeNode};
use super::walk::{self, Place, Siblings, Visitor, Walk};
use super::{Result, damaged};

/// This bounds the recursion. It suffices for 2^32 items.
const HEIGHT_MAX: u8 = 40;
/// A longer range is unlikely to be in one leaf.
const DIRECT_COUNT_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Tree<'v> {
    /// The number of levels above the leaves.
    height: u8,
    top: Subtree<'v>,
    /// A change that `top` does not have yet. Only its length counts it.
    pending: Option<Box<LeafChange<'v>>>,
}

impl<'v> Tree<'v> {
    pub(super) fn decode(bytes: &mut &'v [u8]) -> Option<Tree<'v>> {
        let height = *bytes.split_off_first().filter(|it| **it <= HEIGHT_MAX)?;
        Some(Tree { height, top: Subtree::decode(bytes)?, pending: None })
    }

    /// Returns whether the tree is more than one node in `target`.
    pub(super) fn store(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        target: &mut Vec<u8>,
    ) -> Result<bool> {
        target.push(self.height);
        if let Some(pending) = &mut self.pending
            && let Some(change) = pending.store(chunks, target)?
        {
            chunks.release(&mut self.top);
            chunks.store_change(&self.top, change, self.height, true, target)?;
            return Ok(true);
        }
        Ok(chunks.store(&mut self.top, self.height, true, target)? || self.height != 0)
    }

    pub(super) fn has_branches(&self) -> bool {
        self.height != 0
    }

    /// Returns whether the tree is one leaf of the usual size that is in no chunk.
    pub(super) fn is_small_leaf(&self) -> bool {
        let size = match (self.top.stored, &self.top.node) {
            (Some(Stored::Inline(bytes)), _) => Some(EncodedNode::new(bytes).entries.len()),
            (None, Some(node)) => node.leaf_size(),
            _ => None,
        };
        self.height == 0 && size.is_some_and(|size| size < LEAF_SIZE_MAX)
    }

    pub(super) fn len(&self) -> usize {
        self.top.len
    }

    /// Returns the number of smaller keys, and the key's value.
    pub(super) fn find<const N: usize>(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        key: Key<'_, N>,
    ) -> Result<(usize, Option<&[u8]>)> {
        if let Some(stored) = self.as_stored(chunks) {
            let found = stored.find_leaf(chunks, by_key(key.reaches()))?;
            let (rank, value) = leaf::find(found.node, found.len, &key)?;
            return Ok((found.first_rank + rank, value));
        }

        self.apply_pending(chunks)?;
        let mut subtree = &mut self.top;
        let mut first_rank = 0;
        for height in (1..=self.height).rev() {
            let TreeNode::Branch(branch) = chunks.load(subtree, height)? else {
                unreachable!("only the lowest level has leaves");
            };
            let index = branch.child_with(&key)?;
            first_rank += branch.children[..index].iter().map(|child| child.len).sum::<usize>();
            subtree = &mut branch.children[index];
        }
        let len = subtree.len;
        let (rank, value) = leaf::find(chunks.load(subtree, 0)?.loaded_leaf(), len, &key)?;
        Ok((first_rank + rank, value))
    }

    /// Passes the items with these ranks to `visitor`, in order, one leaf at a time.
    pub(super) fn visit(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        ranks: Range<usize>,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        if let Some(stored) = self.as_stored_for(chunks, &ranks) {
            let found = stored.find_leaf(chunks, |rank, _| rank <= ranks.start)?;
            if let Some(own) = found.own_ranks(&ranks) {
                let span = leaf::span_of(found.node, found.len, &own)?;
                return visitor(&found.node.entries[span], own.len());
            }
        }

        self.apply_pending(chunks)?;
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
        if let [first, .., last] | [first @ last] = keys
            && keys.len() <= 2
            && let Some(stored) = self.as_stored_for_change(chunks)
        {
            let mut pending = Box::<LeafChange<'v>>::default();
            stored.find_path(chunks, &mut pending.path, by_key(first.reaches()))?;
            if keys.len() == 1 || !pending.path.next_subtree().is_some_and(last.reaches()) {
                let found = &pending.path.leaf;
                let edited = leaf::edit(found.node, found.len, keys, editor)?;
                return edited.map_or(Ok(()), |edited| self.change_leaf(chunks, pending, edited));
            }
        }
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
        items: (Vec<u8>, usize),
    ) -> Result<()> {
        let (bytes, count) = items;
        let insert = |leaf: EncodedNode<'_>, len: usize, rank: usize| {
            let offset = leaf::offset_of(leaf, len, rank)?;
            Ok((Splice { span: offset..offset, bytes }, len + count))
        };
        let Some(stored) = self.as_stored_for_change(chunks) else {
            return self
                .change(chunks, |walk, top, place| walk.change_leaf(top, place, rank, insert));
        };

        let mut pending = Box::<LeafChange<'v>>::default();
        stored.find_path(chunks, &mut pending.path, |first_rank, _| first_rank <= rank)?;
        let found = &pending.path.leaf;
        let edited = insert(found.node, found.len, rank - found.first_rank)?;
        self.change_leaf(chunks, pending, edited)
    }

    pub(super) fn remove(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        ranks: Range<usize>,
    ) -> Result<()> {
        if ranks.is_empty() {
            return Ok(());
        } else if self.height != 0
            && let Some(stored) = self.as_stored_for(chunks, &ranks)
        {
            let mut pending = Box::<LeafChange<'v>>::default();
            stored.find_path(chunks, &mut pending.path, |rank, _| rank <= ranks.start)?;
            let found = &pending.path.leaf;
            if let Some(own) = found.own_ranks(&ranks) {
                let span = leaf::span_of(found.node, found.len, &own)?;
                let edited = (Splice { span, bytes: Vec::new() }, found.len - own.len());
                return self.change_leaf(chunks, pending, edited);
            }
        }

        self.change(chunks, |walk, top, place| {
            walk.remove(top, place.height, ranks).map(|()| vec![])
        })
    }

    /// Loads every node and forgets its chunk, so that the tree can be stored under another id.
    pub(super) fn detach(&mut self, chunks: &mut Chunks<'v, '_>) -> Result<()> {
        self.apply_pending(chunks)?;
        let mut walk = Walk::new(chunks);
        let result = walk.detach(&mut self.top, self.height);
        walk.finish(result)
    }

    /// Returns `None` if the tree has changed, or if its nodes should be decoded.
    #[inline]
    fn as_stored(&self, chunks: &Chunks<'v, '_>) -> Option<StoredTree<'v>> {
        let is_untouched = self.top.node.is_none() && self.pending.is_none();
        let top = self.top.stored.filter(|_| is_untouched && chunks.allows_direct_search())?;
        Some(StoredTree { top, len: self.top.len, height: self.height })
    }

    fn as_stored_for(
        &self,
        chunks: &Chunks<'v, '_>,
        ranks: &Range<usize>,
    ) -> Option<StoredTree<'v>> {
        let is_short = (1..=DIRECT_COUNT_MAX).contains(&ranks.len()) && ranks.end <= self.len();
        is_short.then(|| self.as_stored(chunks))?
    }

    /// A single leaf has no branches whose decoding could be saved.
    fn as_stored_for_change(&self, chunks: &Chunks<'v, '_>) -> Option<StoredTree<'v>> {
        self.has_branches().then(|| self.as_stored(chunks))?
    }

    /// Changes the leaf of `pending`, which then has `len` items.
    fn change_leaf(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        mut pending: Box<LeafChange<'v>>,
        (splice, len): (Splice, usize),
    ) -> Result<()> {
        let Path { leaf: old, .. } = &pending.path;
        let size = splice.size_after(old.node.entries);
        let is_split = ITEMS_SIZE_MAX <= size && 1 < len;
        let is_merged = len < old.len
            && (len == 0 || walk::is_merged(size, pending.path.len_of_parent_at_end(self.len())));

        self.top.len = self.top.len - old.len + len;
        pending.splice = splice;
        pending.len = len;
        self.pending = Some(pending);
        if is_split || is_merged { self.apply_pending(chunks) } else { Ok(()) }
    }

    /// Decodes the path of the pending change, and applies it.
    #[inline]
    fn apply_pending(&mut self, chunks: &mut Chunks<'v, '_>) -> Result<()> {
        self.pending.take().map_or(Ok(()), |pending| self.apply(chunks, *pending))
    }

    fn apply(&mut self, chunks: &mut Chunks<'v, '_>, change: LeafChange<'v>) -> Result<()> {
        let LeafChange { path: Path { leaf: found, .. }, splice, len } = change;
        self.top.len = self.top.len - len + found.len;

        // With damaged counts, the rank may lead to another leaf.
        let replace = |leaf: EncodedNode<'_>, _, _| match leaf.entries.len() {
            size if size == found.node.entries.len() => Ok((splice, len)),
            _ => Err(damaged()),
        };
        self.change(chunks, |walk, top, place| {
            walk.change_leaf(top, place, found.first_rank, replace)
        })
    }

    /// Changes the top subtree, and then adapts the height.
    fn change(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        run: impl FnOnce(&mut Walk<'_, 'v, '_>, &mut Subtree<'v>, Place) -> Result<Siblings<'v>>,
    ) -> Result<()> {
        self.apply_pending(chunks)?;
        let mut walk = Walk::new(chunks);
        let place = Place::of_top(self.height);
        let result = run(&mut walk, &mut self.top, place).map(|mut siblings| {
            while !siblings.is_empty() {
                siblings.insert(0, std::mem::take(&mut self.top));
                let mut branch = Branch::of(siblings);
                siblings = branch.split();
                self.top = branch.into_subtree();
                self.height += 1;
            }
        });
        if self.top.len == 0 || result.is_err() {
            *self = Tree::default();
        }
        while let (None, Some(TreeNode::Branch(branch))) = (self.top.stored, &mut self.top.node)
            && branch.children.len() == 1
            && branch.fill_percent().is_some()
        {
            self.top = Subtree { separator: Cow::default(), ..branch.children.remove(0) };
            self.height -= 1;
        }
        walk.finish(result)
    }
}

/// Adapts a test of keys to a search that also passes ranks. As a plain closure it would be called for each step.
#[inline(always)]
fn by_key(is_reached: impl Fn(&[u8]) -> bool) -> impl Fn(usize, &[u8]) -> bool {
    #[inline(always)]
    move |_, subtree| is_reached(subtree)
}
