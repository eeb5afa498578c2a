//! Makes long requests take turns, and keeps a part of the thread's time for all other work.
//!
//! Evaluation has no side effects. So a request starts at once, and is stopped only if it turns out to be
//! long while it is not its turn.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use tokio::sync::oneshot;

use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};

/// A request is long once it has processed this many bytes, which takes about a millisecond.
const LONG_SIZE: usize = 256 * 1024;
/// What an argument or a listed key counts as.
pub(crate) const ITEM_SIZE: usize = 32;
/// Long requests start for this long in one pass of the event loop.
const TURN_US: u64 = 20_000;
/// After a longer pass they pause, for its duration divided by this.
const SHARE: u64 = 3;
const PAUSE_US_MAX: u64 = 250_000;

/// The error of a stopped evaluation. No client gets it.
pub(crate) const STOPPED: &str = "TRYAGAIN the request must wait for its turn";

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct LongWork {
    /// When the current turn began. It includes the encoding of replies, and the pause.
    turn_us: Cell<Option<u64>>,
    waiters: RefCell<VecDeque<oneshot::Sender<()>>>,
    has_task: Cell<bool>,
}

/// The evaluation that is running on this thread.
#[derive(Clone, Copy)]
enum Meter {
    Off,
    Short { size: usize, turn_us: Option<u64> },
    Long { turn_us: u64 },
    Stopped,
}

thread_local! {
    static METER: Cell<Meter> = const { Cell::new(Meter::Off) };
}

/// Counts bytes that an evaluation is about to process. Returns false if it must fail without writes.
#[inline]
pub(crate) fn allows(added: usize) -> bool {
    if let Meter::Short { size, turn_us } = METER.get() {
        let size = size.saturating_add(added);
        METER.set(match turn_us {
            _ if size <= limit(LONG_SIZE) => Meter::Short { size, turn_us },
            Some(turn_us) if is_over(turn_us) => Meter::Stopped,
            _ => Meter::Long { turn_us: turn_us.unwrap_or_else(monotonic_us) },
        });
    }
    !matches!(METER.get(), Meter::Stopped)
}

/// Like `allows`, for an evaluation that has turned out to be long by the clock.
pub(crate) fn allows_long() -> bool {
    allows(usize::MAX)
}

impl LongWork {
    /// Returns `None` if the evaluation was stopped. It should be repeated after `wait`.
    #[inline]
    pub(crate) fn run<T>(self: &Rc<Self>, evaluate: impl FnOnce() -> T) -> Option<T> {
        METER.set(Meter::Short { size: 0, turn_us: self.turn_us.get() });
        let result = evaluate();
        match METER.replace(Meter::Off) {
            Meter::Stopped => {
                Probe::LongRequestStopped.reach();
                return None;
            }
            Meter::Long { turn_us } => self.begin_turn(turn_us),
            Meter::Off | Meter::Short { .. } => (),
        }
        Some(result)
    }

    /// Like `run`, but repeats the evaluation until it is not stopped.
    pub(crate) async fn run_in_turn<T>(self: &Rc<Self>, evaluate: impl Fn() -> T) -> T {
        loop {
            match self.run(&evaluate) {
                Some(result) => return result,
                None => _ = self.wait().await,
            }
        }
    }

    /// Completes when it is the turn of the request that was just stopped.
    pub(crate) fn wait(&self) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.borrow_mut().push_back(sender);
        receiver
    }

    #[cold]
    fn begin_turn(self: &Rc<Self>, turn_us: u64) {
        self.turn_us.set(Some(turn_us));
        if !self.has_task.replace(true) {
            drop(runtime::spawn(Rc::clone(self).end_turns()));
        }
    }

    async fn end_turns(self: Rc<Self>) {
        while self.has_task.get() {
            runtime::yield_now().await;
            if self.turn_us.get().is_none() {
                // The request that was woken must be sent again by another node.
                runtime::sleep(Duration::from_millis(1)).await;
            }
            if let Some(turn_us) = self.turn_us.get().filter(|turn_us| is_over(*turn_us)) {
                let pause_us = ((monotonic_us() - turn_us).max(TURN_US) / SHARE).min(PAUSE_US_MAX);
                runtime::sleep(Duration::from_micros(pause_us)).await;
            }
            self.turn_us.set(None);
            let mut waiters = std::iter::from_fn(|| self.waiters.borrow_mut().pop_front());
            self.has_task.set(waiters.any(|waiter| waiter.send(()).is_ok()));
        }
    }
}

/// Simulated requests are small and take no time.
fn limit(size: usize) -> usize {
    if buggify_at(BuggifyPoint::KeyByKey, "long-work-size") { size / 128 } else { size }
}

fn is_over(turn_us: u64) -> bool {
    turn_us + TURN_US < monotonic_us() || buggify_at(BuggifyPoint::KeyByKey, "long-work-turn")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_requests_wait_for_the_next_turn() {
        runtime::block_on(async {
            let work = Rc::new(LongWork::default());
            let run = |count| work.run(|| (0..count).all(|_| allows(LONG_SIZE)));
            assert_eq!(run(2), Some(true));
            while !is_over(work.turn_us.get().unwrap()) {}
            assert_eq!([run(2), run(1)], [None, Some(true)]);
            assert!(allows(usize::MAX), "only evaluations are stopped");
            drop(work.wait());
            work.wait().await.unwrap();
            assert_eq!(run(2), Some(true));
        });
    }
}
