//! `Notify` for one task of this thread. A link is woken for every message, and that one takes a lock for it.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// One task listens to it. Who was not listening hears it later, once, however often it rang.
pub(crate) struct Wakeup {
    has_rung: Cell<bool>,
    listener: RefCell<Waker>,
}

impl Wakeup {
    pub(super) fn new() -> Wakeup {
        Wakeup { has_rung: Cell::new(false), listener: RefCell::new(Waker::noop().clone()) }
    }

    pub(super) fn ring(&self) {
        if !self.has_rung.replace(true) {
            self.listener.borrow().wake_by_ref();
        }
    }

    /// Safe to drop.
    pub(super) fn rung(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.has_rung.take() {
                return Poll::Ready(());
            }
            self.listener.borrow_mut().clone_from(context.waker());
            Poll::Pending
        })
    }
}
