//! A branch of the tree. Only the children that a command visits are decoded. The others stay in
//! runs of encoded bytes, which are copied when the branch is stored.

use super::leaf::Key;
use super::tree_node::{Stored, Subtree, TreeNode, take_link, take_sized};
use super::{Result, damaged};

/// Every change rewrites one branch on each level, so they are smaller than leaves.
const BRANCH_SIZE_MAX: usize = 640;
/// The approximate size of a subtree in a chunk, without its separator.
const SUBTREE_OVERHEAD: usize = 6;

pub(super) struct Branch<'v> {
    /// A run has the separator of its first subtree, and the items of all.
    pub(super) children: Vec<Subtree<'v>>,
}

impl<'v> Branch<'v> {
    pub(super) fn new(bytes: &'v [u8], len: usize) -> Option<Branch<'v>> {
        let mut children = Vec::with_capacity(5);
        children.push(run(bytes, len)?);
        Some(Branch { children })
    }

    pub(super) fn len(&self) -> usize {
        self.children.iter().map(|child| child.len).sum()
    }

    pub(super) fn into_subtree(self) -> Subtree<'v> {
        let len = self.len();
        Subtree::new(TreeNode::Branch(self), len)
    }

    /// Decodes the child to which a key belongs, and returns its index.
    pub(super) fn child_with<const N: usize>(&mut self, key: &Key<'_, N>) -> Result<usize> {
        let index = self.children[1..].partition_point(|it| key.compare(&it.separator).is_ge());
        self.open(index, |_, separator| key.compare(separator).is_ge()).ok_or_else(damaged)
    }

    /// Decodes the child with a rank, or else the last one. Returns its index and its first rank.
    pub(super) fn child_at(&mut self, rank: usize) -> Result<(usize, usize)> {
        let (mut index, mut first) = (0, 0);
        while index + 1 < self.children.len() && first + self.children[index].len <= rank {
            (index, first) = (index + 1, first + self.children[index].len);
        }
        let found = self.open(index, |count, _| first + count <= rank).ok_or_else(damaged)?;
        Ok((found, first + if found == index { 0 } else { self.children[index].len }))
    }

    /// Decodes the first child at an index.
    pub(super) fn child(&mut self, index: usize) -> Result<Option<&mut Subtree<'v>>> {
        if index < self.children.len() {
            self.open(index, |_, _| false).ok_or_else(damaged)?;
        }
        Ok(self.children.get_mut(index))
    }

    pub(super) fn decode_all(&mut self) -> Result<()> {
        let mut index = 0;
        while self.child(index)?.is_some() {
            index += 1;
        }
        Ok(())
    }

    /// Returns `None` unless all children are decoded.
    pub(super) fn fill_percent(&self) -> Option<usize> {
        let size = |child: &Subtree<'_>| {
            (!matches!(child.stored, Some(Stored::Run(_))))
                .then_some(SUBTREE_OVERHEAD + child.separator.len())
        };
        Some(100 * self.children.iter().map(size).sum::<Option<usize>>()? / BRANCH_SIZE_MAX)
    }

    /// Halves a decoded branch until its parts fit, and returns those after the first.
    pub(super) fn split(&mut self) -> Vec<Subtree<'v>> {
        // Two children in each half keep the height logarithmic, even with long separators.
        if self.children.len() < 4 || self.fill_percent() < Some(100) {
            return Vec::new();
        }
        let mut upper = Branch { children: self.children.split_off(self.children.len() / 2) };
        let (separator, after) = (std::mem::take(&mut upper.children[0].separator), upper.split());
        let upper = Subtree { separator, ..upper.into_subtree() };
        self.split().into_iter().chain([upper]).chain(after).collect()
    }

    /// Takes one subtree out of the run at `index`, and returns its index. It is the last one for
    /// which `is_reached` holds, given the run's items before it and its separator.
    #[inline]
    fn open(&mut self, index: usize, is_reached: impl Fn(usize, &[u8]) -> bool) -> Option<usize> {
        let Subtree { stored: Some(Stored::Run(bytes)), len: total, .. } = self.children[index]
        else {
            return Some(index);
        };
        let (mut start, mut rest, mut before) = (bytes, bytes, 0);
        take_sized(&mut rest)?;
        loop {
            let (len, next) = (take_link(&mut rest)?.0, rest);
            if !take_sized(&mut rest).is_some_and(|separator| is_reached(before + len, separator)) {
                break;
            }
            (start, before) = (next, before + len);
        }
        let skipped = &bytes[..bytes.len() - start.len()];
        let child = Subtree::decode(&mut start).filter(|child| child.len != 0)?;
        let optional = |bytes: &'v [u8], len| match (bytes, len) {
            ([], 0) => Some(None),
            _ => run(bytes, len).map(Some),
        };
        let after = optional(start, total.checked_sub(before + child.len)?)?;
        let before = optional(skipped, before)?;
        self.children[index] = child;
        if let Some(after) = after {
            self.children.insert(index + 1, after);
        }
        let Some(before) = before else { return Some(index) };
        self.children.insert(index, before);
        Some(index + 1)
    }
}

fn run(bytes: &[u8], len: usize) -> Option<Subtree<'_>> {
    let separator = take_sized(&mut &*bytes).filter(|_| len != 0)?.into();
    Some(Subtree { separator, len, stored: Some(Stored::Run(bytes)), node: None, former: None })
}
