//! Slow CPUs. madsim charges every poll the same 50 to 100 ns, so the extra time is added here.
//!
//! **Invariant.** A slow poll delays only the tasks of its own node.

use std::cell::Cell;
use std::task::{Context, Poll};

use super::timers::Action;
use super::world::world;

/// The CPU of one node.
#[derive(Default)]
pub(crate) struct Cpu {
    /// Extra virtual time per poll, in nanoseconds. Zero at normal speed.
    poll_ns: Cell<u64>,
    /// The true time at which the last slow poll ends, or `None` if it is known to have ended.
    busy_until_ns: Cell<Option<u64>>,
    /// The number of times that a task of the current process had to wait.
    delays: Cell<u64>,
}

impl Cpu {
    pub(crate) fn slow_down(&self, poll_ns: u64) {
        self.poll_ns.set(poll_ns);
    }

    pub(crate) fn delays(&self) -> u64 {
        self.delays.get()
    }

    /// Prepares for a new process. The speed stays.
    pub(crate) fn restart(&self) {
        self.busy_until_ns.set(None);
        self.delays.set(0);
    }

    /// Occupies the CPU for one poll. If it is busy, the task is woken when it becomes free.
    pub(crate) fn poll_acquire(&self, context: &Context<'_>) -> Poll<()> {
        let world = world();
        if let Some(free_ns) = self.busy_until_ns.get()
            && world.now_ns() < free_ns
        {
            self.delays.set(self.delays.get() + 1);
            world.timers().add(free_ns, Action::Wake(context.waker().clone()));
            return Poll::Pending;
        }
        let poll_ns = self.poll_ns.get();
        self.busy_until_ns.set((poll_ns != 0).then(|| world.now_ns() + poll_ns));
        Poll::Ready(())
    }
}
