//! The index of a tree node. It lists some of the node's entries, so that a search can bisect them and then read only
//! those between two.
//!
//! ```text
//! node:   an optional index, then the entries: the items of a leaf, or the subtrees of a branch
//! index:  0x80, 0x00, the size of the points in bytes (1), the points in ascending order
//! point:  the offset of an entry among the entries (2), the number of items before it (leaf: 2, branch: 4)
//! ```
//!
//! Numbers are little-endian. An entry starts with a varint in its shortest form, so none starts like an index.

use std::ops::Range;

use evenkeel_core::planted::PlantedBug;
use evenkeel_core::probes::Probe;

use super::splice::Splice;
use super::{branch, leaf};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

const MARK: [u8; 2] = [0x80, 0];
const HEAD_SIZE: usize = MARK.len() + 1;
const INDEX_SIZE_MAX: usize = HEAD_SIZE + u8::MAX as usize;

pub(super) const LEAF_POINT_SIZE: usize = 4;
pub(super) const BRANCH_POINT_SIZE: usize = 6;

/// The usual distance between two points, in bytes. The index adds less than 2% to a leaf. Branches are a small part
/// of a tree, and their entries are shorter.
const LEAF_STRIDE: usize = 224;
const BRANCH_STRIDE: usize = 48;
/// With this, the small nodes of a simulation have indexes too.
const SHORT_STRIDE: usize = 8;

/// A node as it is stored.
#[derive(Clone, Copy, Default)]
pub(super) struct EncodedNode<'v> {
    pub(super) points: &'v [u8],
    pub(super) entries: &'v [u8],
}

/// The start of an entry. The default is that of the first one.
#[derive(Clone, Copy, Default)]
pub(super) struct Point {
    pub(super) offset: usize,
    /// The number of items before the entry.
    pub(super) rank: usize,
}

/// Entries that a splice replaces with themselves.
pub(super) struct KeptRun {
    pub(super) old_span: Range<usize>,
    /// Their offset in the bytes of the splice.
    pub(super) new_start: usize,
}

/// An index that is being built.
pub(super) struct NewIndex {
    bytes: [u8; INDEX_SIZE_MAX],
    points_size: usize,
}

impl<'v> EncodedNode<'v> {
    #[inline]
    pub(super) fn new(node: &'v [u8]) -> EncodedNode<'v> {
        if let [0x80, 0, size @ 1..=u8::MAX, rest @ ..] = node
            && let Some((points, entries)) = rest.split_at_checked(usize::from(*size))
        {
            return EncodedNode { points, entries };
        }
        EncodedNode::without_index(node)
    }

    pub(super) fn without_index(entries: &'v [u8]) -> EncodedNode<'v> {
        EncodedNode { points: &[], entries }
    }

    /// Returns the number of bytes before the entries.
    pub(super) fn index_size(&self) -> usize {
        if self.points.is_empty() { 0 } else { HEAD_SIZE + self.points.len() }
    }

    /// Returns the last point for which `is_reached` holds, or else the start, and the entries from there on.
    #[inline(always)]
    pub(super) fn bisect<const POINT_SIZE: usize>(
        &self,
        is_reached: impl Fn(Point, &[u8]) -> bool,
    ) -> (Point, &'v [u8]) {
        let mut found = (Point::default(), self.entries);
        let mut points = self.points.as_chunks::<POINT_SIZE>().0;
        Probe::NodeBisected.reach_if(|| !points.is_empty());

        while let (below, [middle, above @ ..]) = points.split_at(points.len() / 2) {
            let point = Point::decode(middle);
            match self.entries.get(point.offset..) {
                Some(rest @ [_, ..]) if is_reached(point, rest) => {
                    found = (point, rest);
                    points = above;
                }
                _ => points = below,
            }
        }
        found
    }
}

impl Point {
    #[inline(always)]
    fn decode<const SIZE: usize>(bytes: &[u8; SIZE]) -> Point {
        let mut rank = [0; 4];
        rank[..SIZE - 2].copy_from_slice(&bytes[2..]);
        let offset = u16::from_le_bytes([bytes[0], bytes[1]]);
        Point { offset: offset.into(), rank: u32::from_le_bytes(rank) as usize }
    }
}

impl NewIndex {
    pub(super) fn empty() -> NewIndex {
        NewIndex { bytes: [0; INDEX_SIZE_MAX], points_size: 0 }
    }

    /// Returns `false` if a node with entries of this size is too small for an index.
    #[inline]
    pub(super) fn may_have(size: usize) -> bool {
        stride(BRANCH_STRIDE) < size
    }

    /// Becomes the index of a node after a change to its entries. It reads only the entries around the change, or all
    /// of them if the node has no index yet. A small or damaged node gets none.
    pub(super) fn follow(&mut self, old: EncodedNode<'_>, splice: &Splice, is_leaf: bool) {
        assert!(self.points_size == 0, "an index is built once");

        let result = if is_leaf {
            self.add_points::<LEAF_POINT_SIZE>(old, splice, stride(LEAF_STRIDE))
        } else {
            self.add_points::<BRANCH_POINT_SIZE>(old, splice, stride(BRANCH_STRIDE))
        };
        if result.is_none() {
            self.points_size = 0;
        }
        self.bytes[..MARK.len()].copy_from_slice(&MARK);
        self.bytes[MARK.len()] = self.points_size as u8;
    }

    /// Like `follow`, for a change to a branch that leaves some entries in its middle as they are. Those are not read.
    pub(super) fn follow_around(&mut self, old: EncodedNode<'_>, splice: &Splice, kept: &KeptRun) {
        let (before, rest) = splice.bytes.split_at(kept.new_start);
        let after = &rest[kept.old_span.len()..];
        let later = Splice { span: kept.old_span.end..splice.span.end, bytes: after.to_vec() };
        let earlier =
            Splice { span: splice.span.start..kept.old_span.start, bytes: before.to_vec() };

        let mut between = NewIndex::empty();
        between.follow(old, &later, false);
        let entries = later.apply(old.entries);
        self.follow(EncodedNode { points: between.points(), entries: &entries }, &earlier, false);
    }

    pub(super) fn points(&self) -> &[u8] {
        &self.bytes[HEAD_SIZE..][..self.points_size]
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        if self.points_size == 0 { &[] } else { &self.bytes[..HEAD_SIZE + self.points_size] }
    }

    #[inline(always)]
    fn add_points<const SIZE: usize>(
        &mut self,
        old: EncodedNode<'_>,
        splice: &Splice,
        stride: usize,
    ) -> Option<()> {
        let Splice { span, bytes: added } = splice;
        let size = splice.size_after(old.entries);
        let gap_max = stride + stride / 2;
        if size < gap_max || usize::from(u16::MAX) < size {
            return None;
        }

        // The points before the change stay as they are.
        let points = old.points.as_chunks::<SIZE>().0;
        let offset_of = |point: &[u8; SIZE]| Point::decode(point).offset;
        let kept_end = span.start.min(size - 1);
        let (kept, rest) = points.split_at(points.partition_point(|it| offset_of(it) <= kept_end));
        let mut last = kept.last().map_or_else(Point::default, Point::decode);
        self.points_size = kept.len() * SIZE;
        self.bytes[HEAD_SIZE..][..self.points_size].copy_from_slice(kept.as_flattened());

        // Those after it move, unless they would come too close.
        let move_offset = |offset: usize| (offset + added.len()).wrapping_sub(span.len());
        let is_dropped = |point: &&[u8; SIZE]| {
            offset_of(point) < span.end || move_offset(offset_of(point)) < last.offset + stride / 2
        };
        let moved = &rest[rest.iter().take_while(is_dropped).count()..];
        let old_gap_end = moved.first().map_or(old.entries.len(), offset_of);
        let gap_end = move_offset(old_gap_end);

        // The entries between them get new points if they have become too many.
        if last.offset + gap_max <= gap_end {
            let before = old.entries.get(last.offset..span.start)?;
            let after = old.entries.get(span.end..old_gap_end)?;
            let mut next = last;
            for mut entries in [before, added, after] {
                while !entries.is_empty() {
                    if last.offset + stride <= next.offset && next.offset + stride / 2 <= gap_end {
                        self.push::<SIZE>(next);
                        last = next;
                    }
                    let size_before = entries.len();
                    next.rank += skip_entry::<SIZE>(&mut entries)?;
                    next.offset += size_before - entries.len();
                }
            }
        }
        if moved.is_empty() {
            return Some(());
        }

        let removed_count = count_items::<SIZE>(&old.entries[span.clone()])?;
        let mut growth = count_items::<SIZE>(added)?.wrapping_sub(removed_count);
        if PlantedBug::IndexKeepsRanks.is_planted() {
            growth = 0;
        }
        self.extend(moved, added.len().wrapping_sub(span.len()) as u16, growth as u32);
        Some(())
    }

    /// Appends points, with wrapping additions to their offsets and ranks. Like `push`, it leaves out the last ones.
    #[inline(always)]
    fn extend<const SIZE: usize>(&mut self, points: &[[u8; SIZE]], shift: u16, growth: u32) {
        let free = self.bytes[HEAD_SIZE + self.points_size..].as_chunks_mut::<SIZE>().0;
        let count = points.len().min(free.len());
        self.points_size += count * SIZE;
        if shift == 0 && growth == 0 {
            return free[..count].copy_from_slice(&points[..count]);
        }

        for (target, point) in free.iter_mut().zip(points) {
            let Point { offset, rank } = Point::decode(point);
            encode((offset as u16).wrapping_add(shift), (rank as u32).wrapping_add(growth), target);
        }
    }

    /// An index is valid without its last points, so those that do not fit are left out.
    #[inline(always)]
    fn push<const SIZE: usize>(&mut self, point: Point) {
        let free = &mut self.bytes[HEAD_SIZE + self.points_size..];
        if let Some(target) = free.first_chunk_mut::<SIZE>() {
            encode(point.offset as u16, point.rank as u32, target);
            self.points_size += SIZE;
        }
    }
}

#[inline(always)]
fn encode<const SIZE: usize>(offset: u16, rank: u32, point: &mut [u8; SIZE]) {
    point[..2].copy_from_slice(&offset.to_le_bytes());
    point[2..].copy_from_slice(&rank.to_le_bytes()[..SIZE - 2]);
}

#[inline]
fn stride(usual: usize) -> usize {
    if buggify_at(BuggifyPoint::KeyByKey, "node-index-stride") { SHORT_STRIDE } else { usual }
}

/// Passes one entry of a node whose points have this size, and returns its number of items.
#[inline(always)]
fn skip_entry<const POINT_SIZE: usize>(entries: &mut &[u8]) -> Option<usize> {
    match POINT_SIZE {
        LEAF_POINT_SIZE => leaf::skip_item(entries).map(|()| 1),
        _ => branch::skip_subtree(entries),
    }
}

#[inline(always)]
fn count_items<const POINT_SIZE: usize>(mut entries: &[u8]) -> Option<usize> {
    let mut count = 0;
    while !entries.is_empty() {
        count += skip_entry::<POINT_SIZE>(&mut entries)?;
    }
    Some(count)
}

/// Returns a chunk's index, which may be empty, and its other bytes.
pub(crate) fn split_index(chunk: &[u8]) -> (&[u8], &[u8]) {
    chunk.split_at(EncodedNode::new(chunk).index_size())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::tree_node::put_sized;
    use super::*;

    fn encode(sizes: &[usize]) -> Vec<u8> {
        let mut items = Vec::new();
        for size in sizes {
            put_sized(&[], &mut items);
            put_sized(&vec![7; *size], &mut items);
        }
        items
    }

    proptest! {
        #[test]
        fn after_any_changes_each_point_is_the_start_of_an_item_and_near_the_next(
            changes in vec((any::<prop::sample::Index>(), 0..9_usize, vec(0..40_usize, 0..12)), 1..60)
        ) {
            let mut sizes = Vec::new();
            let mut node = Vec::new();
            for (at, removed_count, added) in changes {
                let start = at.index(sizes.len() + 1);
                let end = sizes.len().min(start + removed_count);
                let span = encode(&sizes[..start]).len()..encode(&sizes[..end]).len();
                let splice = Splice { span, bytes: encode(&added) };
                let mut index = NewIndex::empty();
                index.follow(EncodedNode::new(&node), &splice, true);
                sizes.splice(start..end, added);
                node = [index.as_bytes(), &encode(&sizes)].concat();

                let mut offsets = vec![0];
                for point in index.points().as_chunks::<LEAF_POINT_SIZE>().0.iter().map(Point::decode) {
                    prop_assert!(point.rank < sizes.len());
                    prop_assert_eq!(point.offset, encode(&sizes[..point.rank]).len());
                    offsets.push(point.offset);
                }
                prop_assert!(offsets.windows(2).all(|it| it[0] + LEAF_STRIDE / 2 <= it[1]));
                offsets.push(encode(&sizes).len());
                prop_assert!(offsets.windows(2).all(|it| it[1] < it[0] + 2 * LEAF_STRIDE));
            }
        }
    }
}
