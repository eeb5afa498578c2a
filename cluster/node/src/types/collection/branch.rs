//! A branch of the tree. Only the children that a command visits are decoded. The others stay in
//! runs of encoded bytes, which are copied when the branch is stored.

use std::ops::Range;

use super::leaf::Key;
use super::node_index::{BRANCH_POINT_SIZE, EncodedNode, Point};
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
    pub(super) loaded: EncodedNode<'v>,
    loaded_len: usize,
}

/// A child in an encoded branch.
pub(super) struct Child<'v> {
    /// Where it is among the branch's entries.
    pub(super) span: Range<usize>,
    pub(super) separator: &'v [u8],
    pub(super) len: usize,
    pub(super) stored: Stored<'v>,
}

impl<'v> Branch<'v> {
    pub(super) fn new(loaded: EncodedNode<'v>, len: usize) -> Option<Branch<'v>> {
        let mut children = Vec::with_capacity(5);
        children.push(run(loaded.entries, len)?);
        Some(Branch { children, loaded, loaded_len: len })
    }

    pub(super) fn of(children: Vec<Subtree<'v>>) -> Branch<'v> {
        Branch { children, loaded: EncodedNode::default(), loaded_len: 0 }
    }

    /// Returns the children between the runs at the two ends, and the part of `loaded` that they replace.
    pub(super) fn decoded_part(&mut self) -> (&mut [Subtree<'v>], Range<usize>) {
        let loaded = self.loaded.entries.as_ptr_range();
        let mut span = 0..self.loaded.entries.len();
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
        let is_reached = key.reaches();
        self.open_found(index, |_, subtree| is_reached(subtree)).ok_or_else(damaged)
    }

    /// Decodes the child with a rank, or else the last one. Returns its index and its first rank.
    pub(super) fn child_at(&mut self, rank: usize) -> Result<(usize, usize)> {
        let mut index = 0;
        let mut first = 0;
        while index + 1 < self.children.len() && first + self.children[index].len <= rank {
            (index, first) = (index + 1, first + self.children[index].len);
        }
        let found = self.open_found(index, |count, _| first + count <= rank).ok_or_else(damaged)?;
        Ok((found, first + if found == index { 0 } else { self.children[index].len }))
    }

    /// Decodes the first child at an index.
    pub(super) fn child(&mut self, index: usize) -> Result<Option<&mut Subtree<'v>>> {
        if let Some(Subtree { stored: Some(Stored::Run(_)), .. }) = self.children.get(index) {
            self.open(index, Point::default()).ok_or_else(damaged)?;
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
        let separator = std::mem::take(&mut upper.children[0].separator);
        let after = upper.split();
        let upper = Subtree { separator, ..upper.into_subtree() };
        self.split().into_iter().chain([upper]).chain(after).collect()
    }

    /// Takes the subtree that `search` finds out of the run at `index`, and returns its index.
    #[inline]
    fn open_found(
        &mut self,
        index: usize,
        is_reached: impl Fn(usize, &[u8]) -> bool,
    ) -> Option<usize> {
        let Subtree { stored: Some(Stored::Run(bytes)), len, .. } = self.children[index] else {
            return Some(index);
        };
        let start = self.bisect_run(bytes, len, &is_reached).unwrap_or_default();
        self.open(index, search(bytes, start, is_reached)?)
    }

    /// Returns the last point in a run that is reached, relative to the run. Only of the runs at the two ends is it
    /// known which rank they had.
    #[inline]
    fn bisect_run(
        &self,
        run: &[u8],
        len: usize,
        is_reached: impl Fn(usize, &[u8]) -> bool,
    ) -> Option<Point> {
        let entries = self.loaded.entries;
        let first = if run.as_ptr() == entries.as_ptr() {
            Point::default()
        } else if run.as_ptr_range().end == entries.as_ptr_range().end {
            Point { offset: entries.len() - run.len(), rank: self.loaded_len.checked_sub(len)? }
        } else {
            return None;
        };

        let (found, _) = self.loaded.bisect::<BRANCH_POINT_SIZE>(|point, subtree| {
            point.offset <= first.offset
                || point.offset < first.offset + run.len()
                    && is_reached(point.rank.saturating_sub(first.rank), subtree)
        });
        let offset = found.offset.checked_sub(first.offset)?;
        Some(Point { offset, rank: found.rank.checked_sub(first.rank)? })
    }

    /// Takes the subtree at a point of the run at `index` out of it, and returns its index.
    fn open(&mut self, index: usize, Point { offset, rank: before }: Point) -> Option<usize> {
        let Subtree { stored: Some(Stored::Run(bytes)), len: total, .. } = self.children[index]
        else {
            unreachable!("the child is a run");
        };
        let (skipped, mut start) = bytes.split_at(offset);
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

/// Like `search`, for a whole encoded branch. Returns the number of items before the child, and the child.
#[inline(always)]
pub(super) fn find_child<'v>(
    branch: EncodedNode<'v>,
    is_reached: impl Fn(usize, &[u8]) -> bool + Copy,
) -> Option<(usize, Child<'v>)> {
    let (start, _) = branch.bisect::<BRANCH_POINT_SIZE>(
        #[inline(always)]
        |point, it| is_reached(point.rank, it),
    );
    let Point { offset, rank } = search(branch.entries, start, is_reached)?;

    let mut rest = &branch.entries[offset..];
    let separator = take_sized(&mut rest)?;
    let (len, stored) = take_link(&mut rest)?;
    Some((rank, Child { span: offset..branch.entries.len() - rest.len(), separator, len, stored }))
}

/// Finds the last subtree from `start` on for which `is_reached` holds, or else the one at `start`. That gets the
/// number of items before a subtree, and the bytes from its start on.
#[inline(always)]
fn search(bytes: &[u8], start: Point, is_reached: impl Fn(usize, &[u8]) -> bool) -> Option<Point> {
    let mut rest = bytes.get(start.offset..)?;
    let mut rank = start.rank;
    loop {
        let mut next = rest;
        let next_rank = rank + skip_subtree(&mut next)?;
        if next.is_empty() || !is_reached(next_rank, next) {
            return Some(Point { offset: bytes.len() - rest.len(), rank });
        }
        rest = next;
        rank = next_rank;
    }
}

/// Returns the number of items. The patterns are those of a subtree in a chunk.
#[inline(always)]
pub(super) fn skip_subtree(rest: &mut &[u8]) -> Option<usize> {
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

fn run(bytes: &[u8], len: usize) -> Option<Subtree<'_>> {
    let separator = take_sized(&mut &*bytes).filter(|_| len != 0)?;
    Some(Subtree::stored(separator, len, Stored::Run(bytes)))
}
