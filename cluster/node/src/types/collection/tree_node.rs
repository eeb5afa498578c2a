//! The nodes of a collection's B+tree, and their encoding. All numbers are varints.
//!
//! ```text
//! leaf:     an optional index (see `node_index`), and for each item: key size, key, value size, value
//! branch:   an optional index, and a subtree for each child
//! subtree:  separator size, separator, item count, then either
//!           2 × chunk number + 1,  or  2 × node size and the node itself
//! ```
//!
//! Stored bytes are untrusted. A node is decoded and checked only as far as a command needs it.

use std::borrow::Cow;

pub(super) use evenkeel_engine::write_varint as put_number;

use super::branch::Branch;
use super::leaf;
use super::node_index::EncodedNode;
use super::splice::Splice;

pub(super) enum TreeNode<'v> {
    /// A leaf as it is stored.
    StoredLeaf(EncodedNode<'v>),
    /// A leaf as it is stored, and its one change. `Chunks::load` turns it into a `NewLeaf`.
    SplicedLeaf(EncodedNode<'v>, Splice),
    /// The encoded items.
    NewLeaf(Vec<u8>),
    Branch(Branch<'v>),
}

/// A node as its parent knows it. At least one of `stored` and `node` is present.
pub(super) struct Subtree<'v> {
    /// No key of this subtree is less, and all of the previous one are. Unused in a first child.
    pub(super) separator: Cow<'v, [u8]>,
    pub(super) len: usize,
    /// `None` if the node has changed.
    pub(super) stored: Option<Stored<'v>>,
    /// `None` if the node has not been needed.
    pub(super) node: Option<TreeNode<'v>>,
    /// The chunk of a table that had the node before its change, as an index into `Chunks::writes`.
    pub(super) former: Option<u32>,
}

#[derive(Clone, Copy)]
pub(super) enum Stored<'v> {
    Chunk(u64),
    Inline(&'v [u8]),
    /// Several consecutive subtrees that are still encoded; see `Branch`.
    Run(&'v [u8]),
}

impl<'v> TreeNode<'v> {
    pub(super) fn new(node: EncodedNode<'v>, is_leaf: bool, len: usize) -> Option<TreeNode<'v>> {
        match is_leaf {
            true => (len <= node.entries.len() / 2).then_some(TreeNode::StoredLeaf(node)),
            false => Branch::new(node, len).map(TreeNode::Branch),
        }
    }

    /// Returns the items of a leaf that has just been loaded.
    pub(super) fn loaded_leaf(&self) -> EncodedNode<'_> {
        match self {
            TreeNode::StoredLeaf(node) => *node,
            TreeNode::NewLeaf(items) => EncodedNode::without_index(items),
            TreeNode::SplicedLeaf(..) | TreeNode::Branch(_) => unreachable!("a leaf was loaded"),
        }
    }

    /// Returns the size of a leaf's items, in bytes.
    pub(super) fn leaf_size(&self) -> Option<usize> {
        match self {
            TreeNode::StoredLeaf(node) => Some(node.entries.len()),
            TreeNode::SplicedLeaf(old, splice) => Some(splice.size_after(old.entries)),
            TreeNode::NewLeaf(items) => Some(items.len()),
            TreeNode::Branch(_) => None,
        }
    }

    /// Returns the size as a percentage of that at which the node is split, if that is known.
    pub(super) fn fill_percent(&self) -> Option<usize> {
        match self {
            TreeNode::Branch(branch) => branch.fill_percent(),
            leaf => leaf.leaf_size().map(leaf::fill_percent),
        }
    }

    /// Changes a loaded leaf. Its stored bytes are copied only if they are needed again.
    pub(super) fn splice(&mut self, splice: Splice) {
        *self = match &*self {
            TreeNode::StoredLeaf(old) => TreeNode::SplicedLeaf(*old, splice),
            loaded => TreeNode::NewLeaf(splice.apply(loaded.loaded_leaf().entries)),
        };
    }

    /// Appends the next node of the same level. It must be loaded, and a branch decoded.
    pub(super) fn append(&mut self, next: Subtree<'v>) {
        match (self, next.node.expect("the next node is loaded")) {
            (TreeNode::Branch(branch), TreeNode::Branch(mut more)) => {
                more.children[0].separator = next.separator;
                branch.children.append(&mut more.children);
            }
            (leaf, more) => {
                let items = [leaf.loaded_leaf().entries, more.loaded_leaf().entries].concat();
                *leaf = TreeNode::NewLeaf(items);
            }
        }
    }
}

impl<'v> Subtree<'v> {
    pub(super) fn new(node: TreeNode<'v>, len: usize) -> Subtree<'v> {
        Subtree { separator: Cow::Borrowed(&[]), len, stored: None, node: Some(node), former: None }
    }

    pub(super) fn stored(separator: &'v [u8], len: usize, stored: Stored<'v>) -> Subtree<'v> {
        Subtree { separator: separator.into(), len, stored: Some(stored), node: None, former: None }
    }

    #[inline]
    pub(super) fn decode(bytes: &mut &'v [u8]) -> Option<Subtree<'v>> {
        let separator = take_sized(bytes)?;
        take_link(bytes).map(|(len, stored)| Subtree::stored(separator, len, stored))
    }

    pub(super) fn encode(&self, stored: Stored<'_>, target: &mut Vec<u8>) {
        match stored {
            Stored::Chunk(number) => self.encode_head(number << 1 | 1, target),
            Stored::Inline(bytes) => {
                self.encode_inline_head(bytes.len(), target);
                target.extend_from_slice(bytes);
            }
            Stored::Run(bytes) => target.extend_from_slice(bytes),
        }
    }

    /// Appends what precedes a node of `size` bytes that is stored in its parent.
    pub(super) fn encode_inline_head(&self, size: usize, target: &mut Vec<u8>) {
        self.encode_head((size as u64) << 1, target);
        target.reserve(size);
    }

    fn encode_head(&self, link: u64, target: &mut Vec<u8>) {
        match &*self.separator {
            [] => target.push(0),
            separator => put_sized(separator, target),
        }
        put_number(self.len as u64, target);
        put_number(link, target);
    }
}

impl Default for Subtree<'_> {
    fn default() -> Self {
        Subtree::new(TreeNode::StoredLeaf(EncodedNode::default()), 0)
    }
}

#[inline(always)]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let low = |byte: &u8| u64::from(byte & 0x7f);
    let number;
    (number, *bytes) = match *bytes {
        [a @ ..0x80, rest @ ..] => (u64::from(*a), rest),
        [a, b @ ..0x80, rest @ ..] => (low(a) | low(b) << 7, rest),
        [a, b, c @ ..0x80, rest @ ..] => (low(a) | low(b) << 7 | low(c) << 14, rest),
        longer => split_long_number(longer)?,
    };
    Some(number)
}

#[inline(never)]
fn split_long_number(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
    Some((prost::encoding::decode_varint(&mut bytes).ok()?, bytes))
}

/// Reads what follows the separator of a subtree.
#[inline(always)]
pub(super) fn take_link<'v>(bytes: &mut &'v [u8]) -> Option<(usize, Stored<'v>)> {
    let len = u32::try_from(take_number(bytes)?).ok()? as usize;
    Some(match take_number(bytes)? {
        link if link & 1 == 1 => (len, Stored::Chunk(link >> 1)),
        link => (len, Stored::Inline(bytes.split_off(..usize::try_from(link >> 1).ok()?)?)),
    })
}

#[inline]
pub(super) fn put_sized(bytes: &[u8], target: &mut Vec<u8>) {
    put_number(bytes.len() as u64, target);
    target.extend_from_slice(bytes);
}

#[inline(always)]
pub(super) fn take_sized<'v>(bytes: &mut &'v [u8]) -> Option<&'v [u8]> {
    let size = usize::try_from(take_number(bytes)?).ok()?;
    bytes.split_off(..size)
}
