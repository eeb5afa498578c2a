//! A single-threaded `Notify` for one task. A link is woken for every message, and tokio's `Notify`
//! takes a lock each time.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Wakes one task. Notifications that arrive while it is not waiting are merged into one.
#[derive(evenkeel_derive::Tables)]
pub(super) struct Wakeup {
    is_notified: Cell<bool>,
    waker: RefCell<Waker>,
}

impl Wakeup {
    pub(super) fn new() -> Wakeup {
        Wakeup { is_notified: Cell::new(false), waker: RefCell::new(Waker::noop().clone()) }
    }

    pub(super) fn notify(&self) {
        if !self.is_notified.replace(true) {
            self.waker.borrow().wake_by_ref();
        }
    }

    /// Waits for a notification. Cancellation safe.
    pub(super) fn notified(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_notified.take() {
                return Poll::Ready(());
            }
            self.waker.borrow_mut().clone_from(context.waker());
            Poll::Pending
        })
    }
}
