//! Which tasks want a turn, and how they come to.
//!
//! All that a wake-up touches lies side by side in one small table: there are some twenty for each operation of a
//! client, and most are of a task that the processor has long forgotten.
//!
//! **Invariant.** A task is among the ready once or not at all: its state says which.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

thread_local! {
    static TABLE: RefCell<Table> =
        const { RefCell::new(Table { signals: Vec::new(), ready: Vec::new(), free: Vec::new() }) };
    /// Who is being polled, and the address of what its waker holds.
    static POLLED: Cell<Option<(TaskId, usize)>> = const { Cell::new(None) };
}

struct Table {
    /// By place.
    signals: Vec<Signal>,
    ready: Vec<TaskId>,
    free: Vec<u32>,
}

/// Of whoever has a place now, or will have it next.
struct Signal {
    life: u32,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Asleep,
    Awake,
    Running,
    /// It was woken while it ran.
    Restless,
}

/// Names a task for ever: its place goes to others, each in another life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskId {
    place: u32,
    life: u32,
}

impl TaskId {
    /// Of a task that wants its first turn.
    pub(super) fn new() -> TaskId {
        TABLE.with_borrow_mut(|Table { signals, ready, free }| {
            let place = free.pop().unwrap_or_else(|| {
                signals.push(Signal { life: 0, state: State::Asleep });
                signals.len() as u32 - 1
            });
            let signal = &mut signals[place as usize];
            signal.state = State::Awake;
            let task = TaskId { place, life: signal.life };
            ready.push(task);
            task
        })
    }

    /// Places are given out from 0 on, without gaps.
    pub(super) fn place(self) -> usize {
        self.place as usize
    }

    pub(super) fn waker(self) -> Waker {
        Arc::new(self).into()
    }

    pub(super) fn wake(self) {
        // When the thread ends nobody gets a turn any more.
        let _ended = TABLE.try_with(|table| {
            let Table { signals, ready, .. } = &mut *table.borrow_mut();
            let signal = &mut signals[self.place()];
            match signal.state {
                _ if signal.life != self.life => (),
                State::Asleep => {
                    signal.state = State::Awake;
                    ready.push(self);
                }
                State::Running => signal.state = State::Restless,
                State::Awake | State::Restless => (),
            }
        });
    }

    /// It was drawn, had to wait, and may be drawn again.
    pub(super) fn enqueue(self) {
        TABLE.with_borrow_mut(|table| table.ready.push(self));
    }

    /// Its turn begins: it is about to be polled with this waker, which is its own.
    #[inline]
    pub(super) fn run(self, waker: &Waker) {
        TABLE.with_borrow_mut(|table| table.signals[self.place()].state = State::Running);
        POLLED.set(Some((self, waker.data().addr())));
    }

    /// Its turn has ended, and it has not.
    #[inline]
    pub(super) fn rest(self) {
        TABLE.with_borrow_mut(|Table { signals, ready, .. }| {
            let state = &mut signals[self.place()].state;
            if *state == State::Restless {
                *state = State::Awake;
                ready.push(self);
            } else {
                *state = State::Asleep;
            }
        });
    }

    /// Nothing wakes it any more, and its place is free.
    pub(super) fn end(self) {
        TABLE.with_borrow_mut(|table| {
            table.signals[self.place()].life += 1;
            table.free.push(self.place);
        });
    }

    pub(super) fn is_over(self) -> bool {
        TABLE.with_borrow(|table| table.signals[self.place()].life != self.life)
    }
}

/// (Only this thread ever wakes anybody, but a waker may be sent anywhere.)
impl Wake for TaskId {
    fn wake(self: Arc<TaskId>) {
        TaskId::wake(*self);
    }

    fn wake_by_ref(self: &Arc<TaskId>) {
        TaskId::wake(**self);
    }
}

/// Takes one of those that are ready; if there are several, the one that `choose` says of so many.
#[inline]
pub(super) fn draw(choose: impl FnOnce(u64) -> u64) -> Option<TaskId> {
    TABLE.with_borrow_mut(|Table { ready, .. }| match ready.len() as u64 {
        0 | 1 => ready.pop(),
        count => Some(ready.swap_remove(choose(count) as usize)),
    })
}

/// A waker that stays on this thread. Sockets and timers keep one at nearly every turn: a task's own is its name,
/// and costs nothing to keep or to drop.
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

    /// As `Waker::will_wake`.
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

/// The task that is being polled, if this is its own context.
#[inline]
fn task_of(context: &Context<'_>) -> Option<TaskId> {
    let (task, address) = POLLED.get()?;
    (address == context.waker().data().addr()).then_some(task)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next() -> Option<TaskId> {
        draw(|_| 0)
    }

    /// Goal: however often a task is woken, it gets one turn; also if that is during its turn.
    #[test]
    fn a_task_is_ready_once() {
        let task = TaskId::new();
        task.wake();
        assert_eq!([next(), next()], [Some(task), None]);
        task.run(&task.waker());
        task.wake();
        assert_eq!(next(), None, "not while it runs");
        task.rest();
        task.wake();
        assert_eq!([next(), next()], [Some(task), None]);
    }

    /// Goal: what was to wake a task that is over does not wake the one that has its place.
    #[test]
    fn a_place_is_not_a_name() {
        let old = TaskId::new();
        let (waker, _drawn) = (old.waker(), next());
        old.run(&waker);
        let wakeup = Wakeup::of(&Context::from_waker(&waker));
        assert!(!wakeup.is_of(&Context::from_waker(Waker::noop())));
        old.end();
        let new = TaskId::new();
        assert_eq!((new.place(), next()), (old.place(), Some(new)));
        new.run(&new.waker());
        new.rest();
        wakeup.wake();
        waker.wake();
        assert_eq!((next(), old.is_over(), new.is_over()), (None, true, false));
    }
}
