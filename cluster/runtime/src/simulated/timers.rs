//! Everything that happens later, in one ordered queue with cancellation. The executor empties it.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use super::executor::Wakeup;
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
    pub(crate) fn happen(self) {
        match self {
            Action::Wake(wakeup) => wakeup.wake(),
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
    /// Of an empty place: later than all.
    const NONE: TimerId = TimerId(u128::MAX);

    fn new(at_ns: u64, sequence: u64, place: usize) -> TimerId {
        assert!(place < 1 << TimerId::PLACE_BITS, "a world has few timers at a time");
        let low = sequence.strict_mul(1 << TimerId::PLACE_BITS) | place as u64;
        TimerId(u128::from(at_ns) << u64::BITS | u128::from(low))
    }

    fn at_ns(self) -> u64 {
        (self.0 >> u64::BITS) as u64
    }

    fn place(self) -> usize {
        self.0 as usize % (1 << TimerId::PLACE_BITS)
    }
}

/// The horizon moves to so far ahead, in nanoseconds: less than heartbeats take.
const HORIZON_NS: u64 = 16_000_000;

/// Only timers before a horizon are kept in order. Most others are time-outs, and cancelled before it gets to them.
///
/// **Invariant.** The queue has the timers before the horizon, and no others.
#[derive(Default)]
pub(crate) struct Timers {
    /// The next one is last. No heap: they are a few dozen, and a new one is mostly due before nearly all of them.
    queue: Vec<TimerId>,
    horizon_ns: u64,
    /// By place.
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
        let id = self.enter(at_ns);
        self.actions[id.place()] = Some(action);
        id
    }

    fn enter(&mut self, at_ns: u64) -> TimerId {
        let place = self.free.pop().unwrap_or_else(|| {
            self.ids.push(TimerId::NONE);
            self.actions.push(None);
            self.ids.len() - 1
        });
        let id = TimerId::new(at_ns, self.sequence_next, place);
        self.sequence_next += 1;
        self.ids[place] = id;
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

    /// When the next one is due, for whoever lets time jump there.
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
        self.leave(first)
    }

    /// From now on, and not from the next timer: that may be a minute away, until somebody sets another.
    #[cold]
    fn move_horizon(&mut self, now_ns: u64) {
        self.horizon_ns = now_ns + HORIZON_NS;
        self.queue.clear();
        self.queue.extend(self.ids.iter().filter(|id| id.at_ns() < self.horizon_ns));
        self.queue.sort_unstable_by(|one, other| other.cmp(one));
    }

    /// The action of a timer, unless that is over.
    #[inline]
    fn take(&mut self, id: TimerId) -> Option<Action> {
        if self.ids[id.place()] != id {
            return None;
        }
        if id.at_ns() < self.horizon_ns {
            let at = self.queue.binary_search_by(|other| id.cmp(other));
            self.queue.remove(at.expect("it is before the horizon"));
        }
        self.leave(id)
    }

    fn leave(&mut self, id: TimerId) -> Option<Action> {
        self.ids[id.place()] = TimerId::NONE;
        self.free.push(id.place());
        self.actions[id.place()].take()
    }
}

/// A wake-up that is cancelled when dropped.
#[derive(Default)]
pub(crate) struct Alarm {
    timer: Option<(TimerId, Wakeup)>,
}

impl Alarm {
    /// Whether it is still to wake the task of `context`.
    #[inline]
    pub(crate) fn is_set(&self, context: &Context<'_>) -> bool {
        self.timer.as_ref().is_some_and(|(id, whom)| now_ns() < id.at_ns() && whom.is_of(context))
    }

    /// Wakes the task of `context` at `at_ns`, in true time; replaces what was set before.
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
