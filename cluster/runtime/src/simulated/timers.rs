//! Everything that happens later, in one ordered queue with cancellation. The executor empties it.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::world::{try_world, world};
use super::{network, now_ns};

/// Runs `action` on the supervisor `after` this moment, in true time. It happens even if the node
/// that asked is dead by then: compare `incarnation` where that matters.
pub fn schedule(after: Duration, action: impl FnOnce() + 'static) {
    let world = world();
    let at_ns = world.now_ns() + after.as_nanos() as u64;
    world.timers().add(at_ns, Action::Run(Box::new(action)));
}

/// Waits in true time, whatever the node's clock says. For the supervisor.
pub async fn sleep_true(duration: Duration) {
    let deadline_ns = now_ns() + duration.as_nanos() as u64;
    let mut alarm = Alarm::default();
    poll_fn(|context| {
        if deadline_ns <= now_ns() {
            return Poll::Ready(());
        }
        alarm.set(deadline_ns, context);
        Poll::Pending
    })
    .await;
}

pub(crate) enum Action {
    Wake(Waker),
    Deliver { connection: u64, side: usize },
    Run(Box<dyn FnOnce()>),
}

impl Action {
    pub(crate) fn happen(self) {
        match self {
            Action::Wake(waker) => waker.wake(),
            Action::Deliver { connection, side } => network::deliver(connection, side),
            Action::Run(action) => action(),
        }
    }
}

/// When it is due, in which order it was set among those due then, and where its action is: one number, since the
/// queue does little else than compare them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimerId(u128);

impl TimerId {
    const PLACE_BITS: u32 = 24;

    fn new(at_ns: u64, sequence: u64, place: usize) -> TimerId {
        assert!(place < 1 << TimerId::PLACE_BITS, "a world has few timers at a time");
        let low = sequence.strict_mul(1 << TimerId::PLACE_BITS) | place as u64;
        TimerId(u128::from(at_ns) << u64::BITS | u128::from(low))
    }

    fn at_ns(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    fn sequence(self) -> u64 {
        self.0 as u64 >> TimerId::PLACE_BITS
    }

    fn place(self) -> usize {
        self.0 as usize % (1 << TimerId::PLACE_BITS)
    }
}

/// Timers for less than this are those of packets and disks, in nanoseconds.
const SOON_NS: u64 = 4_000_000;
/// A shorter queue keeps those that were cancelled until they are first.
const KEPT_COUNT_MIN: usize = 128;

/// **Invariant.** The first of each queue, if there is one, has not been cancelled. Others may have been: of those
/// the place is empty, or another timer's by now.
#[derive(Default)]
pub(crate) struct Timers {
    /// Those that were set for soon, and all others: the first are most of what happens and few at a time, and need
    /// not make their way past hundreds of time-outs.
    queues: [BinaryHeap<Reverse<TimerId>>; 2],
    actions: Vec<Option<(u64, Action)>>,
    free: Vec<usize>,
    sequence_next: u64,
}

impl Timers {
    pub(crate) fn add(&mut self, at_ns: u64, action: Action) {
        self.insert(at_ns, action);
    }

    fn insert(&mut self, at_ns: u64, action: Action) -> TimerId {
        let place = self.free.pop().unwrap_or_else(|| {
            self.actions.push(None);
            self.actions.len() - 1
        });
        let id = TimerId::new(at_ns, self.sequence_next, place);
        self.sequence_next += 1;
        self.actions[place] = Some((id.sequence(), action));
        self.queues[usize::from(now_ns() + SOON_NS < at_ns)].push(Reverse(id));
        id
    }

    /// When the next one is due.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.first().map(TimerId::at_ns)
    }

    fn first(&self) -> Option<TimerId> {
        let [soon, later] = &self.queues;
        soon.peek().max(later.peek()).map(|first| first.0)
    }

    pub(crate) fn pop_due(&mut self, now_ns: u64) -> Option<Action> {
        self.take(self.first().filter(|first| first.at_ns() <= now_ns)?)
    }

    fn action(&mut self, id: TimerId) -> Option<&mut Action> {
        let (sequence, action) = self.actions[id.place()].as_mut()?;
        (*sequence == id.sequence()).then_some(action)
    }

    /// The action of a timer, unless that is over.
    fn take(&mut self, id: TimerId) -> Option<Action> {
        self.action(id)?;
        let (_, action) = self.actions[id.place()].take()?;
        self.free.push(id.place());
        let count = self.actions.len() - self.free.len();
        let is_set = |Reverse(id): &Reverse<TimerId>| {
            self.actions[id.place()].as_ref().is_some_and(|set| set.0 == id.sequence())
        };
        for queue in &mut self.queues {
            while queue.peek().is_some_and(|first| !is_set(first)) {
                queue.pop();
            }
            // Before they are more than the others: some would have been due in an hour.
            if KEPT_COUNT_MIN.max(2 * count) < queue.len() {
                queue.retain(is_set);
            }
        }
        Some(action)
    }
}

/// A wake-up that is cancelled when dropped.
#[derive(Default)]
pub(crate) struct Alarm {
    timer: Option<TimerId>,
}

impl Alarm {
    /// Wakes the task of `context` at `at_ns`, in true time; replaces what was set before.
    pub(crate) fn set(&mut self, at_ns: u64, context: &mut Context<'_>) {
        let world = world();
        let mut timers = world.timers();
        if let Some(id) = self.timer
            && let Some(Action::Wake(waker)) = timers.action(id)
        {
            if id.at_ns() == at_ns {
                waker.clone_from(context.waker());
                return;
            }
            timers.take(id);
        }
        self.timer = Some(timers.insert(at_ns, Action::Wake(context.waker().clone())));
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if let (Some(id), Some(world)) = (self.timer, try_world()) {
            world.timers().take(id);
        }
    }
}

#[cfg(test)]
mod tests;
