//! Checks the order between a connection's reads and writes of different keys.
//!
//! A pipeline reads counters, increments another one, and reads them again. Of two such increments one
//! is first. So the reads after them cannot both miss the other increment, and the reads before them
//! cannot both see it. These are the store-buffering and load-buffering tests of memory models.

use std::collections::{BTreeMap, VecDeque};

/// A pipeline is compared with this many earlier ones. Only concurrent ones can conflict.
const KEPT_COUNT: usize = 32;

/// The replies to one pipeline.
#[derive(Debug)]
pub(crate) struct Increment {
    pub(crate) counter: usize,
    pub(crate) value: usize,
    /// The values of other counters. A failed read has no entry.
    pub(crate) before: BTreeMap<usize, usize>,
    pub(crate) after: BTreeMap<usize, usize>,
}

#[derive(Debug, Default)]
pub(crate) struct ConnectionOrderChecker {
    recent: VecDeque<Increment>,
}

impl ConnectionOrderChecker {
    pub(crate) fn check(&mut self, new: Increment) -> Result<(), String> {
        if let Some(old) = self.recent.iter().find(|old| old.precedes(&new) && new.precedes(old)) {
            return Err(format!("each of two pipelines precedes the other: {old:?} and {new:?}"));
        }
        self.recent.truncate(KEPT_COUNT - 1);
        self.recent.push_front(new);
        Ok(())
    }
}

impl Increment {
    fn precedes(&self, other: &Increment) -> bool {
        self.after.get(&other.counter).is_some_and(|seen| *seen < other.value)
            || other.before.get(&self.counter).is_some_and(|seen| self.value <= *seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each of two clients sets its counter to 1, and reads the other's before and after.
    fn is_allowed(reads: [(usize, usize); 2]) -> bool {
        let mut checker = ConnectionOrderChecker::default();
        reads.into_iter().enumerate().all(|(counter, (before, after))| {
            let [before, after] = [before, after].map(|it| BTreeMap::from([(1 - counter, it)]));
            checker.check(Increment { counter, value: 1, before, after }).is_ok()
        })
    }

    #[test]
    fn two_increments_cannot_both_be_first_or_both_be_last() {
        assert!(is_allowed([(0, 0), (1, 1)]) && is_allowed([(0, 1), (0, 1)]));
        assert!(!is_allowed([(0, 0), (0, 0)]) && !is_allowed([(1, 1), (1, 1)]));
    }
}
