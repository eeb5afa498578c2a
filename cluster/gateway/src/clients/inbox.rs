//! The push messages that wait for a client's connection. The receivers of a message share it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use evenkeel_runtime::memory::scaled;
use evenkeel_wire::reply::Reply;

use crate::replies::values_size;

/// Maximum size of one client's messages, in bytes, as in Redis.
const SIZE_MAX: usize = 32 * 1024 * 1024;
/// Beyond this size of all messages, a client whose socket is full may not queue more.
const TOTAL_SIZE_MAX: usize = 128 * 1024 * 1024;
/// What a message takes beyond its encoding, in bytes.
const OVERHEAD: usize = 128;

/// The size of all messages of a gateway, in bytes.
pub(crate) type Total = Rc<Cell<usize>>;

#[derive(Debug)]
pub(crate) struct Push {
    pub(crate) reply: Reply,
    size: usize,
    total: Total,
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    queue: RefCell<VecDeque<Rc<Push>>>,
    size: Cell<usize>,
}

impl Push {
    pub(crate) fn new(reply: Reply, total: &Total) -> Rc<Push> {
        let size = OVERHEAD
            + match &reply {
                Reply::Push(parts) => parts.iter().map(values_size).sum(),
                Reply::Simple(line) => line.len(),
                other => values_size(other),
            };
        total.update(|total| total + size);
        Rc::new(Push { reply, size, total: Rc::clone(total) })
    }
}

impl Drop for Push {
    fn drop(&mut self) {
        self.total.update(|total| total - self.size);
    }
}

impl Inbox {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.size.get() == 0
    }

    /// Removes the oldest message if `fits` accepts its size.
    pub(crate) fn take_if(&self, fits: impl FnOnce(usize) -> bool) -> Option<Rc<Push>> {
        let push = self.queue.borrow_mut().pop_front_if(|push| fits(push.size))?;
        self.size.update(|size| size - push.size);
        if self.is_empty() {
            self.queue.take(); // A burst must not leave a large buffer.
        }
        Some(push)
    }

    /// Returns `false` if the message does not fit.
    pub(crate) fn add(&self, push: &Rc<Push>, is_stalled: bool) -> bool {
        let is_short = is_stalled && !self.is_empty() && scaled(TOTAL_SIZE_MAX) < push.total.get();
        let fits = !is_short && self.size.get() + push.size <= SIZE_MAX;
        if fits {
            self.size.update(|size| size + push.size);
            self.queue.borrow_mut().push_back(Rc::clone(push));
        }
        fits
    }
}
