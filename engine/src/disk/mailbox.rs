//! The only state that the engine's threads share: queues of requests to a disk thread and of
//! completions from it.
//!
//! **Invariant.** No wake-up is lost: a consumer never sleeps forever while its queue is non-empty.
//! `tests/engine/threads.rs` compiles this file with loom's mutex to check every interleaving, so
//! the file must not depend on the rest of the crate.

use std::mem;
use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};

use super::sync::{Mutex, MutexGuard};

/// A request queue for a thread that sleeps on an eventfd, which retains notifications.
pub(super) struct Inbox<T>(Mutex<Requests<T>>);

struct Requests<T> {
    waiting: Vec<T>,
    is_closed: bool,
}

/// A completion queue for a task that polls.
pub(super) struct Outbox<T>(Mutex<Completions<T>>);

struct Completions<T> {
    waiting: Vec<T>,
    waker: Option<Waker>,
}

impl<T> Inbox<T> {
    pub(super) fn new() -> Inbox<T> {
        Inbox(Mutex::new(Requests { waiting: Vec::new(), is_closed: false }))
    }

    /// Queues a request. Calls `notify` only if the queue was empty, because the consumer takes all
    /// requests at once.
    pub(super) fn push(&self, request: T, notify: impl FnOnce()) {
        let mut requests = lock(&self.0);
        requests.waiting.push(request);
        let is_first = requests.waiting.len() == 1;
        drop(requests);
        if is_first {
            notify();
        }
    }

    /// Signals that no more requests will be queued.
    pub(super) fn close(&self, notify: impl FnOnce()) {
        lock(&self.0).is_closed = true;
        notify();
    }

    /// Removes all queued requests. Also returns whether the queue is closed.
    pub(super) fn take(&self) -> (Vec<T>, bool) {
        let mut requests = lock(&self.0);
        (mem::take(&mut requests.waiting), requests.is_closed)
    }
}

impl<T> Outbox<T> {
    pub(super) fn new() -> Outbox<T> {
        Outbox(Mutex::new(Completions { waiting: Vec::new(), waker: None }))
    }

    pub(super) fn push(&self, completion: T) {
        self.extend([completion]);
    }

    /// Queues several completions and wakes the polling task once.
    pub(super) fn extend(&self, more: impl IntoIterator<Item = T>) {
        let mut completions = lock(&self.0);
        completions.waiting.extend(more);
        let waker = completions.waker.take();
        drop(completions);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(super) fn poll(&self, context: &mut Context<'_>, taken: &mut Vec<T>) -> Poll<()> {
        let mut completions = lock(&self.0);
        if completions.waiting.is_empty() {
            completions.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        taken.append(&mut completions.waiting);
        Poll::Ready(())
    }
}

/// Locks a queue and ignores poisoning: pushing and taking cannot leave it inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
