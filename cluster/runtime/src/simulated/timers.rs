//! The timer queue: all future actions in time order, with cancellation. The executor fires them.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use super::executor::Wakeup;
use super::world::{try_world, world};
use super::{network, now_ns};

/// Runs `action` in the supervisor's context after a delay in true time. It runs even if the
/// calling node has died by then, so compare `incarnation` where that matters.
pub fn schedule(after: Duration, action: impl FnOnce() + 'static) {
    let world = world();
    let at_ns = world.now_ns() + after.as_nanos() as u64;
    world.timers().add(at_ns, Action::Run(Box::new(action)));
}

/// Sleeps in true time, regardless of the node's clock. Intended for the supervisor.
pub async fn sleep_true(duration: Duration) {
    let deadline_ns = now_ns() + duration.as_nanos() as u64;
    let mut alarm = Alarm::default();
    poll_fn(|context| {
        if deadline_ns <= now_ns() {
            return Poll::Ready(());
        }
        if !alarm.is_set(context) {
            alarm.set(deadline_ns, context);
        }
        Poll::Pending
    })
    .await;
}

pub(crate) enum Action {
    Wake(Wakeup),
    Deliver { connection: u64, side: usize },
    Run(Box<dyn FnOnce()>),
}

impl Action {
    pub(crate) fn fire(self) {
        match self {
            Action::Wake(wakeup) => wakeup.wake(),
            Action::Deliver { connection, side } => network::deliver(connection, side),
            Action::Run(action) => action(),
        }
    }
}

/// A timer's deadline, sequence number and table index, packed into one integer because the queue
/// mostly compares them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TimerId(u128);

impl TimerId {
    const INDEX_BITS: u32 = 24;
    /// Marks a free table entry. It sorts after every timer.
    const NONE: TimerId = TimerId(u128::MAX);

    fn new(at_ns: u64, sequence: u64, index: usize) -> TimerId {
        assert!(index < 1 << TimerId::INDEX_BITS, "too many pending timers");
        let low = sequence.strict_mul(1 << TimerId::INDEX_BITS) | index as u64;
        TimerId(u128::from(at_ns) << u64::BITS | u128::from(low))
    }

    fn at_ns(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    fn index(self) -> usize {
        self.0 as usize % (1 << TimerId::INDEX_BITS)
    }
}

/// How far ahead of the current time the horizon is set, in nanoseconds. It is shorter than a
/// heartbeat interval.
const HORIZON_NS: u64 = 16_000_000;

/// The pending timers. Only those before a horizon are kept sorted, because most later ones are
/// timeouts that are cancelled before the horizon reaches them.
///
/// **Invariant.** `queue` holds exactly the timers before the horizon.
#[derive(Default)]
pub(crate) struct Timers {
    /// Sorted with the earliest timer last. A heap would not help: there are a few dozen, and a new
    /// timer is usually due before almost all of them.
    queue: Vec<TimerId>,
    horizon_ns: u64,
    /// Indexed by `TimerId::index`, as is `actions`.
    ids: Vec<TimerId>,
    actions: Vec<Option<Action>>,
    free: Vec<usize>,
    sequence_next: u64,
}

impl Timers {
    pub(crate) fn add(&mut self, at_ns: u64, action: Action) {
        self.insert(at_ns, action);
    }

    #[inline]
    fn insert(&mut self, at_ns: u64, action: Action) -> TimerId {
        let id = self.allocate(at_ns);
        self.actions[id.index()] = Some(action);
        id
    }

    fn allocate(&mut self, at_ns: u64) -> TimerId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.ids.push(TimerId::NONE);
            self.actions.push(None);
            self.ids.len() - 1
        });
        let id = TimerId::new(at_ns, self.sequence_next, index);
        self.sequence_next += 1;
        self.ids[index] = id;
        if at_ns < self.horizon_ns {
            let mut at = self.queue.len();
            self.queue.push(id);
            while 0 < at && self.queue[at - 1] < id {
                self.queue[at] = self.queue[at - 1];
                at -= 1;
            }
            self.queue[at] = id;
        }
        id
    }

    /// Returns the deadline of the earliest timer.
    #[inline]
    pub(crate) fn next_ns(&mut self) -> Option<u64> {
        match self.queue.last() {
            Some(first) => Some(first.at_ns()),
            None => self.ids.iter().min().filter(|id| **id != TimerId::NONE).map(|id| id.at_ns()),
        }
    }

    #[inline]
    pub(crate) fn pop_due(&mut self, now_ns: u64) -> Option<Action> {
        if self.horizon_ns <= now_ns {
            self.move_horizon(now_ns);
        }
        let first = self.queue.pop_if(|first| first.at_ns() <= now_ns)?;
        self.release(first)
    }

    /// Sets the horizon relative to the current time. The next timer would be a poor base, because
    /// it may be a minute away until another one is added.
    #[cold]
    fn move_horizon(&mut self, now_ns: u64) {
        self.horizon_ns = now_ns + HORIZON_NS;
        self.queue.clear();
        self.queue.extend(self.ids.iter().filter(|id| id.at_ns() < self.horizon_ns));
        self.queue.sort_unstable_by(|one, other| other.cmp(one));
    }

    /// Cancels a timer and returns its action, or `None` if it has already fired or been cancelled.
    #[inline]
    fn take(&mut self, id: TimerId) -> Option<Action> {
        if self.ids[id.index()] != id {
            return None;
        }
        if id.at_ns() < self.horizon_ns {
            let at = self.queue.binary_search_by(|other| id.cmp(other));
            self.queue.remove(at.expect("timers before the horizon are queued"));
        }
        self.release(id)
    }

    fn release(&mut self, id: TimerId) -> Option<Action> {
        self.ids[id.index()] = TimerId::NONE;
        self.free.push(id.index());
        self.actions[id.index()].take()
    }
}

/// A timer that wakes a task and is cancelled when dropped.
#[derive(Default)]
pub(crate) struct Alarm {
    timer: Option<(TimerId, Wakeup)>,
}

impl Alarm {
    /// Returns true if the alarm is pending and will wake the task of `context`.
    #[inline]
    pub(crate) fn is_set(&self, context: &Context<'_>) -> bool {
        self.timer
            .as_ref()
            .is_some_and(|(id, wakeup)| now_ns() < id.at_ns() && wakeup.is_of(context))
    }

    /// Sets the alarm to wake the task of `context` at the true time `at_ns`, replacing any earlier
    /// setting.
    pub(crate) fn set(&mut self, at_ns: u64, context: &Context<'_>) {
        let wakeup = Wakeup::of(context);
        let id = world().timers().insert(at_ns, Action::Wake(wakeup.clone()));
        *self = Alarm { timer: Some((id, wakeup)) };
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if let Some((id, _)) = self.timer
            && now_ns() < id.at_ns()
            && let Some(world) = try_world()
        {
            world.timers().take(id);
        }
    }
}

#[cfg(test)]
mod tests;
