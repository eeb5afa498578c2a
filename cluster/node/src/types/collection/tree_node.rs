//! The nodes of a collection's B+tree, and their encoding. All numbers are varints.
//!
//! ```text
//! leaf:     for each item: key size, key, value size, value
//! branch:   a subtree for each child
//! subtree:  separator size, separator, item count, then either
//!           2 × chunk number + 1,  or  2 × node size and the node itself
//! ```
//!
//! Stored bytes are untrusted. A decoded node has exactly the item count that its parent gives.

use std::borrow::Cow;
use std::ops::Range;

/// A larger leaf is split, unless it has one item.
pub(super) const LEAF_SIZE_MAX: usize = 2048;
/// Every change rewrites one branch on each level, so they are smaller.
const BRANCH_SIZE_MAX: usize = 640;
/// The approximate size of a subtree in a chunk, without its separator.
const SUBTREE_OVERHEAD: usize = 6;

pub(super) enum TreeNode<'v> {
    /// The encoded items.
    Leaf(Cow<'v, [u8]>),
    Branch(Vec<Subtree<'v>>),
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
}

#[derive(Clone, Copy)]
pub(super) enum Stored<'v> {
    Chunk(u64),
    Inline(&'v [u8]),
}

pub(super) struct Item<'n> {
    pub(super) key: &'n [u8],
    pub(super) value: &'n [u8],
    /// Its bytes in the leaf.
    pub(super) span: Range<usize>,
}

impl<'v> TreeNode<'v> {
    pub(super) fn decode(mut bytes: &'v [u8], is_leaf: bool, len: usize) -> Option<TreeNode<'v>> {
        if is_leaf {
            let found = items(bytes).fold((0, 0), |(count, _), it| (count + 1, it.span.end));
            return (found == (len, bytes.len())).then_some(TreeNode::Leaf(bytes.into()));
        }
        let mut children = Vec::with_capacity(bytes.len().min(BRANCH_SIZE_MAX) / 4);
        while !bytes.is_empty() {
            children.push(Subtree::decode(&mut bytes).filter(|it| it.len != 0)?);
        }
        Some(TreeNode::Branch(children)).filter(|it| len != 0 && it.len() == len)
    }

    pub(super) fn len(&self) -> usize {
        match self {
            TreeNode::Leaf(bytes) => items(bytes).count(),
            TreeNode::Branch(children) => children.iter().map(|it| it.len).sum(),
        }
    }

    /// Returns the size as a percentage of that at which the node is split.
    pub(super) fn fill_percent(&self) -> usize {
        match self {
            TreeNode::Leaf(bytes) => 100 * bytes.len() / LEAF_SIZE_MAX,
            TreeNode::Branch(children) => {
                let sizes = children.iter().map(|it| SUBTREE_OVERHEAD + it.separator.len());
                100 * sizes.sum::<usize>() / BRANCH_SIZE_MAX
            }
        }
    }

    /// Removes the upper half of a node that is too large.
    pub(super) fn split(&mut self) -> Option<Subtree<'v>> {
        if self.fill_percent() < 100 {
            return None;
        }
        let (separator, upper) = match self {
            TreeNode::Leaf(bytes) => {
                let pairs = items(bytes).zip(items(bytes).skip(1));
                let (last, first) =
                    pairs.min_by_key(|(it, _)| it.span.end.abs_diff(bytes.len() / 2))?;
                let (separator, at) = (separator(last.key, first.key), first.span.start);
                (separator, TreeNode::Leaf(bytes.to_mut().split_off(at).into()))
            }
            // Two children in each half keep the height logarithmic, even with long separators.
            TreeNode::Branch(children) if children.len() < 4 => return None,
            TreeNode::Branch(children) => {
                let mut upper = children.split_off(children.len() / 2);
                (std::mem::take(&mut upper[0].separator), TreeNode::Branch(upper))
            }
        };
        Some(Subtree { separator, ..Subtree::new(upper) })
    }

    /// Appends the next node of the same level, which must be loaded.
    pub(super) fn append(&mut self, next: Subtree<'v>) {
        match (self, next.node) {
            (TreeNode::Leaf(bytes), Some(TreeNode::Leaf(more))) => {
                bytes.to_mut().extend_from_slice(&more)
            }
            (TreeNode::Branch(children), Some(TreeNode::Branch(mut more))) => {
                more[0].separator = next.separator;
                children.append(&mut more);
            }
            _ => unreachable!("the nodes of a level are of one kind"),
        }
    }
}

impl<'v> Subtree<'v> {
    pub(super) fn new(node: TreeNode<'v>) -> Subtree<'v> {
        Subtree { separator: Cow::Borrowed(&[]), len: node.len(), stored: None, node: Some(node) }
    }

    pub(super) fn decode(bytes: &mut &'v [u8]) -> Option<Subtree<'v>> {
        let (separator, len) =
            (take_sized(bytes)?.into(), u32::try_from(take_number(bytes)?).ok()?);
        let stored = match take_number(bytes)? {
            link if link & 1 == 1 => Stored::Chunk(link >> 1),
            link => Stored::Inline(bytes.split_off(..usize::try_from(link >> 1).ok()?)?),
        };
        Some(Subtree { separator, len: len as usize, stored: Some(stored), node: None })
    }

    pub(super) fn encode(&self, stored: Stored<'_>, target: &mut Vec<u8>) {
        put_sized(&self.separator, target);
        put_number(self.len as u64, target);
        match stored {
            Stored::Chunk(number) => put_number(number << 1 | 1, target),
            Stored::Inline(bytes) => {
                put_number((bytes.len() as u64) << 1, target);
                target.extend_from_slice(bytes);
            }
        }
    }
}

impl Default for Subtree<'_> {
    fn default() -> Self {
        Subtree::new(TreeNode::Leaf(Cow::Borrowed(&[])))
    }
}

pub(super) fn items(leaf: &[u8]) -> impl Iterator<Item = Item<'_>> {
    let mut rest = leaf;
    std::iter::from_fn(move || {
        let start = leaf.len() - rest.len();
        let (key, value) = (take_sized(&mut rest)?, take_sized(&mut rest)?);
        Some(Item { key, value, span: start..leaf.len() - rest.len() })
    })
}

pub(super) fn encode_item(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut item = Vec::with_capacity(key.len() + value.len() + 6);
    put_sized(key, &mut item);
    put_sized(value, &mut item);
    item
}

/// Returns the shortest prefix of `upper` that is greater than `lower`.
pub(super) fn separator(lower: &[u8], upper: &[u8]) -> Cow<'static, [u8]> {
    let shared = lower.iter().zip(upper).take_while(|(one, other)| one == other).count();
    upper[..upper.len().min(shared + 1)].to_vec().into()
}

#[inline]
pub(super) fn put_number(number: u64, target: &mut Vec<u8>) {
    prost::encoding::encode_varint(number, target);
}

#[inline]
pub(super) fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    if let [small @ ..0x80, rest @ ..] = *bytes {
        *bytes = rest;
        return Some((*small).into());
    }
    prost::encoding::decode_varint(bytes).ok()
}

#[inline]
pub(super) fn put_sized(bytes: &[u8], target: &mut Vec<u8>) {
    put_number(bytes.len() as u64, target);
    target.extend_from_slice(bytes);
}

#[inline]
pub(super) fn take_sized<'v>(bytes: &mut &'v [u8]) -> Option<&'v [u8]> {
    let size = usize::try_from(take_number(bytes)?).ok()?;
    bytes.split_off(..size)
}
