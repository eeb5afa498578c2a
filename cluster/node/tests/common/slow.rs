//! A disk whose operations a test can delay.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use evenkeel_engine::disk::memory::MemoryDisk;
use evenkeel_engine::disk::{Area, Completion, Disk, Operation, Ticket};

/// An in-memory disk that can hold back either reads or all other operations.
#[derive(Clone, Default)]
pub(crate) struct SlowDisk {
    pub(crate) disk: MemoryDisk,
    pub(crate) held: Rc<RefCell<Option<Held>>>,
}

/// The operations that are being held back.
pub(crate) struct Held {
    reads: bool,
    operations: Vec<(Ticket, Operation)>,
}

impl SlowDisk {
    /// Holds back reads if `reads` is true, and otherwise all other operations, until `release`.
    pub(crate) fn hold(&self, reads: bool) {
        *self.held.borrow_mut() = Some(Held { reads, operations: Vec::new() });
    }

    /// Submits the held operations and stops holding new ones.
    pub(crate) fn release(&mut self) {
        let held = self.held.take();
        for (ticket, operation) in held.into_iter().flat_map(|held| held.operations) {
            self.disk.submit(ticket, operation);
        }
    }
}

impl Disk for SlowDisk {
    fn areas(&mut self) -> io::Result<Vec<(Area, u64)>> {
        self.disk.areas()
    }

    fn submit(&mut self, ticket: Ticket, operation: Operation) {
        let is_read = matches!(operation, Operation::Read { .. });
        match &mut *self.held.borrow_mut() {
            Some(held) if held.reads == is_read => held.operations.push((ticket, operation)),
            _ => self.disk.submit(ticket, operation),
        }
    }

    fn poll(&mut self, context: &mut Context<'_>, completions: &mut Vec<Completion>) -> Poll<()> {
        self.disk.poll(context, completions)
    }

    fn name(&self) -> &'static str {
        "slow"
    }
}
