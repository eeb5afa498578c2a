//! A list whose elements can be removed and then restored in reverse order of removal.

/// A doubly linked list of element numbers (Knuth's "dancing links"). Every operation is O(1).
#[derive(Debug)]
pub(super) struct Chain {
    next: Vec<usize>,
    previous: Vec<usize>,
}

impl Chain {
    /// Creates a list of `elements`, in order. All must be below `count`.
    pub(super) fn new(count: usize, elements: &[usize]) -> Chain {
        // The number `count` is the sentinel for both ends.
        let mut chain = Chain { next: vec![count; count + 1], previous: vec![count; count + 1] };
        let mut last = count;
        for &element in elements {
            assert!(element < count, "elements are below the count");
            chain.next[last] = element;
            chain.previous[element] = last;
            last = element;
        }
        chain.next[last] = count;
        chain.previous[count] = last;
        chain
    }

    pub(super) fn first(&self) -> Option<usize> {
        self.after(self.next.len() - 1)
    }

    pub(super) fn after(&self, element: usize) -> Option<usize> {
        let next = self.next[element];
        (next < self.next.len() - 1).then_some(next)
    }

    pub(super) fn remove(&mut self, element: usize) {
        let previous = self.previous[element];
        let next = self.next[element];
        self.next[previous] = next;
        self.previous[next] = previous;
    }

    /// Undoes `remove`. All elements removed later must already have been restored.
    pub(super) fn restore(&mut self, element: usize) {
        let previous = self.previous[element];
        let next = self.next[element];
        self.next[previous] = element;
        self.previous[next] = element;
    }
}
