//! Which operation the kernel gets next: reads, then commits, then what no client waits for.
//!
//! Invariant: each class has a share of the ring that no other can take. So nobody waits for another class, however
//! much of it there is, and what is in the device's queue before a read is bounded.

use std::collections::VecDeque;

use crate::limits::READ_COUNT_MAX;

/// Who waits for an operation; the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Read,
    Commit,
    Background,
}

/// Operations that the kernel has at a time, by class. Those of the background are large.
const SHARES: [usize; 3] = [READ_COUNT_MAX, 32, 2];
/// Of all classes.
pub(super) const FLYING_COUNT_MAX: usize = SHARES[0] + SHARES[1] + SHARES[2];

/// Operations by their numbers.
#[derive(Default)]
pub(super) struct Turns {
    waiting: [VecDeque<usize>; 3],
    flying: [usize; 3],
}

impl Turns {
    pub(super) fn add(&mut self, class: Class, operation: usize) {
        self.waiting[class as usize].push_back(operation);
    }

    /// From now on the kernel has this one.
    pub(super) fn next(&mut self) -> Option<usize> {
        let is_due =
            |&class: &usize| self.flying[class] < SHARES[class] && !self.waiting[class].is_empty();
        let class = (0..SHARES.len()).find(is_due)?;
        self.flying[class] += 1;
        self.waiting[class].pop_front()
    }

    /// The kernel has given one back.
    pub(super) fn end(&mut self, class: Class) {
        self.flying[class as usize] -= 1;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.flying == [0; 3] && self.waiting.iter().all(VecDeque::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: reads go first, and no class keeps another out. Method: far too many of each, the least urgent first.
    #[test]
    fn reads_go_first_and_nobody_starves() {
        let mut turns = Turns::default();
        for (class, first) in [(Class::Background, 2_000), (Class::Commit, 1_000), (Class::Read, 0)]
        {
            (first..first + 500).for_each(|operation| turns.add(class, operation));
        }
        let begun: Vec<usize> = std::iter::from_fn(|| turns.next()).collect();
        assert_eq!(begun, Vec::from_iter((0..64).chain(1_000..1_032).chain(2_000..2_002)));
        turns.end(Class::Background);
        assert_eq!([turns.next(), turns.next()], [Some(2_002), None]);
    }
}
