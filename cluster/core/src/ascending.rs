//! A map of numbers that come in order, mostly without gaps: slots of a log, blocks of a segment.
//!
//! Every write passes through several, in at the end and out at the front, where a tree takes longest.
//!
//! **Invariant.** Entries are in order of their numbers, each number once.

use alloc::collections::VecDeque;
use core::ops::Index;

/// So much room is kept when it runs empty, in bytes: a node has several for each of thousands of shards.
const KEPT_SIZE_MAX: usize = 4096;

/// Constant time for a number behind the last gap, for a new last one, and to remove the first. Else a lookup is
/// logarithmic, and a change linear.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ascending<V>(VecDeque<(u64, V)>);

impl<V> Default for Ascending<V> {
    fn default() -> Ascending<V> {
        Ascending(VecDeque::new())
    }
}

impl<V> Ascending<V> {
    /// Where a number is, or else where it belongs.
    fn search(&self, number: u64) -> Result<usize, usize> {
        let behind = self.last().and_then(|last| last.checked_sub(number)).ok_or(self.0.len())?;
        match (self.0.len() - 1).checked_sub(behind as usize) {
            Some(at) if self.0[at].0 == number => Ok(at),
            Some(_) | None => self.0.binary_search_by_key(&number, |(number, _)| *number),
        }
    }

    /// The highest number.
    pub fn last(&self) -> Option<u64> {
        self.0.back().map(|(number, _)| *number)
    }

    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What is there.
    pub fn get(&self, number: u64) -> Option<&V> {
        self.search(number).ok().map(|at| &self.0[at].1)
    }

    /// The same, to be changed.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut V> {
        self.search(number).ok().map(|at| &mut self.0[at].1)
    }

    /// Returns what was there before.
    pub fn insert(&mut self, number: u64, value: V) -> Option<V> {
        match self.search(number) {
            Ok(at) => Some(core::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.put(at, number, value);
                None
            }
        }
    }

    /// What is there; `value` from now on, if nothing was.
    pub fn or_insert(&mut self, number: u64, value: V) -> &mut V {
        let at = self.search(number).unwrap_or_else(|at| {
            self.put(at, number, value);
            at
        });
        &mut self.0[at].1
    }

    fn put(&mut self, at: usize, number: u64, value: V) {
        if at == self.0.len() {
            self.0.push_back((number, value));
        } else {
            core::hint::cold_path();
            self.0.insert(at, (number, value));
        }
    }

    /// Returns what was there.
    pub fn remove(&mut self, number: u64) -> Option<V> {
        let first = self.0.pop_front_if(|(first, _)| *first == number);
        let (_, value) = first.or_else(|| self.0.remove(self.search(number).ok()?))?;
        self.give_room_back();
        Some(value)
    }

    fn give_room_back(&mut self) {
        if self.0.is_empty() && KEPT_SIZE_MAX < self.0.capacity() * size_of::<(u64, V)>() {
            self.0 = VecDeque::new();
        }
    }

    /// Removes what `keeps` does not.
    pub fn retain(&mut self, keeps: impl Fn(&V) -> bool) {
        self.0.retain(|(_, value)| keeps(value));
        self.give_room_back();
    }

    /// Removes all lower numbers.
    pub fn forget_below(&mut self, number: u64) {
        while self.0.pop_front_if(|(first, _)| *first < number).is_some() {}
        self.give_room_back();
    }

    /// In order, from this number on.
    pub fn since(&self, number: u64) -> impl Iterator<Item = &(u64, V)> {
        let (Ok(at) | Err(at)) = self.search(number);
        self.0.range(at..)
    }

    /// In order.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(number, _)| *number)
    }

    /// In order of their numbers.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    /// The same, for good.
    pub fn into_values(self) -> impl Iterator<Item = V> {
        self.0.into_iter().map(|(_, value)| value)
    }

    /// The same, to be changed.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
    }
}

impl<V> FromIterator<(u64, V)> for Ascending<V> {
    fn from_iter<I: IntoIterator<Item = (u64, V)>>(entries: I) -> Ascending<V> {
        let mut map = Ascending::default();
        for (number, value) in entries {
            map.insert(number, value);
        }
        map
    }
}

impl<V> Index<u64> for Ascending<V> {
    type Output = V;

    fn index(&self, number: u64) -> &V {
        self.get(number).expect("whoever asks so knows that it is there")
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;
    use crate::scramble::scramble;

    /// Goal: a burst leaves no memory behind, however it ends.
    #[test]
    fn an_empty_one_is_small() {
        let ends: [fn(&mut Ascending<u64>); 3] = [
            |map| assert!((0..1_000).all(|number| map.remove(number).is_some())),
            |map| map.forget_below(1_000),
            |map| map.retain(|_| false),
        ];
        for end in ends {
            let mut map: Ascending<u64> = (0..1_000).map(|number| (number, number)).collect();
            end(&mut map);
            assert_eq!(map.0.capacity(), 0);
        }
    }

    /// Goal: it is a map, in whatever order numbers come. Method: beside a tree, with numbers that drift upwards.
    #[test]
    fn it_answers_as_a_tree_does() {
        let (mut map, mut tree) = (Ascending::default(), BTreeMap::new());
        for step in 0..5_000 {
            let number = step / 8 + scramble(2 * step) % 24;
            assert_eq!(map.get(number), tree.get(&number));
            assert_eq!(map.get_mut(number), tree.get_mut(&number));
            assert_eq!(map.is_empty(), tree.is_empty());
            match scramble(2 * step + 1) % 100 {
                0 => {
                    map.forget_below(number);
                    tree = tree.split_off(&number);
                }
                1..25 => assert_eq!(map.remove(number), tree.remove(&number)),
                25..35 => {
                    let first = tree.pop_first();
                    assert!(first.is_none_or(|(number, value)| map.remove(number) == Some(value)));
                }
                35..70 => assert_eq!(map.insert(number, step), tree.insert(number, step)),
                _ => assert_eq!(map.or_insert(number, step), tree.entry(number).or_insert(step)),
            }
            let since = map.since(step / 8).map(|(number, value)| (number, value));
            assert!(since.eq(tree.range(step / 8..)), "at step {step}");
        }
    }
}
