//! Tasks of a simulated node. madsim schedules them.

use std::fmt;
use std::future::{Future, pending};
use std::mem;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use madsim::task::JoinHandle;

use crate::simulated::nodes::{Node, ProcessFailed};
use crate::simulated::world::{try_world, world};

/// Spawns `future` on this node. It runs to completion even if its `Task` is dropped. A panic in it
/// ends the run.
#[track_caller]
pub fn spawn<F: Future + 'static>(future: F) -> Task<F::Output> {
    Task { handle: madsim::task::spawn_local(NodeFuture::new(future)) }
}

/// Yields to other ready tasks. The seed determines which of them run, and how many.
pub async fn yield_now() {
    madsim::task::yield_now().await;
}

/// A handle to a spawned task. Dropping it detaches the task. Awaiting it returns the task's
/// output, or `None` if the task was aborted.
pub struct Task<T> {
    handle: JoinHandle<T>,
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

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Task").field("is_finished", &self.is_finished()).finish()
    }
}

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.handle).poll(context).map(Result::ok)
    }
}

/// The future of a node's task. It waits for the node's CPU before each poll, and catches the
/// unwinding from `process::fail_now`. The node is then dead, so the task stays pending until
/// madsim drops it. Any other panic indicates a bug and ends the run.
pub(crate) struct NodeFuture<T: 'static> {
    node: &'static Node,
    /// The index of the file that spawned the task in `Node::task_counts`.
    origin: usize,
    /// Boxed, because madsim's `async` wrappers would each store a copy of a large future.
    future: Pin<Box<dyn Future<Output = T>>>,
}

impl<T> NodeFuture<T> {
    /// Wraps a future that will run on the current node.
    #[track_caller]
    pub(crate) fn new(future: impl Future<Output = T> + 'static) -> NodeFuture<T> {
        let node = world().this_node();
        let file = Location::caller().file();
        let counts = &mut *node.task_counts.borrow_mut();
        let known = counts.iter().position(|(known, _)| std::ptr::eq(*known, file));
        let origin = known.unwrap_or_else(|| {
            counts.push((file, 0));
            counts.len() - 1
        });
        counts[origin].1 += 1;
        NodeFuture { node, origin, future: Box::pin(future) }
    }
}

impl<T> Future for NodeFuture<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if world().has_ended.get() {
            return Poll::Pending;
        }
        ready!(self.node.cpu.poll_acquire(context));
        let poll = AssertUnwindSafe(|| self.future.as_mut().poll(context));
        catch_unwind(poll).unwrap_or_else(|payload| {
            if payload.is::<ProcessFailed>() { Poll::Pending } else { resume_unwind(payload) }
        })
    }
}

impl<T> Drop for NodeFuture<T> {
    /// After the end of the run the future is leaked, because its destructors may need the
    /// supervisor's state.
    fn drop(&mut self) {
        self.node.task_counts.borrow_mut()[self.origin].1 -= 1;
        if try_world().is_none_or(|world| world.has_ended.get()) {
            mem::forget(mem::replace(&mut self.future, Box::pin(pending())));
        }
    }
}
