//! Checks the pages of range scans over keys that are concurrently written and deleted.
//!
//! A key's presence or absence is certain from the acknowledgement of a write until the next write
//! is sent. While a write is in flight, and forever after a write with unknown outcome, a page may
//! or may not contain the key. Each key has a single writer, so there are no other cases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

/// The known state of every key that was ever written.
#[derive(Debug, Default)]
pub struct RangeChecker {
    keys: BTreeMap<Vec<u8>, KeyState>,
}

#[derive(Debug, Clone, Copy)]
struct KeyState {
    /// `None` if a write is in flight or its outcome is unknown.
    exists: Option<bool>,
    since_ns: u64,
}

/// A range request and its reply.
#[derive(Debug, Clone, Copy)]
pub struct Page<'a> {
    /// The lower bound of the range.
    pub min: Bound<&'a [u8]>,
    /// The upper bound of the range.
    pub max: Bound<&'a [u8]>,
    /// True for descending order.
    pub is_reverse: bool,
    /// When the request was sent.
    pub asked_ns: u64,
    /// The keys returned. The reply must be checked as soon as it is received.
    pub keys: &'a [Vec<u8>],
}

impl RangeChecker {
    /// Records that a write of these keys is about to be sent.
    pub fn begin_write(&mut self, keys: &[Vec<u8>]) {
        for key in keys {
            self.keys.insert(key.clone(), KeyState { exists: None, since_ns: 0 });
        }
    }

    /// Records that the write was acknowledged, and whether the keys now exist.
    pub fn end_write(&mut self, keys: &[Vec<u8>], exists: bool, now_ns: u64) {
        for key in keys {
            self.keys.insert(key.clone(), KeyState { exists: Some(exists), since_ns: now_ns });
        }
    }

    /// Checks a page against the known state.
    ///
    /// # Errors
    /// The page is unsorted, has a key that it must not have, or lacks one that it must have.
    pub fn check(&self, page: &Page<'_>) -> Result<(), String> {
        let Page { min, max, is_reverse, asked_ns, keys } = *page;
        let is_sorted = |pair: &[Vec<u8>]| match is_reverse {
            true => pair[1] < pair[0],
            false => pair[0] < pair[1],
        };
        if let Some(pair) = keys.windows(2).find(|pair| !is_sorted(pair)) {
            return Err(format!("has `{}` before `{}`", text(&pair[0]), text(&pair[1])));
        }
        // The page covers the range only up to its last key. An empty page means that no keys
        // remain.
        let (min, max) = match keys.last() {
            Some(last) if is_reverse => (Bound::Included(&last[..]), max),
            Some(last) => (min, Bound::Included(&last[..])),
            None => (min, max),
        };
        let shown: BTreeSet<&Vec<u8>> = keys.iter().collect();
        if let Some(key) = keys.iter().find(|key| !is_within(page.min, page.max, key)) {
            return Err(format!("has `{}`, which is not in the range", text(key)));
        }
        if let Some(key) = keys.iter().find(|key| !self.keys.contains_key(*key)) {
            return Err(format!("has `{}`, which was never written", text(key)));
        }
        for (key, state) in self.keys.iter().filter(|(key, _)| is_within(min, max, key)) {
            match (state.exists.filter(|_| state.since_ns < asked_ns), shown.contains(key)) {
                (Some(true), false) => {
                    return Err(format!("lacks `{}`, which existed throughout", text(key)));
                }
                (Some(false), true) => {
                    return Err(format!("has `{}`, which was deleted", text(key)));
                }
                _ => (),
            }
        }
        Ok(())
    }
}

fn is_within(min: Bound<&[u8]>, max: Bound<&[u8]>, key: &[u8]) -> bool {
    RangeBounds::<[u8]>::contains(&(min, max), key)
}

fn text(key: &[u8]) -> String {
    key.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str) -> Vec<Vec<u8>> {
        names.split_whitespace().map(|name| name.as_bytes().to_vec()).collect()
    }

    /// `a`, `c` and `e` exist since time 10, `b` was deleted at time 10, and `d` is being written.
    fn range_checker() -> RangeChecker {
        let mut range_checker = RangeChecker::default();
        range_checker.begin_write(&keys("a b c d e"));
        range_checker.end_write(&keys("a c e"), true, 10);
        range_checker.end_write(&keys("b"), false, 10);
        range_checker
    }

    fn check(names: &str, asked_ns: u64, is_reverse: bool, expected: &str) {
        let keys = keys(names);
        let min = Bound::Excluded(&b"a"[..]);
        let max = Bound::Unbounded;
        let page = Page { min, max, is_reverse, asked_ns, keys: &keys };
        let verdict = range_checker().check(&page).err().unwrap_or_default();
        assert_eq!(verdict, expected, "{names}");
    }

    #[test]
    fn a_page_must_have_the_certain_keys_and_may_have_the_uncertain_ones() {
        for good in ["c", "c e", "c d", "c d e"] {
            check(good, 11, false, "");
        }
        check("e d c", 11, true, "");
        check("e", 11, true, "");
        check("", 10, false, ""); // All keys may have been written after the request.
        check("b e", 10, false, "");
        check("", 11, false, "lacks `c`, which existed throughout");
        check("d", 11, false, "lacks `c`, which existed throughout");
        check("e c", 11, false, "has `e` before `c`");
        check("c c", 11, false, "has `c` before `c`");
        check("c e", 11, true, "has `c` before `e`");
        check("c", 11, true, "lacks `e`, which existed throughout");
        check("b c", 11, false, "has `b`, which was deleted");
        check("a c", 11, false, "has `a`, which is not in the range");
        check("c x", 11, false, "has `x`, which was never written");
    }
}
