//! The ready queue and the wakers of the simulated executor.
//!
//! All state that a wake-up touches is in one small table, for cache locality. A client operation
//! causes about twenty wake-ups, and most are of tasks whose own memory is no longer in the CPU
//! cache.
//!
//! **Invariant.** A task is in the ready queue at most once. Its state records whether it is
//! queued.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

thread_local! {
    static TABLE: RefCell<Table> =
        const { RefCell::new(Table { entries: Vec::new(), ready: Vec::new(), free: Vec::new() }) };
    /// The task being polled and the data address of its waker.
    static POLLED: Cell<Option<(TaskId, usize)>> = const { Cell::new(None) };
}

struct Table {
    /// Indexed by `TaskId::index`.
    entries: Vec<TaskEntry>,
    ready: Vec<TaskId>,
    free: Vec<u32>,
}

/// The wake state of the task that has this index, or will have it next.
struct TaskEntry {
    generation: u32,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Idle,
    Ready,
    Running,
    /// The task was woken while it was being polled.
    Notified,
}

/// A unique task id. Indexes are reused, each time with a new generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskId {
    index: u32,
    generation: u32,
}

impl TaskId {
    /// Allocates an id for a new task and queues the task.
    pub(super) fn new() -> TaskId {
        TABLE.with_borrow_mut(|Table { entries, ready, free }| {
            let index = free.pop().unwrap_or_else(|| {
                entries.push(TaskEntry { generation: 0, state: State::Idle });
                entries.len() as u32 - 1
            });
            let entry = &mut entries[index as usize];
            entry.state = State::Ready;
            let task = TaskId { index, generation: entry.generation };
            ready.push(task);
            task
        })
    }

    /// Returns the task's table index. Indexes are dense and start at 0.
    pub(super) fn index(self) -> usize {
        self.index as usize
    }

    pub(super) fn waker(self) -> Waker {
        Arc::new(self).into()
    }

    pub(super) fn wake(self) {
        // The table is already destroyed if the thread is exiting.
        let _ended = TABLE.try_with(|table| {
            let Table { entries, ready, .. } = &mut *table.borrow_mut();
            let entry = &mut entries[self.index()];
            match entry.state {
                _ if entry.generation != self.generation => (),
                State::Idle => {
                    entry.state = State::Ready;
                    ready.push(self);
                }
                State::Running => entry.state = State::Notified,
                State::Ready | State::Notified => (),
            }
        });
    }

    /// Requeues a task that was picked but had to wait.
    pub(super) fn enqueue(self) {
        TABLE.with_borrow_mut(|table| table.ready.push(self));
    }

    /// Marks the task as running. It is about to be polled with `waker`, which must be its own.
    #[inline]
    pub(super) fn begin_poll(self, waker: &Waker) {
        TABLE.with_borrow_mut(|table| table.entries[self.index()].state = State::Running);
        POLLED.set(Some((self, waker.data().addr())));
    }

    /// Records that the poll returned `Pending`, and requeues the task if it was woken meanwhile.
    #[inline]
    pub(super) fn end_poll(self) {
        TABLE.with_borrow_mut(|Table { entries, ready, .. }| {
            let state = &mut entries[self.index()].state;
            if *state == State::Notified {
                *state = State::Ready;
                ready.push(self);
            } else {
                *state = State::Idle;
            }
        });
    }

    /// Marks the task as finished and frees its index. Later wake-ups are ignored.
    pub(super) fn end(self) {
        TABLE.with_borrow_mut(|table| {
            table.entries[self.index()].generation += 1;
            table.free.push(self.index);
        });
    }

    pub(super) fn is_finished(self) -> bool {
        TABLE.with_borrow(|table| table.entries[self.index()].generation != self.generation)
    }
}

/// Only this thread wakes tasks, but a `Waker` must be `Send`, so this uses `Arc`.
impl Wake for TaskId {
    fn wake(self: Arc<TaskId>) {
        TaskId::wake(*self);
    }

    fn wake_by_ref(self: &Arc<TaskId>) {
        TaskId::wake(**self);
    }
}

/// Removes a task from the ready queue. If there are several, `choose` maps their count to the
/// position to take.
#[inline]
pub(super) fn pick_ready(choose: impl FnOnce(u64) -> u64) -> Option<TaskId> {
    TABLE.with_borrow_mut(|Table { ready, .. }| match ready.len() as u64 {
        0 | 1 => ready.pop(),
        count => Some(ready.swap_remove(choose(count) as usize)),
    })
}

/// A thread-local waker. Sockets and timers store one on almost every poll. For a task's own waker
/// it is just the task id, which is free to copy and drop.
#[derive(Clone)]
pub(crate) enum Wakeup {
    Task(TaskId),
    Other(Rc<Waker>),
}

impl Wakeup {
    #[inline]
    pub(crate) fn of(context: &Context<'_>) -> Wakeup {
        task_of(context).map_or_else(|| Wakeup::other(context), Wakeup::Task)
    }

    #[cold]
    fn other(context: &Context<'_>) -> Wakeup {
        Wakeup::Other(Rc::new(context.waker().clone()))
    }

    /// Like `Waker::will_wake`.
    #[inline]
    pub(crate) fn is_of(&self, context: &Context<'_>) -> bool {
        match self {
            Wakeup::Task(task) => task_of(context) == Some(*task),
            Wakeup::Other(waker) => waker.will_wake(context.waker()),
        }
    }

    #[inline]
    pub(crate) fn wake(self) {
        match self {
            Wakeup::Task(task) => task.wake(),
            Wakeup::Other(waker) => waker.wake_by_ref(),
        }
    }
}

/// Returns the task being polled, if `context` holds that task's own waker.
#[inline]
fn task_of(context: &Context<'_>) -> Option<TaskId> {
    let (task, address) = POLLED.get()?;
    (address == context.waker().data().addr()).then_some(task)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next() -> Option<TaskId> {
        pick_ready(|_| 0)
    }

    /// Repeated wake-ups queue a task only once, including wake-ups during its poll.
    #[test]
    fn task_is_queued_at_most_once() {
        let task = TaskId::new();
        task.wake();
        assert_eq!([next(), next()], [Some(task), None]);
        task.begin_poll(&task.waker());
        task.wake();
        assert_eq!(next(), None, "a running task is not queued");
        task.end_poll();
        task.wake();
        assert_eq!([next(), next()], [Some(task), None]);
    }

    #[test]
    fn stale_waker_does_not_wake_task_that_reuses_index() {
        let old = TaskId::new();
        let (waker, _picked) = (old.waker(), next());
        old.begin_poll(&waker);
        let wakeup = Wakeup::of(&Context::from_waker(&waker));
        assert!(!wakeup.is_of(&Context::from_waker(Waker::noop())));
        old.end();
        let new = TaskId::new();
        assert_eq!((new.index(), next()), (old.index(), Some(new)));
        new.begin_poll(&new.waker());
        new.end_poll();
        wakeup.wake();
        waker.wake();
        assert_eq!((next(), old.is_finished(), new.is_finished()), (None, true, false));
    }
}
