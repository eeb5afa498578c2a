//! Disturbances that last for a while and may overlap: of a disk, of a link, of all links.
//!
//! **Invariant.** What something is like follows from its plain kind and from all that disturbs it now, in the
//! order in which it began. So none ends another, and when the last one is over nothing of them is left.

use std::cell::{Cell, RefCell};

/// What one of them does to what it finds.
type Change<T> = Box<dyn Fn(&mut T)>;

/// Those of one thing.
pub struct Episodes<T> {
    lasting: RefCell<Vec<(u64, Change<T>)>>,
    begun: Cell<u64>,
}

impl<T> Default for Episodes<T> {
    fn default() -> Episodes<T> {
        Episodes { lasting: RefCell::default(), begun: Cell::new(0) }
    }
}

impl<T> Episodes<T> {
    /// Another one begins; its number is what ends it.
    pub fn begin(&self, change: impl Fn(&mut T) + 'static) -> u64 {
        let number = self.begun.get();
        self.begun.set(number + 1);
        self.lasting.borrow_mut().push((number, Box::new(change)));
        number
    }

    /// It is over.
    pub fn end(&self, number: u64) {
        self.lasting.borrow_mut().retain(|(lasting, _)| *lasting != number);
    }

    /// Whether there is none.
    pub fn are_over(&self) -> bool {
        self.lasting.borrow().is_empty()
    }

    /// What they make of the plain kind.
    pub fn disturb(&self, mut plain: T) -> T {
        self.lasting.borrow().iter().for_each(|(_, change)| change(&mut plain));
        plain
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: whichever ends first, the others go on, and nothing is left of any. Method: one that doubles, one that
    /// replaces, ended in both orders.
    #[test]
    fn none_ends_another() {
        for ends_first in [0, 1] {
            let episodes = Episodes::default();
            let numbers =
                [episodes.begin(|value| *value = 10), episodes.begin(|value| *value *= 2)];
            assert_eq!(episodes.disturb(1), 20);
            episodes.end(numbers[ends_first]);
            assert_eq!(episodes.disturb(1), [2, 10][ends_first]);
            assert_eq!(episodes.disturb(3), [6, 10][ends_first], "it follows the plain kind");
            episodes.end(numbers[1 - ends_first]);
            assert!(episodes.are_over());
            assert_eq!(episodes.disturb(1), 1);
        }
    }
}
