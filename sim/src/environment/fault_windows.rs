//! Faults that last for some time and may overlap, on a disk, on a link or on all links.
//!
//! **Invariant.** The current behaviour is the baseline with all active faults applied in the order
//! in which they began. Ending one fault never ends another, and ending the last one restores the
//! baseline.

use std::cell::{Cell, RefCell};

/// The modification that one fault applies.
type Change<T> = Box<dyn Fn(&mut T)>;

/// The active faults of one disk or link.
pub(crate) struct FaultWindows<T> {
    active: RefCell<Vec<(u64, Change<T>)>>,
    next_number: Cell<u64>,
}

impl<T> Default for FaultWindows<T> {
    fn default() -> FaultWindows<T> {
        FaultWindows { active: RefCell::default(), next_number: Cell::new(0) }
    }
}

impl<T> FaultWindows<T> {
    /// Begins a fault and returns the number to pass to `end`.
    pub(crate) fn begin(&self, change: impl Fn(&mut T) + 'static) -> u64 {
        let number = self.next_number.get();
        self.next_number.set(number + 1);
        self.active.borrow_mut().push((number, Box::new(change)));
        number
    }

    /// Ends a fault.
    pub(crate) fn end(&self, number: u64) {
        self.active.borrow_mut().retain(|(active, _)| *active != number);
    }

    /// Returns true if no fault is active.
    pub(crate) fn is_empty(&self) -> bool {
        self.active.borrow().is_empty()
    }

    /// Returns `baseline` with all active faults applied.
    pub(crate) fn apply(&self, mut baseline: T) -> T {
        self.active.borrow().iter().for_each(|(_, change)| change(&mut baseline));
        baseline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ending_one_fault_leaves_the_other_active() {
        for ends_first in [0, 1] {
            let windows = FaultWindows::default();
            let numbers = [windows.begin(|value| *value = 10), windows.begin(|value| *value *= 2)];
            assert_eq!(windows.apply(1), 20);
            windows.end(numbers[ends_first]);
            assert_eq!(windows.apply(1), [2, 10][ends_first]);
            assert_eq!(windows.apply(3), [6, 10][ends_first], "faults apply to the given baseline");
            windows.end(numbers[1 - ends_first]);
            assert!(windows.is_empty());
            assert_eq!(windows.apply(1), 1);
        }
    }
}
