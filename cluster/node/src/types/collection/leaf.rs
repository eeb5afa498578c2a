//! Searches, edits and splits the leaves of the tree in their encoded form.

use std::cmp::Ordering;

use super::tree_node::{Subtree, TreeNode, put_number, put_sized, take_sized};
use super::{Result, damaged};

/// A larger leaf is split, unless it has one item.
pub(super) const LEAF_SIZE_MAX: usize = 2048;
/// Leaves that are built together have space for some more items.
const BUILT_SIZE: usize = LEAF_SIZE_MAX / 8 * 7;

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
    #[inline(always)]
    pub(super) fn compare(&self, stored: &[u8]) -> Ordering {
        match stored.split_first_chunk::<N>() {
            Some((head, tail)) => self.head.cmp(head).then_with(|| compare(self.tail, tail)),
            None => self.head.iter().cmp(stored),
        }
    }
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

/// Returns the size of the first `count` of the `len` items in `bytes`.
pub(super) fn size_of_items(bytes: &[u8], len: usize, count: usize) -> Result<usize> {
    if len <= count {
        return Ok(bytes.len());
    }
    let mut rest = bytes;
    (0..count).try_for_each(|_| take_item(&mut rest).map(drop)).map(|()| bytes.len() - rest.len())
}

/// Skips and counts the items with smaller keys. Also returns whether the key's own item is next.
#[inline]
pub(super) fn seek<const N: usize>(rest: &mut &[u8], key: &Key<'_, N>) -> Result<(usize, bool)> {
    let (mut count, mut next) = (0, *rest);
    while !next.is_empty() {
        match key.compare(take_item(&mut next)?.0) {
            Ordering::Greater => (count, *rest) = (count + 1, next),
            order => return Ok((count, order.is_eq())),
        }
    }
    Ok((count, false))
}

/// Merges sorted keys into a leaf of `len` items. Returns its bytes and its length, if it changes.
pub(super) fn edit<'k, const N: usize>(
    bytes: &[u8],
    mut len: usize,
    keys: &[Key<'k, N>],
    editor: &mut Editor<'_, 'k, N>,
) -> Result<Option<(Vec<u8>, usize)>> {
    let (mut new, mut value, mut rest, mut copied) = (None, Vec::new(), bytes, 0);
    for equal in keys.chunk_by(|one, other| (one.head, one.tail) == (other.head, other.tail)) {
        let (key, (_, exists)) = (&equal[0], seek(&mut rest, &equal[0])?);
        let start = bytes.len() - rest.len();
        let old = if exists { Some(take_item(&mut rest)?.1) } else { None };
        value.clear();
        let is_put = match editor(equal, old, &mut value)? {
            Edit::Put(()) => true,
            Edit::Remove if exists => false,
            Edit::Remove | Edit::Keep => continue,
        };
        let new = new.get_or_insert_with(|| {
            Vec::with_capacity(bytes.len() + key.tail.len() + value.len() + 16)
        });
        new.extend_from_slice(&bytes[copied..start]);
        copied = bytes.len() - rest.len();
        if is_put {
            put_number((N + key.tail.len()) as u64, new);
            new.extend_from_slice(&key.head);
            new.extend_from_slice(key.tail);
            put_sized(&value, new);
        }
        len = (len + usize::from(is_put)).checked_sub(exists.into()).ok_or_else(damaged)?;
    }
    let Some(mut new) = new else { return Ok(None) };
    new.extend_from_slice(&bytes[copied..]);
    Ok(Some((new, len)))
}

/// Divides items into leaves of similar sizes. One of them ends at the offset `boundary`.
pub(super) fn split(bytes: &[u8], boundary: usize) -> Result<Vec<Subtree<'static>>> {
    let (mut leaves, mut last_key) = (Vec::new(), &[][..]);
    for mut rest in [&bytes[..boundary], &bytes[boundary..]] {
        while !rest.is_empty() {
            let (start, mut len) = (rest, 1);
            let count =
                if start.len() < LEAF_SIZE_MAX { 1 } else { start.len().div_ceil(BUILT_SIZE) };
            let (first_key, _) = take_item(&mut rest)?;
            let separator = separator(std::mem::replace(&mut last_key, first_key), first_key);
            while start.len() - rest.len() < start.len() / count {
                let mut next = rest;
                let (key, _) = take_item(&mut next)?;
                if LEAF_SIZE_MAX <= start.len() - next.len() {
                    break;
                }
                (rest, last_key, len) = (next, key, len + 1);
            }
            let node = TreeNode::Leaf(start[..start.len() - rest.len()].to_vec().into());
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
