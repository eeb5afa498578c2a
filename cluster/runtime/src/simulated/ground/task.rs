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

/// Starts `future` on this node. It runs until it is done, whether or not its `Task` is kept.
/// A panic in it ends the run.
pub fn spawn<F: Future + 'static>(future: F) -> Task<F::Output> {
    let result = Rc::new(Outcome {
        output: Cell::new(None),
        is_over: Cell::new(false),
        waiter: RefCell::default(),
    });
    let work = Box::pin(Spawned { future, ending: Ending(Rc::clone(&result)) });
    let executor = &world().executor;
    Task { id: executor.spawn(executor.current(), work), result }
}

/// Lets other tasks that are ready run. Which of them, and how many, the seed decides.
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

/// A spawned task. Dropping it lets the task run on; awaiting it gives the task's output, or `None`
/// if it was aborted.
pub struct Task<T> {
    id: TaskId,
    result: Rc<Outcome<T>>,
}

struct Outcome<T> {
    output: Cell<Option<T>>,
    is_over: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

pin_project! {
    /// Written out, since an `async` block would have room for the future several times, and copy it as often.
    struct Spawned<F: Future> {
        #[pin]
        future: F,
        // Dropped after the future, however that ends.
        ending: Ending<F::Output>,
    }
}

impl<F: Future> Future for Spawned<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.project();
        poll_contained(this.future, context).map(|output| this.ending.0.output.set(Some(output)))
    }
}

/// Its end is the task's.
struct Ending<T>(Rc<Outcome<T>>);

impl<T> Drop for Ending<T> {
    fn drop(&mut self) {
        self.0.is_over.set(true);
        if let Some(waiter) = self.0.waiter.take() {
            waiter.wake();
        }
    }
}

impl<T> Task<T> {
    /// Drops the task's future at its next turn, unless it has finished by then.
    pub fn abort(&self) {
        try_world().inspect(|world| world.executor.abort(self.id));
    }

    /// Whether the task's future is gone: it has returned or was dropped after an `abort`.
    pub fn is_finished(&self) -> bool {
        self.result.is_over.get()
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

/// Lets the unwinding of `process::fail_now` end here: its node is dead, so the task waits to be
/// dropped. Any other panic is a bug found, and ends the run.
pub(crate) async fn contained<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| poll_contained(future.as_mut(), context)).await
}

fn poll_contained<F: Future>(future: Pin<&mut F>, context: &mut Context<'_>) -> Poll<F::Output> {
    catch_unwind(AssertUnwindSafe(|| future.poll(context))).unwrap_or_else(|payload| {
        if payload.is::<ProcessFailed>() { Poll::Pending } else { resume_unwind(payload) }
    })
}
