//! Runs blocking work without stalling the node's thread.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

/// Runs `work` on a new thread and returns its result. The thread does not delay the process's
/// exit.
pub(super) async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let state: Arc<Mutex<(Option<T>, Option<Waker>)>> = Arc::default();
    let shared = Arc::clone(&state);
    std::thread::spawn(move || {
        let result = work();
        let mut state = shared.lock().expect("the lock is never poisoned");
        state.0 = Some(result);
        if let Some(waker) = state.1.take() {
            waker.wake();
        }
    });
    poll_fn(|context| {
        let mut state = state.lock().expect("the lock is never poisoned");
        state.1 = Some(context.waker().clone());
        state.0.take().map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
