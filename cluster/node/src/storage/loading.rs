//! Tracks which shards are not loaded into the store yet after a restart, and which to load next.

use std::cell::RefCell;
use std::collections::BTreeSet;

/// The groups whose keys are not in the store yet.
#[derive(Debug, Default, evenkeel_derive::Tables)]
pub(crate) struct Loading {
    unloaded: RefCell<BTreeSet<u32>>,
    /// The unloaded groups that a request waits for.
    wanted: RefCell<BTreeSet<u32>>,
}

impl Loading {
    pub(crate) fn new(unloaded: BTreeSet<u32>) -> Loading {
        Loading { unloaded: RefCell::new(unloaded), wanted: RefCell::default() }
    }

    /// Returns the number of groups that are not loaded.
    pub(crate) fn count(&self) -> usize {
        self.unloaded.borrow().len()
    }

    /// Returns whether a group is not loaded yet.
    pub(crate) fn contains(&self, group: u32) -> bool {
        self.unloaded.borrow().contains(&group)
    }

    /// Moves a group to the front of the queue. Returns `false` if it is loaded already.
    pub(crate) fn prioritize(&self, group: u32) -> bool {
        let is_unloaded = self.contains(group);
        if is_unloaded {
            self.wanted.borrow_mut().insert(group);
        }
        is_unloaded
    }

    /// Returns the group to load next.
    pub(crate) fn next(&self) -> Option<u32> {
        let wanted = self.wanted.borrow().first().copied();
        wanted.or_else(|| self.unloaded.borrow().first().copied())
    }

    /// Records that all keys of a group are in the store.
    pub(crate) fn finish(&self, group: u32) {
        self.wanted.borrow_mut().remove(&group);
        self.unloaded.borrow_mut().remove(&group);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_that_a_request_waits_for_is_loaded_first() {
        let loading = Loading::new((1..=4).collect());
        assert_eq!(loading.next(), Some(1));
        assert!(loading.prioritize(3) && !loading.prioritize(9));
        let order = std::iter::from_fn(|| loading.next().inspect(|group| loading.finish(*group)));
        assert_eq!(order.collect::<Vec<_>>(), [3, 1, 2, 4]);
        assert!(!loading.prioritize(3), "group 3 is already loaded");
    }
}
