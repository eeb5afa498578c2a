//! Minimizes a list while it keeps a property, by removing ever smaller pieces: delta debugging
//! (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", 2002).
//!
//! **Invariant.** The result is either a candidate that was tested and has the property, or the
//! original input.

/// Tests candidate lists for the property. An implementation may test several in parallel, and may
/// refuse to test any after its deadline.
pub trait Try<T> {
    /// Returns the index of the first candidate that has the property.
    fn first_good(&mut self, candidates: &[Vec<T>]) -> Option<usize>;

    /// Returns how many candidates to pass at a time; 0 after the deadline.
    fn width(&self) -> usize;
}

/// Returns the shortest of `suffixes` that has the property, or all items. This is cheap when the
/// relevant items come last, as when a run stops at its failure.
pub fn shortest_suffix<T: Clone>(items: Vec<T>, attempt: &mut impl Try<T>) -> Vec<T> {
    let candidates = suffixes(&items);
    match attempt.first_good(&candidates) {
        Some(index) => candidates.into_iter().nth(index).unwrap_or(items),
        None => items,
    }
}

/// Returns the empty list, then suffixes whose lengths grow by half each time.
pub fn suffixes<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    let mut lengths = vec![0];
    let mut length = 4;
    while length < items.len() {
        lengths.push(length);
        length += length.div_ceil(2);
    }
    lengths.into_iter().map(|length| items[items.len() - length..].to_vec()).collect()
}

/// Returns a list from which no single item can be removed, unless time runs out first.
pub fn minimise<T: Clone>(mut items: Vec<T>, attempt: &mut impl Try<T>) -> Vec<T> {
    let mut size = items.len().div_ceil(2).max(1);
    while !items.is_empty() {
        let before = items.len();
        items = sweep(items, size, attempt);
        if size == 1 && items.len() == before {
            break;
        }
        size = (size / 2).max(1);
    }
    items
}

/// Tries once to remove each piece of `size` items.
pub fn sweep<T: Clone>(mut items: Vec<T>, size: usize, attempt: &mut impl Try<T>) -> Vec<T> {
    let mut at = 0;
    while at < items.len()
        && let width @ 1.. = attempt.width()
    {
        let begins: Vec<usize> = (at..items.len()).step_by(size).take(width).collect();
        let without = |begin: usize| {
            let end = (begin + size).min(items.len());
            [&items[..begin], &items[end..]].concat()
        };
        let mut candidates: Vec<Vec<T>> = begins.iter().map(|&begin| without(begin)).collect();
        match attempt.first_good(&candidates) {
            // The earlier pieces are needed; the following items have moved to this position.
            Some(index) => (items, at) = (candidates.swap_remove(index), begins[index]),
            None => at += begins.len() * size,
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    struct Needs {
        all_of: Vec<u32>,
        tried: u32,
        tries_max: u32,
    }

    impl Try<u32> for Needs {
        fn first_good(&mut self, candidates: &[Vec<u32>]) -> Option<usize> {
            if self.tried >= self.tries_max {
                return None;
            }
            self.tried += candidates.len() as u32;
            let is_good = |items: &Vec<u32>| self.all_of.iter().all(|item| items.contains(item));
            candidates.iter().position(is_good)
        }

        fn width(&self) -> usize {
            2
        }
    }

    /// Finds a few random items among a thousand, within a bounded number of attempts.
    #[test]
    fn exactly_the_needed_items_remain() {
        let mut random = Random::new(5, "shrink");
        for count in [0, 1, 2, 5, 9] {
            let mut all_of: Vec<u32> = (0..count).map(|_| random.below(1_000) as u32).collect();
            all_of.sort_unstable();
            all_of.dedup();
            let mut needs = Needs { all_of: all_of.clone(), tried: 0, tries_max: 10_000 };
            let items = shortest_suffix((0..1_000).collect(), &mut needs);
            assert_eq!(minimise(items, &mut needs), all_of);
            assert!(needs.tried < 40 + 60 * count, "{} attempts for {count}", needs.tried);
        }
    }

    #[test]
    fn the_input_is_returned_when_time_is_up() {
        let mut needs = Needs { all_of: vec![3], tried: 0, tries_max: 0 };
        let items: Vec<u32> = (0..10).collect();
        assert_eq!(shortest_suffix(items.clone(), &mut needs), items);
        assert_eq!(minimise(items.clone(), &mut needs), items);
    }
}
