//! One connection's part of a counter.

use std::cell::Cell;

use super::Counter;
use crate::limits::RETAINED_BUFFER_SIZE;

/// A connection's contribution to a gateway-wide total. Sizes up to `RETAINED_BUFFER_SIZE` are not
/// counted.
#[derive(Debug, Default)]
pub(crate) struct Contribution(Cell<u64>);

impl Contribution {
    pub(crate) fn get(&self) -> u64 {
        self.0.get()
    }

    /// Sets this connection's contribution to `total` to `size` bytes.
    #[inline]
    pub(crate) fn update(&self, size: usize, total: &Counter) {
        let size = if size <= RETAINED_BUFFER_SIZE { 0 } else { size as u64 };
        let counted = self.0.replace(size);
        if counted != size {
            total.subtract(counted);
            total.add(size);
        }
    }
}

/// Counts a connection as blocked until it is dropped.
pub(crate) struct Blocked<'a>(&'a Counter);

impl Blocked<'_> {
    pub(crate) fn new(counter: &Counter) -> Blocked<'_> {
        counter.add(1);
        Blocked(counter)
    }
}

impl Drop for Blocked<'_> {
    fn drop(&mut self) {
        self.0.subtract(1);
    }
}
