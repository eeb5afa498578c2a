//! True time, and timers on top of madsim's.
//!
//! madsim's timers cannot be cancelled, and every poll of one adds another. Request timeouts would
//! fill its heap and wake tasks for nothing. So timers wait in a queue with cancellation, and one
//! task of the supervisor, the *driver*, sleeps in madsim until the earliest is due and fires it.
//!
//! **Invariant.** While the driver waits, a madsim timer wakes it no later than the earliest
//! deadline in the queue.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::time::TimeHandle;

use self::queue::{Queue, TimerId};
use super::network;
use super::world::{World, try_world, world};

mod queue;

/// Returns the true time, in nanoseconds since the start of the run.
#[inline]
pub fn now_ns() -> u64 {
    try_world().map_or(0, World::now_ns)
}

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

/// The driver's task. It fires the timers that are due and never completes.
pub(crate) async fn drive() {
    let world = world();
    poll_fn(|context| {
        if world.has_ended.get() {
            return Poll::Pending;
        }
        let now_ns = world.now_ns();
        let pop_due = || world.timers().queue.pop_due(now_ns);
        while let Some(action) = pop_due() {
            action.fire();
        }
        world.timers().wait_for_next(now_ns, context.waker());
        Poll::Pending
    })
    .await
}

pub(crate) enum Action {
    Wake(Waker),
    Deliver { connection: u64, side: usize },
    Run(Box<dyn FnOnce()>),
}

impl Action {
    fn fire(self) {
        match self {
            Action::Wake(waker) => waker.wake(),
            Action::Deliver { connection, side } => network::deliver(connection, side),
            Action::Run(action) => action(),
        }
    }
}

/// The pending timers, and the madsim timers that wake the driver for them.
pub(crate) struct Timers {
    queue: Queue,
    time: TimeHandle,
    /// `None` until the driver's first poll.
    driver: Option<Waker>,
    /// The deadlines of the madsim timers that the driver has not yet seen expire, earliest last.
    wakeups_ns: Vec<u64>,
}

impl Timers {
    pub(crate) fn new(time: TimeHandle) -> Timers {
        Timers { queue: Queue::default(), time, driver: None, wakeups_ns: Vec::new() }
    }

    pub(crate) fn add(&mut self, at_ns: u64, action: Action) {
        self.insert(at_ns, action);
    }

    fn insert(&mut self, at_ns: u64, action: Action) -> TimerId {
        self.wake_driver_by(at_ns);
        self.queue.insert(at_ns, action)
    }

    /// Called by the driver after it has fired all timers up to `now_ns`.
    fn wait_for_next(&mut self, now_ns: u64, driver: &Waker) {
        self.driver.get_or_insert_with(|| driver.clone());
        while self.wakeups_ns.pop_if(|at_ns| *at_ns <= now_ns).is_some() {}
        if let Some(next_ns) = self.queue.next_ns() {
            self.wake_driver_by(next_ns);
        }
    }

    /// Sets a madsim timer for the driver, unless an earlier one is pending.
    fn wake_driver_by(&mut self, at_ns: u64) {
        let Some(driver) = &self.driver else { return };
        if self.wakeups_ns.last().is_some_and(|earliest_ns| *earliest_ns <= at_ns) {
            return;
        }
        self.wakeups_ns.push(at_ns);
        let wait = Duration::from_nanos(at_ns).saturating_sub(self.time.elapsed());
        // A new madsim sleep lasts at least a millisecond, but `reset` accepts any deadline. The
        // poll registers the waker, which stays registered when the sleep is dropped.
        let mut sleep = pin!(self.time.sleep(wait));
        sleep.as_mut().reset(self.time.now_instant() + wait);
        if sleep.poll(&mut Context::from_waker(driver)).is_ready() {
            driver.wake_by_ref();
        }
    }
}

/// A timer that wakes a task and is cancelled when dropped.
#[derive(Default)]
pub(crate) struct Alarm {
    /// The timer and the `task_address` of its waker.
    timer: Option<(TimerId, usize)>,
}

impl Alarm {
    /// Returns true if the alarm is pending and will wake the task of `context`.
    #[inline]
    pub(crate) fn is_set(&self, context: &Context<'_>) -> bool {
        self.timer.is_some_and(|(id, task)| task == task_address(context) && now_ns() < id.at_ns())
    }

    /// Sets the alarm to wake the task of `context` at the true time `at_ns`, replacing any earlier
    /// setting.
    pub(crate) fn set(&mut self, at_ns: u64, context: &Context<'_>) {
        let id = world().timers().insert(at_ns, Action::Wake(context.waker().clone()));
        *self = Alarm { timer: Some((id, task_address(context))) };
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if let Some((id, _)) = self.timer
            && let Some(world) = try_world()
        {
            world.timers().queue.take(id);
        }
    }
}

/// Identifies the task of `context`. `Waker::will_wake` also compares vtable addresses, so its
/// result depends on the optimization level, and a seed must mean the same run in every build.
fn task_address(context: &Context<'_>) -> usize {
    context.waker().data().addr()
}
