//! Tasks of a simulated node.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::{Future, poll_fn};
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use pin_project_lite::pin_project;

use crate::simulated::executor::TaskId;
use crate::simulated::nodes::ProcessFailed;
use crate::simulated::world::{try_world, world};

/// Spawns `future` on this node. It runs to completion even if its `Task` is dropped. A panic in it
/// ends the run.
pub fn spawn<F: Future + 'static>(future: F) -> Task<F::Output> {
    let result = Rc::new(Outcome {
        output: Cell::new(None),
        is_finished: Cell::new(false),
        waiter: RefCell::default(),
    });
    let work = Box::pin(Spawned { future, guard: FinishGuard(Rc::clone(&result)) });
    let executor = &world().executor;
    Task { id: executor.spawn(executor.current(), work), result }
}

/// Yields to other ready tasks. The seed determines which of them run, and how many.
pub async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A handle to a spawned task. Dropping it detaches the task. Awaiting it returns the task's
/// output, or `None` if the task was aborted.
pub struct Task<T> {
    id: TaskId,
    result: Rc<Outcome<T>>,
}

struct Outcome<T> {
    output: Cell<Option<T>>,
    is_finished: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

pin_project! {
    /// Implemented by hand because an `async` block would store and copy the future several times.
    struct Spawned<F: Future> {
        #[pin]
        future: F,
        // Dropped after the future, whether that completed or was cancelled.
        guard: FinishGuard<F::Output>,
    }
}

impl<F: Future> Future for Spawned<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        poll_catching_failure(this.future, context)
            .map(|output| this.guard.0.output.set(Some(output)))
    }
}

/// Marks the task as finished and wakes its waiter when dropped.
struct FinishGuard<T>(Rc<Outcome<T>>);

impl<T> Drop for FinishGuard<T> {
    fn drop(&mut self) {
        self.0.is_finished.set(true);
        if let Some(waiter) = self.0.waiter.take() {
            waiter.wake();
        }
    }
}

impl<T> Task<T> {
    /// Cancels the task. Its future is dropped when it is next scheduled, unless it has already
    /// completed.
    pub fn abort(&self) {
        try_world().inspect(|world| world.executor.abort(self.id));
    }

    /// Returns true if the task has completed or was dropped after `abort`.
    pub fn is_finished(&self) -> bool {
        self.result.is_finished.get()
    }
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Task").field("is_finished", &self.is_finished()).finish()
    }
}

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        if self.is_finished() {
            return Poll::Ready(self.result.output.take());
        }
        *self.result.waiter.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Runs `future` and catches the unwinding from `process::fail_now`. The node is then dead, so the
/// task stays pending until it is dropped. Any other panic indicates a bug and ends the run.
pub(crate) async fn catch_failure<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| poll_catching_failure(future.as_mut(), context)).await
}

fn poll_catching_failure<F: Future>(
    future: Pin<&mut F>,
    context: &mut Context<'_>,
) -> Poll<F::Output> {
    catch_unwind(AssertUnwindSafe(|| future.poll(context))).unwrap_or_else(|payload| {
        if payload.is::<ProcessFailed>() { Poll::Pending } else { resume_unwind(payload) }
    })
}
