//! Searches, edits and splits the leaves of the tree in their encoded form.

#![expect(clippy::big_endian_bytes, reason = "keys sort as bytes")]

use std::cmp::Ordering;
use std::ops::Range;

use super::node_index::{EncodedNode, LEAF_POINT_SIZE};
use super::splice::Splice;
use super::tree_node::{Subtree, TreeNode, put_number, put_sized, take_sized};
use super::{Result, damaged};

/// The size of a full leaf. It is a size class of the allocator.
pub(super) const LEAF_SIZE_MAX: usize = 2048;
/// The part of that which is left for the index.
const INDEX_SIZE: usize = 40;
/// A leaf whose items reach this size is split, unless it has only one.
pub(super) const ITEMS_SIZE_MAX: usize = LEAF_SIZE_MAX - INDEX_SIZE;
/// Leaves that are built together have space for some more items.
const BUILT_SIZE: usize = LEAF_SIZE_MAX / 8 * 7 - INDEX_SIZE;

/// A key in two parts, so that a hash or a score need not be joined to its name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key<'k, const N: usize> {
    pub(super) head: [u8; N],
    pub(super) tail: &'k [u8],
    /// The caller's number for the key. It orders equal keys.
    pub(super) index: u32,
}

/// What becomes of an item.
pub(crate) enum Edit<T = ()> {
    Keep,
    Put(T),
    Remove,
}

/// Gets the occurrences of a key and its value. For a put, it writes the new value to the buffer.
pub(super) type Editor<'f, 'k, const N: usize> =
    dyn FnMut(&[Key<'k, N>], Option<&[u8]>, &mut Vec<u8>) -> Result<Edit> + 'f;

impl<'k> Key<'k, 0> {
    pub(super) fn whole(tail: &'k [u8]) -> Self {
        Key { head: [], tail, index: 0 }
    }
}

impl<const N: usize> Key<'_, N> {
    /// Returns the first eight bytes, padded with zeros. See `starts_below`.
    #[inline(always)]
    fn prefix(&self) -> u64 {
        let mut prefix = [0; 8];
        prefix[..N].copy_from_slice(&self.head);
        match self.tail.get(..8 - N) {
            Some(start) => prefix[N..].copy_from_slice(start),
            None => prefix[N..][..self.tail.len()].copy_from_slice(self.tail),
        }
        u64::from_be_bytes(prefix)
    }

    /// Returns a test of whether an item or a subtree starts at or before this key.
    #[inline(always)]
    pub(super) fn reaches(&self) -> impl Fn(&[u8]) -> bool {
        let prefix = self.prefix();
        #[inline(always)]
        move |mut entry: &[u8]| {
            starts_below(entry, prefix)
                || !starts_above(entry, prefix)
                    && take_sized(&mut entry).is_some_and(|start| self.compare(start).is_ge())
        }
    }

    #[inline(always)]
    pub(super) fn compare(&self, stored: &[u8]) -> Ordering {
        match stored.split_first_chunk::<N>() {
            Some((head, tail)) => self.head.cmp(head).then_with(|| compare(self.tail, tail)),
            None => self.head.iter().cmp(stored),
        }
    }
}

/// Returns `true` only if the key at the start of `encoded`, after its size, is less than a key with this prefix. That
/// settles most steps of a search. The bytes after a shorter key can only make the result `false`.
#[inline(always)]
fn starts_below(encoded: &[u8], prefix: u64) -> bool {
    matches!(encoded.first_chunk::<9>(), Some(&[..0x80, ref start @ ..]) if u64::from_be_bytes(*start) < prefix)
}

/// Returns `true` only if that key is greater than a key with this prefix.
#[inline(always)]
fn starts_above(encoded: &[u8], prefix: u64) -> bool {
    let Some(&[size @ 1..0x80, ref start @ ..]) = encoded.first_chunk::<9>() else { return false };
    let foreign_bits = u64::MAX.unbounded_shr(8 * u32::from(size));
    prefix < u64::from_be_bytes(*start) & !foreign_bits
}

/// The first bytes usually decide, without a call of `memcmp`.
#[inline(always)]
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    match one.first_chunk::<8>().zip(other.first_chunk()) {
        Some((one, other)) if one != other => one.cmp(other),
        _ => one.cmp(other),
    }
}

/// Reads the key and the value of the next item.
#[inline(always)]
pub(super) fn take_item<'n>(rest: &mut &'n [u8]) -> Result<(&'n [u8], &'n [u8])> {
    take_sized(rest).and_then(|key| Some((key, take_sized(rest)?))).ok_or_else(damaged)
}

/// Like `take_item`, without the result.
#[inline(always)]
pub(super) fn skip_item(rest: &mut &[u8]) -> Option<()> {
    if let [key_size @ ..0x80, after @ ..] = *rest
        && let Some([value_size @ ..0x80, after @ ..]) = after.get(usize::from(*key_size)..)
        && let Some(after) = after.get(usize::from(*value_size)..)
    {
        *rest = after;
        return Some(());
    }
    take_sized(rest)?;
    take_sized(rest).map(drop)
}

/// Returns the size of a leaf's items as a percentage of that of a full leaf.
pub(super) fn fill_percent(size: usize) -> usize {
    100 * size / LEAF_SIZE_MAX
}

/// Returns where the item with this rank starts in a leaf of `len` items, or else where they end.
pub(super) fn offset_of(leaf: EncodedNode<'_>, len: usize, rank: usize) -> Result<usize> {
    if len <= rank {
        return Ok(leaf.entries.len());
    }
    let (start, rest) = leaf.bisect::<LEAF_POINT_SIZE>(|point, _| point.rank <= rank);
    offset_after(leaf, rest, rank - start.rank)
}

/// Returns where the items with these ranks are in a leaf of `len` items.
pub(super) fn span_of(
    leaf: EncodedNode<'_>,
    len: usize,
    ranks: &Range<usize>,
) -> Result<Range<usize>> {
    let start = offset_of(leaf, len, ranks.start)?;
    if len <= ranks.end {
        return Ok(start..leaf.entries.len());
    }
    Ok(start..offset_after(leaf, &leaf.entries[start..], ranks.len())?)
}

/// Returns the offset in a leaf after `count` items of `rest`, which reaches to its end.
fn offset_after(leaf: EncodedNode<'_>, mut rest: &[u8], count: usize) -> Result<usize> {
    (0..count).try_for_each(|_| skip_item(&mut rest)).ok_or_else(damaged)?;
    Ok(leaf.entries.len() - rest.len())
}

/// Returns the number of smaller keys in a leaf of `len` items, and the key's value.
#[inline]
pub(super) fn find<'l, const N: usize>(
    leaf: EncodedNode<'l>,
    len: usize,
    key: &Key<'_, N>,
) -> Result<(usize, Option<&'l [u8]>)> {
    let is_reached = key.reaches();
    let (start, mut rest) = leaf.bisect::<LEAF_POINT_SIZE>(|_, item| is_reached(item));
    let (count, exists) = seek(&mut rest, key)?;

    let rank = start.rank + count;
    if len < rank + usize::from(exists) {
        return Err(damaged());
    }
    Ok((rank, if exists { Some(take_item(&mut rest)?.1) } else { None }))
}

/// Skips and counts the items with smaller keys. Also returns whether the key's own item is next.
#[inline]
fn seek<const N: usize>(rest: &mut &[u8], key: &Key<'_, N>) -> Result<(usize, bool)> {
    let mut count = 0;
    let mut items = *rest;
    let prefix = key.prefix();
    let mut order = Ordering::Greater;
    while !items.is_empty() {
        if !starts_below(items, prefix) {
            order = key.compare(take_item(&mut &*items)?.0);
            if order.is_le() {
                break;
            }
        }
        skip_item(&mut items).ok_or_else(damaged)?;
        count += 1;
    }
    *rest = items;
    Ok((count, order.is_eq()))
}

/// Merges sorted keys into a leaf of `len` items. Returns the change and the new length, if there is one.
pub(super) fn edit<'k, const N: usize>(
    leaf: EncodedNode<'_>,
    mut len: usize,
    keys: &[Key<'k, N>],
    editor: &mut Editor<'_, 'k, N>,
) -> Result<Option<(Splice, usize)>> {
    let bytes = leaf.entries;
    let mut splice = None;
    let mut value = Vec::new();
    let mut rest = bytes;
    for equal in keys.chunk_by(|one, other| (one.head, one.tail) == (other.head, other.tail)) {
        let key = &equal[0];
        let is_reached = key.reaches();
        let (_, nearer) = leaf.bisect::<LEAF_POINT_SIZE>(|_, item| is_reached(item));
        if nearer.len() < rest.len() {
            rest = nearer;
        }
        let (_, exists) = seek(&mut rest, key)?;

        let start = bytes.len() - rest.len();
        let old = if exists { Some(take_item(&mut rest)?.1) } else { None };
        value.clear();
        let is_put = match editor(equal, old, &mut value)? {
            Edit::Put(()) => true,
            Edit::Remove if exists => false,
            Edit::Remove | Edit::Keep => continue,
        };
        // The capacity suffices if this is the only change, also for a copy of the index that may be appended.
        let capacity = N + key.tail.len() + value.len() + 8 + INDEX_SIZE;
        let capacity = if keys.len() == 1 { capacity } else { capacity.max(LEAF_SIZE_MAX / 4) };
        let Splice { span, bytes: new } = splice.get_or_insert_with(|| Splice {
            span: start..start,
            bytes: Vec::with_capacity(capacity),
        });
        new.extend_from_slice(&bytes[span.end..start]);
        span.end = bytes.len() - rest.len();
        if is_put {
            put_number((N + key.tail.len()) as u64, new);
            new.extend_from_slice(&key.head);
            new.extend_from_slice(key.tail);
            put_sized(&value, new);
        }
        len = (len + usize::from(is_put)).checked_sub(exists.into()).ok_or_else(damaged)?;
    }
    Ok(splice.map(|splice| (splice, len)))
}

/// Divides items into leaves of similar sizes. One of them ends at the offset `boundary`.
pub(super) fn split(bytes: &[u8], boundary: usize) -> Result<Vec<Subtree<'static>>> {
    let mut leaves = Vec::new();
    let mut last_key = &[][..];
    for mut rest in [&bytes[..boundary], &bytes[boundary..]] {
        while !rest.is_empty() {
            let start = rest;
            let mut len = 1;
            let count =
                if start.len() < ITEMS_SIZE_MAX { 1 } else { start.len().div_ceil(BUILT_SIZE) };
            let (first_key, _) = take_item(&mut rest)?;
            let separator = separator(std::mem::replace(&mut last_key, first_key), first_key);
            while start.len() - rest.len() < start.len() / count {
                let mut next = rest;
                let (key, _) = take_item(&mut next)?;
                if ITEMS_SIZE_MAX <= start.len() - next.len() {
                    break;
                }
                (rest, last_key, len) = (next, key, len + 1);
            }
            let node = TreeNode::NewLeaf(start[..start.len() - rest.len()].to_vec());
            leaves
                .push(Subtree { separator: separator.to_vec().into(), ..Subtree::new(node, len) });
        }
    }
    Ok(leaves)
}

/// Returns the shortest prefix of `upper` that is greater than `lower`.
fn separator<'k>(lower: &[u8], upper: &'k [u8]) -> &'k [u8] {
    let shared = lower.iter().zip(upper).take_while(|(one, other)| one == other).count();
    &upper[..upper.len().min(shared + 1)]
}
