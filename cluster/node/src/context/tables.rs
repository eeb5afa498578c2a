//! Collections for the groups and keyspaces that are created and dropped at run time.

use std::cell::{OnceCell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;

use super::{DEFAULT_ID, keyspace_of};

/// A value for each group, created on first use. Access takes constant time for the groups of
/// `default`.
#[derive(Debug, Default)]
pub(crate) struct PerGroup<T> {
    built_in: Vec<T>,
    others: BTreeMap<u32, T>,
}

impl<T: Default> PerGroup<T> {
    pub(crate) fn get_mut(&mut self, group: u32) -> &mut T {
        if keyspace_of(group) != DEFAULT_ID {
            return self.others.entry(group).or_default();
        }
        if self.built_in.len() <= group as usize {
            self.built_in.resize_with(group as usize + 1, T::default);
        }
        &mut self.built_in[group as usize]
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &T> {
        self.built_in.iter().chain(self.others.values())
    }

    /// Removes the values for which `keep` is false, apart from those of `default`.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(u32, &T) -> bool) {
        self.others.retain(|group, value| keep(*group, value));
    }
}

/// A map of bounded size whose values are borrowed separately. A value can be inserted or removed
/// while others are borrowed.
pub(crate) struct CellMap<K, V> {
    capacity: usize,
    cells: OnceCell<Box<[LazyCell<V>]>>,
    /// The index in `cells` of each key's value.
    indexes: RefCell<BTreeMap<K, usize>>,
    /// The indexes whose values were removed.
    free: RefCell<Vec<usize>>,
}

/// A cell that is allocated on first use and never moves.
type LazyCell<V> = OnceCell<Box<RefCell<Option<V>>>>;

impl<K: Ord + Copy, V> CellMap<K, V> {
    pub(crate) fn new(capacity: usize) -> CellMap<K, V> {
        let (indexes, free) = Default::default();
        CellMap { capacity, cells: OnceCell::new(), indexes, free }
    }

    /// Returns the number of values that can still be inserted.
    pub(crate) fn room(&self) -> usize {
        self.capacity - self.indexes.borrow().len()
    }

    /// Inserts a value. Panics if the key is present or the map is full.
    pub(crate) fn insert(&self, key: K, value: V) {
        let mut indexes = self.indexes.borrow_mut();
        let index = self.free.borrow_mut().pop().unwrap_or(indexes.len());
        assert!(indexes.insert(key, index).is_none(), "the key is new");
        self.cell(index).replace(Some(value));
    }

    /// Removes a value. Panics if it is borrowed.
    pub(crate) fn remove(&self, key: K) -> Option<V> {
        let index = self.indexes.borrow_mut().remove(&key)?;
        self.free.borrow_mut().push(index);
        self.cell(index).take()
    }

    pub(crate) fn contains(&self, key: K) -> bool {
        self.indexes.borrow().contains_key(&key)
    }

    pub(crate) fn get(&self, key: K) -> Option<Ref<'_, V>> {
        let index = *self.indexes.borrow().get(&key)?;
        Ref::filter_map(self.cell(index).borrow(), Option::as_ref).ok()
    }

    pub(crate) fn get_mut(&self, key: K) -> Option<RefMut<'_, V>> {
        let index = *self.indexes.borrow().get(&key)?;
        RefMut::filter_map(self.cell(index).borrow_mut(), Option::as_mut).ok()
    }

    /// Iterates over the keys in order. The map may change between two steps.
    pub(crate) fn keys(&self) -> impl Iterator<Item = K> {
        let first = self.indexes.borrow().keys().next().copied();
        std::iter::successors(first, |last| {
            let later = (std::ops::Bound::Excluded(*last), std::ops::Bound::Unbounded);
            self.indexes.borrow().range(later).next().map(|(key, _)| *key)
        })
    }

    /// Iterates over the values in key order. Each is borrowed only while it is visited.
    pub(crate) fn values(&self) -> impl Iterator<Item = Ref<'_, V>> {
        self.keys().filter_map(|key| self.get(key))
    }

    /// Like `values`, but faster. The map must not change meanwhile.
    pub(crate) fn for_each_value(&self, mut visit: impl FnMut(&V)) {
        for index in self.indexes.borrow().values() {
            self.cell(*index).borrow().iter().for_each(&mut visit);
        }
    }

    fn cell(&self, index: usize) -> &RefCell<Option<V>> {
        let cells =
            self.cells.get_or_init(|| (0..self.capacity).map(|_| OnceCell::new()).collect());
        cells[index].get_or_init(Box::default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_reused_while_another_value_is_borrowed() {
        let map = CellMap::new(2);
        map.insert(5, 0);
        let mut borrowed = map.get_mut(5).expect("inserted");
        for key in 10..20 {
            map.insert(key, key);
            assert_eq!((map.room(), map.keys().collect::<Vec<_>>()), (0, vec![5, key]));
            *borrowed += map.remove(key).expect("inserted");
        }
        drop(borrowed);
        assert_eq!(map.values().map(|value| *value).collect::<Vec<_>>(), [145]);
    }
}
