//! Belady's optimal policy (1966) for entries of equal size, with bypass: a key whose next use is
//! later than that of every cached key is not admitted.
//!
//! Invariant: no cache of the same capacity has more hits on the trace.

use std::collections::{BTreeMap, BTreeSet};

/// Returns the number of hits with a capacity of `capacity` keys.
pub(super) fn hits(keys: &[u64], capacity: usize) -> u64 {
    let mut next_use = vec![usize::MAX; keys.len()];
    let mut seen: BTreeMap<u64, usize> = BTreeMap::new();
    for (index, key) in keys.iter().enumerate().rev() {
        next_use[index] = seen.insert(*key, index).unwrap_or(usize::MAX);
    }
    // The cached keys, identified by the index of their next use.
    let mut cached: BTreeSet<usize> = BTreeSet::new();
    let mut hits = 0;
    for (index, next) in next_use.into_iter().enumerate() {
        hits += u64::from(cached.remove(&index));
        if next != usize::MAX {
            cached.insert(next);
            if capacity < cached.len() {
                cached.pop_last();
            }
        }
    }
    hits
}

#[cfg(test)]
mod tests;
