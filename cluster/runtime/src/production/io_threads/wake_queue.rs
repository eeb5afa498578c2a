//! Wakes tasks of another thread in batches, because each wake-up of that thread is a system call.
//!
//! A push wakes a task of the sending thread, which runs after the tasks that are ready. It wakes one task of the
//! receiving thread, which wakes all that were pushed.

use std::sync::PoisonError;
use std::task::{Context, Waker};

use super::Mutex; // The tests substitute loom's.

#[derive(Debug, Default)]
pub(super) struct WakeQueue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    pushed: Vec<Waker>,
    /// Each is `None` while its task is scheduled.
    sender: Option<Waker>,
    receiver: Option<Waker>,
}

impl WakeQueue {
    pub(super) fn push(&self, waker: Option<Waker>) {
        let Some(waker) = waker else { return };
        self.wake_after(|state| {
            state.pushed.push(waker);
            state.sender.take()
        });
    }

    pub(super) fn poll_send(&self, context: &Context<'_>) {
        self.wake_after(|state| {
            state.sender = Some(context.waker().clone());
            state.receiver.take_if(|_| !state.pushed.is_empty())
        });
    }

    pub(super) fn poll_receive(&self, context: &Context<'_>) {
        self.wake_after(|state| {
            state.receiver = Some(context.waker().clone());
            std::mem::take(&mut state.pushed)
        });
    }

    /// Wakes the result of `change` once the lock is released.
    fn wake_after<W: IntoIterator<Item = Waker>>(&self, change: impl FnOnce(&mut State) -> W) {
        let wakers = change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
        wakers.into_iter().for_each(Waker::wake);
    }
}
