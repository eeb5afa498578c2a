//! Keys that come and go while others page through them, and what a page must have then.
//!
//! A key is there from when its writer was told so until it sends the next write, or it is known not to
//! be. In between, and for ever after a write of unknown end, a page may have it or not. Each key has one
//! writer, so that nothing else can be true.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

/// All keys that were ever written, with what is known of them.
#[derive(Debug, Default)]
pub struct Shelf {
    keys: BTreeMap<Vec<u8>, Known>,
}

#[derive(Debug, Clone, Copy)]
struct Known {
    /// `None`: a write is under way, or nobody knows how one ended.
    is_there: Option<bool>,
    since_ns: u64,
}

/// What a client asked for, and what it was told.
#[derive(Debug, Clone, Copy)]
pub struct Page<'a> {
    /// The lower end of the range.
    pub min: Bound<&'a [u8]>,
    /// The upper end.
    pub max: Bound<&'a [u8]>,
    /// From the upper end down.
    pub is_reverse: bool,
    /// When the question left.
    pub asked_ns: u64,
    /// The answer, at the moment in which it is looked at.
    pub keys: &'a [Vec<u8>],
}

impl Shelf {
    /// A write of these keys is about to leave.
    pub fn change(&mut self, keys: &[Vec<u8>]) {
        for key in keys {
            self.keys.insert(key.clone(), Known { is_there: None, since_ns: 0 });
        }
    }

    /// The writer was told that the keys are there now, or that they are not.
    pub fn settle(&mut self, keys: &[Vec<u8>], is_there: bool, now_ns: u64) {
        for key in keys {
            self.keys.insert(key.clone(), Known { is_there: Some(is_there), since_ns: now_ns });
        }
    }

    /// Holds a page against what is known.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn check(&self, page: &Page<'_>) -> Result<(), String> {
        let Page { min, max, is_reverse, asked_ns, keys } = *page;
        let is_sorted = |pair: &[Vec<u8>]| match is_reverse {
            true => pair[1] < pair[0],
            false => pair[0] < pair[1],
        };
        if let Some(pair) = keys.windows(2).find(|pair| !is_sorted(pair)) {
            return Err(format!("has `{}` before `{}`", text(&pair[0]), text(&pair[1])));
        }
        // The next page begins behind the last key; an empty one says that there is nothing left.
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
            return Err(format!("has `{}`, which nobody ever wrote", text(key)));
        }
        for (key, known) in self.keys.iter().filter(|(key, _)| is_within(min, max, key)) {
            match (known.is_there.filter(|_| known.since_ns < asked_ns), shown.contains(key)) {
                (Some(true), false) => {
                    return Err(format!("lacks `{}`, which was there all the time", text(key)));
                }
                (Some(false), true) => {
                    return Err(format!("has `{}`, which was not there any more", text(key)));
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

    /// `a`, `c` and `e` are there since 10, `b` was there until then, `d` is being written.
    fn shelf() -> Shelf {
        let mut shelf = Shelf::default();
        shelf.change(&keys("a b c d e"));
        shelf.settle(&keys("a c e"), true, 10);
        shelf.settle(&keys("b"), false, 10);
        shelf
    }

    fn check(names: &str, asked_ns: u64, is_reverse: bool, expected: &str) {
        let keys = keys(names);
        let (min, max) = (Bound::Excluded(&b"a"[..]), Bound::Unbounded);
        let page = Page { min, max, is_reverse, asked_ns, keys: &keys };
        let verdict = shelf().check(&page).err().unwrap_or_default();
        assert_eq!(verdict, expected, "{names}");
    }

    #[test]
    fn a_page_has_what_it_must_and_may_have_the_rest() {
        for good in ["c", "c e", "c d", "c d e"] {
            check(good, 11, false, "");
        }
        check("e d c", 11, true, "");
        check("e", 11, true, "");
        check("", 10, false, ""); // All of them may have come since.
        check("b e", 10, false, "");
        check("", 11, false, "lacks `c`, which was there all the time");
        check("d", 11, false, "lacks `c`, which was there all the time");
        check("e c", 11, false, "has `e` before `c`");
        check("c c", 11, false, "has `c` before `c`");
        check("c e", 11, true, "has `c` before `e`");
        check("c", 11, true, "lacks `e`, which was there all the time");
        check("b c", 11, false, "has `b`, which was not there any more");
        check("a c", 11, false, "has `a`, which is not in the range");
        check("c x", 11, false, "has `x`, which nobody ever wrote");
    }
}
