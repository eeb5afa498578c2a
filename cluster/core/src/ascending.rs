//! A map for `u64` keys that arrive mostly in ascending order and without gaps, such as log indexes
//! or the block numbers of a segment.
//!
//! Every write passes through several of these maps. Entries are added at the end and removed at
//! the front, where a tree is slowest.
//!
//! **Invariant.** Entries are sorted by key, and keys are unique.

use alloc::collections::VecDeque;
use core::ops::Index;

/// Largest allocation that an empty map keeps, in bytes. A node has several maps for each of
/// thousands of shards.
const EMPTY_CAPACITY_BYTES_MAX: usize = 4096;

/// A sorted map backed by a deque.
///
/// Looking up a key after the last gap, appending and removing the first key take constant time.
/// Other lookups are logarithmic and other changes are linear.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ascending<V>(VecDeque<(u64, V)>);

impl<V> Default for Ascending<V> {
    fn default() -> Ascending<V> {
        Ascending(VecDeque::new())
    }
}

impl<V> Ascending<V> {
    /// Returns the position of `key`, or as an error the position where it would be inserted.
    fn search(&self, key: u64) -> Result<usize, usize> {
        let distance = self.last().and_then(|last| last.checked_sub(key)).ok_or(self.0.len())?;
        match (self.0.len() - 1).checked_sub(distance as usize) {
            Some(at) if self.0[at].0 == key => Ok(at),
            Some(_) | None => self.0.binary_search_by_key(&key, |(key, _)| *key),
        }
    }

    /// Returns the highest key.
    pub fn last(&self) -> Option<u64> {
        self.0.back().map(|(key, _)| *key)
    }

    /// Returns true if the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the value of `key`.
    pub fn get(&self, key: u64) -> Option<&V> {
        self.search(key).ok().map(|at| &self.0[at].1)
    }

    /// Returns a mutable reference to the value of `key`.
    pub fn get_mut(&mut self, key: u64) -> Option<&mut V> {
        self.search(key).ok().map(|at| &mut self.0[at].1)
    }

    /// Inserts a value and returns the previous one.
    pub fn insert(&mut self, key: u64, value: V) -> Option<V> {
        match self.search(key) {
            Ok(at) => Some(core::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.put(at, key, value);
                None
            }
        }
    }

    /// Returns the value of `key`, inserting `value` first if the key is absent.
    pub fn or_insert(&mut self, key: u64, value: V) -> &mut V {
        let at = self.search(key).unwrap_or_else(|at| {
            self.put(at, key, value);
            at
        });
        &mut self.0[at].1
    }

    fn put(&mut self, at: usize, key: u64, value: V) {
        if at == self.0.len() {
            self.0.push_back((key, value));
        } else {
            core::hint::cold_path();
            self.0.insert(at, (key, value));
        }
    }

    /// Removes `key` and returns its value.
    pub fn remove(&mut self, key: u64) -> Option<V> {
        let first = self.0.pop_front_if(|(first, _)| *first == key);
        let (_, value) = first.or_else(|| self.0.remove(self.search(key).ok()?))?;
        self.shrink_if_empty();
        Some(value)
    }

    fn shrink_if_empty(&mut self) {
        if self.0.is_empty() && EMPTY_CAPACITY_BYTES_MAX < self.0.capacity() * size_of::<(u64, V)>()
        {
            self.0 = VecDeque::new();
        }
    }

    /// Keeps only the entries for which `keeps` returns true.
    pub fn retain(&mut self, keeps: impl Fn(&V) -> bool) {
        self.0.retain(|(_, value)| keeps(value));
        self.shrink_if_empty();
    }

    /// Removes all entries whose key is less than `key`.
    pub fn remove_below(&mut self, key: u64) {
        while self.0.pop_front_if(|(first, _)| *first < key).is_some() {}
        self.shrink_if_empty();
    }

    /// Iterates in key order over the entries whose key is at least `key`.
    pub fn since(&self, key: u64) -> impl Iterator<Item = &(u64, V)> {
        let (Ok(at) | Err(at)) = self.search(key);
        self.0.range(at..)
    }

    /// Iterates over the keys in ascending order.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(key, _)| *key)
    }

    /// Iterates over the values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// Consumes the map and returns its values in key order.
    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.0.into_iter().map(|(_, value)| value)
    }

    /// Iterates mutably over the values in key order.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<V> FromIterator<(u64, V)> for Ascending<V> {
    fn from_iter<I: IntoIterator<Item = (u64, V)>>(entries: I) -> Ascending<V> {
        let mut map = Ascending::default();
        for (key, value) in entries {
            map.insert(key, value);
        }
        map
    }
}

impl<V> Index<u64> for Ascending<V> {
    type Output = V;

    fn index(&self, key: u64) -> &V {
        self.get(key).expect("key not found")
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::scramble::scramble;

    #[test]
    fn emptied_map_frees_its_memory() {
        let ways_to_clear: [fn(&mut Ascending<u64>); 3] = [
            |map| assert!((0..1_000).all(|key| map.remove(key).is_some())),
            |map| map.remove_below(1_000),
            |map| map.retain(|_| false),
        ];
        for clear in ways_to_clear {
            let mut map: Ascending<u64> = (0..1_000).map(|key| (key, key)).collect();
            clear(&mut map);
            assert_eq!(map.0.capacity(), 0);
        }
    }

    /// Compares the map with a `BTreeMap` under random operations on slowly rising keys.
    #[test]
    fn matches_btree_map() {
        let mut map = Ascending::default();
        let mut tree = BTreeMap::new();
        for step in 0..5_000 {
            let key = step / 8 + scramble(2 * step) % 24;
            assert_eq!(map.get(key), tree.get(&key));
            assert_eq!(map.get_mut(key), tree.get_mut(&key));
            assert_eq!(map.is_empty(), tree.is_empty());
            match scramble(2 * step + 1) % 100 {
                0 => {
                    map.remove_below(key);
                    tree = tree.split_off(&key);
                }
                1..25 => assert_eq!(map.remove(key), tree.remove(&key)),
                25..35 => {
                    let first = tree.pop_first();
                    assert!(first.is_none_or(|(key, value)| map.remove(key) == Some(value)));
                }
                35..70 => assert_eq!(map.insert(key, step), tree.insert(key, step)),
                _ => assert_eq!(map.or_insert(key, step), tree.entry(key).or_insert(step)),
            }
            let since = map.since(step / 8).map(|(key, value)| (key, value));
            assert!(since.eq(tree.range(step / 8..)), "at step {step}");
        }
    }
}
