//! Searches, edits and splits the leaves of the tree in their encoded form.

#![expect(clippy::big_endian_bytes, reason = "keys sort as bytes")]

use std::cmp::Ordering;

use super::splice::Splice;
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
    /// Returns the first eight bytes, padded with zeros. See `starts_below`.
    #[inline(always)]
    pub(super) fn prefix(&self) -> u64 {
        let mut prefix = [0; 8];
        prefix[..N].copy_from_slice(&self.head);
        match self.tail.get(..8 - N) {
            Some(start) => prefix[N..].copy_from_slice(start),
            None => prefix[N..][..self.tail.len()].copy_from_slice(self.tail),
        }
        u64::from_be_bytes(prefix)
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
pub(super) fn starts_below(encoded: &[u8], prefix: u64) -> bool {
    matches!(encoded.first_chunk::<9>(), Some(&[..0x80, ref start @ ..]) if u64::from_be_bytes(*start) < prefix)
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
fn skip_item(rest: &mut &[u8]) -> Result<()> {
    if let [key_size @ ..0x80, after @ ..] = *rest
        && let Some([value_size @ ..0x80, after @ ..]) = after.get(usize::from(*key_size)..)
        && let Some(after) = after.get(usize::from(*value_size)..)
    {
        *rest = after;
        return Ok(());
    }
    take_item(rest).map(drop)
}

/// Returns the size of the first `count` of the `len` items in `bytes`.
pub(super) fn size_of_items(bytes: &[u8], len: usize, count: usize) -> Result<usize> {
    if len <= count {
        return Ok(bytes.len());
    }
    let mut rest = bytes;
    (0..count).try_for_each(|_| skip_item(&mut rest)).map(|()| bytes.len() - rest.len())
}

/// Skips and counts the items with smaller keys. Also returns whether the key's own item is next.
#[inline]
pub(super) fn seek<const N: usize>(rest: &mut &[u8], key: &Key<'_, N>) -> Result<(usize, bool)> {
    let (mut count, mut items, prefix) = (0, *rest, key.prefix());
    let mut order = Ordering::Greater;
    while !items.is_empty() {
        if !starts_below(items, prefix) {
            order = key.compare(take_item(&mut &*items)?.0);
            if order.is_le() {
                break;
            }
        }
        skip_item(&mut items)?;
        count += 1;
    }
    *rest = items;
    Ok((count, order.is_eq()))
}

/// Merges sorted keys into a leaf of `len` items. Returns the change and the new length, if there is one.
pub(super) fn edit<'k, const N: usize>(
    bytes: &[u8],
    mut len: usize,
    keys: &[Key<'k, N>],
    editor: &mut Editor<'_, 'k, N>,
) -> Result<Option<(Splice, usize)>> {
    let (mut splice, mut value, mut rest) = (None, Vec::new(), bytes);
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
        let Splice { span, bytes: new } =
            splice.get_or_insert(Splice { span: start..start, bytes: Vec::new() });
        new.extend_from_slice(&bytes[span.end..start]);
        span.end = bytes.len() - rest.len();
        if is_put {
            new.reserve(N + key.tail.len() + value.len() + 8);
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
