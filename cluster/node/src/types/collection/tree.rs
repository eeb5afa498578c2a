//! A counted B+tree. It finds an item by its key or by its rank in O(log n), and loads only the nodes that
//! it needs. In a list, all keys are empty.
//!
//! After an error, a tree may be used to find further missing chunks, but must not be stored.

use std::ops::Range;

use super::chunks::Chunks;
use super::tree_node::{LEAF_SIZE_MAX, Subtree, TreeNode, encode_item, items, separator};
use super::{Result, each};

/// This bounds the recursion. It suffices for 2^32 items.
const HEIGHT_MAX: u8 = 40;
/// A node that is less full is merged with a neighbour, if both fit into `MERGED_PERCENT_MAX`.
const FILL_PERCENT_MIN: usize = 25;
const MERGED_PERCENT_MAX: usize = 80;

#[derive(Default)]
pub(super) struct Tree<'v> {
    /// The number of levels above the leaves.
    height: u8,
    top: Subtree<'v>,
}

/// Where an item is put.
#[derive(Clone, Copy)]
pub(super) enum Position<'k> {
    /// In key order. It replaces an item with this key.
    Key(&'k [u8]),
    /// Before the item with this rank.
    Rank(usize),
}

type Visitor<'f> = dyn FnMut(&[u8], &[u8]) + 'f;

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

    pub(super) fn len(&self) -> usize {
        self.top.len
    }

    /// Returns the number of smaller keys, and the key's value.
    pub(super) fn find(
        &mut self,
        chunks: &Chunks<'v, '_>,
        key: &[u8],
    ) -> Result<(usize, Option<&[u8]>)> {
        let (mut subtree, mut height, mut rank) = (&mut self.top, self.height, 0);
        loop {
            match chunks.load(subtree, height)? {
                TreeNode::Branch(children) => {
                    let index = child_with(children, key);
                    rank += children[..index].iter().map(|it| it.len).sum::<usize>();
                    (subtree, height) = (&mut children[index], height - 1);
                }
                TreeNode::Leaf(bytes) => {
                    for item in items(bytes) {
                        if is_at_most(key, item.key) {
                            return Ok((rank, (key == item.key).then_some(item.value)));
                        }
                        rank += 1;
                    }
                    return Ok((rank, None));
                }
            }
        }
    }

    /// Passes the key and the value of each item with these ranks to `visitor`, in order.
    pub(super) fn visit(
        &mut self,
        chunks: &Chunks<'v, '_>,
        ranks: Range<usize>,
        visitor: &mut Visitor<'_>,
    ) -> Result<()> {
        visit(chunks, &mut self.top, self.height, ranks, visitor)
    }

    pub(super) fn put(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        position: Position<'_>,
        value: &[u8],
    ) -> Result<()> {
        let mut siblings = put(chunks, &mut self.top, self.height, position, value)?;
        if !siblings.is_empty() {
            siblings.insert(0, std::mem::take(&mut self.top));
            *self = Tree { height: self.height + 1, top: Subtree::new(TreeNode::Branch(siblings)) };
        }
        Ok(())
    }

    pub(super) fn remove(
        &mut self,
        chunks: &mut Chunks<'v, '_>,
        ranks: Range<usize>,
    ) -> Result<()> {
        if ranks.is_empty() {
            return Ok(());
        }
        let result = remove(chunks, &mut self.top, self.height, ranks);
        if self.top.len == 0 {
            *self = Tree::default();
        }
        while let Some(TreeNode::Branch(children)) = &mut self.top.node
            && let [only] = &mut children[..]
        {
            let top = std::mem::take(only);
            chunks.release(&mut self.top);
            *self = Tree { height: self.height - 1, top };
        }
        result
    }
}

/// Most keys start with a hash, so their first bytes decide without a call of `memcmp`.
#[inline]
#[expect(clippy::big_endian_bytes, reason = "the numbers compare like the bytes")]
fn is_at_most(key: &[u8], other: &[u8]) -> bool {
    match key.first_chunk().zip(other.first_chunk()) {
        Some((head, other)) if head != other => {
            u32::from_be_bytes(*head) < u32::from_be_bytes(*other)
        }
        _ => key <= other,
    }
}

fn child_with(children: &[Subtree<'_>], key: &[u8]) -> usize {
    children[1..].partition_point(|it| *it.separator <= *key)
}

/// Returns the children that have some of these ranks, each with its own ranks.
fn overlapping<'n, 'v>(
    children: &'n mut [Subtree<'v>],
    mut ranks: Range<usize>,
) -> impl Iterator<Item = (&'n mut Subtree<'v>, Range<usize>)> {
    children.iter_mut().filter_map(move |child| {
        let own = ranks.start..ranks.end.min(child.len);
        ranks = ranks.start.saturating_sub(child.len)..ranks.end.saturating_sub(child.len);
        (!own.is_empty()).then_some((child, own))
    })
}

fn visit<'v>(
    chunks: &Chunks<'v, '_>,
    subtree: &mut Subtree<'v>,
    height: u8,
    ranks: Range<usize>,
    visitor: &mut Visitor<'_>,
) -> Result<()> {
    match chunks.load(subtree, height)? {
        TreeNode::Leaf(bytes) => {
            items(bytes).take(ranks.end).skip(ranks.start).for_each(|it| visitor(it.key, it.value))
        }
        TreeNode::Branch(children) => {
            each(overlapping(children, ranks), |(child, own)| {
                visit(chunks, child, height - 1, own, visitor)
            })?;
        }
    }
    Ok(())
}

/// Returns the new subtrees that follow this one, if it was split.
fn put<'v>(
    chunks: &mut Chunks<'v, '_>,
    subtree: &mut Subtree<'v>,
    height: u8,
    mut position: Position<'_>,
    value: &[u8],
) -> Result<Vec<Subtree<'v>>> {
    let len = subtree.len;
    subtree.len = match chunks.load(subtree, height)? {
        TreeNode::Branch(children) => {
            let mut index = 0;
            match &mut position {
                Position::Key(key) => index = child_with(children, key),
                Position::Rank(rank) => {
                    while index + 1 < children.len() && children[index].len < *rank {
                        (*rank, index) = (*rank - children[index].len, index + 1);
                    }
                }
            }
            let siblings = put(chunks, &mut children[index], height - 1, position, value)?;
            children.splice(index + 1..index + 1, siblings);
            children.iter().map(|it| it.len).sum()
        }
        TreeNode::Leaf(bytes) => {
            let (key, span) = place_in(bytes, position);
            let (item, is_new) = (encode_item(key, value), span.is_empty());
            // A large item gets a neighbour without being written again.
            let only = items(bytes).next().filter(|_| len == 1 && is_new);
            if let Some(only) = only
                && LEAF_SIZE_MAX <= bytes.len() + item.len()
            {
                let separator = separator(key.min(only.key), key.max(only.key));
                let mut upper = Subtree { separator, ..Subtree::new(TreeNode::Leaf(item.into())) };
                if span.start == 0 {
                    std::mem::swap(&mut subtree.stored, &mut upper.stored);
                    std::mem::swap(&mut subtree.node, &mut upper.node);
                }
                return Ok(vec![upper]);
            }
            *bytes = [&bytes[..span.start], &item, &bytes[span.end..]].concat().into();
            len + usize::from(is_new)
        }
    };
    chunks.release(subtree);
    Ok(split(subtree))
}

/// Returns the key of a new item, and the bytes of the leaf that it replaces.
fn place_in<'k>(leaf: &[u8], position: Position<'k>) -> (&'k [u8], Range<usize>) {
    let (key, next) = match position {
        Position::Rank(rank) => (&[][..], items(leaf).nth(rank)),
        Position::Key(key) => match items(leaf).find(|it| is_at_most(key, it.key)) {
            Some(same) if same.key == key => return (key, same.span),
            next => (key, next),
        },
    };
    let at = next.map_or(leaf.len(), |it| it.span.start);
    (key, at..at)
}

fn split<'v>(subtree: &mut Subtree<'v>) -> Vec<Subtree<'v>> {
    let Some(mut upper) = subtree.node.as_mut().and_then(TreeNode::split) else {
        return Vec::new();
    };
    subtree.len -= upper.len;
    let after = split(&mut upper);
    split(subtree).into_iter().chain([upper]).chain(after).collect()
}

/// The caller drops the subtree if it is empty afterwards, even after an error.
fn remove<'v>(
    chunks: &mut Chunks<'v, '_>,
    subtree: &mut Subtree<'v>,
    height: u8,
    ranks: Range<usize>,
) -> Result<()> {
    let (len, mut result) = (subtree.len, Ok(()));
    let is_whole_leaf = height == 0 && len <= ranks.len();
    subtree.len = match (!is_whole_leaf).then(|| chunks.load(subtree, height)).transpose()? {
        None => 0,
        Some(TreeNode::Leaf(bytes)) => {
            let offset = |rank| items(bytes).nth(rank).map_or(bytes.len(), |it| it.span.start);
            *bytes = [&bytes[..offset(ranks.start)], &bytes[offset(ranks.end)..]].concat().into();
            len - ranks.len()
        }
        Some(TreeNode::Branch(children)) => {
            let removed = each(overlapping(children, ranks), |(child, own)| {
                remove(chunks, child, height - 1, own)
            });
            children.retain(|it| it.len != 0);
            children.iter_mut().take(1).for_each(|it| it.separator = Vec::new().into());
            result = removed.and_then(|_| merge_small(chunks, children, height - 1));
            children.iter().map(|it| it.len).sum()
        }
    };
    chunks.release(subtree);
    result
}

fn merge_small<'v>(
    chunks: &mut Chunks<'v, '_>,
    children: &mut Vec<Subtree<'v>>,
    height: u8,
) -> Result<()> {
    let is_small = |it: &Subtree<'_>| {
        it.stored.is_none()
            && it.node.as_ref().is_some_and(|it| it.fill_percent() < FILL_PERCENT_MIN)
    };
    for upper in (1..children.len()).rev() {
        let pair = &mut children[upper - 1..=upper];
        if !pair.iter().any(is_small) || LEAF_SIZE_MAX < pair[1].separator.len() {
            continue;
        }
        let percents = each(&mut *pair, |it| Ok(chunks.load(it, height)?.fill_percent()))?;
        if percents.iter().sum::<usize>() <= MERGED_PERCENT_MAX {
            pair.iter_mut().for_each(|it| chunks.release(it));
            let next = children.remove(upper);
            children[upper - 1].len += next.len;
            chunks.load(&mut children[upper - 1], height)?.append(next);
        }
    }
    Ok(())
}
