//! Tasks that stay on the thread that spawned them.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::{Builder, LocalOptions};

/// Runs `future` and all tasks that it spawns on this thread until `future` completes. The
/// remaining tasks are then dropped.
///
/// # Panics
/// If an epoll instance cannot be created, or if called from inside another `block_on`.
pub fn block_on<F: Future>(future: F) -> F::Output {
    try_block_on(future).expect("failed to create the tokio runtime")
}

/// Like `block_on`, but fails if the runtime cannot be created, as when the process has no descriptors left.
pub fn try_block_on<F: Future>(future: F) -> std::io::Result<F::Output> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    let output = runtime.block_on(future);
    runtime.shutdown_background(); // Do not wait for a pending DNS lookup.
    Ok(output)
}

/// Spawns `future` on this thread. It runs to completion even if its `Task` is dropped. A panic in
/// it aborts the process in release builds (`panic = "abort"`), and otherwise propagates to the
/// code that awaits the task.
pub fn spawn<F: Future + 'static>(future: F) -> Task<F::Output> {
    Task { handle: tokio::task::spawn_local(Watched { future: Box::pin(future) }) }
}

/// Reports a panic of its future, which tokio would only store in the task. The future's type is erased,
/// because tokio's task code would otherwise be compiled twice for each.
struct Watched<T> {
    future: Pin<Box<dyn Future<Output = T>>>,
}

/// It is dropped only by a panic.
struct PanicGuard;

impl<T> Future for Watched<T> {
    type Output = T;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let guard = PanicGuard;
        let result = self.future.as_mut().poll(context);
        std::mem::forget(guard);
        result
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        super::process::stop_thread_if_contained("a task has panicked");
    }
}

/// Yields so that every other ready task can run once.
pub async fn yield_now() {
    tokio::task::yield_now().await;
}

/// A handle to a spawned task. Dropping it detaches the task. Awaiting it returns the task's
/// output, or `None` if the task was aborted.
#[derive(Debug)]
pub struct Task<T> {
    handle: tokio::task::JoinHandle<T>,
}

impl<T> Task<T> {
    /// Cancels the task. Its future is dropped when it is next scheduled, unless it has already
    /// completed.
    pub fn abort(&self) {
        self.handle.abort();
    }

    /// Returns true if the task has completed or was dropped after `abort`.
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }
}

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.handle).poll(context).map(|result| match result {
            Ok(output) => Some(output),
            Err(error) if error.is_cancelled() => None,
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        })
    }
}
