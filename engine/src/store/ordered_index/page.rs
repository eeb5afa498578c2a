//! A page of the ordered index: sorted keys with prefix compression.
//!
//! ```text
//! one entry after another, each
//!      0     …  shared   varint: length of the prefix shared with the previous key
//!      …     …  size     varint: length of the suffix
//!      …     …  rest     the suffix
//! ```
//!
//! A search compares each byte at most once. It tracks the common prefix of the search key and the
//! current entry, and `shared` alone then orders most of the following entries.

use std::cmp::Ordering;
use std::ops::{ControlFlow, Range};

use crate::format::varint;

/// Spare capacity added when a page grows, in bytes.
pub(super) const SPARE_SIZE: usize = 64;

/// The encoded entries of a page.
#[derive(Default)]
pub(super) struct Page(Vec<u8>);

/// One entry, as offsets into its page.
#[derive(Clone, Copy)]
struct Entry {
    start: usize,
    /// Length of the prefix shared with the previous key.
    shared: usize,
    /// Offset of the suffix.
    rest: usize,
    end: usize,
}

/// The position of a key, or its insertion point.
struct Position {
    at: usize,
    /// Length of the prefix shared with the previous key.
    shared: usize,
    /// The key's own entry or its successor, with the length of the common prefix.
    next: Option<(Entry, usize)>,
    is_present: bool,
}

impl Page {
    /// Returns the size of the entries, in bytes.
    pub(super) fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the allocated size, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.0.capacity() as u64
    }

    /// Adds a key. Returns whether it is now the last key.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        let Position { at, shared, next, is_present } = self.find(key);
        assert!(!is_present, "a key is inserted once");
        let mut new = Vec::with_capacity(key.len() + 2 * varint::VARINT_SIZE_MAX);
        write_head(shared, key.len() - shared, &mut new);
        new.extend_from_slice(&key[shared..]);
        let end = match next {
            None => at,
            // The successor shares at least as much with the new key as with its old predecessor.
            Some((next, shared)) => {
                let rest = next.rest + shared - next.shared;
                write_head(shared, next.end - rest, &mut new);
                rest
            }
        };
        self.replace(at..end, &new);
        next.is_none()
    }

    /// Removes a key.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let found = self.find(key);
        let (Some((entry, _)), true) = (found.next, found.is_present) else {
            panic!("a removed key is present")
        };
        let mut new = Vec::new();
        let end = match self.entry(entry.end) {
            None => entry.end,
            Some(next) => {
                // The successor must now store the bytes that it shared only with the removed key.
                let shared = entry.shared.min(next.shared);
                let unshared = next.shared - shared;
                write_head(shared, unshared + next.end - next.rest, &mut new);
                new.extend_from_slice(&self.0[entry.rest..entry.rest + unshared]);
                next.rest
            }
        };
        self.replace(entry.start..end, &new);
    }

    /// Calls `visit` for each key in order until it breaks.
    pub(super) fn walk(&self, mut visit: impl FnMut(&[u8]) -> ControlFlow<()>) -> ControlFlow<()> {
        let mut key = Vec::new();
        let mut at = 0;
        while let Some(entry) = self.entry(at) {
            self.decode_key(&mut key, entry);
            visit(&key)?;
            at = entry.end;
        }
        ControlFlow::Continue(())
    }

    /// Like `walk`, in reverse order.
    pub(super) fn walk_back(
        &self,
        mut visit: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let mut keys = Vec::new();
        let mut ends = vec![0];
        self.walk(|key| {
            keys.extend_from_slice(key);
            ends.push(keys.len());
            ControlFlow::Continue(())
        })?;
        ends.windows(2).rev().try_for_each(|ends| visit(&keys[ends[0]..ends[1]]))
    }

    /// Splits off the upper half of the keys and returns it with its floor. If `is_last`, splits
    /// off only the last key, so that sequential insertion leaves pages full. Returns `None` if
    /// there is only one key.
    pub(super) fn split(&mut self, is_last: bool) -> Option<(Box<[u8]>, Page)> {
        let mut key = Vec::new();
        let mut at = 0;
        while let Some(entry) = self.entry(at) {
            self.decode_key(&mut key, entry);
            let is_upper_half = self.size() / 2 <= at && !is_last;
            if at != 0 && (is_upper_half || entry.end == self.size()) {
                let mut upper = Vec::with_capacity(key.len() + self.size() - at + SPARE_SIZE);
                write_head(0, key.len(), &mut upper);
                upper.extend_from_slice(&key);
                upper.extend_from_slice(&self.0[entry.end..]);
                self.replace(at..self.size(), &[]);
                // The shortest prefix that sorts after the previous key.
                key.truncate(entry.shared + 1);
                return Some((key.into(), Page(upper)));
            }
            at = entry.end;
        }
        None
    }

    /// Appends the keys of `upper`, which must all sort after this page's keys.
    pub(super) fn append(&mut self, upper: &Page) {
        let Some(first) = upper.entry(0) else { return };
        let mut last = Vec::new();
        let mut at = 0;
        while let Some(entry) = self.entry(at) {
            self.decode_key(&mut last, entry);
            at = entry.end;
        }
        let shared = common_size(&last, &upper.0[first.rest..first.end]);
        let mut new = Vec::with_capacity(upper.size());
        write_head(shared, first.end - first.rest - shared, &mut new);
        new.extend_from_slice(&upper.0[first.rest + shared..]);
        self.replace(at..at, &new);
    }

    fn find(&self, key: &[u8]) -> Position {
        let mut at = 0;
        let mut shared = 0;
        while let Some(entry) = self.entry(at) {
            let (side, common) = match entry.shared.cmp(&shared) {
                // This entry matches its predecessor at the byte where the search key is larger.
                Ordering::Greater => (Ordering::Less, shared),
                // This entry is larger than its predecessor at a byte where the search key matches.
                Ordering::Less => (Ordering::Greater, entry.shared),
                Ordering::Equal => {
                    let theirs = &self.0[entry.rest..entry.end];
                    let ours = &key[shared..];
                    let common = common_size(theirs, ours);
                    (theirs.get(common).cmp(&ours.get(common)), shared + common)
                }
            };
            if side != Ordering::Less {
                let is_present = side == Ordering::Equal;
                return Position { at, shared, next: Some((entry, common)), is_present };
            }
            shared = common;
            at = entry.end;
        }
        Position { at, shared, next: None, is_present: false }
    }

    #[inline] // A search decodes dozens of entries.
    fn entry(&self, start: usize) -> Option<Entry> {
        let mut left = &self.0[start..];
        if let [shared @ ..0x80, size @ ..0x80, ..] = *left {
            // Fast path: both varints have one byte.
            let rest = start + 2;
            let shared = usize::from(shared);
            let size = usize::from(size);
            return Some(Entry { start, shared, rest, end: rest + size });
        }
        if left.is_empty() {
            return None;
        }
        let mut number = || varint::read(&mut left).expect("a page has whole entries") as usize;
        let shared = number();
        let size = number();
        let rest = self.0.len() - left.len();
        Some(Entry { start, shared, rest, end: rest + size })
    }

    /// Turns the previous key in `key` into the key of `entry`.
    fn decode_key(&self, key: &mut Vec<u8>, entry: Entry) {
        key.truncate(entry.shared);
        key.extend_from_slice(&self.0[entry.rest..entry.end]);
    }

    fn replace(&mut self, range: Range<usize>, new: &[u8]) {
        let size = self.size() - range.len() + new.len();
        if self.0.capacity() < size {
            self.0.reserve_exact(size + SPARE_SIZE - self.size());
        }
        let old = self.size();
        let end = range.start + new.len();
        self.0.resize(old.max(size), 0);
        self.0.copy_within(range.end..old, end);
        self.0[range.start..end].copy_from_slice(new);
        self.0.truncate(size);
        if size == 0 {
            self.0 = Vec::new();
        } else if size + 2 * SPARE_SIZE < self.0.capacity() {
            self.0.shrink_to(size + SPARE_SIZE);
        }
    }
}

fn write_head(shared: usize, size: usize, target: &mut Vec<u8>) {
    varint::write(shared as u64, target);
    varint::write(size as u64, target);
}

/// Returns the length of the common prefix of two keys.
fn common_size(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}
