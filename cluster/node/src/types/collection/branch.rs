//! A branch of the tree. Only the children that a command visits are decoded. The others stay in
//! runs of encoded bytes, which are copied when the branch is stored.

use std::ops::Range;

use super::leaf::{Key, starts_below};
use super::tree_node::{Stored, Subtree, TreeNode, take_link, take_sized};
use super::{Result, damaged};

/// Every change rewrites one branch on each level, so they are smaller than leaves.
const BRANCH_SIZE_MAX: usize = 640;
/// The approximate size of a subtree in a chunk, without its separator.
const SUBTREE_OVERHEAD: usize = 6;

pub(super) struct Branch<'v> {
    /// A run has the separator of its first subtree, and the items of all.
    pub(super) children: Vec<Subtree<'v>>,
    /// The encoding that was loaded, which the runs are parts of.
    pub(super) loaded: &'v [u8],
}

impl<'v> Branch<'v> {
    pub(super) fn new(bytes: &'v [u8], len: usize) -> Option<Branch<'v>> {
        let mut children = Vec::with_capacity(5);
        children.push(run(bytes, len)?);
        Some(Branch { children, loaded: bytes })
    }

    pub(super) fn of(children: Vec<Subtree<'v>>) -> Branch<'v> {
        Branch { children, loaded: &[] }
    }

    /// Returns the children between the runs at the two ends, and the part of `loaded` that they replace.
    pub(super) fn decoded_part(&mut self) -> (&mut [Subtree<'v>], Range<usize>) {
        let (loaded, mut span) = (self.loaded.as_ptr_range(), 0..self.loaded.len());
        let mut indexes = 0..self.children.len();
        if let Some(Stored::Run(run)) = self.children.first().and_then(|first| first.stored)
            && run.as_ptr_range().start == loaded.start
        {
            (span.start, indexes.start) = (run.len(), 1);
        }
        if let Some(Stored::Run(run)) =
            self.children[indexes.clone()].last().and_then(|it| it.stored)
            && run.as_ptr_range().end == loaded.end
        {
            (span.end, indexes.end) = (span.end - run.len(), indexes.end - 1);
        }
        (&mut self.children[indexes], span)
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
        self.open(index, reached_by(key)).ok_or_else(damaged)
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
        let mut upper = Branch::of(self.children.split_off(self.children.len() / 2));
        let (separator, after) = (std::mem::take(&mut upper.children[0].separator), upper.split());
        let upper = Subtree { separator, ..upper.into_subtree() };
        self.split().into_iter().chain([upper]).chain(after).collect()
    }

    /// Takes the subtree that `search` finds out of the run at `index`, and returns its index.
    #[inline]
    fn open(&mut self, index: usize, is_reached: impl Fn(usize, &[u8]) -> bool) -> Option<usize> {
        let Subtree { stored: Some(Stored::Run(bytes)), len: total, .. } = self.children[index]
        else {
            return Some(index);
        };
        let (before, mut start) = search(bytes, is_reached)?;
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

/// Finds the child to which a key belongs in an encoded branch. Returns the number of items before it, its own
/// number of items, and its place.
pub(super) fn find_child<'v, const N: usize>(
    bytes: &'v [u8],
    key: &Key<'_, N>,
) -> Option<(usize, usize, Stored<'v>)> {
    let (before, mut child) = search(bytes, reached_by(key))?;
    take_sized(&mut child)?;
    take_link(&mut child).map(|(len, stored)| (before, len, stored))
}

/// Finds the last subtree for which `is_reached` holds, or else the first one. That gets the number of items before a
/// subtree, and the bytes from its start on. So does the caller.
#[inline(always)]
fn search(bytes: &[u8], is_reached: impl Fn(usize, &[u8]) -> bool) -> Option<(usize, &[u8])> {
    let (mut start, mut before) = (bytes, 0);
    loop {
        let mut next = start;
        let len = skip_subtree(&mut next)?;
        if next.is_empty() || !is_reached(before + len, next) {
            return Some((before, start));
        }
        (start, before) = (next, before + len);
    }
}

/// Returns the number of items. The patterns are those of a subtree in a chunk.
#[inline(always)]
fn skip_subtree(rest: &mut &[u8]) -> Option<usize> {
    take_sized(rest)?;
    let len;
    (len, *rest) = match **rest {
        [len @ ..0x80, link @ ..0x80, ref after @ ..] if link & 1 == 1 => (len, after),
        [len @ ..0x80, link @ 0x80..=0xff, ..0x80, ref after @ ..] if link & 1 == 1 => (len, after),
        [len @ ..0x80, link @ 0x80..=0xff, 0x80..=0xff, ..0x80, ref after @ ..]
            if link & 1 == 1 =>
        {
            (len, after)
        }
        _ => return take_link(rest).map(|(len, _)| len),
    };
    Some(len.into())
}

/// Returns the test of `search` for a key.
#[inline(always)]
fn reached_by<const N: usize>(key: &Key<'_, N>) -> impl Fn(usize, &[u8]) -> bool {
    let prefix = key.prefix();
    move |_, mut subtree| {
        starts_below(subtree, prefix)
            || take_sized(&mut subtree).is_some_and(|separator| key.compare(separator).is_ge())
    }
}

fn run(bytes: &[u8], len: usize) -> Option<Subtree<'_>> {
    let separator = take_sized(&mut &*bytes).filter(|_| len != 0)?.into();
    Some(Subtree { separator, len, stored: Some(Stored::Run(bytes)), node: None, former: None })
}
