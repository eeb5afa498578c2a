//! Schedules operations for the ring by priority: reads, then commits, then background I/O.
//!
//! Invariant: each class has a reserved share of the ring. No class waits for another, and the
//! amount of work ahead of a read in the device queue is bounded.

use std::collections::VecDeque;

use crate::limits::READ_COUNT_MAX;

/// Priority class of an operation, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Read,
    Commit,
    Background,
}

/// Maximum number of operations in flight per class. Background operations are large, so they get
/// few.
const SHARES: [usize; 3] = [READ_COUNT_MAX, 32, 2];
/// Maximum number of operations in flight over all classes.
pub(super) const IN_FLIGHT_COUNT_MAX: usize = SHARES[0] + SHARES[1] + SHARES[2];

/// Per-class queues of slab indexes.
#[derive(Default)]
pub(super) struct Scheduler {
    waiting: [VecDeque<usize>; 3],
    in_flight: [usize; 3],
}

impl Scheduler {
    pub(super) fn add(&mut self, class: Class, operation: usize) {
        self.waiting[class as usize].push_back(operation);
    }

    /// Returns the next operation to submit and counts it as in flight.
    pub(super) fn next(&mut self) -> Option<usize> {
        let is_due = |&class: &usize| {
            self.in_flight[class] < SHARES[class] && !self.waiting[class].is_empty()
        };
        let class = (0..SHARES.len()).find(is_due)?;
        self.in_flight[class] += 1;
        self.waiting[class].pop_front()
    }

    /// Records the completion of an operation of this class.
    pub(super) fn end(&mut self, class: Class) {
        self.in_flight[class as usize] -= 1;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == [0; 3] && self.waiting.iter().all(VecDeque::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues more operations of each class than its share allows, lowest priority first.
    #[test]
    fn reads_go_first_and_no_class_starves() {
        let mut scheduler = Scheduler::default();
        for (class, first) in [(Class::Background, 2_000), (Class::Commit, 1_000), (Class::Read, 0)]
        {
            (first..first + 500).for_each(|operation| scheduler.add(class, operation));
        }
        let begun: Vec<usize> = std::iter::from_fn(|| scheduler.next()).collect();
        assert_eq!(begun, Vec::from_iter((0..64).chain(1_000..1_032).chain(2_000..2_002)));
        scheduler.end(Class::Background);
        assert_eq!([scheduler.next(), scheduler.next()], [Some(2_002), None]);
    }
}
