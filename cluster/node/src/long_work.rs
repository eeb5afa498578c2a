//! Makes long requests take turns, and keeps a part of the thread's time for all other work.
//!
//! Evaluation has no side effects. So a request starts at once, and is stopped only if it turns out to be
//! long while it is not its turn, or to need more memory than is free.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_core::probes::Probe;
use evenkeel_runtime as runtime;
use evenkeel_runtime::clock::monotonic_us;
use tokio::sync::oneshot;

use self::growth::{Growth, Verdict};
use crate::diagnostics::buggify::{BuggifyPoint, buggify_at};
use crate::work_memory::{NO_MEMORY, WorkMemory};

mod growth;

/// A request is long once it has processed this many bytes, which takes about a millisecond.
const LONG_SIZE: usize = 256 * 1024;
/// What an argument or a listed key counts as.
pub(crate) const ITEM_SIZE: usize = 32;
/// Long requests start for this long in one pass of the event loop.
const TURN_US: u64 = 20_000;
/// After a longer pass they pause, for its duration divided by this.
const SHARE: u64 = 3;
const PAUSE_US_MAX: u64 = 250_000;

/// The error of a stopped evaluation. A client gets it only if no memory can be found, because any other stopped
/// evaluation is repeated.
pub(crate) const STOPPED: &str = NO_MEMORY;

#[derive(Default, evenkeel_derive::Tables)]
pub(crate) struct LongWork {
    /// When the current turn began. It includes the encoding of replies, and the pause.
    turn_us: Cell<Option<u64>>,
    waiters: RefCell<VecDeque<oneshot::Sender<()>>>,
    has_task: Cell<bool>,
    growth: Rc<Growth>,
    /// Whether the evaluation that was stopped last lacked memory.
    lacked_memory: Cell<bool>,
}

/// The evaluation that is running on this thread.
#[derive(Clone, Copy)]
enum Meter {
    Off,
    Short {
        size: usize,
        turn_us: Option<u64>,
    },
    Long {
        turn_us: u64,
    },
    /// It is another request's turn.
    Stopped,
    LacksMemory {
        turn_us: u64,
        is_refused: bool,
    },
}

thread_local! {
    static METER: Cell<Meter> = const { Cell::new(Meter::Off) };
    /// That of the running evaluation's node, if it has a memory limit.
    static GROWTH: RefCell<Option<Rc<Growth>>> = const { RefCell::new(None) };
}

/// Counts bytes that an evaluation is about to process. Returns false if it must fail without writes.
#[inline]
pub(crate) fn allows(added: usize) -> bool {
    count(added, 0)
}

/// Like `allows`, for bytes that the evaluation or the reads that it asks for are about to allocate.
#[inline]
pub(crate) fn allows_allocating(size: usize) -> bool {
    count(0, size)
}

/// Like `allows`, for an evaluation that has turned out to be long by the clock.
pub(crate) fn allows_long() -> bool {
    if let Meter::Short { turn_us, .. } = METER.get() {
        METER.set(Meter::long(turn_us));
    }
    allows(0)
}

/// Returns whether the running evaluation must fail. Unlike `allows`, this never stops it.
#[inline]
pub(crate) fn is_stopped() -> bool {
    matches!(METER.get(), Meter::Stopped | Meter::LacksMemory { .. })
}

#[inline]
fn count(processed: usize, announced: usize) -> bool {
    if let Meter::Short { size, turn_us } = METER.get() {
        let size = size.saturating_add(processed + announced);
        if size <= limit(LONG_SIZE) {
            METER.set(Meter::Short { size, turn_us });
            return true;
        }
        METER.set(Meter::long(turn_us));
    }
    count_long(processed, announced)
}

fn count_long(processed: usize, announced: usize) -> bool {
    if let Meter::Long { turn_us } = METER.get()
        && let Some(verdict) = GROWTH.with_borrow(|it| Some(it.as_ref()?.add(processed, announced)))
        && verdict != Verdict::Continue
    {
        METER.set(Meter::LacksMemory { turn_us, is_refused: verdict == Verdict::Refuse });
    }
    !is_stopped()
}

impl Meter {
    /// Returns the state of an evaluation that becomes long during the turn that began at `turn_us`.
    #[cold]
    fn long(turn_us: Option<u64>) -> Meter {
        match turn_us {
            Some(turn_us) if is_over(turn_us) => Meter::Stopped,
            _ => Meter::Long { turn_us: turn_us.unwrap_or_else(monotonic_us) },
        }
    }
}

impl LongWork {
    pub(crate) fn memory(&self) -> &Rc<WorkMemory> {
        &self.growth.memory
    }

    /// Returns `None` if the evaluation was stopped. It should be repeated after `wait`.
    #[inline]
    pub(crate) fn run<T>(self: &Rc<Self>, evaluate: impl FnOnce() -> T) -> Option<T> {
        let has_limit = self.memory().has_limit();
        if has_limit {
            GROWTH.set(Some(Rc::clone(&self.growth)));
        }
        METER.set(Meter::Short { size: 0, turn_us: self.turn_us.get() });

        let result = evaluate();

        if has_limit {
            GROWTH.set(None);
        }
        match METER.replace(Meter::Off) {
            Meter::Off | Meter::Short { .. } => Some(result),
            meter => self.finish_long(meter).then_some(result),
        }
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
        match self.lacked_memory.get() {
            true => self.growth.wake_later(sender),
            false => self.waiters.borrow_mut().push_back(sender),
        }
        receiver
    }

    /// Returns whether the result of the evaluation counts.
    #[cold]
    fn finish_long(self: &Rc<Self>, meter: Meter) -> bool {
        let lacks_memory = matches!(meter, Meter::LacksMemory { is_refused: false, .. });
        self.lacked_memory.set(lacks_memory);
        self.growth.finish(lacks_memory);

        let (Meter::Long { turn_us } | Meter::LacksMemory { turn_us, .. }) = meter else {
            Probe::LongRequestStopped.reach();
            return false;
        };
        self.begin_turn(turn_us);
        !lacks_memory
    }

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
    use crate::work_memory::tests::{MIB, start_pool, stored_mib};

    #[test]
    fn a_growing_evaluation_is_repeated_with_more_memory_until_there_is_none() {
        runtime::block_on(async {
            let work = Rc::new(LongWork::default());
            let outside = start_pool(work.memory());
            let grow_to = |mib: u64| {
                let is_complete = (0..=mib).all(|grown| {
                    outside.0.set(grown * MIB);
                    assert!(stored_mib(work.memory()) + grown <= 100, "the process is too large");
                    allows(MIB as usize)
                });
                outside.0.set(0);
                is_complete
            };

            assert!(work.run_in_turn(|| grow_to(9)).await);
            assert!(!work.run_in_turn(|| allows_allocating(90 << 20)).await);
            assert_eq!(stored_mib(work.memory()), 80);

            assert!(work.run_in_turn(|| grow_to(20)).await);
            assert!((40..=60).contains(&stored_mib(work.memory())));
            assert_eq!(work.memory().claimed_bytes(), 0);
        });
    }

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
