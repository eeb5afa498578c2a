//! All that the engine's threads share: requests on their way to the thread of a disk, and completions on their way back.
//!
//! **Invariant.** Nothing waits in a box while whoever takes from it sleeps for good. `tests/threads.rs` has this very
//! file with `loom`'s mutex, and tries every order of threads; so it knows nothing of the crate.

use std::mem;
use std::sync::PoisonError;
use std::task::{Context, Poll, Waker};

use super::sync::{Mutex, MutexGuard};

/// For a thread that sleeps until a bell rings: an eventfd, which remembers that it has.
pub(super) struct Inbox<T>(Mutex<Requests<T>>);

struct Requests<T> {
    waiting: Vec<T>,
    is_closed: bool,
}

/// For a task that polls.
pub(super) struct Outbox<T>(Mutex<Completions<T>>);

struct Completions<T> {
    waiting: Vec<T>,
    waker: Option<Waker>,
}

impl<T> Inbox<T> {
    pub(super) fn new() -> Inbox<T> {
        Inbox(Mutex::new(Requests { waiting: Vec::new(), is_closed: false }))
    }

    /// Rings only for the first of those that wait: the others are taken with it.
    pub(super) fn push(&self, request: T, ring: impl FnOnce()) {
        let mut requests = lock(&self.0);
        requests.waiting.push(request);
        let is_first = requests.waiting.len() == 1;
        drop(requests);
        if is_first {
            ring();
        }
    }

    /// No more will come.
    pub(super) fn close(&self, ring: impl FnOnce()) {
        lock(&self.0).is_closed = true;
        ring();
    }

    /// All that wait, and whether they are the last.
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

    /// Whoever polls is woken once for all of them.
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

/// A thread that panicked left a list that is whole: it is only ever pushed to and taken.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
