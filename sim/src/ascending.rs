//! A map of numbers that come in order, mostly without gaps: slots of a log, blocks of a segment.
//!
//! Oracles look into one at every step of every replica, nearly always at its end, where a tree takes longest.
//!
//! **Invariant.** Entries are in order of their numbers, each number once.

use std::collections::VecDeque;
use std::ops::Index;

/// Constant time for a number behind the last gap, and for a new last one. Else a lookup is logarithmic, and an
/// insertion linear.
#[derive(Debug, Clone)]
pub(crate) struct Ascending<V>(VecDeque<(u64, V)>);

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
    pub(crate) fn last(&self) -> Option<u64> {
        self.0.back().map(|(number, _)| *number)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&V> {
        self.search(number).ok().map(|at| &self.0[at].1)
    }

    /// Returns what was there before.
    pub(crate) fn insert(&mut self, number: u64, value: V) -> Option<V> {
        match self.search(number) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at].1, value)),
            Err(at) => {
                self.0.insert(at, (number, value));
                None
            }
        }
    }

    /// What is there; `value` from now on, if nothing was.
    pub(crate) fn or_insert(&mut self, number: u64, value: V) -> &mut V {
        let at = self.search(number).unwrap_or_else(|at| {
            self.0.insert(at, (number, value));
            at
        });
        &mut self.0[at].1
    }

    pub(crate) fn forget_below(&mut self, number: u64) {
        while self.0.pop_front_if(|(first, _)| *first < number).is_some() {}
    }

    /// In order, from this number on.
    pub(crate) fn since(&self, number: u64) -> impl Iterator<Item = &(u64, V)> {
        let (Ok(at) | Err(at)) = self.search(number);
        self.0.range(at..)
    }

    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(|(number, _)| *number)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.0.iter_mut().map(|(_, value)| value)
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
    use std::collections::BTreeMap;

    use super::*;
    use crate::random::Random;

    /// Goal: it is a map, in whatever order numbers come. Method: beside a tree, with numbers that drift upwards.
    #[test]
    fn it_answers_as_a_tree_does() {
        let mut random = Random::new(1, "ascending");
        let (mut map, mut tree) = (Ascending::default(), BTreeMap::new());
        for step in 0..5_000 {
            let number = step / 8 + random.below(24);
            assert_eq!(map.get(number), tree.get(&number));
            match random.below(100) {
                0 => {
                    map.forget_below(number);
                    tree = tree.split_off(&number);
                }
                1..50 => assert_eq!(map.insert(number, step), tree.insert(number, step)),
                _ => assert_eq!(map.or_insert(number, step), tree.entry(number).or_insert(step)),
            }
            let since = map.since(step / 8).map(|(number, value)| (number, value));
            assert!(since.eq(tree.range(step / 8..)), "at step {step}");
        }
    }
}
